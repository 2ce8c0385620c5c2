//! Quoting for shells. Each name, key, URL or path in a command that a program prints passes through this module.
//!
//! Invariant: a word of a printed command has only printable characters, so the escaping of messages and of the output for a
//! terminal does not change it.

use crate::quote::{is_printable, quote};
use std::fmt::Write as _;
use std::path::Path;

/// Returns a text as one word of a command that a user pastes into bash or zsh.
#[must_use]
pub fn shell_word(text: &str) -> String {
    shell_bytes(text.as_bytes())
}

/// Like [`shell_word`], for a key, which can be invalid UTF-8.
#[must_use]
pub fn shell_bytes(bytes: &[u8]) -> String {
    match str::from_utf8(bytes) {
        Ok(text) if text.chars().all(is_printable) => script_word(text),
        _ => with_escapes(bytes),
    }
}

/// Like [`shell_word`], for a path. The result never looks like a flag.
#[must_use]
pub fn path_word(path: &Path) -> String {
    let path = path.as_os_str().as_encoded_bytes();
    let start: &[u8] = if path.starts_with(b"-") { b"./" } else { b"" };
    shell_bytes(&[start, path].concat())
}

/// Returns the command `start` with one argument, and with `flags`, each of which starts with a space. An argument that looks
/// like a flag comes last, after `--`.
#[must_use]
pub fn shell_command(start: &str, argument: &[u8], flags: &str) -> String {
    let word = shell_bytes(argument);
    match argument.starts_with(b"-") {
        true => format!("{start}{flags} -- {word}"),
        false => format!("{start} {word}{flags}"),
    }
}

/// Returns a text as one word of a file that any POSIX shell can read. Control characters remain, because dash lacks the
/// escape sequences of [`shell_word`].
#[must_use]
pub fn script_word(text: &str) -> String {
    // zsh replaces `=name` with the path of a program.
    let is_plain = !text.is_empty()
        && !text.starts_with('=')
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "-_.,:/=@".contains(c));
    if is_plain { text.to_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

/// Like [`script_word`]. Compat: the word has the double quotes of etcd's messages, unless a shell would then run a part of
/// it, or read another text.
#[must_use]
pub fn double_quoted_word(text: &str) -> String {
    let is_special = |character: char| "$`!".contains(character) || !is_printable(character);
    if text.contains(is_special) { script_word(text) } else { quote(text) }
}

/// Returns a word in the form `$'...'`.
fn with_escapes(bytes: &[u8]) -> String {
    fn push_bytes(word: &mut String, bytes: &[u8]) {
        for byte in bytes {
            write!(word, r"\x{byte:02x}").expect("writing to a string does not fail");
        }
    }

    let mut word = String::from("$'");
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                // No argument can contain this byte. bash would end the word here, and the command would change another key.
                '\0' => word.push_str(r"\\x00"),
                '\\' => word.push_str(r"\\"),
                _ if character != '\'' && is_printable(character) => word.push(character),
                // Unlike `\u`, bytes do not depend on the locale.
                _ => push_bytes(&mut word, character.encode_utf8(&mut [0; 4]).as_bytes()),
            }
        }
        push_bytes(&mut word, chunk.invalid());
    }
    word + "'"
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    const NAMES: [&str; 10] = [
        "",
        "a b'\"$(echo c)`echo d`\\!*",
        "~",
        "\u{e0a}\u{e37}\u{e48}\u{e2d}",
        "\u{301}e\u{301}",
        "\u{645}\u{6cc}\u{200c}\u{631}\u{648}\u{645}",
        "a\tb\n",
        "\x1b1'\\x41",
        "\u{202e}\u{a0}",
        "{a,b}",
    ];

    /// Returns the arguments that a shell reads from `words`, each followed by `|`.
    fn read_by(shell: &str, words: &str) -> Vec<u8> {
        let script = format!("printf '%s|' {words}");
        Command::new(shell).args(["-c", &script]).output().expect("the shell starts").stdout
    }

    #[test]
    fn bash_reads_each_printed_word_back() {
        for name in NAMES.map(str::as_bytes).into_iter().chain([&b"\xffa\xc3"[..]]) {
            let word = shell_bytes(name);
            assert!(word.chars().all(is_printable), "{word:?}");
            assert_eq!(read_by("bash", &word), [name, b"|"].concat(), "{word}");
        }
    }

    #[test]
    fn any_shell_reads_the_words_of_a_file_back() {
        for name in NAMES {
            let words = format!("{} {}", script_word(name), double_quoted_word(name));
            assert_eq!(read_by("sh", &words), format!("{name}|{name}|").as_bytes(), "{words}");
        }
    }

    #[test]
    fn a_zero_byte_does_not_shorten_a_key() {
        assert_eq!(read_by("bash", &shell_bytes(b"a\0b")), br"a\x00b|");
    }

    #[test]
    fn an_argument_never_looks_like_a_flag() {
        assert_eq!(path_word(Path::new("-a")), "./-a");
        assert_eq!(shell_command("move", b"a", " --unfreeze"), "move a --unfreeze");
        assert_eq!(shell_command("move", b"-a", " --unfreeze"), "move --unfreeze -- -a");
    }
}
