//! Suggestions for a misspelled or invalid flag, variable, key or value.

use super::error::FlagError;
use super::help;
use super::kind::Kind;
use super::parse::flag_name;
use super::raw_settings::AnyFlag;
use super::similar::nearest;
use super::table::{FLAGS, Flag};

/// Returns the flag that is most similar to a misspelled name.
fn nearest_flag(typed: &str) -> Option<&'static str> {
    nearest(typed, FLAGS.iter().map(|flag| flag.name()))
}

impl FlagError {
    /// Returns a suggestion for correcting the error, if there is one.
    #[must_use]
    pub fn hint(&self) -> Option<String> {
        match self {
            Self::Unknown(name) => nearest_flag(name).map(|flag| format!("did you mean --{flag}?")),
            Self::NotAFlag(text) => {
                let name = text.trim_start_matches(is_long_dash);
                (name != text).then(|| {
                    format!(
                        "it starts with a long dash, perhaps pasted from a web page: type --{name}"
                    )
                })
            }
            Self::NoValue(name) => flag_description(name),
            Self::Boolean { name, .. } | Self::Value { name, .. } => flag_description(name),
            Self::Variable { variable, .. } => flag_description(&flag_name(variable)),
            // Errors in a file have the text of Go's decoder, which ends with the expected Go type.
            Self::File(text) if text.contains("cannot unmarshal") => {
                Some(advice_for_type(text.rsplit_once(" of type ")?.1).to_owned())
            }
            _ => None,
        }
    }
}

/// Returns what to write in a configuration file where Go's decoder expects `go_type`.
fn advice_for_type(go_type: &str) -> &'static str {
    match go_type {
        "time.Duration" => "write a duration such as 5s, 1h30m or 1d",
        "bool" => "write true or false",
        "string" => "write a single text, and enclose words such as yes and no in quotes",
        "[]string" => "write a list such as [a, b]",
        "int" | "int64" => "write a whole number; sizes can have a unit, as in 8GB",
        "uint" | "uint32" | "uint64" => {
            "write a whole number that is not negative; sizes can have a unit, as in 8GB"
        }
        "embed.configYAML" => {
            "write each setting on its own line, as in `name: m1`, with a space after the colon"
        }
        _ => "write its settings on the following lines, indented, as `key: value`",
    }
}

/// Returns true for the Unicode dashes that editors and web pages substitute for two hyphens.
fn is_long_dash(c: char) -> bool {
    matches!(c, '\u{2010}'..='\u{2015}' | '\u{2212}')
}

/// Describes a flag and the form of its value. Returns `None` for an unknown flag, and for a flag of an earlier
/// version.
fn flag_description(name: &str) -> Option<String> {
    let flag = match AnyFlag::find(name)? {
        AnyFlag::Flag(flag) => flag,
        AnyFlag::Old(..) => return None,
    };
    let form = match flag.row().kind {
        Kind::Switch => "true or false",
        Kind::Duration => "a duration such as 100ms, 5s or 1h30m",
        Kind::Uint | Kind::Uint32 | Kind::Uint64 | Kind::Int | Kind::Int64 => "a number",
        _ => return Some(help_line(flag)),
    };
    Some(format!("{}. It must be {form}", help_line(flag)))
}

fn help_line(flag: Flag) -> String {
    format!("--{flag}: {}", help::flag_help(flag))
}

#[cfg(test)]
mod tests {
    use crate::parse;

    #[test]
    fn mistakes_have_suggestions() {
        let check = |arg: &str, want: &str| {
            let error = parse([arg], []).expect_err(arg);
            assert_eq!(error.hint().as_deref().unwrap_or_default(), want, "{error}");
        };
        check("--dta-dir=x", "did you mean --data-dir?");
        check("--Data_Dir=x", "did you mean --data-dir?");
        check("--colour=x", "");
        check(
            "\u{2014}name=x",
            "it starts with a long dash, perhaps pasted from a web page: type --name=x",
        );
        check(
            "--heartbeat-interval=fast",
            "--heartbeat-interval: Time between heartbeats, in milliseconds [100]. It must be a number",
        );
        check("run", "");
        // A flag of an earlier version without its value.
        check("--discovery", "");
    }
}
