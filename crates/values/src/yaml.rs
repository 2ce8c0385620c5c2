//! Writes YAML in the style of kubectl.

use serde_json::Value;

/// YAML requires a question mark before a longer name.
const PLAIN_NAME_MAX: usize = 1000;

/// Returns true for a character that can change a terminal's output, or that YAML permits only as an escape.
#[must_use]
pub fn is_unprintable(letter: char) -> bool {
    letter.is_control()
        || matches!(letter, '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}')
}

/// Returns a value as lines that start with `indent`, without a final line break.
#[must_use]
pub fn to_yaml(value: &Value, indent: &str) -> String {
    let inner = format!("{indent}  ");
    let lines: Vec<String> = match value {
        Value::String(text) => return scalar(text, indent),
        Value::Array(items) if !items.is_empty() => {
            let line = |item| format!("{indent}- {}", to_yaml(item, &inner).trim_start());
            items.iter().map(line).collect()
        }
        Value::Object(members) if !members.is_empty() => {
            let mut members = Vec::from_iter(members);
            // `app2` precedes `app10`.
            members.sort_by_cached_key(|&(name, _)| {
                let (start, digits) = name.split_at(name.trim_end_matches(char::is_numeric).len());
                if digits.is_empty() { name.clone() } else { format!("{start}{digits:0>20}") }
            });
            let line = |(name, value): (&String, &Value)| {
                let (separator, inner) = match value {
                    Value::Array(items) if !items.is_empty() => ('\n', indent),
                    Value::Object(members) if !members.is_empty() => ('\n', &*inner),
                    _ => (' ', &*inner),
                };
                let name = word(name);
                let name =
                    if name.len() > PLAIN_NAME_MAX { format!("? {name}\n{indent}") } else { name };
                format!("{indent}{name}:{separator}{}", to_yaml(value, inner))
            };
            members.into_iter().map(line).collect()
        }
        // YAML 1.1 needs a point before an exponent.
        Value::Number(number) if !number.to_string().contains('.') => {
            return number.to_string().replace('e', ".0e");
        }
        other => return other.to_string(),
    };
    lines.join("\n")
}

/// Returns a text, as a block if it has several lines that need no escape sequences.
fn scalar(text: &str, indent: &str) -> String {
    let needs_escapes = text.contains(|c: char| is_unprintable(c) && c != '\n')
        || text.starts_with(char::is_whitespace)
        || text.contains(" \n")
        || text.ends_with("\n\n");
    if needs_escapes || !text.contains('\n') {
        return word(text);
    }
    let start = if text.ends_with('\n') { "|" } else { "|-" };
    let lines =
        text.lines().flat_map(|line| ["\n", if line.is_empty() { "" } else { indent }, line]);
    std::iter::once(start).chain(lines).collect()
}

/// Returns a text in one line, with quotes if YAML would read it as something else.
fn word(text: &str) -> String {
    const RESERVED: [&str; 17] = [
        "", "~", "null", "true", "false", "yes", "no", "on", "off", "y", "n", "=", "<<", ".inf",
        "+.inf", "-.inf", ".nan",
    ];
    // YAML 1.1 has numbers such as 1_000 and 12:30.
    let digits = text.replace(['_', ':'], "");
    let is_other_type = RESERVED.contains(&&*text.to_lowercase())
        || digits.parse::<f64>().is_ok()
        || go::parse_int::<i64>(&digits, 0).is_ok()
        || digits
            .trim_start_matches(['+', '-'])
            .strip_prefix("0x")
            .is_some_and(|hex| hex.chars().all(|c| c.is_ascii_hexdigit()))
        || chrono::NaiveDate::parse_and_remainder(text, "%F").is_ok();
    if is_other_type || text.contains(is_unprintable) {
        let escape = |c: char| {
            if is_unprintable(c) { format!("\\u{:04x}", u32::from(c)) } else { c.to_string() }
        };
        return Value::from(text).to_string().chars().map(escape).collect();
    }
    let padded = format!("{text} ");
    let has_indicator = text
        .starts_with(|c: char| c.is_whitespace() || ",[]{}#&*!|>'\"%@`".contains(c))
        || ["- ", "? ", "---", "..."].iter().any(|start| padded.starts_with(start))
        || [": ", " #"].iter().any(|part| padded.contains(part))
        || text.ends_with(' ');
    if has_indicator { format!("'{}'", text.replace('\'', "''")) } else { text.to_owned() }
}
