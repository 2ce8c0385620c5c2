//! Converts between a value and the file in an editor. What the user has not changed keeps its bytes.

use super::{DIFF_TIMEOUT, is_object};
use serde_json::Value;
use similar::{ChangeTag, TextDiff};
use values::binary_form;

pub(crate) struct Draft<'a> {
    value: &'a [u8],
    is_hex: bool,
}

impl<'a> Draft<'a> {
    /// A person edits a binary value as hexadecimal numbers. A script gets the bytes.
    pub(crate) fn new(value: &'a [u8], is_for_person: bool) -> Result<Self, String> {
        if let Some(form) = binary_form(value) {
            let hint = if is_object(value) { ". `get --decode` shows this one" } else { "" };
            return Err(format!(
                "the value is {form}, and Kubernetes has to check changes of its objects: use `kubectl edit`{hint}"
            ));
        }
        Ok(Self {
            value,
            is_hex: is_for_person && (value.contains(&0) || std::str::from_utf8(value).is_err()),
        })
    }

    pub(crate) fn file(&self) -> Vec<u8> {
        let line = |bytes: &[u8]| {
            Vec::from_iter(bytes.iter().map(|byte| format!("{byte:02x}"))).join(" ") + "\n"
        };
        if self.is_hex {
            String::from_iter(self.value.chunks(16).map(line)).into()
        } else {
            self.value.to_vec()
        }
    }

    pub(crate) fn value_of(&self, mut file: Vec<u8>) -> Result<Vec<u8>, String> {
        if self.is_hex {
            file.retain(|byte| !byte.is_ascii_whitespace());
            let digit = |byte: &u8| u8::try_from(char::from(*byte).to_digit(16)?).ok();
            let bytes: Option<_> = file
                .chunks(2)
                .map(|pair| Some(digit(&pair[0])? * 16 + digit(pair.get(1)?)?))
                .collect();
            return bytes
                .ok_or_else(|| "the value needs two hexadecimal digits for each byte".to_owned());
        }
        // Editors end the last line.
        if !self.value.ends_with(b"\n")
            && file.pop_if(|last| *last == b'\n').is_some()
            && !self.value.ends_with(b"\r")
        {
            file.pop_if(|last| *last == b'\r');
        }
        if let (Ok(old), Ok(new)) = (std::str::from_utf8(self.value), std::str::from_utf8(&file)) {
            file = with_old_line_ends(old, new).into();
        }
        match self.syntax_error(&file) {
            Some(error) if is_object(self.value) => {
                Err(format!("nothing was saved, because Kubernetes could not read it: {error}"))
            }
            _ => Ok(file),
        }
    }

    /// Returns an error if the value was an object or a list in JSON, and the new one is no JSON.
    pub(crate) fn syntax_error(&self, new: &[u8]) -> Option<String> {
        serde_json::from_slice(self.value)
            .ok()
            .filter(|old: &Value| old.is_object() || old.is_array())?;
        serde_json::from_slice::<Value>(new)
            .err()
            .map(|error| format!("this is not valid JSON: {error}"))
    }
}

/// Editors give all lines the same end. If nothing else has changed, the user has requested that.
fn with_old_line_ends(old: &str, new: &str) -> String {
    let [old_lines, new_lines] = [old, new].map(|text| Vec::from_iter(text.split_inclusive('\n')));
    let [plain_old, plain_new] = [old, new].map(|text| text.replace("\r\n", "\n"));
    if plain_old == plain_new {
        return new.to_owned();
    }
    let [plain_old, plain_new] =
        [&plain_old, &plain_new].map(|text| Vec::from_iter(text.split_inclusive('\n')));
    let had_only_crlf =
        old.contains('\n') && old.matches('\n').count() == old.matches("\r\n").count();
    let diff = TextDiff::configure().timeout(DIFF_TIMEOUT).diff_slices(&plain_old, &plain_new);
    let lines = diff.iter_all_changes().filter_map(|change| match change.tag() {
        ChangeTag::Equal => Some(old_lines[change.old_index()?].to_owned()),
        _ if had_only_crlf => Some(plain_new[change.new_index()?].replace('\n', "\r\n")),
        _ => Some(new_lines[change.new_index()?].to_owned()),
    });
    lines.collect()
}
