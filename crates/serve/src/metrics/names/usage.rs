//! Metrics of the key prefixes under which clients write the most bytes. etcd does not have them.

use super::float;
use crate::metrics::text::Page;
use crate::overload::effects::Effects;
use usage::Usage;

pub(in crate::metrics) fn limited_requests(page: &mut Page, effects: &Effects) {
    let help = "Requests that a rule, a fair share or the memory budget has affected.";
    page.family("quorate_limited_requests_total", "counter", help, |family| {
        effects
            .totals()
            .for_each(|(action, count)| family.sample(&[("action", action)], float(count)));
    });
}

/// The limit for `Usage::most_written_prefixes`. That function returns up to this many prefixes with the most bytes
/// written since the member started, and up to this many with the most bytes written recently. A higher limit would
/// need much space in Prometheus, because each prefix is a time series.
const PREFIXES_MAX: usize = 10;

/// The label for keys without a slash, and for prefixes that are rarely used. It cannot be confused with a real prefix,
/// because those end with a slash.
const OTHERS: &str = "(other)";

/// The label for the sum of all prefixes.
const ALL: &str = "(all)";

/// Adds the written bytes by prefix to the page, or only their sum if `shows_prefixes` is false.
#[allow(clippy::cast_precision_loss, reason = "samples are floats")]
pub(in crate::metrics) fn written_bytes(page: &mut Page, usage: &Usage, shows_prefixes: bool) {
    let help = "Bytes of keys and values that clients of this member have written, by the prefix of the keys. Only for the prefixes with the most bytes since the start or recently. Clients that may not be allowed to read the keys see only the sum of all prefixes.";
    page.family("quorate_usage_written_bytes_total", "counter", help, |family| {
        if !shows_prefixes {
            return family.sample(&[("prefix", ALL)], usage.written_bytes() as f64);
        }
        for (prefix, bytes) in usage.most_written_prefixes(PREFIXES_MAX) {
            family.sample(&[("prefix", &label(&prefix))], bytes as f64);
        }
    });
}

/// Returns a prefix as text, with Go's escape sequences for control characters and invalid UTF-8. Different prefixes
/// have different labels. The empty prefix gets the label [`OTHERS`].
fn label(prefix: &[u8]) -> String {
    if prefix.is_empty() {
        return OTHERS.to_owned();
    }
    let quoted = go::quote(prefix);
    // Remove the enclosing quotes. Also undo the escaping of double quotes, because the page escapes them itself.
    quoted[1..quoted.len() - 1].replace("\\\"", "\"")
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;
    use testkit::Rng;
    use usage::Sender;

    #[test]
    fn special_bytes_of_a_prefix_are_escaped_in_its_label() {
        let usage = Usage::default();
        // Each prefix, and its label on the page, where backslashes are escaped a second time.
        let cases = [
            (&b""[..], r#"(other)"#),
            (b"/registry/pods/", "/registry/pods/"),
            // A key that tries to add a metric to the page.
            (b"/\"} 1\nup{a=\"/", r#"/\"} 1\\nup{a=\"/"#),
            (b"\\n/", r"\\\\n/"),
            (b"\x1b\xff\x7f/", r"\\x1b\\xff\\x7f/"),
            ("/k\u{f6}nig/".as_bytes(), "/k\u{f6}nig/"),
        ];
        cases.iter().for_each(|(prefix, _)| usage.write(Sender::default(), prefix, 7));
        let mut page = Page::default();
        written_bytes(&mut page, &usage, true);
        let text = page.finish();
        // The two further lines are `# HELP` and `# TYPE`.
        assert_eq!(text.lines().count(), 2 + cases.len(), "{text}");
        for (_, label) in cases {
            let line = format!("quorate_usage_written_bytes_total{{prefix=\"{label}\"}} 7");
            assert!(text.lines().any(|found| found == line), "{line} is missing in {text}");
        }
    }

    #[test]
    fn different_prefixes_have_different_labels() {
        let mut rng = Rng::new(7);
        let bytes = b"\"\\\nnx0/\xff\xc3\xb6";
        let mut random = || (0..rng.below(6)).map(|_| rng.pick(bytes)).collect::<Vec<u8>>();
        let prefixes: BTreeSet<Vec<u8>> = (0..20_000).map(|_| random()).collect();
        let labels: BTreeSet<String> = prefixes.iter().map(|prefix| label(prefix)).collect();
        assert_eq!(labels.len(), prefixes.len());
    }

    #[test]
    fn the_number_of_prefixes_with_samples_is_limited() {
        let usage = Usage::default();
        for number in 0..100 {
            usage.write(Sender::default(), format!("/{number}/").as_bytes(), number);
        }
        let mut page = Page::default();
        written_bytes(&mut page, &usage, true);
        let text = page.finish();
        // `# HELP`, `# TYPE`, and the prefixes with the most bytes since the start. No prefix is added for its recent
        // writes, because none has reached the threshold `GROWTH_BYTES_MIN` of `crates/usage`.
        assert_eq!(text.lines().count(), 2 + PREFIXES_MAX, "{text}");
        assert!(text.contains("{prefix=\"/90/\"} 90\n"), "{text}");
    }
}
