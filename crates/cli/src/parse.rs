//! Parses the words of a command line into a command, its flags and its arguments. `Program::run` in `lib.rs` calls
//! [`parse`]. The rules are those of etcdctl: flags can be anywhere, an unambiguous prefix is enough to name a command,
//! and error messages equal etcdctl's. Quorate adds errors for typographic dashes and invalid UTF-8. Unless it runs
//! under the name of one of etcd's programs, it also suggests flags, and rejects an unknown subcommand.
//!
//! In this file, `program` is the name under which the program was started, and a `path` lists the commands from the
//! root to a subcommand, such as the root, `lease` and `grant`. A *group* is a command with subcommands, such as
//! `lease`. A *switch* is a boolean flag.
//!
//! Source: `github.com/spf13/cobra` and `github.com/spf13/pflag`, as etcdctl uses them.

use crate::command::{
    Command, ParsedCommand, Word, accepted_flags, exists_in, full_name, is_etcd_program,
};
use crate::flag::{Flag, Flags, Kind, Value};
use crate::typography::{mistyped_flag, unusual_character};
use strsim::{damerau_levenshtein, levenshtein};

/// The result of parsing a command line.
#[derive(Debug)]
pub enum Parsed {
    /// A command to run.
    Run(ParsedCommand),
    /// The help page of a command, requested with `--help` or by naming a group.
    Help(Vec<&'static Command>),
    /// The command does not exist. Contains the error message.
    UnknownCommand(String),
    /// The flags or arguments are invalid. Contains the path of the command, and the error message.
    InvalidArguments(Vec<&'static Command>, String),
}

/// Each command that has one of these flags accepts all of them.
const REVISION_FLAGS: [&str; 3] = ["rev", "revision", "to-revision"];

/// The start of the error for an unknown flag. The name of the flag follows.
const UNKNOWN_FLAG: &str = "unknown flag: --";

/// The name of the flag `--help`. Every command accepts it, although no command lists it among its flags.
pub const HELP: &str = "help";

/// Parses a command line, without the program's name.
pub fn parse(program: &str, root: &'static Command, words: &[Word]) -> Parsed {
    if words == [b"--version"] && !is_etcd_program(program) {
        return parse(program, root, &[b"version".to_vec()]);
    }
    let (path, rest) = match find_command(program, root, words) {
        Ok(path_and_rest) => path_and_rest,
        Err(text) => return Parsed::UnknownCommand(text),
    };
    let parsed = match parse_arguments(program, path.clone(), &rest) {
        Ok(Some(parsed)) => parsed,
        Ok(None) => return Parsed::Help(path),
        Err(text) => {
            let unknown_flag =
                text.strip_prefix(UNKNOWN_FLAG).filter(|_| !is_etcd_program(program));
            let similar = unknown_flag.and_then(|name| similar_flag(&path, name));
            let similar = similar.map(|name| format!("\n\nDid you mean this?\n\t--{name}\n"));
            return Parsed::InvalidArguments(path, text + &similar.unwrap_or_default());
        }
    };
    if !path.last().is_some_and(|command| command.is_runnable()) {
        // Compat: for an unknown command of a group, etcd's programs print the group's help page,
        // and succeed.
        return match parsed.args.first() {
            Some(word) if !is_etcd_program(program) => {
                Parsed::UnknownCommand(unknown_command(program, &path, word))
            }
            _ => Parsed::Help(path),
        };
    }
    match parsed.check(program) {
        Some(text) => Parsed::InvalidArguments(path, text),
        None => Parsed::Run(parsed),
    }
}

/// Finds the command that the words name. Returns the path from the root to the command, and the remaining words: its
/// flags and arguments.
pub fn find_command(
    program: &str,
    root: &'static Command,
    words: &[Word],
) -> Result<(Vec<&'static Command>, Vec<Word>), String> {
    let mut path = vec![root];
    let mut words = words.to_vec();
    loop {
        let Some(at) = first_positional(&path, &words) else { return Ok((path, words)) };
        let name = String::from_utf8_lossy(&words[at]).into_owned();
        let command = path.last().copied().unwrap_or(root);
        if let Some(next) = find_subcommand(program, command, &name) {
            path.push(next);
            words.remove(at);
        } else if path.len() == 1 {
            let is_flag = |name: &str| accepted_flags(&path).any(|flag| flag.name == name);
            return Err(match mistyped_flag(&words[at], is_flag) {
                Some(flag) => mistyped_flag_error(&flag, "the first word"),
                None => unknown_command(program, &path, &words[at]),
            });
        } else {
            return Ok((path, words));
        }
    }
}

/// Returns the position of the first word that is neither a flag nor the value of a flag. Skips empty words and `-`,
/// and stops at `--`.
fn first_positional(path: &[&'static Command], words: &[Word]) -> Option<usize> {
    let mut at = 0;
    while let Some(word) = words.get(at) {
        match &word[..] {
            b"--" => return None,
            [b'-', ..] => at += 1 + usize::from(has_separate_value(path, word)),
            [] => at += 1,
            _ => return Some(at),
        }
    }
    None
}

/// Returns true if the flag in `word` takes the next word as its value.
///
/// Compat: as in cobra, a flag that the last command of `path` does not accept is assumed to take a value. In
/// `--prefix get a`, the root does not know `--prefix`, so `get` counts as its value and not as the command.
fn has_separate_value(path: &[&'static Command], word: &[u8]) -> bool {
    let is_switch = |flag: Option<&'static Flag>| flag.is_some_and(|f| f.kind.stands_alone());
    match word {
        _ if word.contains(&b'=') => false,
        [b'-', b'-', name @ ..] => {
            name != HELP.as_bytes()
                && !is_switch(accepted_flags(path).find(|flag| flag.name.as_bytes() == name))
        }
        [b'-', letter] => *letter != b'h' && !is_switch(short_flag(path, char::from(*letter))),
        _ => false,
    }
}

fn short_flag(path: &[&'static Command], letter: char) -> Option<&'static Flag> {
    accepted_flags(path).find(|flag| flag.short == Some(letter))
}

/// Returns the commands of a group. If the program runs as `etcdctl` or another program of etcd, omits the commands
/// that only Quorate has.
pub fn subcommands<'a>(
    program: &'a str,
    group: &'a Command,
) -> impl Iterator<Item = &'static Command> + Clone + use<'a> {
    group
        .commands
        .iter()
        .copied()
        .filter(move |command| !command.is_only_in_quorate || !program.starts_with("etcd"))
}

/// Returns the subcommand with exactly this name, or else the only subcommand whose name starts with `name`.
///
/// Compat: commands that etcd has removed make no abbreviation ambiguous, so `snapshot s` means `snapshot save`.
fn find_subcommand(program: &str, group: &Command, name: &str) -> Option<&'static Command> {
    let exact = subcommands(program, group).find(|command| command.name == name);
    let (removed, current): (Vec<_>, Vec<_>) = subcommands(program, group)
        .filter(|command| command.name.starts_with(name))
        .partition(|command| command.is_removed_from_etcd);
    match (&current[..], &removed[..]) {
        ([only], _) | ([], [only]) => exact.or(Some(only)),
        _ => exact,
    }
}

fn unknown_command(program: &str, path: &[&'static Command], word: &[u8]) -> String {
    let group = path[path.len() - 1];
    let similar = suggestions(program, group, &String::from_utf8_lossy(word));
    let (word, name) = (go::quote(word), go::quote(full_name(program, path)));
    format!("unknown command {word} for {name}{similar}")
}

/// Returns the error for a word that [`mistyped_flag`] has recognized as a flag with typographic dashes or spaces.
/// `what` describes the position of the word. The word itself is left out, as it can contain a secret value.
fn mistyped_flag_error(flag: &str, what: &str) -> String {
    format!(
        "{what} looks like the flag {flag}, but its dashes or spaces were probably copied from a web page: \
         type {flag} again, or put -- before the arguments if this text is an argument"
    )
}

/// Returns the text that suggests commands with a name similar to `typed`, or an empty string if there are none.
fn suggestions(program: &str, group: &Command, typed: &str) -> String {
    let typed = typed.to_lowercase();
    let is_deletion = |name: &str| ["rm", "del", "delete", "remove"].contains(&name);
    let is_synonym =
        |name: &str| !is_etcd_program(program) && is_deletion(&typed) && is_deletion(name);
    let has_synonym = subcommands(program, group).any(|command| is_synonym(command.name));
    let is_similar =
        |name: &str| levenshtein(&typed, name) <= 2 || name.to_lowercase().starts_with(&typed);
    let similar = subcommands(program, group).filter(|command| {
        if has_synonym { is_synonym(command.name) } else { is_similar(command.name) }
    });
    let similar: String = similar.map(|command| format!("\t{}\n", command.name)).collect();
    if similar.is_empty() { similar } else { format!("\n\nDid you mean this?\n{similar}") }
}

/// Returns the name of the accepted flag that is most similar to the unknown flag `typed`, if any is similar enough.
fn similar_flag(path: &[&'static Command], typed: &str) -> Option<&'static str> {
    let typed = typed.to_lowercase().replace('_', "-");
    let similar = accepted_flags(path).filter_map(|flag| {
        // An abbreviation ranks like a name with one typo, however many letters are missing.
        let is_prefix = flag.name.starts_with(&typed);
        let edits = if is_prefix { 1 } else { damerau_levenshtein(&typed, flag.name) };
        // In a short name, two edits would lead to an unrelated word.
        (edits <= 2 && edits * 2 < flag.name.len()).then_some((edits, flag.name))
    });
    similar.min().map(|(_, name)| name)
}

/// Parses the flags and arguments of a command. Returns `None` if they include `--help`.
pub fn parse_arguments(
    program: &str,
    path: Vec<&'static Command>,
    words: &[Word],
) -> Result<Option<ParsedCommand>, String> {
    let mut parsed = ParsedCommand {
        flags: Flags::new(accepted_flags(&path)),
        path,
        args: Vec::new(),
        args_before_dash: None,
    };
    let mut wants_help = false;
    let mut words = words.iter();
    while let Some(word) = words.next() {
        match &word[..] {
            b"--" => {
                parsed.args_before_dash = Some(parsed.args.len());
                parsed.args.extend(words.cloned());
                break;
            }
            [b'-', b'-', word @ ..] => {
                if word.starts_with(b"-") || word.starts_with(b"=") {
                    return Err(format!("bad flag syntax: --{}", String::from_utf8_lossy(word)));
                }
                let end = word.iter().position(|byte| *byte == b'=').unwrap_or(word.len());
                let name = String::from_utf8_lossy(&word[..end]);
                let value = match word.get(end + 1..) {
                    Some(value) => Some(utf8_value(&name, value)?),
                    None => None,
                };
                if name == HELP {
                    wants_help |= parse_switch(HELP, None, value.as_deref().unwrap_or("true"))?;
                    continue;
                }
                let flag = accepted_flags(&parsed.path)
                    .find(|flag| flag.name == name && exists_in(program, flag));
                let is_revision =
                    |name: &str| REVISION_FLAGS.contains(&name) && !is_etcd_program(program);
                let flag = flag.or_else(|| {
                    accepted_flags(&parsed.path)
                        .find(|flag| is_revision(flag.name) && is_revision(&name))
                });
                let flag = flag.ok_or_else(|| format!("{UNKNOWN_FLAG}{name}"))?;
                let missing = || format!("flag needs an argument: --{name}");
                parsed.set_flag(flag, value, &mut words, missing)?;
            }
            [b'-', letters @ ..] if !letters.is_empty() => {
                let name = String::from_utf8_lossy(&letters[..1]).into_owned();
                wants_help |= parsed.parse_short_flags(&utf8_value(&name, letters)?, &mut words)?;
            }
            _ => parsed.args.push(word.clone()),
        }
    }
    Ok(if wants_help { None } else { Some(parsed) })
}

/// Returns the value of a flag as text. Invalid UTF-8 is rejected, as replacement characters could make different
/// values equal. The error does not contain the value, as it can be secret.
fn utf8_value(name: &str, value: &[u8]) -> Result<String, String> {
    let text = String::from_utf8(value.to_vec());
    text.map_err(|_| format!("the argument of the flag {} is not valid UTF-8", go::quote(name)))
}

fn parse_switch(name: &str, short: Option<char>, value: &str) -> Result<bool, String> {
    go::parse_bool(value).map_err(|why| invalid_value(name, short, value, &why.to_string()))
}

fn invalid_value(name: &str, short: Option<char>, value: &str, why: &str) -> String {
    let short = short.map(|letter| format!("-{letter}, ")).unwrap_or_default();
    format!("invalid argument {} for \"{short}--{name}\" flag: {why}", go::quote(value))
}

/// Returns true if the command, or a subcommand at any depth, has a flag with this long or one-letter name.
fn has_flag(command: &Command, name: &str) -> bool {
    let matches =
        |flag: &Flag| flag.name == name || flag.short.is_some_and(|short| name.chars().eq([short]));
    name == HELP
        || command.flags.iter().any(matches)
        || command.commands.iter().any(|below| has_flag(below, name))
}

impl ParsedCommand {
    /// Returns warnings about arguments and flags that are accepted, but probably mistyped.
    pub fn warnings(&self) -> Vec<String> {
        let synopsis = self.path.last().map_or("", |command| command.synopsis);
        let placeholders = synopsis.split(' ').map(|word| word.trim_matches(['<', '>', '[', ']']));
        // Each word of the synopsis describes the argument at the same position. Only arguments that name something,
        // such as a key, are checked for unusual characters. The arguments from the first `value`, `proposal` (of
        // `elect`), `command` or `--` on are free text, which may contain any character.
        let checked =
            placeholders.take_while(|word| !["value", "proposal", "command", "--"].contains(word));
        let args = self.args.iter().take(checked.count()).enumerate();
        let args = args.map(|(at, word)| (format!("argument {}", at + 1), &word[..]));
        let prefixes = self.flags.values().filter(|(name, _)| name.ends_with("prefix"));
        let prefixes = prefixes.filter_map(|(name, value)| match value {
            Value::Text(text) => Some((format!("--{name}"), text.as_bytes())),
            _ => None,
        });
        let warning =
            |(name, text)| unusual_character(text).map(|what| format!("{name} contains {what}"));
        args.chain(prefixes).filter_map(warning).collect()
    }

    /// Checks the arguments and flags before the command runs. Returns the first error, or `None` if they are valid.
    fn check(&self, program: &str) -> Option<String> {
        let command = self.path.last()?;
        let takes_range = command.synopsis.contains("range_end");
        // Decides for `mistyped_flag` whether an argument with typographic dashes or spaces was meant as a flag.
        // `name` is the text after the dashes.
        let is_flag_name = |name: &str| {
            // A word that starts with a typographic dash sorts after all ASCII keys. If it became `range_end`, the
            // range would include all later ASCII keys. So a command with a range rejects every such word in which
            // a letter follows the dashes, even if no flag has this name.
            let starts_with_letter = name.starts_with(|first: char| first.is_ascii_alphabetic());
            (takes_range && starts_with_letter) || has_flag(self.path[0], name)
        };
        for (at, word) in
            self.args[..self.args_before_dash.unwrap_or(self.args.len())].iter().enumerate()
        {
            if let Some(flag) = mistyped_flag(word, is_flag_name) {
                return Some(mistyped_flag_error(&flag, &format!("argument {}", at + 1)));
            }
        }
        if command.takes_one_argument && self.args.len() != 1 {
            return Some(format!("accepts 1 arg(s), received {}", self.args.len()));
        }
        if let Some(word) = self.args.first().filter(|_| !command.choices.is_empty())
            && command.choices.iter().all(|choice| choice.as_bytes() != word)
        {
            let name = go::quote(full_name(program, &self.path));
            return Some(format!("invalid argument {} for {name}", go::quote(word)));
        }
        let is_missing = |flag: &&Flag| flag.is_required && !self.flags.is_set(flag.name);
        let mut missing: Vec<_> = accepted_flags(&self.path)
            .filter(is_missing)
            .map(|flag| format!("\"{}\"", flag.name))
            .collect();
        missing.sort();
        let names = missing.join(", ");
        (!missing.is_empty()).then(|| format!("required flag(s) {names} not set"))
    }

    /// Parses a word with flags of one letter, as in `-iw json`. `letters` is the word without its hyphen. Returns true
    /// if one of the flags is `-h`.
    fn parse_short_flags(
        &mut self,
        letters: &str,
        words: &mut std::slice::Iter<'_, Word>,
    ) -> Result<bool, String> {
        let mut wants_help = false;
        let mut rest = letters;
        while let Some(letter) = rest.chars().next() {
            // As in pflag, `-w=json`, `-wjson` and `-w json` are equal. A switch takes a value only after `=`: other
            // letters after a switch are further flags.
            let (remaining, after) = (rest, &rest[letter.len_utf8()..]);
            let quoted = || format!("{} in -{remaining}", go::quote_char(letter));
            let assigned = after.strip_prefix('=').filter(|value| !value.is_empty());
            if letter == 'h' {
                wants_help |= parse_switch(HELP, Some('h'), assigned.unwrap_or("true"))?;
                rest = if assigned.is_some() { "" } else { after };
                continue;
            }
            let flag = short_flag(&self.path, letter);
            let flag = flag.ok_or_else(|| format!("unknown shorthand flag: {}", quoted()))?;
            let is_switch = flag.kind.stands_alone();
            rest = if assigned.is_some() || !is_switch { "" } else { after };
            // The value is the text after `=`, or else the rest of the word, as in `-wjson`.
            let attached = Some(after).filter(|text| !is_switch && !text.is_empty());
            let value = assigned.or(attached);
            let missing = || format!("flag needs an argument: {}", quoted());
            self.set_flag(flag, value.map(str::to_owned), words, missing)?;
        }
        Ok(wants_help)
    }

    /// Sets a flag. If it needs a value and `value` is `None`, its value is the next of `words`. `missing` returns the
    /// error if there is no next word.
    fn set_flag(
        &mut self,
        flag: &'static Flag,
        value: Option<String>,
        words: &mut std::slice::Iter<'_, Word>,
        missing: impl FnOnce() -> String,
    ) -> Result<(), String> {
        let value = match (value, flag.kind) {
            (Some(value), _) => value,
            (None, Kind::Switch | Kind::OptionalText) => "true".to_owned(),
            (None, _) => utf8_value(flag.name, words.next().ok_or_else(missing)?)?,
        };
        let set = self.flags.set(flag.name, &value);
        set.map_err(|why| invalid_value(flag.name, flag.short, &value, &why))
    }
}
