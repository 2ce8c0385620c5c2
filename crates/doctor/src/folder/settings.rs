//! [`Settings`]: the top-level keys of a YAML file, with their text. `prepare` rewrites the file, and libraries for YAML
//! drop the operator's comments. So this module splits the file at its keys, and `saphyr` checks it and reads the values.

use saphyr::{LoadableYamlNode as _, Yaml};
use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Settings {
    pub entries: Vec<Entry>,
    pub last_comment: String,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Entry {
    /// The comments and empty lines before the key.
    pub comment: String,
    pub key: String,
    /// The text after the colon, with the lines that continue it.
    pub value: String,
}

/// Returns true for a text that can be a key, or the name of a member.
#[must_use]
pub fn is_word(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_alphanumeric())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
}

/// Returns `None` if the file does not exist.
pub fn read_text(path: &Path) -> Result<Option<String>, String> {
    match std::fs::read(path) {
        Ok(bytes) => match net::decode_text(&bytes) {
            Ok(text) => Ok(Some(text.replace("\r\n", "\n").replace('\r', "\n"))),
            Err(reason) => Err(format!("{}: {reason}", path.display())),
        },
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(go::path_error_text("open", path, &error)),
    }
}

impl Settings {
    /// `path` is for errors.
    pub fn parse(text: &str, path: &Path) -> Result<Self, String> {
        let (mut entries, mut comment) = (Vec::<Entry>::new(), String::new());
        let is_key = |key: &str| key.split('/').all(is_word);
        for (number, line) in (1..)
            .zip(text.lines().map(str::trim_end))
            .filter(|(_, line)| !["---", "..."].contains(line))
        {
            let pair = line
                .split_once(':')
                .map(|(key, value)| (key.trim_end().trim_matches(['"', '\'']), value));
            match (pair, entries.last_mut()) {
                _ if line.is_empty() || line.trim_start().starts_with('#') => {
                    comment += &format!("{line}\n")
                }
                (_, Some(entry)) if line.starts_with([' ', '\t', '-', ']', '}']) => {
                    entry.value += &format!("\n{}{line}", std::mem::take(&mut comment))
                }
                (Some((key, value)), _)
                    if is_key(key) && (value.is_empty() || value.starts_with([' ', '\t'])) =>
                {
                    // The name of a member keeps its case.
                    let (member, name) = key.split_at(key.rfind('/').unwrap_or(0));
                    let key = member.to_owned() + &name.to_ascii_lowercase();
                    entries.push(Entry {
                        comment: std::mem::take(&mut comment),
                        key,
                        value: value.to_owned(),
                    });
                }
                _ => {
                    return Err(format!(
                        "{}: line {number} must be like `key: value`, with an ordinary space after the colon",
                        path.display()
                    ));
                }
            }
        }
        let text = String::from_iter(text.lines().map(|line| format!("{}\n", line.trim_end())));
        net::check_yaml_limits(&text).map_err(|reason| format!("{}: {reason}", path.display()))?;
        Yaml::load_from_str(&text)
            .err()
            .filter(|error| !error.info().contains("duplicate"))
            .map_or(Ok(Self { entries, last_comment: comment }), |error| {
                Err(format!("{}: {error}", path.display()))
            })
    }

    /// As for a member, the last of several equal keys counts.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<&Entry> {
        self.entries.iter().rfind(|entry| entry.key == key)
    }

    /// Returns a value without its quotes and its comment, unless it is empty.
    #[must_use]
    pub fn text(&self, key: &str) -> Option<String> {
        let value = &self.get(key)?.value;
        let text =
            match Yaml::load_from_str(value).unwrap_or_default().first().and_then(Yaml::as_str) {
                Some(text) => text.to_owned(),
                None if value.contains(['\n', '"']) => value.trim().to_owned(),
                None => value.split(" #").next()?.trim().to_owned(),
            };
        Some(text).filter(|text| !text.is_empty())
    }

    /// Like [`Settings::text`], but joins the items of a list with commas.
    #[must_use]
    pub fn items(&self, key: &str) -> Option<String> {
        let documents = Yaml::load_from_str(&self.get(key)?.value).unwrap_or_default();
        let Some(items) = documents.first().and_then(Yaml::as_vec) else { return self.text(key) };
        let items: Option<Vec<&str>> = items.iter().map(Yaml::as_str).collect();
        items.map(|items| items.join(",")).or_else(|| self.text(key))
    }

    /// An existing key keeps its place and its comment.
    pub fn insert(&mut self, new: Entry) {
        match self.entries.iter_mut().rfind(|entry| entry.key == new.key) {
            Some(entry) => entry.value = new.value,
            None => self.entries.push(Entry {
                comment: std::mem::take(&mut self.last_comment) + &new.comment,
                ..new
            }),
        }
    }

    pub fn set(&mut self, key: &str, text: &str) {
        if self.text(key).as_deref() != Some(text) {
            self.insert(Entry {
                comment: String::new(),
                key: key.to_owned(),
                value: format!(" {}", go::quote_json(text)),
            });
        }
    }

    pub fn remove(&mut self, key: &str) {
        self.entries.retain(|entry| entry.key != key);
    }

    #[must_use]
    pub fn differing_keys(&self, other: &Self) -> Vec<String> {
        let keys =
            BTreeSet::from_iter(self.entries.iter().chain(&other.entries).map(|entry| &entry.key));
        keys.into_iter().filter(|key| self.text(key) != other.text(key)).cloned().collect()
    }
}

impl fmt::Display for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.entries
            .iter()
            .try_for_each(|Entry { comment, key, value }| writeln!(f, "{comment}{key}:{value}"))?;
        f.write_str(&self.last_comment)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_items_of_a_list_are_joined() {
        for value in
            [" a=1,b=2", " [a=1, 'b=2']", "\n  - a=1 # the first\n  - b=2", "\n- a=1\n- b=2"]
        {
            let settings =
                Settings::parse(&format!("members:{value}\n"), Path::new("c.yml")).unwrap();
            assert_eq!(settings.items("members").as_deref(), Some("a=1,b=2"), "{value}");
        }
    }
}
