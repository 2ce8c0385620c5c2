//! Log output: etcd's JSON lines on stderr, in files and in the journal, and readable sentences on a
//! terminal.
//!
//! ```text
//! {"level":"info","ts":"2026-01-02T15:04:05.000000Z","caller":"server/start.rs:9","msg":"..."}
//! ```
//! [`start`] enables logging when the process starts. [`configure`] applies the log flags after they are
//! parsed. `events.rs` receives `tracing` events, `line.rs` formats lines, `readable.rs` formats them for a
//! terminal, `output.rs` opens the outputs, `sink.rs` writes to them,
//! `journal.rs` sends lines to systemd's journal,
//! `sampling.rs` limits repeated lines, `rotate.rs` rotates files, and `headers.rs` logs the header fields of requests.
//!
//! Invariants:
//!
//! - A line is written in one piece.
//! - After `use_queues`, an output that hangs blocks neither a caller nor another output (`queue.rs`).
//! - The keys `level`, `ts`, `caller` and `msg` come first, and are never empty.
//! - Field names are in kebab-case.
//! - No line contains user information from URLs.
//! - After `abort_on_panic`, a panic in any thread ends the process. The panic is logged in a line of its own, unless
//!   the log level is `fatal`.

mod events;
mod headers;
mod journal;
mod line;
mod output;
mod queue;
mod readable;
mod rotate;
mod sampling;
mod sink;
mod user_info;
mod warnings;

pub use go::error_text;
pub use line::timestamp_of;
pub use output::Output;
pub use output::use_queues;
pub use queue::{dropped_lines, flush};
pub use rotate::{RotatingFile, Rotation};
pub use user_info::{HIDDEN, hide_user_info_ignoring_quotes, without_user_info};
pub use warnings::{name_members, recent_warnings};

use line::{Line, caller};
use output::OpenOutput;
use parking_lot::RwLock;
use serde_json::Value;
use std::panic::{Location, PanicHookInfo};
use std::sync::OnceLock;
use tracing::level_filters::LevelFilter;

/// The level, the format and the outputs of the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// The lowest level that is logged.
    pub level: Severity,
    /// The format of the lines.
    pub format: Format,
    /// True if the user has set a log level. A terminal then shows all lines of `level` and above, and not only notices
    /// ([`notice`]), warnings and errors. This field has an effect only if `format` is [`Format::Auto`].
    pub is_verbose: bool,
    /// The outputs.
    pub outputs: Vec<Output>,
    /// The rules for rotating log files, or `None` for no rotation.
    pub rotation: Option<Rotation>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            level: Severity::Info,
            format: Format::Auto,
            is_verbose: false,
            outputs: vec![Output::Stderr],
            rotation: None,
        }
    }
}

/// The format of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// Readable sentences on a terminal, JSON on all other outputs. A program named `etcd` always writes JSON.
    Auto,
    /// One JSON object per line.
    Json,
    /// Columns, as zap's console encoder writes them.
    Console,
}

/// The level of a log line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Details for developers.
    Debug,
    /// Normal events.
    Info,
    /// Events that may need attention.
    Warn,
    /// Failures.
    Error,
    /// Compat: accepted as a setting because etcd has this level. No line is logged with it.
    Dpanic,
    /// A panic in a thread. The process ends.
    Panic,
    /// An error that ends the process.
    Fatal,
}

impl Severity {
    const ALL: [(Severity, &'static str); 7] = [
        (Self::Debug, "debug"),
        (Self::Info, "info"),
        (Self::Warn, "warn"),
        (Self::Error, "error"),
        (Self::Dpanic, "dpanic"),
        (Self::Panic, "panic"),
        (Self::Fatal, "fatal"),
    ];

    /// Returns the level with this name, in upper or lower case. An empty name selects info.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        let name = if name.is_empty() { "info" } else { name };
        let found = Self::ALL.iter().find(|(_, known)| known.eq_ignore_ascii_case(name));
        found.map(|(level, _)| *level)
    }

    fn name(self) -> &'static str {
        Self::ALL.iter().find(|(level, _)| *level == self).map_or("info", |(_, name)| name)
    }

    /// Returns the filter for `tracing` events. No such event has a level above error.
    fn filter(self) -> LevelFilter {
        match self {
            Self::Debug => LevelFilter::DEBUG,
            Self::Info => LevelFilter::INFO,
            Self::Warn => LevelFilter::WARN,
            Self::Error => LevelFilter::ERROR,
            Self::Dpanic | Self::Panic | Self::Fatal => LevelFilter::OFF,
        }
    }
}

struct State {
    level: Severity,
    outputs: Vec<OpenOutput>,
}

impl State {
    fn write(&self, line: &Line<'_>) {
        if line.level >= self.level {
            output::log(&self.outputs, line);
        }
    }

    fn write_notice(&self, text: &str) {
        if self.level <= Severity::Info {
            self.outputs.iter().for_each(|output| output.write_notice(text));
        }
    }
}

/// The log of the process.
static LOG: OnceLock<RwLock<State>> = OnceLock::new();

/// Starts logging to stderr at level info, as etcd does before it parses its flags. Does nothing if logging has already
/// been started.
pub fn start() {
    get_or_start();
}

/// Starts logging, if necessary, and returns its state.
fn get_or_start() -> &'static RwLock<State> {
    let mut is_first_start = false;
    let log = LOG.get_or_init(|| {
        is_first_start = true;
        let outputs = vec![output::initial(Format::Auto)];
        RwLock::new(State { level: Severity::Info, outputs })
    });
    if is_first_start {
        events::start(log);
    }
    log
}

/// Switches the initial log on stderr to JSON, even on a terminal, until [`configure`] is called. Does nothing if
/// logging has not been started.
pub fn use_json() {
    if let Some(log) = LOG.get() {
        let mut state = log.write();
        state.outputs = vec![output::initial(Format::Json)];
    }
}

/// Applies the settings of the log.
///
/// # Errors
/// If an output cannot be opened. The error message is the same as in etcd.
pub fn configure(settings: &Settings) -> Result<(), String> {
    let outputs = output::open(settings)?;
    let state = State { level: settings.level, outputs };
    *get_or_start().write() = state;
    events::refresh_levels();
    Ok(())
}

/// Writes a line. Most lines are `tracing` events. This function is for lines with a variable set of fields, or with a
/// level that `tracing` does not have.
#[track_caller]
pub fn write<'a>(
    level: Severity,
    message: &str,
    fields: impl IntoIterator<Item = (&'a str, Value)>,
) {
    let location = Location::caller();
    let caller = caller(location.file(), location.line());
    let fields = fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
    emit(&Line { level, caller, message, fields, target: "" });
}

/// Writes a notice: plain text for the user, which appears only on terminals with [`Format::Auto`], and only if the log
/// level is info or debug. The caller reports the same event to the other outputs with ordinary log lines.
pub fn notice(text: &str) {
    if let Some(log) = LOG.get() {
        log.read().write_notice(text);
    }
}

/// The `tracing` target of warnings about default settings. A terminal shows them only if the user has set a log level.
pub const DEFAULT_SETTINGS_TARGET: &str = "quorate::defaults";

/// Makes a panic in any thread end the process, after a last line in the log. The other threads could not work
/// correctly without the one that has failed.
pub fn abort_on_panic() {
    std::panic::set_hook(Box::new(|panic| {
        write_panic(panic);
        flush();
        std::process::abort();
    }));
}

fn write_panic(panic: &PanicHookInfo<'_>) {
    let message = panic.payload_as_str().unwrap_or("a panic without a message");
    let thread = std::thread::current();
    let fields = vec![
        ("thread".to_owned(), thread.name().unwrap_or("unnamed").into()),
        ("stacktrace".to_owned(), std::backtrace::Backtrace::force_capture().to_string().into()),
    ];
    let caller = match panic.location() {
        Some(location) => caller(location.file(), location.line()),
        None => caller("unknown", 0),
    };
    emit(&Line { level: Severity::Panic, caller, message, fields, target: "" });
}

fn emit(line: &Line<'_>) {
    // Do not wait for the lock: the panic hook calls this function, and the panicking thread may hold the lock. If the
    // lock is not available, or if logging was never started, write to stderr.
    let state = LOG.get().and_then(RwLock::try_read);
    match state {
        Some(state) => state.write(line),
        None => output::log(&[output::initial(Format::Auto)], line),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_are_parsed_from_their_names_and_mapped_to_filters() {
        for (level, name) in Severity::ALL {
            assert_eq!(Severity::parse(name), Some(level));
            assert_eq!(level.name(), name);
        }
        assert_eq!(Severity::Error.filter(), LevelFilter::ERROR);
        assert_eq!(Severity::Panic.filter(), LevelFilter::OFF);
        assert_eq!(Severity::parse("WARN"), Some(Severity::Warn));
        assert_eq!(Severity::parse(""), Some(Severity::Info));
        assert_eq!(Severity::parse("loud"), None);
        assert!(Severity::Fatal > Severity::Error);
    }
}
