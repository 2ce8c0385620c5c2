//! Recovers the part of a lost commit index that the membership changes in the log prove (decision 0019).
//!
//! A crash can keep the entries of a write, and lose the commit index after them. A member that missed two changes in this
//! way would campaign among its old voters, whose majority can be a minority of the present ones.

use prost::Message as _;
use raftpb::{ConfChange, Entry, EntryType, HardState};

/// Returns the state to save if `entries` prove a higher commit index than that of `saved`.
pub(super) fn raised_state(saved: HardState, entries: &[Entry]) -> Option<HardState> {
    if saved.term() == 0 {
        // The start ignores the entries of a log without a hard state.
        return None;
    }
    let mut changes = entries.iter().filter(|entry| entry.r#type() == EntryType::EntryConfChange);
    let proof = changes.rfind(|change| was_proposed(change))?;
    let committed = changes.next_back().filter(|change| change.index() > saved.commit())?;
    let mut state = HardState { commit: committed.index, ..saved };
    if proof.term() > saved.term() {
        // The crash has lost the term too. The member must not follow an earlier leader, which can lack these entries.
        state.term = proof.term;
        state.vote = None;
    }
    Some(state)
}

/// Returns true if a leader has accepted the change, which it does only after it has applied all earlier ones. The first
/// entries of a cluster and forced changes are written together, and have no request id.
fn was_proposed(change: &Entry) -> bool {
    ConfChange::decode(change.data()).is_ok_and(|change| change.id() != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns entries of the term 3: `p` is a proposed change, `f` a first or forced one, and `.` a request.
    fn log(kinds: &str) -> Vec<Entry> {
        let entry = |(kind, index)| {
            let change = ConfChange { id: Some(u64::from(kind != 'f')), ..ConfChange::default() };
            Entry {
                r#type: (kind != '.').then_some(EntryType::EntryConfChange.into()),
                term: Some(3),
                index: Some(index),
                data: Some(change.encode_to_vec().into()),
            }
        };
        kinds.chars().zip(1..).map(entry).collect()
    }

    fn state(term: u64, vote: Option<u64>, commit: u64) -> HardState {
        HardState { term: Some(term), vote, commit: Some(commit) }
    }

    #[test]
    fn only_a_proposed_change_proves_the_commit_of_the_change_before_it() {
        for (kinds, saved, expected) in [
            ("fff.", 0, None),
            ("fff.p", 0, Some(3)),
            ("fff.p..", 4, None),
            ("fff.p.p.", 4, Some(5)),
            ("fff.ppp", 4, Some(6)),
            ("fff.p.p.", 8, None),
            ("fff.pff", 4, None),
            ("fff.ppff", 4, Some(5)),
        ] {
            let raised = raised_state(state(3, Some(7), saved), &log(kinds));
            assert_eq!(raised, expected.map(|commit| state(3, Some(7), commit)), "{kinds}");
        }
    }

    #[test]
    fn the_term_rises_with_the_commit_index_and_never_falls() {
        let raised = |term| raised_state(state(term, Some(7), 0), &log("fpp"));
        assert_eq!(raised(2), Some(state(3, None, 2)));
        assert_eq!(raised(4), Some(state(4, Some(7), 2)));
        assert_eq!(raised(0), None);
    }
}
