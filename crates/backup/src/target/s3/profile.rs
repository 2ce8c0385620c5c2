//! Reads a profile from the files in `~/.aws`.
//!
//! An INI library does not fit: it ignores the indentation that nests settings, such as those below `s3 =`.

use std::collections::BTreeMap;
use std::path::Path;

/// Returns the settings of the sections with one of these names. A file that does not exist has none.
pub(super) fn read(path: &Path, sections: &[&str]) -> Result<BTreeMap<String, String>, String> {
    let bytes = match std::fs::read(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Vec::new(),
        bytes => bytes.map_err(|error| go::io_error_text(&error))?,
    };
    Ok(parse(&net::decode_text_lossy(&bytes), sections))
}

fn parse(text: &str, sections: &[&str]) -> BTreeMap<String, String> {
    let (mut settings, mut is_selected, mut parent) = (BTreeMap::new(), false, None);
    for line in text.split(['\n', '\r']) {
        let content = line.trim_start();
        let indent = line.len() - content.len();
        if content.is_empty()
            || content.starts_with(['#', ';'])
            || parent.is_some_and(|parent| indent > parent)
        {
            continue;
        }
        parent = None;
        if let Some((name, _)) = content.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            is_selected = sections.contains(&&*Vec::from_iter(name.split_whitespace()).join(" "));
        } else if let Some((name, rest)) = content.split_once('=') {
            // None of the values that are used has a space, so the rest of the line is a comment.
            match rest.split_whitespace().next() {
                Some(value) if is_selected => {
                    drop(settings.insert(name.trim().to_ascii_lowercase(), value.to_owned()))
                }
                Some(_) => {}
                // The indented lines after `s3 =` are the settings of that service.
                None => parent = Some(indent),
            }
        }
    }
    settings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_settings_of_the_profile_are_read() {
        let text = "[default]\r\nregion=a\r\n\r\n[ profile  backup ] # prod\r\n; region = b\r\nREGION = c # near\r\ns3 =\r\n  region = d\r\nkey=e=\r\n[other]\r\nregion=f";
        let expected = [("key", "e="), ("region", "c")]
            .map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(parse(text, &["profile backup"]), expected.into());
    }
}
