//! The known changes from etcd 3.4 and 3.5, which `older-releases.txt` lists.

use process::Program;

const RELEASES: [&str; 2] = ["3.4.23", "3.5.1"];

/// The known changes from one release.
#[derive(Debug)]
pub struct Changes {
    /// The program of the release.
    pub etcd: Program,
    omitted: Vec<String>,
    accepted: Vec<String>,
}

impl Changes {
    /// Returns the changes from each older release that is installed.
    ///
    /// # Panics
    /// If the list cannot be read.
    #[must_use]
    pub fn of_all_releases() -> Vec<Self> {
        let list =
            std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/older-releases.txt"));
        let list = list.expect("the list can be read");
        let changes = |etcd: Program| {
            let patterns = |wanted: &str| {
                let pattern = |line: &str| {
                    let (releases, rest) = line.split_once(' ')?;
                    let (action, pattern) = rest.trim_start().split_once(' ')?;
                    let applies =
                        releases.split(',').any(|release| etcd.release() == Some(release));
                    (applies && action == wanted).then(|| pattern.trim().to_owned())
                };
                list.lines().filter_map(pattern).collect()
            };
            let omitted = patterns("omit");
            let accepted = patterns("accept");
            Self { etcd, omitted, accepted }
        };
        RELEASES.into_iter().filter_map(Program::etcd).map(changes).collect()
    }

    /// Returns true if a request must not be sent.
    #[must_use]
    pub fn omits(&self, request: &str) -> bool {
        self.omitted.iter().any(|pattern| matches(pattern, request))
    }

    /// Returns true if a difference is known.
    #[must_use]
    pub fn accepts(&self, difference: &str) -> bool {
        self.accepted.iter().any(|pattern| matches(pattern, difference))
    }
}

/// Returns true if `text` starts with `pattern`, in which `*` stands for any text.
fn matches(pattern: &str, text: &str) -> bool {
    let mut parts = pattern.split('*');
    let rest = parts.next().and_then(|first| text.strip_prefix(first));
    rest.is_some_and(|rest| {
        parts.try_fold(rest, |rest, part| Some(rest.split_once(part)?.1)).is_some()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_its_parts_in_order_from_the_start() {
        assert!(matches("a*c*e", "abcdef"));
        assert!(!matches("b*c", "abcdef"));
        assert!(!matches("a*e*c", "abcdef"));
    }
}
