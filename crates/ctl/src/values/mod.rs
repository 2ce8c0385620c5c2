//! Decides how all commands show and edit a value. `get`, `export` and pipes have the stored bytes, unless the user requests
//! otherwise.

pub(crate) mod editing;
#[cfg(test)]
mod tests;

pub(crate) use values::{Decoder, encryption_key, is_bound_to_its_key, is_terminating};

use crate::Call;
use crate::key_text::key_text;
use crate::screen::Size;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use similar::TextDiff;
use std::time::Duration;
use values::{binary_form, is_unprintable, to_yaml};

/// After this time, a comparison returns a difference that is longer than necessary.
const DIFF_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) fn is_terminal(call: &Call) -> bool {
    Size::of_terminal().is_some() && !call.variable("TERM").is_empty()
}

/// Returns the lines of a value, for a place below its heading.
pub(crate) fn indented(text: &str) -> String {
    let escape =
        |c: char| if is_unprintable(c) { c.escape_debug().to_string() } else { c.to_string() };
    text.split_terminator('\n')
        .map(|line| format!("    {}\n", String::from_iter(line.chars().map(escape))))
        .collect()
}

/// Returns the lines that differ, in the unified format.
pub(crate) fn difference(mut decoder: Option<&mut Decoder>, old: &[u8], new: &[u8]) -> String {
    let [old, new] = [old, new].map(|value| {
        decoder.as_mut().and_then(|decoder| decoder.decode(value)).unwrap_or_else(|| {
            match std::str::from_utf8(value) {
                Ok("") => String::new(),
                Ok(text) => format!("{text}\n"),
                Err(_) => format!("{}\n", go::quote(value)),
            }
        })
    });
    TextDiff::configure().timeout(DIFF_TIMEOUT).diff_lines(&old, &new).unified_diff().to_string()
}

pub(crate) fn is_object(value: &[u8]) -> bool {
    values::parse(value).is_some()
}

/// Reads `--decode` and `--show-secrets`.
pub(crate) fn decoder_of_flags(call: &Call, by_default: bool) -> Option<Decoder> {
    let shows_secrets = call.switch("show-secrets");
    let decodes =
        if call.is_set("decode") { call.switch("decode") } else { by_default || shows_secrets };
    decodes.then(|| Decoder::new(shows_secrets))
}

/// Returns any value as a document of YAML.
pub(crate) fn document(decoder: &mut Decoder, key: &[u8], value: &[u8]) -> String {
    let object = decoder.decode(value);
    let form = binary_form(value).filter(|_| object.is_none());
    let note = form.map(|form| format!(" ({form} by the API server)")).unwrap_or_default();
    let content = object.unwrap_or_else(|| match std::str::from_utf8(value) {
        Ok(text) => to_yaml(&text.into(), "  ") + "\n",
        Err(_) => format!("!!binary {}\n", BASE64_STANDARD.encode(value)),
    });
    format!("---\n# {}{note}\n{content}", key_text(key))
}

/// Describes the change of a key. `None` means that it does not exist.
pub(crate) fn change(
    decoder: &mut Decoder,
    key: &[u8],
    old: Option<&[u8]>,
    new: Option<&[u8]>,
) -> String {
    let action = match (old, new) {
        (None, _) => "CREATE",
        (_, None) => "DELETE",
        _ => "CHANGE",
    };
    let lines = difference(Some(decoder), old.unwrap_or_default(), new.unwrap_or_default());
    format!("{action:<7} {}\n{}", key_text(key), indented(&lines))
}
