//! Generates the sample configuration file that the command `quorate files` writes. It contains the description and
//! the default of each setting, commented out. Settings that have no effect or no YAML key are omitted.

use super::kind::Kind;
use super::table::{Effect, FLAGS, Flag};
use std::fmt::Write as _;

const HEAD: &str = "\
# Settings of quorate, read with: quorate --config-file FILE
#
# Each setting has a description, and its default as a comment. To change a setting, remove the `# ` before its name. If
# the setting is indented, also remove the `# ` before the names of the groups that contain it, such as
# `socket-options:`. With a file, the server ignores flags and environment variables. Durations and sizes can have
# units, as in 5s or 8GB. A duration without one is in nanoseconds.
";

/// Returns the text of the file. The keys in `set` are not commented out, and have the given values.
#[must_use]
pub fn sample(set: &[(Flag, &str)]) -> String {
    let mut text = HEAD.to_owned();
    // A key with a dot, such as `discovery-config.client.endpoints`, is in a nested YAML map. Keys of the same map must
    // be adjacent in the file. So they are collected by their outermost map, and written at the end.
    let mut nested: Vec<(&str, Vec<Flag>)> = Vec::new();
    // Writing to a string cannot fail, here and below.
    for flags in FLAGS.chunk_by(|one, next| one.row().group == next.row().group) {
        let mut has_heading = false;
        for flag in flags {
            let (key, has_effect) = (flag.row().key, flag.row().effect == Effect::Applied);
            if key.is_empty() || !has_effect {
                continue;
            }
            if let Some((map, _)) = key.split_once('.') {
                match nested.iter_mut().find(|(known, _)| *known == map) {
                    Some((_, flags)) => flags.push(*flag),
                    None => nested.push((map, vec![*flag])),
                }
                continue;
            }
            if !has_heading {
                let _ = write!(text, "\n## {}\n", flag.row().group);
                has_heading = true;
            }
            text.push('\n');
            write_setting(&mut text, *flag, set, "", key);
        }
    }
    text.push_str("\n## Groups of settings\n");
    for (_, flags) in nested {
        text.push('\n');
        write_maps(&mut text, &flags, set);
    }
    text
}

/// Writes settings whose keys are in maps, such as `discovery-config.client.endpoints`. Each map is written once, if
/// the settings of each map are adjacent in `flags`.
fn write_maps(text: &mut String, flags: &[Flag], set: &[(Flag, &str)]) {
    let mut previous_maps: Vec<&str> = Vec::new();
    for flag in flags {
        let mut maps: Vec<&str> = flag.row().key.split('.').collect();
        let name = maps.pop().expect("`split` returns at least one part");
        // The outer maps that this key shares with the previous key already have their lines.
        let written = maps.iter().zip(&previous_maps).take_while(|(map, other)| map == other);
        for depth in written.count()..maps.len() {
            let prefix = format!("{}.", maps[..=depth].join("."));
            let is_set = set.iter().any(|(flag, _)| flag.row().key.starts_with(&prefix));
            let comment_prefix = if is_set { "" } else { "# " };
            let _ = writeln!(text, "{}{comment_prefix}{}:", "  ".repeat(depth), maps[depth]);
        }
        write_setting(text, *flag, set, &"  ".repeat(maps.len()), name);
        previous_maps = maps;
    }
}

/// Writes the description of a setting, and a line with its name and value. The line is a comment unless `set` contains
/// the flag.
fn write_setting(text: &mut String, flag: Flag, set: &[(Flag, &str)], indent: &str, name: &str) {
    let value = set.iter().find(|(other, _)| *other == flag).map(|(_, value)| *value);
    let comment_prefix = if value.is_some() { "" } else { "# " };
    let value = yaml_value(flag, value.unwrap_or(flag.row().default));
    let help = flag.row().help;
    let _ = write!(text, "{indent}# {help}.\n{indent}{comment_prefix}{name}: {value}\n");
}

/// Formats the value of a flag for the file.
fn yaml_value(flag: Flag, value: &str) -> String {
    // YAML accepts the strings of JSON.
    let quoted = |text: &str| serde_json::Value::from(text).to_string();
    match flag.row().kind {
        Kind::Duration => go::parse_duration(value).unwrap_or_default().to_string(),
        Kind::List => {
            let items = value.split(',').filter(|item| !item.is_empty());
            format!("[{}]", items.map(quoted).collect::<Vec<_>>().join(", "))
        }
        Kind::Switch | Kind::Uint | Kind::Uint64 | Kind::Uint32 | Kind::Int | Kind::Int64 => {
            value.to_owned()
        }
        // These kinds are strings. `Exact` is text from which the parser removes no surrounding spaces or quotes.
        Kind::Text
        | Kind::Exact
        | Kind::Path
        | Kind::Urls
        | Kind::Gates
        | Kind::Choice(_)
        | Kind::Choices(_) => quoted(value),
    }
}

#[cfg(test)]
mod tests {
    use super::super::file::parse;
    use super::*;

    /// Returns the flags that the sample contains: those with a key and an effect.
    fn flags_in_file() -> impl Iterator<Item = Flag> {
        let has_key = |flag: &Flag| !flag.row().key.is_empty();
        FLAGS.iter().copied().filter(has_key).filter(|flag| flag.row().effect == Effect::Applied)
    }

    #[test]
    fn the_sample_parses_unchanged_and_with_all_settings_uncommented() {
        let text = sample(&[(Flag::DataDir, "/var/lib/quorate")]);
        let raw = parse(&text, "quorate.yml").expect("the unchanged sample is valid");
        assert_eq!(
            flags_in_file().filter(|flag| raw.has(*flag)).collect::<Vec<_>>(),
            [Flag::DataDir]
        );
        assert_eq!(raw.get(Flag::DataDir), "/var/lib/quorate");
        // Remove the `# ` before each name.
        let lines = text.lines().map(|line| match line.split_once("# ") {
            Some((indent, setting)) if is_setting(setting) => format!("{indent}{setting}\n"),
            _ => format!("{line}\n"),
        });
        let text: String = lines.collect();
        let raw = parse(&text, "quorate.yml").unwrap_or_else(|error| panic!("{text}: {error}"));
        // An empty list of URLs selects the default.
        let is_set =
            |flag: Flag| raw.has(flag) || (flag.row().kind, flag.row().default) == (Kind::Urls, "");
        let missing: Vec<_> = flags_in_file().filter(|flag| !is_set(*flag)).collect();
        assert!(missing.is_empty(), "{missing:?}");
    }

    /// Returns true if the text of a comment starts with `name:`, and so is a setting and not a description.
    fn is_setting(line: &str) -> bool {
        let is_name = |name: &str| name.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');
        line.split_once(':').is_some_and(|(name, _)| is_name(name))
    }

    #[test]
    fn the_sample_sets_exactly_the_given_values() {
        // Characters that YAML and JSON could treat differently, and characters that need escapes.
        let unusual = "/srv/\u{301}\u{7f}\u{a0}\u{2028} \"a\" \\ \t<b>";
        let set = [
            (Flag::DataDir, unusual),
            (Flag::SocketReusePort, "true"),
            (Flag::DiscoveryEndpoints, "a:1,b:2"),
            (Flag::DiscoveryCert, unusual),
            (Flag::DiscoveryUser, "root"),
        ];
        let text = sample(&set);
        let raw = parse(&text, "quorate.yml").unwrap_or_else(|error| panic!("{text}: {error}"));
        for flag in flags_in_file() {
            let value = set.iter().find(|(other, _)| *other == flag).map(|(_, value)| *value);
            assert_eq!(raw.has(flag).then(|| raw.get(flag)), value, "--{flag}");
        }
    }
}
