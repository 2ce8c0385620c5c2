//! The simple format of `history`.

use crate::command::Call;
use crate::exit::Exit;
use crate::output::KeyHistory;
use crate::values::{Decoder, decoder_of_flags, difference, indented};
use api::etcdserverpb::WatchResponse;
use api::mvccpb::Event;
use api::mvccpb::event::EventType;
use bytes::Bytes;

/// Prints the changes of a key, oldest first. Scripts rely on one line for each change, so the header and decoded
/// objects are the default only on a terminal.
pub(super) struct Printer {
    needs_header: bool,
    decoder: Option<Decoder>,
    /// With `--diff`, the previous value.
    previous: Option<Bytes>,
}

impl Printer {
    pub(super) fn new(call: &Call, is_terminal: bool) -> Printer {
        let diff = call.switch("diff");
        Printer {
            needs_header: is_terminal,
            decoder: decoder_of_flags(call, is_terminal || diff),
            previous: diff.then(Bytes::new),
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
        call.io.print(indented(&details))
    }

    /// Returns the lines that replace the quoted value: a difference, or a decoded object.
    fn details(&mut self, event: &Event) -> Option<String> {
        let value = &event.kv.as_ref()?.value;
        match &mut self.previous {
            Some(previous) => Some(difference(
                self.decoder.as_mut(),
                &std::mem::replace(previous, value.clone()),
                value,
            )),
            None => self.decoder.as_mut()?.decode(value),
        }
    }
}
