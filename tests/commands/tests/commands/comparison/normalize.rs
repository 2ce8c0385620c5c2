//! Replaces text that differs between two runs: times, the ids of leases, logs, and help pages.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

/// Returns the parts of an output that must be equal. `stable` contains ids that must be equal.
pub fn normalize(text: &str, stable: &[String]) -> String {
    // Go's client logs in JSON, and Quorate's writes `Note:`. Only one of them reports a missing terminal.
    let is_log = |line: &str| {
        line.starts_with("{\"level\":") || line.starts_with("Note: ") || line.starts_with("stty: ")
    };
    // The text of help pages and usage is different. The help page of a group starts with a description.
    let (text, has_usage) = match text.split_once("Usage:\n") {
        Some((before, _)) if before.is_empty() || before.starts_with("Error: ") => (before, true),
        Some(_) => ("", true),
        None => (text, false),
    };
    let lines = text.split_inclusive('\n').filter(|line| !is_log(line));
    let lines: String = lines.map(replace_sizes).collect();
    let mut normalized = replace_words(&decode_keys(&lines), stable);
    if has_usage {
        normalized += "<usage>";
    }
    // Go's protobuf library varies the white space in its text format, and the width of a table depends on the times in
    // it.
    if normalized.contains("<time>") || normalized.contains("memberID:") {
        normalized = process::fold(&normalized).into_owned();
        while normalized.contains("\u{2500}\u{2500}") {
            normalized = normalized.replace("\u{2500}\u{2500}", "\u{2500}");
        }
    }
    normalized
}

/// The columns of `endpoint status` that depend on the time of the last write to disk: sizes, and the indexes of raft.
const VARYING_COLUMNS: [usize; 5] = [4, 5, 6, 11, 12];
/// The number of columns of `endpoint status`.
const COLUMNS: usize = 16;

/// The same values in the formats `fields` and `json`.
const VARYING_NAMES: [&str; 8] = [
    "\"DBSize\" : ",
    "\"DBSizeInUse\" : ",
    "\"RaftIndex\" : ",
    "\"RaftAppliedIndex\" : ",
    "\"dbSize\":",
    "\"dbSizeInUse\":",
    "\"raftIndex\":",
    "\"raftAppliedIndex\":",
];

/// Replaces values that depend on the time of the last write to disk.
fn replace_sizes(line: &str) -> String {
    for separator in [", ", "\u{2502}"] {
        // A table has a border at both ends of a line.
        let first = usize::from(separator != ", ");
        let mut cells: Vec<&str> = line.split(separator).collect();
        if cells.len() == COLUMNS + 2 * first && !line.contains("ENDPOINT") {
            for column in VARYING_COLUMNS {
                cells[column + first] = "<size>";
            }
            return cells.join(separator);
        }
    }
    let mut line = line.to_owned();
    for name in VARYING_NAMES {
        if let Some((before, after)) = line.split_once(name) {
            let rest = after.trim_start_matches(|letter: char| letter.is_ascii_digit());
            line = format!("{before}{name}<size>{rest}");
        }
    }
    line
}

/// Decodes the keys in JSON, because the keys of locks contain the ids of leases.
fn decode_keys(text: &str) -> String {
    const FIELD: &str = "\"key\":\"";
    let mut parts = text.split(FIELD);
    let mut decoded = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (key, rest) = part.split_once('"').unwrap_or((part, ""));
        let key = STANDARD.decode(key).unwrap_or_default();
        decoded += &format!("{FIELD}{}\"{rest}", String::from_utf8_lossy(&key));
    }
    decoded
}

/// Replaces times and the ids of leases.
fn replace_words(text: &str, stable: &[String]) -> String {
    let is_part = |letter: char| letter.is_ascii_alphanumeric() || ".\u{b5}".contains(letter);
    let mut normalized = String::with_capacity(text.len());
    let mut rest = text;
    while !rest.is_empty() {
        let end = rest.find(|letter| !is_part(letter)).unwrap_or(rest.len());
        let (word, after) = rest.split_at(end);
        let (word, dot) = word.strip_suffix('.').map_or((word, ""), |word| (word, "."));
        let is_time = word.starts_with(|first: char| first.is_ascii_digit())
            && (word.ends_with("ms")
                || word.ends_with("\u{b5}s")
                || (word.contains('.') && word.ends_with('s')));
        let has_only = |predicate: fn(&char) -> bool| word.chars().all(|c| predicate(&c));
        let is_id = (word.len() >= 17 && has_only(char::is_ascii_digit))
            || (word.len() >= 14 && has_only(char::is_ascii_hexdigit));
        normalized += match word {
            _ if is_time => "<time>",
            id if is_id && !stable.iter().any(|stable| stable == id) => "<id>",
            // The remaining seconds of a lease with a time to live of 100,000 seconds.
            word if matches!(word.trim_end_matches('s').parse(), Ok(99_900..=100_000)) => {
                "<remaining>"
            }
            word => word,
        };
        normalized += dot;
        let next = after.find(is_part).unwrap_or(after.len());
        normalized += &after[..next];
        rest = &after[next..];
    }
    normalized
}
