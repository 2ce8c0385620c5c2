//! The terms that describe the actions of a failpoint, such as `50%sleep("200ms")->2*panic`: sleep with a probability
//! of 50 %, otherwise panic. The panic happens at most twice.
//!
//! Source: gofail `runtime/terms.go`.

use std::time::Duration;

/// A list of terms. Each time the failpoint is reached, the first term that applies determines the
/// action.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Terms(Vec<Term>);

#[derive(Debug, Clone, PartialEq)]
struct Term {
    /// Probability in percent; `None` means always.
    percent: Option<f64>,
    /// Remaining number of uses; `None` means unlimited.
    remaining: Option<u64>,
    action: Action,
}

/// The action at a failpoint.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Action {
    Nothing,
    Sleep(Duration),
    Panic,
    Print,
    Return(String),
}

impl Terms {
    /// Parses terms. Returns `None` if they are invalid.
    pub(crate) fn parse(text: &str) -> Option<Terms> {
        text.trim().split("->").map(Term::parse).collect::<Option<_>>().map(Terms)
    }

    /// Returns the action of the first term that applies, or `Action::Nothing`, and decrements that term's `remaining`.
    /// `random_percent` is a random number below 100. The same number is compared with the probability of each term.
    pub(crate) fn next(&mut self, random_percent: f64) -> Action {
        let try_use = |term: &mut Term| {
            let is_selected = term.percent.is_none_or(|percent| random_percent < percent);
            let applies = is_selected && term.remaining != Some(0);
            if let (true, Some(remaining)) = (applies, &mut term.remaining) {
                *remaining -= 1;
            }
            applies
        };
        let term = self.0.iter_mut().find_map(|term| try_use(term).then_some(&term.action));
        term.cloned().unwrap_or(Action::Nothing)
    }
}

impl Term {
    /// Parses one term: optional prefixes for the probability (`50%`) and the number of uses (`2*`), then the action
    /// with an optional argument in parentheses.
    fn parse(mut text: &str) -> Option<Term> {
        let (mut percent, mut remaining) = (None, None);
        loop {
            let number_end =
                text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
            let (number, rest) = text.split_at(number_end);
            match rest.chars().next() {
                _ if number.is_empty() => break,
                Some('%') => percent = Some(number.parse().ok()?),
                Some('*') => remaining = Some(number.parse().ok()?),
                _ => return None,
            }
            text = &rest[1..];
        }
        let (name, value) = match text.split_once('(') {
            Some((name, rest)) => (name, rest.strip_suffix(')')?),
            None => (text, ""),
        };
        let quoted = value.strip_prefix('"').and_then(|value| value.strip_suffix('"'));
        let action = match name {
            "off" => Action::Nothing,
            "panic" => Action::Panic,
            "print" => Action::Print,
            "return" => Action::Return(quoted.unwrap_or(value).to_owned()),
            // A number without quotes is in milliseconds.
            "sleep" => Action::Sleep(match quoted {
                Some(text) => {
                    Duration::from_nanos(u64::try_from(go::parse_duration(text).ok()?).ok()?)
                }
                None => Duration::from_millis(value.parse().ok()?),
            }),
            _ => return None,
        };
        Some(Term { percent, remaining, action })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn terms_are_parsed_and_the_first_matching_one_is_used() {
        let mut terms = Terms::parse(r#"50%1*sleep("1m2.5s")->2*return("no space")->print"#);
        let terms = terms.as_mut().expect("the terms are valid");
        // The random number 99 skips the first term, which has 50 %. With 0, each term applies until it is used up.
        assert_eq!(terms.next(99.0), Action::Return("no space".to_owned()));
        assert_eq!(terms.next(0.0), Action::Sleep(Duration::from_millis(62_500)));
        assert_eq!(terms.next(0.0), Action::Return("no space".to_owned()));
        assert_eq!(terms.next(0.0), Action::Print);
        assert_eq!(
            Terms::parse("sleep(20)").expect("`sleep` accepts milliseconds").next(0.0),
            Action::Sleep(Duration::from_millis(20))
        );
        assert_eq!(
            Terms::parse("sleep(\"1.5\u{b5}s\")").expect("`sleep` accepts a Go duration").next(0.0),
            Action::Sleep(Duration::from_nanos(1500))
        );
        assert_eq!(Terms::parse("panic").expect("the term is valid").next(0.0), Action::Panic);
        assert_eq!(
            Terms::parse("off->panic").expect("both terms are valid").next(0.0),
            Action::Nothing
        );
        for invalid_terms in [
            "",
            "explode",
            "5panic",
            "sleep(soon)",
            r#"sleep("5")"#,
            r#"sleep("")"#,
            "panic->",
            "return(",
        ] {
            assert_eq!(Terms::parse(invalid_terms), None, "{invalid_terms}");
        }
    }
}
