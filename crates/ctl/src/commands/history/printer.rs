//! The simple format of `history`.

use super::kubernetes::Decoder;
use crate::command::Call;
use crate::exit::Exit;
use crate::key_text::message_text;
use crate::output::KeyHistory;
use api::etcdserverpb::WatchResponse;
use api::mvccpb::Event;
use api::mvccpb::event::EventType;
use similar::TextDiff;
use std::time::Duration;

/// After this time, a comparison returns a difference that is longer than necessary.
const DIFF_TIMEOUT: Duration = Duration::from_secs(1);

/// Prints the changes of a key, oldest first. Scripts rely on one line for each change, so the header and decoded
/// objects are the default only on a terminal.
pub(super) struct Printer {
    needs_header: bool,
    decoder: Option<Decoder>,
    /// With `--diff`, the text of the previous value.
    previous: Option<String>,
}

impl Printer {
    pub(super) fn new(call: &Call, is_terminal: bool) -> Printer {
        let (diff, show_secrets) = (call.switch("diff"), call.switch("show-secrets"));
        let by_default = is_terminal || diff || show_secrets;
        let decodes = if call.is_set("decode") { call.switch("decode") } else { by_default };
        Printer {
            needs_header: is_terminal,
            decoder: decodes.then(|| Decoder::new(show_secrets)),
            previous: diff.then(String::new),
        }
    }

    /// Notes a change that is not printed, as the base of the next difference.
    pub(super) fn skip(&mut self, event: &Event) {
        self.details(event);
    }

    /// Prints a change. `time` is the first column with its padding, or empty.
    pub(super) fn print(&mut self, call: &mut Call, time: &str, event: Event) -> Result<(), Exit> {
        if std::mem::take(&mut self.needs_header) {
            let width = time.len();
            call.io.print(format!("{:width$.width$}REVISION CHANGE  VALUE\n", "TIME"))?;
        }
        call.io.print(time)?;
        let Some(details) = self.details(&event) else {
            let response = WatchResponse { events: vec![event], ..WatchResponse::default() };
            return call.show(&KeyHistory(&response));
        };
        let revision = event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
        let change = if event.r#type() == EventType::Put { "PUT" } else { "DELETE" };
        call.io.print(format!("{revision:<8} {change}\n"))?;
        let mut lines = details.split_terminator('\n');
        lines.try_for_each(|line| call.io.print(format!("    {}\n", message_text(line))))
    }

    /// Returns the lines that replace the quoted value: a difference, or a decoded object.
    fn details(&mut self, event: &Event) -> Option<String> {
        let value = &event.kv.as_ref()?.value;
        let object = self.decoder.as_mut().and_then(|decoder| decoder.decode(value));
        let Some(previous) = &mut self.previous else { return object };
        let text = object.unwrap_or_else(|| match std::str::from_utf8(value) {
            Ok("") => String::new(),
            Ok(text) => format!("{text}\n"),
            Err(_) => format!("{}\n", go::quote(value)),
        });
        let old = std::mem::replace(previous, text);
        let diff = TextDiff::configure().timeout(DIFF_TIMEOUT).diff_lines(&old, &*previous);
        Some(diff.unified_diff().to_string())
    }
}
