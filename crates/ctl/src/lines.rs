//! Splits the input lines of `txn` and `watch -i` into words.

use crate::command::Word;
use crate::exit::Exit;
use go::unquote;

/// The error for a line that ends within quotes.
pub(crate) const OPEN_QUOTE: &str =
    "a quote is not closed on its line: write a line break as \\n, within double quotes";

fn is_space(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\n' | b'\r' | b'\x0c')
}

/// Splits a line at white space. Text in single quotes is literal, and text in double quotes has Go's escapes. A quote
/// opens quoted text only at the start of a word.
///
/// A quote without its closing one is an error. etcdctl ignores it, and so stores only the first word of a value that
/// has several lines.
pub(crate) fn words(line: &[u8]) -> Result<Vec<Word>, Exit> {
    let mut words = Vec::new();
    let mut rest = line;
    while let Some((&first, after)) = rest.split_first() {
        // The length of the word at the start of `rest`, including its quotes. Both searches start after the opening
        // quote, which adds 1. `position` also excludes the closing quote, which adds another 1.
        let length = match first {
            b'\'' => after.iter().position(|byte| *byte == b'\'').map(|end| end + 2),
            b'"' => len_with_closing_quote(after).map(|len| len + 1),
            _ if is_space(first) => {
                rest = after;
                continue;
            }
            _ => Some(rest.iter().position(|byte| is_space(*byte)).unwrap_or(rest.len())),
        };
        let length = length.ok_or_else(|| Exit::invalid_input(OPEN_QUOTE))?;
        let (word, after) = rest.split_at(length);
        rest = after;
        words.push(match first {
            b'\'' => word[1..length - 1].to_vec(),
            b'"' => unquote(word).ok_or_else(|| Exit::invalid_input("invalid syntax"))?.0,
            _ => word.to_vec(),
        });
    }
    Ok(words)
}

/// Returns the length of `text` up to and including its first unescaped double quote, if any. `text` starts after the
/// opening quote.
fn len_with_closing_quote(text: &[u8]) -> Option<usize> {
    let mut at = 0;
    loop {
        match text.get(at)? {
            b'"' => return Some(at + 1),
            b'\\' => at += 2,
            _ => at += 1,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_split_into_words() {
        let check = |line: &str, want: &[&str]| {
            let want: Vec<Word> = want.iter().map(|word| word.as_bytes().to_vec()).collect();
            assert_eq!(words(line.as_bytes()), Ok(want), "{line}");
        };
        check("put key1  value", &["put", "key1", "value"]);
        check(r#"put "a \"b\"\x41" 'c \d'"#, &["put", "a \"b\"A", "c \\d"]);
        check(r#"a"b c" it's"#, &["a\"b", "c\"", "it's"]);
        check(r#"put "C:\\" "\\\" b""#, &["put", "C:\\", "\\\" b"]);
        check("  ", &[]);
        words(br#""\q""#).expect_err("no such escape");
    }
}
