//! Hides the user names and passwords of URLs in a text.

use std::borrow::Cow;

/// The text that replaces a secret.
pub const HIDDEN: &str = "(hidden)";

/// Replaces the names and passwords in the URLs of a text: `http://name:password@host` becomes `http://(hidden)@host`.
///
/// A password can contain any character. For example, `http://a:1/x y@b` looks like a URL with the host `a` and the
/// port 1, but can also mean the user `a`, the password `1/x y` and the host `b`. A URL that may have a password is
/// therefore hidden up to the last `@` of the text. If the URL is in double quotes, only the text up to the closing
/// quote counts, so JSON stays valid. Pass unrelated texts separately, so that no more than necessary is hidden.
#[must_use]
pub fn without_user_info(text: &str) -> Cow<'_, str> {
    if !text.contains("://") || !text.contains('@') {
        return text.into();
    }
    let mut redacted = String::new();
    let (mut rest, mut is_quoted) = (text, false);
    while let Some(quote) = find_unescaped_quote(rest) {
        let (part, after) = rest.split_at(quote + 1);
        // After the start of a URL that is not in quotes, a quote can be a part of the password.
        if !is_quoted && part.contains("://") {
            break;
        }
        redacted.push_str(&hide_user_info_ignoring_quotes(part));
        (rest, is_quoted) = (after, !is_quoted);
    }
    redacted.push_str(&hide_user_info_ignoring_quotes(rest));
    redacted.into()
}

/// Returns the position of the first double quote that no backslash escapes.
fn find_unescaped_quote(text: &str) -> Option<usize> {
    let mut is_escaped = false;
    for (index, c) in text.char_indices() {
        if c == '"' && !is_escaped {
            return Some(index);
        }
        is_escaped = c == '\\' && !is_escaped;
    }
    None
}

/// Replaces the user information in the URLs of a text. Unlike in `without_user_info`, a quote does not end a URL.
#[must_use]
pub fn hide_user_info_ignoring_quotes(text: &str) -> Cow<'_, str> {
    let Some(last_at) = text.rfind('@') else { return text.into() };
    let (mut rest, end) = text.split_at(last_at + 1);
    let mut redacted = String::new();
    while let Some((before, url)) = rest.split_once("://") {
        redacted.extend([before, "://"]);
        rest = url;
        if let Some(len) = user_info_len(url) {
            redacted.push_str(HIDDEN);
            rest = &url[len..];
        }
    }
    redacted.extend([rest, end]);
    redacted.into()
}

/// Returns the length of the user information at the start of a text that follows `://`, without the `@`.
fn user_info_len(url: &str) -> Option<usize> {
    let authority = url.split(['/', '?', '#']).next()?;
    // A colon can start a password, which may contain any character, even a slash or an `@`.
    if authority.contains(':') { url.rfind('@') } else { authority.rfind('@') }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_information_in_urls_is_hidden() {
        let check = |text: &str, want: &str| assert_eq!(without_user_info(text), want);
        check("dial http://u:p@h:1: refused", "dial http://(hidden)@h:1: refused");
        check("[https://token@h/x unix://a]", "[https://(hidden)@h/x unix://a]");
        check("http://u:p/q@h:1", "http://(hidden)@h:1");
        check("http://h/a@b unix:///a@b", "http://h/a@b unix:///a@b");
        check("a@b c://d", "a@b c://d");
    }
}
