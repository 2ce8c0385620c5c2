//! Quorums of a single set of voters.

use super::VoteResult;
use std::collections::BTreeSet;
use std::fmt::{self, Write};

/// A set of voters that decides by majority. An empty set agrees to everything, so that the unused half of a joint
/// configuration has no effect on the result.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MajorityConfig(BTreeSet<u64>);

impl MajorityConfig {
    /// Returns true if `id` is a voter.
    pub fn contains(&self, id: u64) -> bool {
        self.0.contains(&id)
    }

    /// Returns the number of voters.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns true if there are no voters.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the voters in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = u64> + '_ {
        self.0.iter().copied()
    }

    /// Adds a voter.
    pub fn insert(&mut self, id: u64) {
        self.0.insert(id);
    }

    /// Removes a voter.
    pub fn remove(&mut self, id: u64) {
        self.0.remove(&id);
    }

    /// Returns the highest index that a majority has acknowledged. `acked` returns the index that a voter has
    /// acknowledged, or `None`, which counts as 0. An empty set returns `u64::MAX`.
    pub fn committed_index(&self, acked: impl Fn(u64) -> Option<u64>) -> u64 {
        /// Clusters up to this size need no heap allocation.
        const ON_STACK: usize = 7;
        let voters = self.0.len();
        if voters == 0 {
            return u64::MAX;
        }
        let mut on_stack = [0; ON_STACK];
        let mut on_heap = Vec::new();
        let indexes = if voters <= ON_STACK {
            &mut on_stack[..voters]
        } else {
            on_heap.resize(voters, 0);
            &mut on_heap[..]
        };
        for (slot, id) in indexes.iter_mut().zip(&self.0) {
            *slot = acked(*id).unwrap_or(0);
        }
        indexes.sort_unstable();
        // A majority of the voters has this index or a higher one.
        indexes[voters - (voters / 2 + 1)]
    }

    /// Returns the result of a vote. `vote` returns a voter's vote, or `None` if it is missing. An empty configuration
    /// always wins.
    pub fn vote_result(&self, vote: impl Fn(u64) -> Option<bool>) -> VoteResult {
        let (mut yes, mut missing) = (0, 0);
        for id in &self.0 {
            match vote(*id) {
                Some(true) => yes += 1,
                Some(false) => {}
                None => missing += 1,
            }
        }
        let quorum = self.0.len() / 2 + 1;
        if self.0.is_empty() || yes >= quorum {
            VoteResult::Won
        } else if yes + missing >= quorum {
            VoteResult::Pending
        } else {
            VoteResult::Lost
        }
    }

    /// Draws the acknowledged index of each voter as a bar, in order of id, in the format that the test scripts of
    /// etcd-io/raft expect. The length of a bar is the number of voters with a lower index. `?` marks an unknown index.
    pub fn describe(&self, acked: impl Fn(u64) -> Option<u64>) -> String {
        let voters = self.0.len();
        if voters == 0 {
            return "<empty majority quorum>".to_owned();
        }
        let mut sorted: Vec<(u64, Option<u64>)> = self.iter().map(|id| (id, acked(id))).collect();
        sorted.sort_by_key(|&(id, index)| (index.unwrap_or(0), id));
        let mut text = " ".repeat(voters) + "    idx\n";
        for id in self.iter() {
            let bar = bar_length(&sorted, id);
            match acked(id) {
                None => text.push_str(&("?".to_owned() + &" ".repeat(voters))),
                Some(_) => text.push_str(&("x".repeat(bar) + ">" + &" ".repeat(voters - bar))),
            }
            writeln!(text, " {:5}    (id={id:x})", acked(id).unwrap_or(0))
                .expect("writing to a `String` cannot fail");
        }
        text
    }
}

/// Returns the number of voters with a lower index than the voter `id`. `sorted` has the id and the acknowledged index
/// of each voter, sorted by index.
fn bar_length(sorted: &[(u64, Option<u64>)], id: u64) -> usize {
    let index =
        sorted.iter().find(|(other, _)| *other == id).map_or(0, |(_, index)| index.unwrap_or(0));
    sorted.iter().position(|(_, other)| other.unwrap_or(0) == index).unwrap_or(0)
}

impl FromIterator<u64> for MajorityConfig {
    fn from_iter<I: IntoIterator<Item = u64>>(ids: I) -> Self {
        MajorityConfig(ids.into_iter().collect())
    }
}

impl fmt::Display for MajorityConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_char('(')?;
        for (i, id) in self.0.iter().enumerate() {
            if i > 0 {
                f.write_char(' ')?;
            }
            write!(f, "{id:x}")?;
        }
        f.write_char(')')
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    proptest! {
        /// Compares the result with the definition: the highest index that a majority has reached. `acked` maps voters
        /// to their acknowledged indexes, and the voters in `silent` have acknowledged nothing.
        #[test]
        fn committed_index_matches_its_definition(acked in prop::collection::btree_map(1..12u64, 0..20u64, 0..9), silent in prop::collection::btree_set(1..12u64, 0..4)) {
            let config: MajorityConfig = acked.keys().chain(&silent).copied().collect();
            let acked: BTreeMap<_, _> = acked.into_iter().filter(|(id, _)| !silent.contains(id)).collect();
            let reached = |index: u64| config.iter().filter(|id| acked.get(id).copied().unwrap_or(0) >= index).count();
            let found = config.committed_index(|id| acked.get(&id).copied());
            if config.is_empty() {
                prop_assert_eq!(found, u64::MAX);
            } else {
                prop_assert!(reached(found) > config.len() / 2);
                prop_assert!(reached(found + 1) <= config.len() / 2);
            }
        }

        #[test]
        fn a_vote_is_decided_as_early_as_possible(yes in 0..8u64, no in 0..8u64, missing in 0..8u64) {
            let config: MajorityConfig = (1..=yes + no + missing).collect();
            let result = config.vote_result(|id| (id <= yes + no).then_some(id <= yes));
            let half = config.len() as u64 / 2;
            let want = if config.is_empty() || yes > half { VoteResult::Won }
                else if yes + missing > half { VoteResult::Pending }
                else { VoteResult::Lost };
            prop_assert_eq!(result, want);
        }
    }
}
