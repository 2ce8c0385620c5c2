//! The types of values that flags have, with their parsers and error messages.
//!
//! Parsed values are normalized: numbers are decimal, and booleans are `true` or `false`. Code that uses them does not
//! need to know Go's syntax.

use super::gates::Gates;
use super::normalize;

/// The type of a flag's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// Any text. `parse` removes surrounding spaces and one pair of quotes. A text in a configuration file stays
    /// unchanged, because `file.rs` does not call `parse` for it.
    Text,
    /// Any text, unchanged: secrets, and names that must be identical on all members.
    Exact,
    /// The path of a file or a directory.
    Path,
    /// A boolean (Go's `bool`), which switches a setting on or off.
    Switch,
    /// An unsigned integer with 64 bits (Go's `uint`).
    Uint,
    /// Like [`Kind::Uint`], but error messages about a configuration file contain Go's type name `uint64`.
    Uint64,
    /// An unsigned integer with 32 bits.
    Uint32,
    /// A signed integer with 64 bits (Go's `int`).
    Int,
    /// Like [`Kind::Int`], but error messages about a configuration file contain Go's type name `int64`.
    Int64,
    /// A duration in Go's format.
    Duration,
    /// Comma-separated URLs, which are sorted and deduplicated. An empty list selects the default.
    Urls,
    /// One of these texts, in any letter case.
    Choice(&'static [&'static str]),
    /// Comma-separated texts. Each must be exactly one of the listed texts.
    Choices(&'static [&'static str]),
    /// Comma-separated texts. In a configuration file, this is a list.
    List,
    /// Feature gates, as in `A=true,B=false`.
    Gates,
}

impl Kind {
    /// Parses a size or a duration with a unit, where etcd accepts only a number.
    pub(super) fn parse_with_unit(self, flag: &str, value: &str) -> Option<String> {
        let value = Some(normalize::unquoted(value))
            .filter(|value| value.ends_with(char::is_alphabetic))?;
        let whole = |unit: i64| {
            go::parse_duration_with_days(value)
                .ok()
                .filter(|nanos| nanos % unit == 0)
                .map(|nanos| (nanos / unit).to_string())
        };
        let number = match flag {
            _ if self == Self::Duration => value.to_owned(),
            "heartbeat-interval" | "election-timeout" => whole(1_000_000)?,
            "auth-token-ttl" => whole(1_000_000_000)?,
            _ if flag.ends_with("-bytes") => {
                value.parse::<bytesize::ByteSize>().ok()?.0.to_string()
            }
            _ => return None,
        };
        self.parse("", &number).ok()
    }

    /// Parses a value, and returns it in normalized form. `default` is the flag's default, which replaces an empty list
    /// of URLs. Integers are parsed with base 0, as in Go: a prefix such as `0x` selects the base.
    ///
    /// # Errors
    /// The reason why the value is invalid, worded as in Go.
    pub(super) fn parse(self, default: &str, value: &str) -> Result<String, String> {
        let original = value;
        let value = normalize::unquoted(value);
        Ok(match self {
            Self::Text => value.to_owned(),
            Self::Exact => original.to_owned(),
            Self::Path => normalize::path(original).into_owned(),
            // Spaces around a comma are not part of an item.
            Self::List => value.split(',').map(normalize::unquoted).collect::<Vec<_>>().join(","),
            Self::Switch => go::parse_bool(value).map_err(parse_error)?.to_string(),
            Self::Uint | Self::Uint64 => {
                go::parse_uint::<u64>(value, 0).map_err(parse_error)?.to_string()
            }
            // Compat: etcd has its own flag type for 32 bits, which reports the message of `strconv` unchanged.
            Self::Uint32 => go::parse_uint::<u32>(value, 0)?.to_string(),
            Self::Int | Self::Int64 => {
                go::parse_int::<i64>(value, 0).map_err(parse_error)?.to_string()
            }
            Self::Duration => {
                go::format_nanos(go::parse_duration_with_days(value).map_err(parse_error)?)
            }
            // Compat: an empty list leaves the default in force.
            Self::Urls if value.is_empty() => default.to_owned(),
            Self::Urls => {
                let mut items: Vec<String> = normalize::items(value).map(normalize::url).collect();
                // A value that consists only of commas is an error, not an empty list. Let `parse_urls` reject it.
                if items.is_empty() {
                    items.push(value.to_owned());
                }
                let urls = member::parse_urls(items.iter().map(String::as_str));
                let mut urls = urls.map_err(|invalid| invalid.to_string())?;
                urls.dedup();
                urls.join(",")
            }
            Self::Choice(valid) => {
                let found = valid.iter().find(|choice| choice.eq_ignore_ascii_case(value));
                (*found.ok_or("invalid value")?).to_owned()
            }
            Self::Choices(valid) => {
                if let Some(invalid) = value.split(',').find(|one| !valid.contains(one)) {
                    return Err(format!("invalid value {}", go::quote(invalid)));
                }
                value.to_owned()
            }
            Self::Gates => {
                Gates::parse(value)?;
                value.to_owned()
            }
        })
    }
}

/// Returns the error message of Go's `flag` package.
fn parse_error(error: go::ParseError) -> String {
    if error.is_out_of_range { "value out of range" } else { "parse error" }.to_owned()
}

#[cfg(test)]
mod tests {
    use super::super::table::FLAGS;

    #[test]
    fn each_default_is_valid() {
        for flag in FLAGS {
            let row = flag.row();
            let parsed = row.kind.parse(row.default, row.default);
            assert_eq!(parsed.as_deref(), Ok(row.default), "{}", row.name);
        }
    }
}
