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
        _ => hide_user_info(value, str::len),
    }
}

/// Returns a command line with its secrets hidden.
#[must_use]
pub fn redact_args(args: impl IntoIterator<Item = OsString>) -> Vec<String> {
    let mut redacted = Vec::new();
    // The flag whose value is the next argument.
    let mut flag = None;
    for arg in args {
        let arg = arg.to_string_lossy();
        let name = arg.trim_start_matches('-');
        let is_flag = flag.is_none() && name.len() < arg.len();
        let text = match (flag.take(), name.split_once('=')) {
            (Some(flag), _) => redact(flag, &arg).into_owned(),
            (None, Some((name, value))) if is_flag => {
                let before = arg.len() - value.len();
                format!("{}{}", &arg[..before], redact(name, value))
            }
            _ => hide_user_info(&arg, str::len).into_owned(),
        };
        if is_flag {
            flag = SECRET_FLAGS.into_iter().find(|secret| *secret == name);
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
/// A URL ends at white space or at an unescaped double quote, so a password with such a character is not hidden.
///
/// `http://h:1/a@b` can have the path `/a@b` or the password `1/a`. Such an ambiguous URL is hidden up to its last `@`.
#[must_use]
pub fn without_user_info(text: &str) -> Cow<'_, str> {
    hide_user_info(text, url_len_in_line)
}

/// Returns the length of the URL at the start of `text`, which is a part of a log line. The URL never extends beyond
/// the end of a JSON string, so a line in JSON stays valid.
fn url_len_in_line(text: &str) -> usize {
    let mut is_escaped = false;
    for (index, c) in text.char_indices() {
        if c.is_whitespace() || (c == '"' && !is_escaped) {
            return index;
        }
        is_escaped = c == '\\' && !is_escaped;
    }
    text.len()
}

/// Replaces the user information in the URLs of a text. `url_len` receives the text between a `://` and the next one,
/// and returns the number of bytes that can belong to the URL.
fn hide_user_info(text: &str, url_len: fn(&str) -> usize) -> Cow<'_, str> {
    if !text.contains("://") || !text.contains('@') {
        return text.into();
    }
    let mut parts = text.split("://");
    let mut redacted = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        redacted.push_str("://");
        match user_info(&part[..url_len(part)]) {
            Some(len) => {
                redacted.push_str(HIDDEN);
                redacted.push_str(&part[len..]);
            }
            None => redacted.push_str(part),
        }
    }
    redacted.into()
}

/// Returns the length of the user information at the start of a text that follows `://`, without the `@`.
fn user_info(url: &str) -> Option<usize> {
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
}
