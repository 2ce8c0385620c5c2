//! Formats errors in the style of Go. [`io_error_text`] and [`path_error_text`] return Go's texts for system errors,
//! which start in lower case. [`error_text`] joins the causes of any error as Go does, but keeps Rust's capitals.
//!
//! Source: Go's `syscall.Errno` and `os.PathError`.

use std::error::Error;
use std::io;
use std::path::Path;

/// An error of this crate's parsers. The message is that of the corresponding Go function.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ParseError {
    pub(crate) message: String,
    /// Whether the text has a valid form, but its value is too large or too small.
    pub is_out_of_range: bool,
}

impl From<ParseError> for String {
    fn from(error: ParseError) -> Self {
        error.message
    }
}

/// Returns the message of a failed operation on a file (`os.PathError`): `open /a: permission denied`.
#[must_use]
pub fn path_error_text(operation: &str, path: &Path, error: &io::Error) -> String {
    format!("{operation} {}: {}", path.display(), io_error_text(error))
}

/// Returns the message of a system error as in Go: without the error number, and with the first letter in lower case.
/// The words themselves are those of the C library.
#[must_use]
pub fn io_error_text(error: &io::Error) -> String {
    let text = without_errno_suffixes(error);
    let (first, rest) = text.split_at(text.chars().next().map_or(0, char::len_utf8));
    first.to_lowercase() + rest
}

/// Returns the messages of an error and its causes, joined with `: `. Omits a cause that the text already contains, and
/// suffixes such as `(os error 2)`. Unlike [`io_error_text`], keeps the case: `No such file or directory`.
#[must_use]
pub fn error_text(error: &dyn Error) -> String {
    let mut text = without_errno_suffixes(error);
    let mut cause = error.source();
    while let Some(error) = cause {
        let reason = without_errno_suffixes(error);
        if !text.contains(&reason) {
            text = format!("{text}: {reason}");
        }
        cause = error.source();
    }
    text
}

/// Returns the message without `(os error 2)`, which Rust appends to system errors.
fn without_errno_suffixes(error: &dyn Error) -> String {
    let mut text = error.to_string();
    while let Some(start) = text.find(" (os error ")
        && let Some(len) = text[start..].find(')')
    {
        text.replace_range(start..=start + len, "");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    const ENOENT: i32 = 2;

    #[test]
    fn system_errors_have_gos_messages() {
        let error = io::Error::from_raw_os_error(ENOENT);
        let text = path_error_text("open", Path::new("a"), &error);
        assert_eq!(text, "open a: no such file or directory");
        assert_eq!(io_error_text(&io::Error::other("")), "");
    }

    #[test]
    fn causes_are_not_repeated() {
        #[derive(Debug, thiserror::Error)]
        enum TestError {
            #[error("open x: {0}")]
            Named(#[source] io::Error),
            #[error("no member")]
            Plain(#[source] Box<TestError>),
        }
        let named = TestError::Named(io::Error::from_raw_os_error(ENOENT));
        let text = "open x: No such file or directory";
        assert_eq!(error_text(&named), text);
        assert_eq!(error_text(&TestError::Plain(Box::new(named))), format!("no member: {text}"));
        // The second "no member" is omitted, but its cause is still shown. Both error numbers are removed.
        let cause = TestError::Named(io::Error::other("x (os error 1) and y (os error 2)"));
        let nested = TestError::Plain(Box::new(TestError::Plain(Box::new(cause))));
        assert_eq!(error_text(&nested), "no member: open x: x and y");
    }
}
