//! Formats log lines as sentences for a terminal.
//!
//! ```text
//! 15:04:05 warning: cannot reach a member: connection refused (url: http://127.0.0.1:2380)
//! ```
//! Invariant: control characters in user data are escaped. Otherwise a name or a key could hide or change
//! lines on the terminal.

use super::Severity;
use super::line::{Line, redacted};
use crate::user_info::without_user_info;
use serde_json::Value;
use std::fmt::Write as _;

/// Fields that become part of the sentence. The others follow in parentheses.
const IN_SENTENCE: [&str; 4] = ["setting", "error", "reason", "hint"];

/// Returns the formatted line with a final line break.
pub(super) fn format(line: &Line<'_>, time: &str) -> String {
    let level = match line.level {
        Severity::Debug => "debug: ",
        Severity::Info => "",
        Severity::Warn => "warning: ",
        Severity::Error | Severity::Dpanic | Severity::Fatal => "error: ",
        Severity::Panic => "panic: ",
    };
    let field = |name: &str| {
        let found = line.fields.iter().find(|(field_name, _)| field_name == name);
        found.map(|(_, field)| value_text(&redacted(field))).filter(|text| !text.is_empty())
    };
    let setting = field("setting").map(|setting| setting + ": ").unwrap_or_default();
    let message = without_user_info(line.message.trim_end_matches([':', ' ']));
    let mut text = format!("{time} {level}{setting}{message}");
    for (name, before) in [("error", ": "), ("reason", ": "), ("hint", "; ")] {
        text.extend(field(name).map(|field| before.to_owned() + &field));
    }
    let remaining = line.fields.iter().filter(|(name, _)| !IN_SENTENCE.contains(&name.as_str()));
    let remaining = remaining.map(|(name, field)| (name, value_text(&redacted(field))));
    let remaining: Vec<_> = remaining.filter(|(_, value)| !value.is_empty()).collect();
    for (index, (name, value)) in remaining.iter().enumerate() {
        let before = if index == 0 { " (" } else { ", " };
        let _ = write!(text, "{before}{name}: {value}");
    }
    text.push_str(if remaining.is_empty() { "" } else { ")" });
    // `plain` escapes the control characters in user data.
    plain(&text) + "\n"
}

fn value_text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Array(items) => items.iter().map(value_text).collect::<Vec<_>>().join(", "),
        Value::Null => String::new(),
        other => other.to_string(),
    }
}

/// Returns plain text that is safe for a terminal: escapes control characters and characters that change the layout.
/// Tabs and line breaks stay. The lines after a break are indented, so that they cannot look like new log lines.
pub(super) fn plain(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '\n' => escaped.push_str("\n    "),
            '\t' => escaped.push(c),
            c if c.is_control() || changes_layout(c) => {
                // Writing to a string cannot fail.
                let _ = write!(escaped, "\\u{:04x}", u32::from(c));
            }
            c => escaped.push(c),
        }
    }
    escaped
}

/// Returns true for an invisible character that can disguise the surrounding text: marks and overrides of the writing
/// direction, line and paragraph separators, and characters of zero width.
fn changes_layout(c: char) -> bool {
    matches!(c, '\u{61c}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{2069}' | '\u{feff}')
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn lines_for_terminals_are_sentences() {
        let check = |level, fields: &[(&str, Value)], want: &str| {
            let fields = fields.iter().map(|(name, value)| ((*name).to_owned(), value.clone()));
            let fields = fields.collect();
            let line = Line {
                level,
                caller: "a/b.rs:1".to_owned(),
                message: "no answer",
                fields,
                target: "",
            };
            assert_eq!(format(&line, "15:04:05"), want);
        };
        check(Severity::Info, &[("names", json!([])), ("url", json!(""))], "15:04:05 no answer\n");
        check(
            Severity::Warn,
            &[("urls", json!(["a", "b"])), ("error", json!("refused")), ("hint", json!("try c"))],
            "15:04:05 warning: no answer: refused; try c (urls: a, b)\n",
        );
        check(
            Severity::Error,
            &[("setting", json!("--a")), ("reason", json!("it is old")), ("hint", Value::Null)],
            "15:04:05 error: --a: no answer: it is old\n",
        );
        check(Severity::Debug, &[], "15:04:05 debug: no answer\n");
        check(Severity::Panic, &[], "15:04:05 panic: no answer\n");
    }

    #[test]
    fn control_characters_do_not_reach_a_terminal() {
        assert_eq!(
            plain("a\x1b[2J\r\u{9b}1m\x07\u{61c}\u{202e}\u{2066}\u{e9}\n{}"),
            "a\\u001b[2J\\u000d\\u009b1m\\u0007\\u061c\\u202e\\u2066\u{e9}\n    {}"
        );
    }
}
