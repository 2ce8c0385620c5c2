//! Receives the `tracing` events of the process, and writes them to the log.

use super::line::{Fields, Line, caller};
use super::sampling::Sampler;
use super::{Severity, State, headers, output};
use parking_lot::RwLock;
use std::time::Instant;
use tracing::level_filters::LevelFilter;
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::Interest;
use tracing::{Event, Level, Metadata, Subscriber};

/// The `tracing` subscriber. It writes events to a log, and ignores spans, because nothing reads them.
struct Events {
    log: &'static RwLock<State>,
    sampler: Sampler,
}

/// Installs the subscriber, unless the program that embeds the server has installed another one.
pub(super) fn start(log: &'static RwLock<State>) {
    let _ = tracing::subscriber::set_global_default(Events::new(log));
}

/// Makes a change of the log level take effect. `tracing` caches for each call site whether it is enabled.
pub(super) fn refresh_levels() {
    tracing::callsite::rebuild_interest_cache();
}

impl Events {
    fn new(log: &'static RwLock<State>) -> Self {
        Self { log, sampler: Sampler::default() }
    }

    fn has_logged_level(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && *metadata.level() <= self.max_level(metadata.target())
    }

    /// Returns the most detailed level that is logged for a `tracing` target. If the configured level is debug or info,
    /// third-party crates are logged one level less detailed, as their events are mainly useful to developers.
    ///
    /// The events of the target `HEADER_FIELDS` contain the header fields of requests. `GODEBUG=http2debug=2` enables
    /// them at every configured level (`headers.rs`).
    fn max_level(&self, target: &str) -> LevelFilter {
        if target == http2::HEADER_FIELDS && headers::is_enabled() {
            return LevelFilter::TRACE;
        }
        match self.log.read().level {
            level if target.starts_with("quorate") => level.filter(),
            Severity::Debug => LevelFilter::INFO,
            Severity::Info => LevelFilter::WARN,
            level => level.filter(),
        }
    }
}

impl Subscriber for Events {
    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        // With `sometimes`, `tracing` calls `enabled` for each event, before it evaluates the fields.
        if self.has_logged_level(metadata) { Interest::sometimes() } else { Interest::never() }
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        self.has_logged_level(metadata)
            && (metadata.target() == http2::HEADER_FIELDS
                || self.sampler.keeps(metadata.callsite(), Instant::now()))
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        // The hint must be the most detailed level of any target. No target is more detailed than the one for header
        // fields, `quorate_http2::header_fields`: it has the configured level like all of Quorate's targets, or trace.
        Some(self.max_level(http2::HEADER_FIELDS))
    }

    fn event(&self, event: &Event<'_>) {
        let mut fields = Fields::default();
        event.record(&mut fields);
        let metadata = event.metadata();
        if metadata.target() == http2::HEADER_FIELDS {
            headers::write(&fields.message);
            return;
        }
        let level = match *metadata.level() {
            Level::ERROR => Severity::Error,
            Level::WARN => Severity::Warn,
            Level::INFO => Severity::Info,
            Level::DEBUG | Level::TRACE => Severity::Debug,
        };
        let file = metadata.file().unwrap_or("unknown");
        let caller = caller(file, metadata.line().unwrap_or_default());
        let message = if fields.message.is_empty() { metadata.name() } else { &fields.message };
        let target = metadata.target();
        let mut line = Line { level, caller, message, fields: fields.fields, target };
        if level >= Severity::Warn {
            crate::warnings::complete_and_keep(&mut line);
        }
        let state = self.log.read();
        output::log(&state.outputs, &line);
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Output, Settings};
    use serde_json::{Value, json};
    use std::fs;
    use tracing::dispatcher::{Dispatch, with_default};

    #[test]
    fn events_have_their_fields_and_levels() {
        let folder = tempfile::tempdir().expect("the temporary folder is created");
        let path = folder.path().join("log");
        let state = State { level: Severity::Info, outputs: Vec::new() };
        let log: &'static RwLock<State> = Box::leak(Box::new(RwLock::new(state)));
        let dispatch = Dispatch::new(Events::new(log));
        // Calls `write` with the log set to `level`, and returns the logged lines.
        let lines = |level: Severity, write: fn()| -> Vec<Value> {
            let settings =
                Settings { outputs: vec![Output::File(path.clone())], ..Settings::default() };
            let outputs = output::open(&settings).unwrap_or_else(|error| panic!("{error}"));
            *log.write() = State { level, outputs };
            with_default(&dispatch, || {
                // This must run inside `with_default`: if the process has only one subscriber, `tracing` takes the
                // levels from the default subscriber of the calling thread.
                refresh_levels();
                write();
            });
            let text = fs::read_to_string(&path).expect("the log file is readable");
            fs::remove_file(&path).expect("the log file exists");
            text.lines().map(|line| serde_json::from_str(line).expect("a line is JSON")).collect()
        };
        let written = lines(Severity::Info, || {
            let error: &(dyn std::error::Error + 'static) =
                &std::io::Error::from(std::io::ErrorKind::NotFound);
            tracing::info!(count = 3, at = -1, share = 0.5, is_new = true, name = "m", "started");
            tracing::warn!(error, urls = ?["a", "b"], text = ?Some(1));
            tracing::debug!("details");
        });
        let fields = |line: &Value, names: &[&str]| -> Vec<Value> {
            names.iter().map(|name| line[*name].clone()).collect()
        };
        assert_eq!(written.len(), 2);
        let names = ["level", "msg", "count", "at", "share", "is-new", "name"];
        let values = [
            json!("info"),
            json!("started"),
            json!(3),
            json!(-1),
            json!(0.5),
            json!(true),
            json!("m"),
        ];
        assert_eq!(fields(&written[0], &names), values);
        let values =
            [json!("warn"), json!("entity not found"), json!(["a", "b"]), json!("Some(1)")];
        assert_eq!(fields(&written[1], &["level", "error", "urls", "text"]), values);
        // If an event has no message, `msg` contains the file and line that created the event.
        assert!(written[1]["msg"].as_str().is_some_and(|text| text.contains("events.rs:")));

        // Third-party crates such as `h2` are logged one level less detailed. Each message is a digit, so a result
        // lists the events that were logged at one configured level.
        let write: fn() = || {
            tracing::debug!("1");
            tracing::debug!(target: "h2", "2");
            tracing::info!(target: "h2", "3");
            tracing::warn!(target: "h2", "4");
            tracing::error!(target: "h2", "5");
        };
        let messages = |level| {
            let written = lines(level, write);
            written.iter().filter_map(|line| line["msg"].as_str()).collect::<String>()
        };
        let levels = [Severity::Debug, Severity::Info, Severity::Error, Severity::Fatal];
        assert_eq!(levels.map(messages), ["1345", "45", "5", ""]);
    }

    #[test]
    fn a_flood_of_lines_builds_few_texts_unless_it_is_a_dump_of_headers() {
        let state = State { level: Severity::Info, outputs: Vec::new() };
        let dispatch = Dispatch::new(Events::new(Box::leak(Box::new(RwLock::new(state)))));
        let mut built = 0..;
        with_default(&dispatch, || {
            refresh_levels();
            (0..10_000).for_each(|_| tracing::info!(number = built.next(), "rejected"));
        });
        assert!((199..2000).contains(&built.start), "{built:?}");

        let dump = tracing::callsite! {
            name: "dump", kind: tracing::metadata::Kind::EVENT, target: http2::HEADER_FIELDS, level: Level::INFO, fields:
        };
        assert!((0..1000).all(|_| dispatch.enabled(tracing::Callsite::metadata(dump))));
    }
}
