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
        _ => without_user_info(value),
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
            _ => without_user_info(&arg).into_owned(),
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
/// A URL ends at white space, a comma, a double quote, `]` or `}`, so a password with such a character is not hidden.
#[must_use]
pub fn without_user_info(text: &str) -> Cow<'_, str> {
    if !text.contains("://") || !text.contains('@') {
        return text.into();
    }
    let mut parts = text.split("://");
    let mut redacted = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        redacted.push_str("://");
        match user_info(part) {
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
fn user_info(text: &str) -> Option<usize> {
    let ends_url = |c: char| c.is_whitespace() || matches!(c, ',' | '"' | ']' | '}');
    let url = text.split(ends_url).next()?;
    let authority = url.split(['/', '?', '#']).next()?;
    if let Some(at) = authority.rfind('@') {
        return Some(at);
    }
    // A password may contain an unescaped slash, as in `u:p/q@h`, so the `@` can follow the first slash.
    // But if only digits are between the colon and the slash, as in `h:1/a@b`, they are taken as a port,
    // and the `@` as a part of the path.
    let (_, port) = authority.rsplit_once(':')?;
    let is_port = port.bytes().all(|byte| byte.is_ascii_digit());
    if is_port { None } else { url.rfind('@') }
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
        check("http://h:1/a@b", "http://h:1/a@b");
        check("a@b c://d", "a@b c://d");
    }
}
