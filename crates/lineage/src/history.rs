//! [`History`]: facts about a log that are true on every member of its cluster.
//!
//! Each fact follows from raft's guarantees, so members need no agreement on them, and can copy them from each other.
//! If the facts of two members contradict each other, their logs are certainly not copies of one log.

use std::collections::BTreeMap;

/// The origin of a log that has started with an empty store.
pub const EMPTY_ORIGIN: u64 = 0;

/// The term of the entries that add the initial members. They follow from the flags, so they identify nothing.
pub(crate) const INITIAL_TERM: u64 = 1;

/// Maximum number of terms in a history. A history is sent in an HTTP header, and many proxies limit headers to 4 KiB.
const TERMS_MAX: usize = 40;

/// Maximum number of expelled members that a history takes from a peer, for the same reason.
const EXPELLED_MAX: usize = 32;

/// The known facts about a log.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct History {
    /// The hash of the store with which the log has started. `None` if neither this member nor a peer has seen it.
    #[prost(uint64, optional, tag = "1")]
    pub origin: Option<u64>,
    /// The last index of the log after the latest `--force-new-cluster`, or 0.
    #[prost(uint64, tag = "2")]
    pub forced_at: u64,
    /// The oldest term that has a mark, and the newest terms.
    #[prost(btree_map = "uint64, message", tag = "3")]
    terms: BTreeMap<u64, Term>,
    /// The members that the latest `--force-new-cluster` has removed. The list of members shows that only after the
    /// removals are applied.
    #[prost(fixed64, repeated, tag = "4")]
    pub(crate) expelled: Vec<u64>,
    /// Whether the log was forced beside the running cluster from which it was copied. `expelled` has that one's members.
    #[prost(bool, tag = "5")]
    pub is_copy: bool,
}

/// The known facts about the entries of one term.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
struct Term {
    /// The checksum of the term's first entry with data. A term has one leader, so all logs that have this entry agree,
    /// even if it is never committed. Its request id contains a time, so it differs in each other cluster.
    #[prost(fixed32, optional, tag = "1")]
    mark: Option<u32>,
    /// The lowest known index of an entry of this term. It is committed if any entry of the term is.
    #[prost(uint64, optional, tag = "2")]
    low: Option<u64>,
    /// The highest index at which an entry of this term is known to be committed.
    #[prost(uint64, optional, tag = "3")]
    high: Option<u64>,
}

/// The term and index of an entry. The order is that in which raft compares the ends of logs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
#[allow(missing_docs, reason = "named as in raft")]
pub struct Position {
    #[prost(uint64, tag = "1")]
    pub term: u64,
    #[prost(uint64, tag = "2")]
    pub index: u64,
}

/// The result of comparing two histories.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Relation {
    /// The logs have an entry in common, and no known facts contradict each other.
    Same,
    /// The facts contradict each other.
    Different,
    /// The facts prove neither, for example because one log is still empty.
    Unknown,
}

impl History {
    /// Returns true if the latest `--force-new-cluster` has removed this member.
    #[must_use]
    pub fn has_expelled(&self, id: u64) -> bool {
        self.expelled.contains(&id)
    }

    /// Compares two histories.
    #[must_use]
    pub fn relation(&self, other: &Self) -> Relation {
        let equal_marks = || {
            let terms = self.terms.iter();
            terms.filter_map(|(term, own)| Some(own.mark? == other.terms.get(term)?.mark?))
        };
        if self.origin.zip(other.origin).is_some_and(|(own, other)| own != other)
            || equal_marks().any(|is_equal| !is_equal)
            || self.overlaps_later_term_of(other)
            || other.overlaps_later_term_of(self)
        {
            Relation::Different
        } else if equal_marks().next().is_some() {
            Relation::Same
        } else {
            Relation::Unknown
        }
    }

    /// Returns true if this log has committed an entry at an index at which `other` has already reached a later term.
    fn overlaps_later_term_of(&self, other: &Self) -> bool {
        other.terms.iter().any(|(term, later)| {
            let end = self.terms.range(..term).rev().find_map(|(_, earlier)| earlier.high);
            end.zip(later.high.and(later.low)).is_some_and(|(end, start)| end >= start)
        })
    }

    /// Returns only the facts about the first committed entries. They are short, and stay true after `--force-new-cluster`.
    #[must_use]
    pub fn beginning(&self) -> Self {
        let first =
            self.terms.iter().find(|(_, facts)| facts.mark.is_some() && facts.high.is_some());
        let terms = first.map(|(term, facts)| (*term, Term { high: facts.low, ..*facts }));
        Self { origin: self.origin, terms: terms.into_iter().collect(), ..Self::default() }
    }

    /// Returns true if the log has started with the data of a backup.
    #[must_use]
    pub fn is_restored(&self) -> bool {
        self.origin.is_some_and(|origin| origin != EMPTY_ORIGIN)
    }

    /// Returns true if the history has an entry that distinguishes it from all others.
    pub(crate) fn has_mark(&self) -> bool {
        self.terms.values().any(|term| term.mark.is_some())
    }

    /// Returns the last entry that is known to be committed.
    pub(crate) fn committed(&self) -> Position {
        let mut terms = self.terms.iter().rev();
        let last = terms.find_map(|(&term, facts)| Some(Position { term, index: facts.high? }));
        last.unwrap_or_default()
    }

    /// Records the first entry of a term.
    pub(crate) fn add_start(&mut self, entry: Position) {
        self.add(entry.term, Term { low: Some(entry.index), ..Term::default() });
    }

    /// Records the first entry with data in its term.
    pub(crate) fn add_mark(&mut self, entry: Position, data: &[u8]) {
        if entry.term > INITIAL_TERM {
            let mark = crc32c::crc32c_append(crc32c::crc32c(data), &entry.index.to_le_bytes());
            self.terms.entry(entry.term).or_default().mark = Some(mark);
            self.drop_old_terms();
        }
    }

    /// Records that an entry is committed.
    pub(crate) fn add_committed(&mut self, Position { term, index }: Position) {
        self.add(term, Term { mark: None, low: Some(index), high: Some(index) });
    }

    fn add(&mut self, term: u64, facts: Term) {
        if term > INITIAL_TERM {
            self.terms.entry(term).or_default().merge(&facts);
            self.drop_old_terms();
        }
    }

    /// Adds the facts of a history that is not [`Relation::Different`].
    pub(crate) fn merge(&mut self, other: &Self) {
        self.origin = self.origin.or(other.origin);
        self.is_copy |= other.is_copy;
        if other.forced_at > self.forced_at {
            self.forced_at = other.forced_at;
            self.expelled = other.expelled.iter().take(EXPELLED_MAX).copied().collect();
        }
        for (term, facts) in &other.terms {
            self.terms.entry(*term).or_default().merge(facts);
        }
        self.drop_old_terms();
    }

    /// Drops the facts about the entries after `last`, for a log that continues without them.
    pub(crate) fn truncate(&mut self, last: Position) {
        self.terms.retain(|term, facts| {
            facts.low = facts.low.filter(|low| *low <= last.index);
            facts.high = facts.low.and(facts.high).map(|high| high.min(last.index));
            *term <= last.term
        });
    }

    fn drop_old_terms(&mut self) {
        while self.terms.len() > TERMS_MAX {
            let oldest_mark = self.terms.values().position(|term| term.mark.is_some());
            let dropped = self.terms.keys().nth(usize::from(oldest_mark == Some(0))).copied();
            self.terms.remove(&dropped.expect("there are more than two terms"));
        }
    }
}

impl Term {
    fn merge(&mut self, other: &Self) {
        self.mark = self.mark.or(other.mark);
        self.low = self.low.into_iter().chain(other.low).min();
        self.high = self.high.max(other.high);
    }
}

#[cfg(test)]
mod tests {
    use super::Relation::{Different, Same, Unknown};
    use super::*;
    use prost::Message as _;

    /// Returns a history with these terms, each with its first and last committed index, and its first data.
    fn history(terms: &[(u64, u64, u64, &str)]) -> History {
        let mut history = History::default();
        for &(term, first, last, data) in terms {
            history.add_mark(Position { term, index: first }, data.as_bytes());
            history.add_committed(Position { term, index: first });
            history.add_committed(Position { term, index: last });
        }
        history
    }

    #[test]
    fn only_a_contradiction_makes_histories_different() {
        let own = History { origin: Some(7), ..history(&[(2, 4, 9, "a"), (4, 10, 20, "b")]) };
        for (case, other, expected) in [
            ("empty", History::default(), Unknown),
            ("behind", history(&[(2, 4, 5, "a")]), Same),
            ("ahead", history(&[(4, 10, 25, "b"), (5, 26, 30, "c")]), Same),
            ("after a snapshot", history(&[(5, 21, 30, "c")]), Unknown),
            ("another backup", History { origin: Some(8), ..History::default() }, Different),
            ("created again", history(&[(2, 4, 9, "x")]), Different),
            ("a longer earlier term", history(&[(2, 4, 10, "a")]), Different),
            ("a rolled-back majority", history(&[(2, 4, 9, "a"), (5, 20, 30, "c")]), Different),
        ] {
            assert_eq!([own.relation(&other), other.relation(&own)], [expected; 2], "{case}");
        }
    }

    #[test]
    fn a_long_history_stays_small_and_still_recognizes_its_first_term() {
        let start = |term: u64| term << 30;
        let terms: Vec<_> =
            (2..900).map(|term| (term, start(term), start(term) + 9, "a")).collect();
        let long = history(&terms);
        assert!(long.encoded_len() < 2000, "{} bytes", long.encoded_len());
        assert_eq!(long.relation(&history(&terms[..1])), Same);
        assert_eq!(long.relation(&history(&[(2, start(2), start(2), "x")])), Different);
    }

    #[test]
    fn a_truncated_history_continues_with_other_entries() {
        let mut own = history(&[(2, 4, 9, "a"), (3, 10, 20, "b")]);
        own.truncate(Position { term: 2, index: 6 });
        assert_eq!(own.relation(&history(&[(2, 4, 6, "a"), (3, 7, 8, "x")])), Same);
    }
}
