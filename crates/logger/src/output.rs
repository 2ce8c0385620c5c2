//! Opens the outputs of the log, and writes lines to them.

use super::line::Line;
use super::queue::Queue;
use super::rotate::RotatingFile;
use super::sink::{Sink, Text};
use super::{Format, Settings, journal, readable};
use chrono::{DateTime, FixedOffset, Local};
use parking_lot::Mutex;
use std::fs::{File, OpenOptions};
use std::io::{self, IsTerminal as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

/// Set once outputs have queues. Standard error keeps its queue when the settings change, so that its lines stay in order.
static STDERR_QUEUE: OnceLock<Arc<Queue>> = OnceLock::new();

/// Gives a queue to standard error, and to each output that is opened later. Call [`crate::flush`] before the exit.
pub fn use_queues() {
    STDERR_QUEUE.get_or_init(|| Queue::start(Sink::Stderr));
}

/// An output of the log.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Output {
    /// Standard error.
    Stderr,
    /// Standard output.
    Stdout,
    /// systemd's journal.
    Journal,
    /// A file, to which lines are appended.
    File(PathBuf),
}

/// The style of the lines in an open output.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Style {
    /// The configured format.
    Plain(Format),
    /// The configured format, with control characters escaped for a terminal.
    Terminal(Format),
    /// Short lines for people, used on a terminal if the format is `Auto`. This style omits debug lines, info lines
    /// and warnings about default settings. If the user has set a log level (`is_verbose`), it shows every line that
    /// passes the level filter in `State::write`.
    Readable { is_verbose: bool },
}

/// An open output, and the style of the lines in it.
pub(super) struct OpenOutput {
    writer: Writer,
    style: Style,
}

/// The way by which lines reach a sink.
pub(super) enum Writer {
    Direct(Sink),
    Queued(Arc<Queue>),
}

impl Writer {
    pub(super) fn new(sink: Sink) -> Self {
        match (STDERR_QUEUE.get(), sink) {
            (None, sink) => Self::Direct(sink),
            (Some(queue), Sink::Stderr) => Self::Queued(Arc::clone(queue)),
            (Some(_), sink) => Self::Queued(Queue::start(sink)),
        }
    }

    /// Writes a line, or queues it. Returns the queue if the caller may wait for it.
    pub(super) fn send(&self, line: Text) -> Option<&Queue> {
        match self {
            Self::Direct(sink) => {
                sink.write(&line);
                None
            }
            Self::Queued(queue) => queue.push(line).then_some(queue),
        }
    }
}

/// Writes a line to all outputs. A lock ensures that all outputs receive concurrent lines in the same order. An output
/// with [`Style::Readable`] can omit the line.
pub(super) fn log(outputs: &[OpenOutput], line: &Line<'_>) {
    static ORDER: Mutex<()> = Mutex::new(());
    // All outputs get the same timestamp. The texts are formatted before the lock is taken.
    let now = Local::now().fixed_offset();
    let texts: Vec<Option<String>> = outputs.iter().map(|output| output.text(line, &now)).collect();
    // Nothing must panic while this lock is held: the panic handler also writes a line, and would wait for it.
    let order = ORDER.lock();
    let queues = Vec::from_iter(outputs.iter().zip(texts).filter_map(|(output, text)| {
        output.writer.send(Text { text: text?, level: line.level, caller: line.caller.clone() })
    }));
    drop(order);
    queues.into_iter().for_each(Queue::wait);
}

impl OpenOutput {
    /// Returns the line in this output's style, or `None` if the output omits the line.
    fn text(&self, line: &Line<'_>, now: &DateTime<FixedOffset>) -> Option<String> {
        Some(match self.style {
            Style::Plain(format) => line.text(format, now),
            Style::Terminal(format) => {
                readable::plain(line.text(format, now).trim_end_matches('\n')) + "\n"
            }
            Style::Readable { is_verbose } if is_verbose || line.is_notable() => {
                readable::format(line, &now.format("%H:%M:%S").to_string())
            }
            Style::Readable { .. } => return None,
        })
    }

    /// Writes a notice, with control characters escaped, if this output has [`Style::Readable`]. A notice is a short
    /// message for the user at a terminal, such as "stopping". Other outputs receive the same event as log lines.
    pub(super) fn write_notice(&self, notice: &str) {
        if matches!(self.style, Style::Readable { .. }) {
            self.writer.send(Text::plain(readable::plain(notice) + "\n"));
        }
    }
}

/// Returns the output that is used until the settings are known.
pub(super) fn initial(format: Format) -> OpenOutput {
    OpenOutput { style: style(&Sink::Stderr, format, false), writer: Writer::new(Sink::Stderr) }
}

fn style(sink: &Sink, format: Format, is_verbose: bool) -> Style {
    let is_terminal = match sink {
        Sink::Stderr => io::stderr().is_terminal(),
        Sink::Stdout => io::stdout().is_terminal(),
        Sink::Journal(_) | Sink::File(_) | Sink::RotatingFile(_) => false,
    };
    match format {
        Format::Auto if is_terminal && !is_named_etcd() => Style::Readable { is_verbose },
        format if is_terminal => Style::Terminal(format),
        format => Style::Plain(format),
    }
}

/// Returns true if the program was started under the name `etcd`, as it always is in the container image.
///
/// Compat: programs that start etcd also read its log from terminals, for example with `docker run -t`.
fn is_named_etcd() -> bool {
    std::env::args_os().next().is_some_and(|program| Path::new(&program).ends_with("etcd"))
}

/// Opens each distinct output once.
///
/// # Errors
/// If an output cannot be opened. The text is etcd's.
pub(super) fn open(settings: &Settings) -> Result<Vec<OpenOutput>, String> {
    let mut outputs = settings.outputs.clone();
    outputs.sort();
    outputs.dedup();
    // Compat: `/dev/null` disables all other outputs.
    let nowhere = Output::File("/dev/null".into());
    if outputs.contains(&nowhere) {
        outputs = vec![nowhere];
    }
    let open = |output: Output| match (output, &settings.rotation) {
        (Output::Stderr, _) => Ok(Sink::Stderr),
        (Output::Stdout, _) => Ok(Sink::Stdout),
        (Output::Journal, _) => Ok(Sink::Journal(journal::SOCKET.into())),
        (Output::File(path), None) => open_file(&path).map(Sink::File),
        (Output::File(path), Some(rotation)) => {
            let rotating = RotatingFile::open(&path, rotation.clone());
            let rotating = rotating.map_err(|error| go::path_error_text("open", &path, &error))?;
            Ok(Sink::RotatingFile(Mutex::new(rotating)))
        }
    };
    let open_output = |sink| OpenOutput {
        style: style(&sink, settings.format, settings.is_verbose),
        writer: Writer::new(sink),
    };
    outputs.into_iter().map(|output| open(output).map(open_output)).collect()
}

fn open_file(path: &Path) -> Result<File, String> {
    let opened = OpenOptions::new().append(true).create(true).open(path);
    opened.map_err(|error| {
        let reason = go::path_error_text("open", path, &error);
        format!("open sink {:?}: {reason}", path.display().to_string())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Rotation, Severity, State};
    use std::os::unix::net::UnixDatagram;

    #[test]
    fn the_journal_receives_lines_with_their_priority() {
        let folder = tempfile::tempdir().expect("the temporary folder is created");
        let path = folder.path().join("socket");
        let receiver = UnixDatagram::bind(&path).expect("the socket can be bound");
        let line = Line {
            level: Severity::Warn,
            caller: "server/start.rs:9".to_owned(),
            message: "slow disk",
            fields: Vec::new(),
            target: "",
        };
        let outputs =
            open(&settings_with(vec![Output::Journal])).unwrap_or_else(|error| panic!("{error}"));
        assert!(
            matches!(&outputs[0].writer, Writer::Direct(Sink::Journal(path)) if path == Path::new(journal::SOCKET))
        );
        log(
            &[OpenOutput {
                writer: Writer::new(Sink::Journal(path)),
                style: Style::Plain(Format::Json),
            }],
            &line,
        );
        let mut entry = [0; 1000];
        let length = receiver.recv(&mut entry).expect("the journal receives an entry");
        let entry = String::from_utf8_lossy(&entry[..length]);
        assert!(entry.starts_with("PRIORITY=4\nPACKAGE=server\n"), "{entry}");
        assert!(entry.contains("\nMESSAGE={\"level\":\"warn\","), "{entry}");
    }

    #[test]
    fn lines_and_notices_below_the_level_are_omitted() {
        let folder = tempfile::tempdir().expect("the temporary folder is created");
        let path = folder.path().join("log");
        for (level, expected) in [(Severity::Info, "notice info error"), (Severity::Warn, "error")]
        {
            let style = Style::Readable { is_verbose: true };
            let sink = Sink::File(open_file(&path).expect("the file can be opened"));
            let state =
                State { level, outputs: vec![OpenOutput { writer: Writer::new(sink), style }] };
            state.write_notice("notice");
            for (level, message) in [(Severity::Info, "info"), (Severity::Error, "error")] {
                let caller = "server/start.rs:9".to_owned();
                state.write(&Line { level, caller, message, fields: Vec::new(), target: "" });
            }
            let text = std::fs::read_to_string(&path).expect("the log file is readable");
            let last_words = text.lines().filter_map(|line| line.rsplit(' ').next());
            assert_eq!(last_words.collect::<Vec<_>>().join(" "), expected);
            std::fs::remove_file(&path).expect("the log file exists");
        }
    }

    #[test]
    fn all_outputs_have_the_same_order_of_lines() {
        let folder = tempfile::tempdir().expect("the temporary folder is created");
        let paths = ["a", "b"].map(|name| folder.path().join(name));
        let outputs = paths.iter().cloned().map(Output::File).collect();
        let outputs = open(&settings_with(outputs)).unwrap_or_else(|error| panic!("{error}"));
        std::thread::scope(|threads| {
            for caller in ["server/a.rs:1", "server/b.rs:1"] {
                let (caller, level) = (caller.to_owned(), Severity::Info);
                let line = Line { level, caller, message: "m", fields: Vec::new(), target: "" };
                let outputs = &outputs;
                threads.spawn(move || (0..1000).for_each(|_| log(outputs, &line)));
            }
        });
        let [a, b] =
            paths.map(|path| std::fs::read_to_string(path).expect("the log file is readable"));
        assert_eq!((a.lines().count(), a == b), (2000, true));
    }

    fn settings_with(outputs: Vec<Output>) -> Settings {
        Settings { outputs, ..Settings::default() }
    }

    #[test]
    fn log_files_are_appended_to_and_open_errors_are_reported() {
        let folder = tempfile::tempdir().expect("the temporary folder is created");
        let path = folder.path().join("log");
        for line in ["one\n", "two\n"] {
            let outputs = vec![Output::File(path.clone()), Output::File(path.clone())];
            let outputs = open(&settings_with(outputs)).unwrap_or_else(|error| panic!("{error}"));
            outputs.iter().for_each(|output| _ = output.writer.send(Text::plain(line.to_owned())));
        }
        assert_eq!(std::fs::read_to_string(&path).expect("the log file is readable"), "one\ntwo\n");
        let outputs = vec![Output::Stderr, Output::File("/dev/null".into())];
        assert_eq!(open(&settings_with(outputs)).map(|outputs| outputs.len()), Ok(1));
        let rotation = Rotation::parse("{}").expect("the empty rotation config is valid");
        let settings = Settings {
            outputs: vec![Output::File("/dev/null/a/log".into())],
            rotation: Some(rotation),
            ..Settings::default()
        };
        let error = "open /dev/null/a/log: not a directory";
        assert_eq!(open(&settings).err().as_deref(), Some(error));
        let missing = Output::File("no-such-folder/x".into());
        assert_eq!(
            open(&settings_with(vec![missing])).err().as_deref(),
            Some(
                "open sink \"no-such-folder/x\": open no-such-folder/x: no such file or directory"
            )
        );
    }
}
