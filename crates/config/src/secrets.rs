//! Removes secrets from human-readable text: log lines, error messages and debug output.
//!
//! Logs are often sent to other machines. This module hides passwords, cluster tokens, options of
//! `--auth-token` with unknown names, and user information in URLs.

use std::borrow::Cow;
use std::ffi::OsString;

/// The text that replaces a secret.
pub(crate) const HIDDEN: &str = "(hidden)";

/// Options of `--auth-token` whose values are not secret.
const TOKEN_OPTIONS: [&str; 4] = ["pub-key", "priv-key", "sign-method", "ttl"];

/// Returns the value of a flag with its secrets hidden.
pub(crate) fn redact<'a>(flag: &str, value: &'a str) -> Cow<'a, str> {
    match flag {
        "discovery-password" | "discovery-token" | "initial-cluster-token" if !value.is_empty() => {
            HIDDEN.into()
        }
        "discovery-user" => match value.split_once(':') {
            Some((name, _)) => format!("{name}:{HIDDEN}").into(),
            None => value.into(),
        },
        "auth-token" => {
            // The first item is the type of the token, such as `jwt`. The other items are options.
            let option = |(index, item): (usize, &str)| match item.split_once('=') {
                _ if index == 0 => item.to_owned(),
                Some((name, _)) if !TOKEN_OPTIONS.contains(&name.trim()) => {
                    format!("{name}={HIDDEN}")
                }
                Some(_) => item.to_owned(),
                None => HIDDEN.to_owned(),
            };
            value.split(',').enumerate().map(option).collect::<Vec<_>>().join(",").into()
        }
        _ => hide_user_info_ignoring_quotes(value),
    }
}

/// Returns a command line with its secrets hidden.
#[must_use]
pub fn redact_args(args: impl IntoIterator<Item = OsString>) -> Vec<String> {
    let mut redacted = Vec::new();
    // The flag of `SECRET_FLAGS` whose value is the next argument.
    let mut pending_flag = None;
    for arg in args {
        let arg = arg.to_string_lossy();
        let name = arg.trim_start_matches('-');
        let is_flag = pending_flag.is_none() && name.len() < arg.len();
        let text = match (pending_flag.take(), name.split_once('=')) {
            (Some(flag), _) => redact(flag, &arg).into_owned(),
            (None, Some((name, value))) if is_flag => {
                let value_start = arg.len() - value.len();
                format!("{}{}", &arg[..value_start], redact(name, value))
            }
            _ => hide_user_info_ignoring_quotes(&arg).into_owned(),
        };
        if is_flag {
            pending_flag = SECRET_FLAGS.into_iter().find(|secret| *secret == name);
        }
        redacted.push(text);
    }
    redacted
}

/// Flags whose value is a secret or contains one.
const SECRET_FLAGS: [&str; 5] = [
    "discovery-password",
    "discovery-token",
    "initial-cluster-token",
    "discovery-user",
    "auth-token",
];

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
fn hide_user_info_ignoring_quotes(text: &str) -> Cow<'_, str> {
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
    fn secrets_on_the_command_line_are_hidden() {
        let check = |line: &str, want: &str| {
            let args = line.split(' ').map(OsString::from);
            assert_eq!(redact_args(args).join(" "), want);
        };
        check(
            "quorate --name=a --discovery-password=secret --discovery-user u:secret --data-dir d",
            "quorate --name=a --discovery-password=(hidden) --discovery-user u:(hidden) --data-dir d",
        );
        check("-initial-cluster-token x --name x", "-initial-cluster-token (hidden) --name x");
        check(
            "--auth-token=jwt,priv-key=a.pem,ttl=5m,secret=x,y",
            "--auth-token=jwt,priv-key=a.pem,ttl=5m,secret=(hidden),(hidden)",
        );
        check("--discovery-user name", "--discovery-user name");
        check(
            "--initial-cluster a=http://u:p@h:1,b=http://h:2",
            "--initial-cluster a=http://(hidden)@h:1,b=http://h:2",
        );
    }

    #[test]
    fn user_information_in_urls_is_hidden() {
        let check = |text: &str, want: &str| assert_eq!(without_user_info(text), want);
        check("dial http://u:p@h:1: refused", "dial http://(hidden)@h:1: refused");
        check("[https://token@h/x unix://a]", "[https://(hidden)@h/x unix://a]");
        check("http://u:p/q@h:1", "http://(hidden)@h:1");
        check("http://h/a@b unix:///a@b", "http://h/a@b unix:///a@b");
        check("a@b c://d", "a@b c://d");
    }

    #[test]
    fn passwords_with_delimiters_are_hidden() {
        for password in ["p,q", "123/q", "/q", "1?q", "1#q", "p]q", "p}q", "p@q/r", r#"p\"q"#] {
            let line = format!(r#"{{"a":"http://u:{password}@h:1,http://h:2","b":"c@d"}}"#);
            let want = r#"{"a":"http://(hidden)@h:1,http://h:2","b":"c@d"}"#;
            assert_eq!(without_user_info(&line), want, "{password}");
        }
        // The end of an argument is known, so its password can also contain white space and quotes.
        let args = ["--a=http://u:p q@h:1", "http://u:p\"q@h:1"].map(OsString::from);
        assert_eq!(redact_args(args), ["--a=http://(hidden)@h:1", "http://(hidden)@h:1"]);
    }

    #[test]
    fn passwords_with_a_scheme_or_white_space_are_hidden() {
        for password in ["p://q", "p@q://r", "1://q", "p q", "1 q", "p\tq", "p\nq", "p\" q"] {
            let url = format!("http://u:{password}@h:1");
            assert_eq!(redact("advertise-client-urls", &url), "http://(hidden)@h:1", "{password}");
            let error = format!("invalid value {url:?} for flag -a: no path: {url}");
            let want =
                r#"invalid value "http://(hidden)@h:1" for flag -a: no path: http://(hidden)@h:1"#;
            assert_eq!(without_user_info(&error), want, "{password}");
            assert_eq!(without_user_info(want), want, "a second pass hides nothing more");
        }
    }
}
