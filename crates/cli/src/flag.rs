//! The flags of commands: [`Flag`] defines a flag in the table of commands, and [`Flags`] has the values of a running
//! command.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

/// A flag of a command.
#[derive(Debug, Clone, Copy)]
pub struct Flag {
    /// The long name.
    pub name: &'static str,
    /// The one-letter name, as in `-w`.
    pub short: Option<char>,
    /// The type of the value.
    pub kind: Kind,
    /// The value if the flag is not set, written as on the command line.
    pub default: &'static str,
    /// A description in one line.
    pub about: &'static str,
    /// Applies to a flag of a group (a command with subcommands), and has two effects: all subcommands accept the flag
    /// too, and an environment variable can set it for them.
    pub is_shared: bool,
    /// The values that shell completion suggests. The parser accepts other values too, so the command must validate the
    /// value itself.
    pub choices: &'static [&'static str],
    /// Whether the command fails without the flag.
    pub is_required: bool,
    /// Whether the flag is unknown under the name of etcd's program.
    pub is_only_in_quorate: bool,
    /// Whether etcd's program has the flag only up to 3.5.
    pub is_removed_from_etcd: bool,
}

impl Flag {
    /// Creates a flag with a default.
    #[must_use]
    pub const fn new(
        name: &'static str,
        kind: Kind,
        default: &'static str,
        about: &'static str,
    ) -> Flag {
        Flag {
            name,
            short: None,
            kind,
            default,
            about,
            is_shared: false,
            choices: &[],
            is_required: false,
            is_only_in_quorate: false,
            is_removed_from_etcd: false,
        }
    }

    /// Creates a flag that is on or off.
    #[must_use]
    pub const fn switch(name: &'static str, about: &'static str) -> Flag {
        Flag::new(name, Kind::Switch, "false", about)
    }

    /// Creates a flag with a text as its value.
    #[must_use]
    pub const fn text(name: &'static str, about: &'static str) -> Flag {
        Flag::new(name, Kind::Text, "", about)
    }

    /// Creates a flag with an integer as its value.
    #[must_use]
    pub const fn number(name: &'static str, about: &'static str) -> Flag {
        Flag::new(name, Kind::Int, "0", about)
    }

    /// Joins two lists that have `N` flags together.
    #[must_use]
    pub const fn concat<const N: usize>(first: &[Flag], second: &[Flag]) -> [Flag; N] {
        let mut all = [Flag::text("", ""); N];
        let (start, end) = all.split_at_mut(first.len());
        start.copy_from_slice(first);
        end.copy_from_slice(second);
        all
    }

    /// Sets the one-letter name.
    #[must_use]
    pub const fn short(mut self, letter: char) -> Flag {
        self.short = Some(letter);
        self
    }

    /// Sets the default.
    #[must_use]
    pub const fn default(mut self, default: &'static str) -> Flag {
        self.default = default;
        self
    }

    /// Makes all subcommands accept the flag too, and lets an environment variable set it.
    #[must_use]
    pub const fn shared(mut self) -> Flag {
        self.is_shared = true;
        self
    }

    /// Makes the flag mandatory.
    #[must_use]
    pub const fn required(mut self) -> Flag {
        self.is_required = true;
        self
    }

    /// Marks a flag that etcd's program does not have.
    #[must_use]
    pub const fn only_in_quorate(mut self) -> Flag {
        self.is_only_in_quorate = true;
        self
    }

    /// Marks a flag that etcd's program has only up to 3.5.
    #[must_use]
    pub const fn removed_from_etcd(mut self) -> Flag {
        self.is_removed_from_etcd = true;
        self
    }

    /// Sets the values that the completion of a shell suggests.
    #[must_use]
    pub const fn choices(mut self, choices: &'static [&'static str]) -> Flag {
        self.choices = choices;
        self
    }
}

/// The type of a flag's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Any text.
    Text,
    /// No value, or `=true` or `=false`.
    Switch,
    /// No value, which means `true`, or `=` and any text.
    OptionalText,
    /// A signed integer.
    Int,
    /// An unsigned integer.
    Uint,
    /// A duration as in `1m30s`.
    Duration,
    /// A comma-separated list. If the flag is repeated, the lists are joined.
    List,
}

/// The value of a flag.
#[derive(Debug, Clone, PartialEq)]
pub enum Value {
    /// A text.
    Text(String),
    /// A boolean.
    Switch(bool),
    /// A signed number.
    Int(i64),
    /// An unsigned number.
    Uint(u64),
    /// Nanoseconds.
    Duration(i64),
    /// Texts that commas have separated.
    List(Vec<String>),
}

impl fmt::Display for Value {
    /// Writes the value as etcdctl does with `--debug`. A negative duration is written as `0s`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Value::Text(text) => f.write_str(text),
            Value::Switch(switch) => write!(f, "{switch}"),
            Value::Int(number) => write!(f, "{number}"),
            Value::Uint(number) => write!(f, "{number}"),
            Value::Duration(nanos) => {
                let nanos = u64::try_from(*nanos).unwrap_or_default();
                f.write_str(&go::format_duration(Duration::from_nanos(nanos)))
            }
            Value::List(list) => write!(f, "[{}]", list.join(",")),
        }
    }
}

impl Kind {
    /// Returns true if the next word is never the value of the flag.
    pub(crate) fn stands_alone(self) -> bool {
        matches!(self, Kind::Switch | Kind::OptionalText)
    }

    /// Parses a value by Go's rules. The base 0 for integers means that a prefix such as `0x` selects the base.
    pub fn parse(self, text: &str) -> Result<Value, String> {
        Ok(match self {
            Kind::Text | Kind::OptionalText => Value::Text(text.to_owned()),
            Kind::Switch => Value::Switch(go::parse_bool(text)?),
            Kind::Int => Value::Int(go::parse_int(text, 0)?),
            Kind::Uint => Value::Uint(go::parse_uint(text, 0)?),
            Kind::Duration => Value::Duration(go::parse_duration_with_days(text)?),
            Kind::List => Value::List(split_list(text)?),
        })
    }
}

/// Splits a list at its commas, like a line of CSV: an item that contains a comma is in double quotes, and `""` within
/// quotes is one quote. The error texts are those of Go's `encoding/csv`.
fn split_list(text: &str) -> Result<Vec<String>, String> {
    let parse_error =
        |column: usize, what: &str| Err(format!("parse error on line 1, column {column}: {what}"));
    let mut parts = Vec::new();
    let mut rest = text;
    // An empty `text` skips the loop, and is an empty list. Otherwise, the loop runs until `break` or an error.
    while !text.is_empty() {
        let Some(mut quoted) = rest.strip_prefix('"') else {
            let (part, after) = rest.split_once(',').map_or((rest, None), |(p, a)| (p, Some(a)));
            if let Some(at) = part.find('"') {
                return parse_error(
                    text.len() - rest.len() + at + 1,
                    "bare \" in non-quoted-field",
                );
            }
            parts.push(part.to_owned());
            match after {
                Some(after) => rest = after,
                None => break,
            }
            continue;
        };
        let mut part = String::new();
        loop {
            let Some((before, after)) = quoted.split_once('"') else {
                return parse_error(text.len() + 1, "extraneous or missing \" in quoted-field");
            };
            part.push_str(before);
            quoted = after;
            match after.strip_prefix('"') {
                Some(after) => {
                    part.push('"');
                    quoted = after;
                }
                None => break,
            }
        }
        parts.push(part);
        match (quoted.strip_prefix(','), quoted.is_empty()) {
            (_, true) => break,
            (Some(after), _) => rest = after,
            (None, false) => {
                let column = text.len() - quoted.len();
                return parse_error(column, "extraneous or missing \" in quoted-field");
            }
        }
    }
    Ok(parts)
}

/// The flags of a command with their values.
#[derive(Debug, Clone, Default)]
pub struct Flags(BTreeMap<&'static str, FlagValue>);

#[derive(Debug, Clone)]
struct FlagValue {
    flag: &'static Flag,
    value: Value,
    /// False while `value` is the default because nothing has set the flag.
    is_set: bool,
}

impl Flags {
    /// Returns flags with their defaults.
    pub fn new(flags: impl Iterator<Item = &'static Flag>) -> Flags {
        let flag_value = |flag: &'static Flag| {
            let value = flag.kind.parse(flag.default).expect("the default of a flag is valid");
            (flag.name, FlagValue { flag, value, is_set: false })
        };
        Flags(flags.map(flag_value).collect())
    }

    /// Adds a flag with its default.
    pub fn add(&mut self, flag: &'static Flag) {
        self.0.extend(Flags::new(std::iter::once(flag)).0);
    }

    /// Returns the value of a flag.
    ///
    /// # Panics
    /// If the command does not have the flag, which is a bug in this program.
    pub fn value(&self, name: &str) -> &Value {
        match self.0.get(name) {
            Some(flag_value) => &flag_value.value,
            None => unreachable!("the command has no flag {name}"),
        }
    }

    /// Returns the names and values of all flags.
    pub fn values(&self) -> impl Iterator<Item = (&'static str, &Value)> {
        self.0.iter().map(|(name, flag_value)| (*name, &flag_value.value))
    }

    /// Returns true if the command has the flag.
    pub fn has(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    /// Returns true if the flag was set on the command line or by an environment variable.
    pub fn is_set(&self, name: &str) -> bool {
        self.0.get(name).is_some_and(|flag_value| flag_value.is_set)
    }

    /// Sets a flag of the command. The first value of a list replaces the default, and further ones are appended.
    pub fn set(&mut self, name: &str, text: &str) -> Result<(), String> {
        let flag_value = match self.0.get_mut(name) {
            Some(flag_value) => flag_value,
            None => unreachable!("the command has no flag {name}"),
        };
        let value = flag_value.flag.kind.parse(text)?;
        flag_value.value = match (&mut flag_value.value, value) {
            (Value::List(present), Value::List(more)) if flag_value.is_set => {
                Value::List(present.drain(..).chain(more).collect())
            }
            (_, value) => value,
        };
        flag_value.is_set = true;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parsed_values_are_displayed_in_canonical_form() {
        for (kind, text, shown) in [
            (Kind::Text, "a b", "a b"),
            (Kind::Switch, "T", "true"),
            (Kind::Int, "-0x10", "-16"),
            (Kind::Uint, "18446744073709551615", "18446744073709551615"),
            (Kind::Duration, "90s", "1m30s"),
            (Kind::Duration, "-1s", "0s"),
            (Kind::List, "a,b", "[a,b]"),
        ] {
            assert_eq!(kind.parse(text).expect(text).to_string(), shown);
        }
    }

    #[test]
    fn lists_are_split_as_csv_with_the_error_texts_of_go() {
        let check = |text, want: &[&str]| assert_eq!(split_list(text).expect(text), want);
        check("", &[]);
        check("a,b", &["a", "b"]);
        check("a,", &["a", ""]);
        check("\"a,b\",\"c\"\"d\"", &["a,b", "c\"d"]);
        let check = |text, want: &str| {
            assert_eq!(
                split_list(text).expect_err(text),
                format!("parse error on line 1, column {want}")
            );
        };
        check("\"", "2: extraneous or missing \" in quoted-field");
        check("a\"b", "2: bare \" in non-quoted-field");
        check("\"a\"b", "3: extraneous or missing \" in quoted-field");
    }
}
