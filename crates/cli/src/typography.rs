//! Detects characters that web pages and word processors substitute for ASCII ones: long dashes, curved quotes, and
//! spaces that do not separate words. The parser of the command line and the command `txn` use this module to explain
//! why a copied command does not work.

/// Dashes that replace one or two hyphens.
const DASHES: [char; 10] = [
    '\u{2010}', '\u{2011}', '\u{2012}', '\u{2013}', '\u{2014}', '\u{2015}', '\u{2212}', '\u{fe58}',
    '\u{fe63}', '\u{ff0d}',
];

/// Quotes that replace `"` and `'`.
const QUOTES: [char; 10] = [
    '\u{2018}', '\u{2019}', '\u{201a}', '\u{201b}', '\u{201c}', '\u{201d}', '\u{201e}', '\u{201f}',
    '\u{ab}', '\u{bb}',
];

/// Spaces that do not separate words in a shell, and characters without a width.
const SPACES: [char; 8] =
    ['\u{a0}', '\u{ad}', '\u{2007}', '\u{200b}', '\u{202f}', '\u{2060}', '\u{3000}', '\u{feff}'];

/// Finds a flag in `word` that the parser does not recognize because of a typographic dash or space, and returns its
/// correct spelling. For example, the result is `--prefix` for both of these words:
/// - an em dash followed by `prefix`;
/// - `/app/` and `--prefix`, joined by a non-breaking space.
///
/// For `--flag=value`, the result is only `--flag`, because the value can be secret. `is_flag` returns true for the
/// names of flags.
pub(crate) fn mistyped_flag(word: &[u8], is_flag: impl Fn(&str) -> bool) -> Option<String> {
    let text = std::str::from_utf8(word).ok()?;
    text.split(SPACES).enumerate().find_map(|(at, part)| {
        let name_and_value =
            part.trim_start_matches(|letter| letter == '-' || DASHES.contains(&letter));
        let dashes = &part[..part.len() - name_and_value.len()];
        // Either the dashes are typographic, or one of `SPACES` has joined the flag to the previous word.
        let is_mistyped = at > 0 || dashes.contains(DASHES);
        let name = name_and_value.split('=').next().unwrap_or_default();
        let hyphens = if name.len() == 1 { "-" } else { "--" };
        (is_mistyped && !dashes.is_empty() && is_flag(name)).then(|| format!("{hyphens}{name}"))
    })
}

/// Describes a character that is probably not intended as part of a key or a name: one of [`QUOTES`] at the start or
/// the end of the word, or one of [`SPACES`] anywhere. Returns `None` if there is no such character.
pub(crate) fn unusual_character(word: &[u8]) -> Option<&'static str> {
    let text = std::str::from_utf8(word).ok()?;
    if text.starts_with(QUOTES) || text.ends_with(QUOTES) {
        return Some("a curved quote, which becomes part of the text, unlike a straight quote");
    }
    text.contains(SPACES).then_some("a non-breaking space or an invisible character")
}

/// Returns a hint for a rejected line that contains a typographic dash, quote or space, because such a line
/// can look correct. Returns `None` for other lines.
pub fn typography_hint(line: &[u8]) -> Option<String> {
    let text = std::str::from_utf8(line).ok()?;
    let is_typographic = |letter: &char| [&DASHES[..], &QUOTES, &SPACES].concat().contains(letter);
    let code_point = u32::from(text.chars().find(is_typographic)?);
    Some(format!(
        "the line contains the character U+{code_point:04X}, which was probably copied from a web page: replace \
         it with the plain ASCII character"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_with_unicode_dashes_or_spaces_are_detected() {
        let check = |word: &str, want: Option<&str>| {
            let is_flag = |name: &str| ["prefix", "w"].contains(&name);
            assert_eq!(mistyped_flag(word.as_bytes(), is_flag).as_deref(), want, "{word}");
        };
        // U+2014 is an em dash, U+2013 an en dash, U+2212 a minus sign, and U+00A0 a non-breaking space.
        check("\u{2014}prefix", Some("--prefix"));
        check("\u{2013}-prefix=true", Some("--prefix"));
        check("\u{2212}w", Some("-w"));
        check("/app/\u{a0}--prefix", Some("--prefix"));
        check("/app/\u{a0}\u{2014}prefix", Some("--prefix"));
        check("/app/\u{a0}prefix", None);
        check("\u{2014}", None);
        check("\u{2014}Anonymous", None);
        check("app\u{2014}prefix", None);
        check("--prefix", None);
    }

    #[test]
    fn typographic_quotes_and_invisible_characters_are_detected() {
        // U+201C, U+201D and U+2019 are curved quotes, which are accepted within a word. U+FEFF has no width.
        for word in ["\u{201c}app\u{201d}", "it\u{2019}", "a\u{a0}b", "\u{feff}a"] {
            assert!(unusual_character(word.as_bytes()).is_some(), "{word}");
        }
        for word in ["app", "\"app\"", "it\u{2019}s", "Z\u{fc}rich", ""] {
            assert_eq!(unusual_character(word.as_bytes()), None, "{word}");
        }
        assert!(
            typography_hint("put\u{a0}a 1".as_bytes()).is_some_and(|hint| hint.contains("U+00A0"))
        );
        assert_eq!(typography_hint(b"put a 1"), None);
    }
}
