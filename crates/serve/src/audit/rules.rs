//! The rules of `--audit-log-rules`, which select the requests for the audit log.
//!
//! ```text
//! skip user=backup; log method=Range,Txn prefix=/secrets/; skip prefix="/two words/"
//! ```
//! The first matching rule decides. If no rule matches, changes, logins, backups (`Snapshot`) and denied requests are
//! logged, and all other requests are omitted. A matching `skip` rule also omits denied requests.
//!
//! Invariant: the rules are evaluated for each key of a request, and the request is omitted from the log only if they
//! omit it for every key. So a transaction cannot hide a change by also including a skipped key.

use crate::audit::request::{Class, Subject};
use crate::config::nearest;
use crate::methods::Method;
use bytes::Bytes;
use std::fmt;

/// The rules, in their order.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Rules(Vec<Rule>);

/// A rule. It matches if each of its three lists has a matching element, or is empty.
#[derive(Debug, Default, PartialEq, Eq)]
struct Rule {
    /// True for `log`, and false for `skip`.
    is_log_rule: bool,
    users: Vec<String>,
    methods: Vec<String>,
    prefixes: Vec<String>,
}

/// An invalid rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RuleError {
    /// The position of the rule, starting at 1.
    number: usize,
    /// The reason why the rule is invalid, usually with a hint on how to correct it.
    reason: String,
}

impl std::error::Error for RuleError {}

impl fmt::Display for RuleError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "rule {}: {}", self.number, self.reason)
    }
}

/// The value of `method` that selects all requests of `Class::Read`. Logins and backups are not in that class.
const READS: &str = "reads";

/// The method name for the deletion of keys when their lease expires, which no client has requested.
pub(super) const LEASE_EXPIRY: &str = "LeaseExpiry";

/// The decision whether a request is logged. The caller adds the keys of the request one by one.
#[derive(Debug)]
pub(super) struct Decision<'a> {
    rules: &'a Rules,
    /// The user, the method and the other properties of the request, apart from its keys.
    subject: &'a Subject<'a>,
    has_keys: bool,
    /// The rules log the request for at least one of the added keys.
    has_logged_key: bool,
}

impl Decision<'_> {
    /// Adds a key or a range. As in etcd's requests, `range_end` is empty for a single key, and `\0` for a range
    /// without an end.
    pub(super) fn add_key(&mut self, key: &[u8], range_end: &[u8]) {
        self.has_keys = true;
        if !self.has_logged_key {
            self.has_logged_key = self.rules.evaluate(self.subject, Some((key, range_end)));
        }
    }

    /// Returns true if the rules log the request for at least one of the added keys. Unlike `is_logged`, this returns
    /// false if no key was added.
    pub(super) fn has_logged_key(&self) -> bool {
        self.has_logged_key
    }

    /// Returns true if the request is logged.
    pub(super) fn is_logged(&self) -> bool {
        if self.has_keys { self.has_logged_key } else { self.rules.evaluate(self.subject, None) }
    }
}

impl Rules {
    /// Parses the value of the flag.
    pub(super) fn parse(text: &str) -> Result<Self, RuleError> {
        let (mut parser, mut rules) = (Parser(text), Vec::new());
        for number in 1.. {
            match parser.rule() {
                Ok(Some(rule)) => rules.push(rule),
                Ok(None) => break,
                Err(reason) => return Err(RuleError { number, reason }),
            }
        }
        Ok(Self(rules))
    }

    /// Returns the number of each rule that is valid but probably a mistake, with the reason.
    pub(super) fn warnings(&self) -> impl Iterator<Item = (usize, &'static str)> {
        (1..).zip(&self.0).filter_map(|(number, rule)| Some((number, rule.warning()?)))
    }

    /// Returns true if there are no rules, so that the keys of a request do not matter.
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Starts the decision about a request.
    pub(super) fn decide<'a>(&'a self, subject: &'a Subject<'a>) -> Decision<'a> {
        Decision { rules: self, subject, has_keys: false, has_logged_key: false }
    }

    /// Returns true if the rules log the request for one key and its range end. `key` is `None` for a request without
    /// keys, which matches no rule with a prefix.
    fn evaluate(&self, subject: &Subject<'_>, key: Option<(&[u8], &[u8])>) -> bool {
        let rule = self.0.iter().find(|rule| rule.matches(subject, key));
        rule.map_or_else(|| subject.is_logged_by_default(), |rule| rule.is_log_rule)
    }
}

impl Rule {
    fn warning(&self) -> Option<&'static str> {
        const QUOTES: [char; 8] =
            ['\'', '"', '`', '\u{2018}', '\u{2019}', '\u{201c}', '\u{201d}', '\u{201e}'];
        const WITHOUT_LINES: [&str; 8] =
            ["Lock", "Unlock", "Campaign", "Proclaim", "Leader", "Observe", "Resign", "Check"];
        let values = || self.users.iter().chain(&self.prefixes);
        Some(if values().any(|value| value.starts_with(QUOTES) || value.ends_with(QUOTES)) {
            "the quotes are a part of the value: write straight double quotes, or none"
        } else if values().any(|value| value.contains('*') || value.starts_with('^')) {
            "values are not patterns: remove * and ^, or omit the condition to match everything"
        } else if self.users.iter().any(String::is_empty) {
            "user= matches requests without a user, so all of them while authentication is disabled"
        } else if self.methods.iter().any(|method| WITHOUT_LINES.contains(&&**method)) {
            "the method has no lines of its own: select locks and elections with prefix="
        } else {
            return None;
        })
    }

    fn matches(&self, subject: &Subject<'_>, key: Option<(&[u8], &[u8])>) -> bool {
        let matches_method = |name: &String| match &**name {
            READS => subject.class == Class::Read,
            name => name == subject.method,
        };
        let matches_prefix = |prefix: &String| {
            key.is_some_and(|(key, end)| {
                // A `log` rule matches a range if any of its keys can have the prefix, and a `skip` rule only if all of
                // them have it. So a range that is partly covered is logged rather than omitted.
                if self.is_log_rule {
                    overlaps(prefix.as_bytes(), key, end)
                } else {
                    contains(prefix.as_bytes(), key, end)
                }
            })
        };
        (self.users.is_empty() || self.users.iter().any(|user| user.as_bytes() == subject.user))
            && (self.methods.is_empty() || self.methods.iter().any(matches_method))
            && (self.prefixes.is_empty() || self.prefixes.iter().any(matches_prefix))
    }
}

/// Returns true if all keys of a range have the prefix.
fn contains(prefix: &[u8], key: &[u8], range_end: &[u8]) -> bool {
    // The end is the first key that is not in the range, and `\0` means that the range has no end.
    let ends_within_prefix_range =
        range_end.is_empty() || (range_end != [0] && range_end <= &*after_prefix(prefix));
    // If no key is after the prefix (it has only bytes 0xff), every later key has the prefix, so any end is allowed.
    key.starts_with(prefix) && (ends_within_prefix_range || after_prefix(prefix).is_empty())
}

/// Returns true if a key of a range can have the prefix.
fn overlaps(prefix: &[u8], key: &[u8], range_end: &[u8]) -> bool {
    if range_end.is_empty() {
        return key.starts_with(prefix);
    }
    let end = after_prefix(prefix);
    (end.is_empty() || key < &*end) && (range_end == [0] || prefix < range_end)
}

/// Returns the range of all keys with a prefix, as in etcd's requests.
pub(super) fn prefix_range(prefix: Bytes) -> (Bytes, Bytes) {
    let end = after_prefix(&prefix);
    (prefix, if end.is_empty() { Bytes::from_static(b"\0") } else { end.into() })
}

/// Returns the first key after all keys with a prefix. Empty if there is none.
fn after_prefix(prefix: &[u8]) -> Vec<u8> {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < u8::MAX {
            end.push(last + 1);
            break;
        }
    }
    end
}

/// A parser of rules, with the text that it has not parsed yet.
struct Parser<'a>(&'a str);

impl Parser<'_> {
    /// Parses the next rule. Returns `None` at the end.
    fn rule(&mut self) -> Result<Option<Rule>, String> {
        while self.skip_spaces().accept(';') {}
        if self.0.is_empty() {
            return Ok(None);
        }
        let mut rule = match &*self.value()? {
            "log" => Rule { is_log_rule: true, ..Rule::default() },
            "skip" => Rule::default(),
            other => return Err(format!("a rule must start with log or skip, not {other:?}")),
        };
        while !self.accept_end_of_rule()? {
            let (name, values) = self.condition()?;
            match &*name {
                "user" => rule.users.extend(values),
                "prefix" => rule.prefixes.extend(values),
                "method" => {
                    for value in values {
                        rule.methods.push(method_name(&value)?);
                    }
                }
                other => {
                    return Err(format!("write user=, method= or prefix= instead of {other:?}"));
                }
            }
        }
        Ok(Some(rule))
    }

    /// Consumes the spaces after a word, and returns true if the rule ends there: with the text, at a semicolon, or before
    /// a line that starts with `log` or `skip`. Other lines continue the rule.
    fn accept_end_of_rule(&mut self) -> Result<bool, String> {
        let spaces = self.take(self.0.len() - self.0.trim_start().len());
        let word = self.0.split(|end: char| end == ';' || end.is_whitespace()).next();
        match word.unwrap_or_default() {
            "log" | "skip" if spaces.contains('\n') => Ok(true),
            word @ ("log" | "skip") => {
                Err(format!("{word} starts another rule: write a semicolon before it"))
            }
            word if word.starts_with(',') => Err("remove the space before the comma".to_owned()),
            _ => Ok(self.0.is_empty() || self.accept(';')),
        }
    }

    /// Parses `name=value,value`.
    fn condition(&mut self) -> Result<(String, Vec<String>), String> {
        let length = self.0.find(|end: char| end == '=' || end == ';' || end.is_whitespace());
        let name = self.take(length.unwrap_or(self.0.len()));
        if !self.accept('=') {
            return Err(format!("{name:?} has no value: write user=, method= or prefix="));
        }
        let mut values = vec![self.value()?];
        while self.accept(',') {
            if self.0.starts_with(char::is_whitespace) {
                return Err(format!(
                    "{name}= has a space after a comma: separate values only by commas, and conditions only by spaces"
                ));
            }
            values.push(self.value()?);
        }
        // `user=` stands for requests without a user. An empty value in a list is a superfluous comma.
        if values.iter().any(String::is_empty) && (name != "user" || values.len() > 1) {
            return Err(format!("{name}= has an empty value"));
        }
        Ok((name, values))
    }

    /// Parses a value. A value that contains spaces, commas or semicolons must be written as a JSON string.
    fn value(&mut self) -> Result<String, String> {
        if self.0.starts_with('"') {
            let mut strings = serde_json::Deserializer::from_str(self.0).into_iter::<String>();
            let invalid = || format!("{} is not a valid JSON string", self.0);
            let value = strings.next().and_then(Result::ok).ok_or_else(invalid)?;
            let length = strings.byte_offset();
            self.take(length);
            return Ok(value);
        }
        let is_end = |end: char| matches!(end, ',' | ';') || end.is_whitespace();
        Ok(self.take(self.0.find(is_end).unwrap_or(self.0.len())))
    }

    fn take(&mut self, length: usize) -> String {
        let (taken, rest) = self.0.split_at(length);
        self.0 = rest;
        taken.to_owned()
    }

    /// Consumes `character` if the text starts with it. Returns true in that case.
    fn accept(&mut self, character: char) -> bool {
        let rest = self.0.strip_prefix(character);
        self.0 = rest.unwrap_or(self.0);
        rest.is_some()
    }

    fn skip_spaces(&mut self) -> &mut Self {
        self.0 = self.0.trim_start();
        self
    }
}

/// Returns the method name that equals `typed` when case is ignored. `reads` and `LeaseExpiry` count as method names.
fn method_name(typed: &str) -> Result<String, String> {
    let names = || Method::all().map(Method::short_name).chain([LEASE_EXPIRY, READS]);
    if let Some(name) = names().find(|name| name.eq_ignore_ascii_case(typed)) {
        return Ok(name.to_owned());
    }
    let hint = match nearest(typed, names()) {
        Some(name) => format!("did you mean {name}?"),
        None => "write a method of etcd's API, such as Put, or reads".to_owned(),
    };
    Err(format!("there is no method {typed:?}; {hint}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn subject<'a>(user: &'a str, method: &'static str) -> Subject<'a> {
        let class = if method == "Range" { Class::Read } else { Class::Change };
        Subject { user: user.as_bytes(), method, class, is_denied: false }
    }

    fn is_logged(rules: &str, subject: &Subject<'_>, keys: &[(&str, &str)]) -> bool {
        let rules = Rules::parse(rules).expect("valid rules");
        let mut decision = rules.decide(subject);
        for (key, end) in keys {
            decision.add_key(key.as_bytes(), end.as_bytes());
        }
        decision.is_logged()
    }

    #[test]
    fn without_a_matching_rule_changes_and_denied_requests_are_logged() {
        let (put, range) = (subject("a", "Put"), subject("a", "Range"));
        let denied = Subject { is_denied: true, ..range };
        for rules in ["", " ; ", "skip user=b", "skip method=Txn,Compact"] {
            let logged = [put, range, denied].map(|subject| is_logged(rules, &subject, &[]));
            assert_eq!(logged, [true, false, true], "{rules}");
        }
    }

    #[test]
    fn a_line_starts_a_rule_or_continues_it() {
        let expected =
            Rules::parse("log user=a method=Put; skip user=b; log").expect("valid rules");
        for text in [
            "log user=a method=Put\nskip user=b\nlog\n",
            "log user=a\r\n  method=Put;\r\n\r\nskip user=b \r\n log",
        ] {
            assert_eq!(Rules::parse(text).as_ref(), Ok(&expected), "{text}");
        }
    }

    #[test]
    fn the_first_matching_rule_decides() {
        let rules = "log user=alice method=reads; skip user=alice,bob; log method=range prefix=/s/";
        let check = |user, method, key, expected| {
            let subject = subject(user, method);
            assert_eq!(is_logged(rules, &subject, &[(key, "")]), expected, "{user} {method} {key}");
        };
        check("alice", "Range", "/a", true);
        check("alice", "Put", "/a", false);
        check("bob", "Range", "/s/a", false);
        check("carol", "Range", "/s/a", true);
        check("carol", "Range", "/a", false);
        check("carol", "Put", "/a", true);
        check("", "Put", "/a", true);
    }

    #[test]
    fn a_skip_rule_must_match_all_keys_and_a_log_rule_any_key() {
        let (txn, range) = (subject("", "Txn"), subject("", "Range"));
        let skip = "skip prefix=/a/,\"/b \"";
        // Each row has pairs of key and range end, and whether the request is logged.
        for (keys, expected) in [
            (&[("/a/1", "")][..], false),
            (&[("/a/1", ""), ("/b 1", "")], false),
            (&[("/a/1", ""), ("/c", "")], true),
            (&[("/a/", "/a0")], false),
            (&[("/a/", "/a00")], true),
            (&[("/a/", "\0")], true),
            (&[], true),
        ] {
            assert_eq!(is_logged(skip, &txn, keys), expected, "{keys:?}");
        }
        let log = "log prefix=/a/";
        for (key, expected) in [
            (("/a/1", ""), true),
            (("/", "/a/"), false),
            (("/", "/a/1"), true),
            (("/", "\0"), true),
            (("/a0", "\0"), false),
            (("/b", "/c"), false),
        ] {
            assert_eq!(is_logged(log, &range, &[key]), expected, "{key:?}");
        }
    }

    #[test]
    fn prefixes_can_end_with_the_byte_0xff() {
        assert_eq!(after_prefix(b"a\xff\xff"), b"b");
        assert_eq!(after_prefix(b"\xff"), b"");
        assert!(contains(b"\xff", b"\xff1", b"\0") && overlaps(b"\xff", b"a", b"\0"));
    }

    #[test]
    fn errors_name_the_rule_and_the_remedy() {
        for (rules, expected) in [
            ("audit user=a", r#"rule 1: a rule must start with log or skip, not "audit""#),
            ("log; skip users=a", r#"rule 2: write user=, method= or prefix= instead of "users""#),
            ("log user", r#"rule 1: "user" has no value: write user=, method= or prefix="#),
            ("log prefix=", "rule 1: prefix= has an empty value"),
            ("skip user=a,; log", "rule 1: user= has an empty value"),
            (
                "skip user=a, method=Put",
                "rule 1: user= has a space after a comma: separate values only by commas, and conditions only by spaces",
            ),
            ("skip user=a ,b", "rule 1: remove the space before the comma"),
            ("log user=a skip", "rule 1: skip starts another rule: write a semicolon before it"),
            ("log prefix=\"a", "rule 1: \"a is not a valid JSON string"),
            ("log method=Ragne", r#"rule 1: there is no method "Ragne"; did you mean Range?"#),
            (
                "log method=x",
                "rule 1: there is no method \"x\"; write a method of etcd's API, such as Put, or reads",
            ),
        ] {
            let error = Rules::parse(rules).expect_err(rules).to_string();
            assert_eq!(error, expected, "{rules}");
        }
    }

    #[test]
    fn rules_that_are_probably_mistakes_have_a_warning() {
        for (rule, reason) in [
            ("log prefix='/a/'", "quotes"),
            ("log prefix=\u{201c}/a/\u{201d}", "quotes"),
            ("log user='a,b'", "quotes"),
            ("log prefix=/a/*", "patterns"),
            ("log user=*", "patterns"),
            ("skip user=", "without a user"),
            ("log method=lock", "no lines"),
        ] {
            let rules = Rules::parse(&format!("log user=o'hara prefix=\"/a b/\"; {rule}"));
            let warnings: Vec<_> = rules.expect("valid rules").warnings().collect();
            assert!(
                matches!(warnings[..], [(2, text)] if text.contains(reason)),
                "{rule}: {warnings:?}"
            );
        }
    }
}
