//! Removes secrets from human-readable text: log lines, error messages and debug output.
//!
//! Logs are often sent to other machines. This module hides passwords, cluster tokens, options of
//! `--auth-token` with unknown names, and user information in URLs.

pub(crate) use logger::HIDDEN;
use logger::hide_user_info_ignoring_quotes;
pub use logger::without_user_info;
use std::borrow::Cow;
use std::ffi::OsString;

/// Options of `--auth-token` whose values are not secret.
const TOKEN_OPTIONS: [&str; 4] = ["pub-key", "priv-key", "sign-method", "ttl"];

/// Returns the value of a flag with its secrets hidden.
pub(crate) fn redact<'a>(flag: &str, value: &'a str) -> Cow<'a, str> {
    match flag {
        "discovery-password" | "discovery-token" | "initial-cluster-token" if !value.is_empty() => {
            HIDDEN.into()
        }
        "backup-to" if value.contains("://") && value.contains(['@', '?']) => HIDDEN.into(),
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
const SECRET_FLAGS: [&str; 6] = [
    "backup-to",
    "discovery-password",
    "discovery-token",
    "initial-cluster-token",
    "discovery-user",
    "auth-token",
];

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
