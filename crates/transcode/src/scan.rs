//! Finds the end of a JSON value, and checks its syntax. Errors have the texts of Go's
//! `encoding/json`.
//!
//! Source: Go `encoding/json/scanner.go`.

/// A syntax error.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SyntaxError {
    /// The text is empty or consists of white space.
    #[error("EOF")]
    Empty,
    /// The text ends within a value.
    #[error("unexpected EOF")]
    UnexpectedEnd,
    /// An invalid byte, and Go's description of its context, such as "after object key". Compat: as in Go, the message
    /// shows the byte as the character with that code, even if the byte is part of a UTF-8 sequence.
    #[error("invalid character {} {}", go::quote_char(char::from(*.0)), .1)]
    InvalidCharacter(u8, String),
    /// Too many nested objects and arrays.
    #[error("exceeded max depth")]
    TooDeep,
}

/// Maximum depth of nested objects and arrays.
const DEPTH_MAX: usize = 10_000;

pub(crate) fn is_space(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\r' | b'\n')
}

struct Scanner<'a> {
    text: &'a [u8],
    position: usize,
}

/// Returns the position after the first JSON value in `text`. White space may precede the value. The text after the
/// value is not checked.
///
/// # Errors
/// Returns a [`SyntaxError`] if there is no valid value.
pub fn value_end(text: &[u8]) -> Result<usize, SyntaxError> {
    let mut scanner = Scanner { text, position: 0 };
    scanner.skip_space();
    if scanner.position == text.len() {
        return Err(SyntaxError::Empty);
    }
    // The stack of unclosed objects (true) and arrays (false), with the innermost one last.
    let mut open: Vec<bool> = Vec::new();
    loop {
        // A value starts here. `is_object` is true for an object, false for an array, and `None` for other values.
        let is_object = match scanner.peek()? {
            b'{' => Some(true),
            b'[' => Some(false),
            _ => None,
        };
        let mut expects_value = false;
        if let Some(is_object) = is_object {
            if open.len() == DEPTH_MAX {
                return Err(SyntaxError::TooDeep);
            }
            scanner.position += 1;
            scanner.skip_space();
            let end = if is_object { b'}' } else { b']' };
            if scanner.peek()? == end {
                scanner.position += 1;
            } else {
                open.push(is_object);
                expects_value = true;
            }
        } else {
            scanner.skip_scalar()?;
        }
        // After a complete value, close objects and arrays until a comma announces another value. The scan is finished
        // when none remains open.
        while !expects_value {
            let Some(is_object) = open.last() else { return Ok(scanner.position) };
            scanner.skip_space();
            let (end, error_context) = match is_object {
                true => (b'}', "after object key:value pair"),
                false => (b']', "after array element"),
            };
            match scanner.peek()? {
                b',' => {
                    scanner.position += 1;
                    expects_value = true;
                }
                byte if byte == end => {
                    scanner.position += 1;
                    open.pop();
                }
                _ => return scanner.invalid_character(error_context),
            }
        }
        scanner.skip_space();
        // In an object, a key and a colon precede the next value.
        if open.last() == Some(&true) {
            if scanner.peek()? != b'"' {
                return scanner.invalid_character("looking for beginning of object key string");
            }
            scanner.skip_string()?;
            scanner.skip_space();
            if scanner.peek()? != b':' {
                return scanner.invalid_character("after object key");
            }
            scanner.position += 1;
            scanner.skip_space();
        }
    }
}

impl Scanner<'_> {
    fn peek(&self) -> Result<u8, SyntaxError> {
        self.text.get(self.position).copied().ok_or(SyntaxError::UnexpectedEnd)
    }

    fn skip_space(&mut self) {
        while self.text.get(self.position).is_some_and(|byte| is_space(*byte)) {
            self.position += 1;
        }
    }

    fn invalid_character<T>(&self, context: &str) -> Result<T, SyntaxError> {
        Err(SyntaxError::InvalidCharacter(self.peek()?, context.to_owned()))
    }

    fn skip_scalar(&mut self) -> Result<(), SyntaxError> {
        match self.peek()? {
            b'"' => self.skip_string(),
            b'-' | b'0'..=b'9' => self.skip_number(),
            b't' => self.skip_literal("true"),
            b'f' => self.skip_literal("false"),
            b'n' => self.skip_literal("null"),
            _ => self.invalid_character("looking for beginning of value"),
        }
    }

    fn skip_literal(&mut self, word: &str) -> Result<(), SyntaxError> {
        for letter in word.bytes() {
            if self.peek()? != letter {
                let letter = char::from(letter);
                return self
                    .invalid_character(&format!("in literal {word} (expecting '{letter}')"));
            }
            self.position += 1;
        }
        Ok(())
    }

    fn skip_string(&mut self) -> Result<(), SyntaxError> {
        self.position += 1;
        loop {
            match self.peek()? {
                b'"' => {
                    self.position += 1;
                    return Ok(());
                }
                b'\\' => {
                    self.position += 1;
                    match self.peek()? {
                        b'b' | b'f' | b'n' | b'r' | b't' | b'\\' | b'/' | b'"' => {}
                        b'u' => {
                            for _ in 0..4 {
                                self.position += 1;
                                if !self.peek()?.is_ascii_hexdigit() {
                                    return self
                                        .invalid_character("in \\u hexadecimal character escape");
                                }
                            }
                        }
                        _ => return self.invalid_character("in string escape code"),
                    }
                }
                0..0x20 => return self.invalid_character("in string literal"),
                _ => {}
            }
            self.position += 1;
        }
    }

    fn skip_digits(&mut self, context: &str) -> Result<(), SyntaxError> {
        if !self.peek()?.is_ascii_digit() {
            return self.invalid_character(context);
        }
        while self.text.get(self.position).is_some_and(u8::is_ascii_digit) {
            self.position += 1;
        }
        Ok(())
    }

    fn skip_number(&mut self) -> Result<(), SyntaxError> {
        if self.peek()? == b'-' {
            self.position += 1;
        }
        if self.text.get(self.position) == Some(&b'0') {
            self.position += 1;
        } else {
            self.skip_digits("in numeric literal")?;
        }
        if self.text.get(self.position) == Some(&b'.') {
            self.position += 1;
            self.skip_digits("after decimal point in numeric literal")?;
        }
        if matches!(self.text.get(self.position), Some(b'e' | b'E')) {
            self.position += 1;
            if matches!(self.text.get(self.position), Some(b'+' | b'-')) {
                self.position += 1;
            }
            self.skip_digits("in exponent of numeric literal")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_a_value_is_found() {
        for text in [
            r#"{"a":[1,-2.5e+3,{}],"b":{"c":null}}"#,
            "[]",
            "[ [ ] , true ]",
            r#""\u00e9\n""#,
            "0",
            " 12",
        ] {
            assert_eq!(value_end(text.as_bytes()), Ok(text.len()), "{text}");
            let more = format!("{text} x");
            assert_eq!(value_end(more.as_bytes()), Ok(text.len()), "{more}");
        }
    }

    #[test]
    fn the_depth_is_limited() {
        let nested = |depth: usize| ["[".repeat(depth), "]".repeat(depth)].concat();
        assert_eq!(value_end(nested(DEPTH_MAX).as_bytes()), Ok(2 * DEPTH_MAX));
        assert_eq!(value_end(nested(DEPTH_MAX + 1).as_bytes()), Err(SyntaxError::TooDeep));
    }

    #[test]
    fn errors_equal_those_of_go() {
        for (text, want) in [
            ("", "EOF"),
            (" \n", "EOF"),
            ("{", "unexpected EOF"),
            ("{\"a\"", "unexpected EOF"),
            ("x", "invalid character 'x' looking for beginning of value"),
            ("{a", "invalid character 'a' looking for beginning of object key string"),
            ("{\"a\" 1", "invalid character '1' after object key"),
            ("{\"a\":1 \"", "invalid character '\"' after object key:value pair"),
            ("{\"a\":1,}", "invalid character '}' looking for beginning of object key string"),
            ("[1 2]", "invalid character '2' after array element"),
            ("[1,]", "invalid character ']' looking for beginning of value"),
            ("tru\"", "invalid character '\"' in literal true (expecting 'e')"),
            ("\"\\x", "invalid character 'x' in string escape code"),
            ("\"\\u00x", "invalid character 'x' in \\u hexadecimal character escape"),
            ("\"\n", "invalid character '\\n' in string literal"),
            ("-a", "invalid character 'a' in numeric literal"),
            ("1.a", "invalid character 'a' after decimal point in numeric literal"),
        ] {
            assert_eq!(value_end(text.as_bytes()).unwrap_err().to_string(), want, "{text}");
        }
    }
}
