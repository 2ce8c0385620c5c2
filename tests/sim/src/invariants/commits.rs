//! The commit rule (raft sections 5.4.2 and 6): a leader commits an entry of its own term once a majority of the voters
//! has it on disk, in a joint configuration a majority of both sets. Only leaders decide this, and all nodes agree on
//! the committed entries. The voters are those of the configuration that the leader has applied.

use super::{View, ensure};
use crate::durable::{Durable, Id};
use raft::StateType;
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(crate) struct Commits {
    /// The terms of the committed entries, starting with index 1.
    terms: Vec<u64>,
}

impl Commits {
    /// Adds the entries with which a cluster starts.
    pub(crate) fn add_initial(&mut self, entries: u64) {
        self.terms.extend((0..entries).map(|_| 1));
    }

    pub(crate) fn last(&self) -> u64 {
        self.terms.len() as u64
    }

    /// Checks a node whose commit index changed. Returns the last entry, if it is committed for the first time.
    pub(crate) fn observe(
        &mut self,
        view: &View<'_>,
        durable: &BTreeMap<u64, Durable>,
    ) -> Result<Option<Id>, String> {
        let (id, commit) = (view.id, view.commit);
        if commit == 0 {
            return Ok(None);
        }
        if commit <= self.last() {
            let position = usize::try_from(commit - 1).expect("the log fits into memory");
            let (expected, actual) = (self.terms[position], view.raw.term(commit));
            ensure!(
                actual.is_none_or(|actual| actual == expected),
                "{id} has committed entry {commit} of term {actual:?}, others of term {expected}"
            );
            return Ok(None);
        }
        ensure!(
            view.state == StateType::Leader,
            "{id} commits {commit}, which no leader has committed"
        );
        for index in self.last() + 1..=commit {
            self.terms.push(view.raw.term(index).unwrap_or_default());
        }
        let last = Id { index: commit, term: view.raw.term(commit).unwrap_or_default() };
        ensure!(
            last.term == view.term,
            "leader {id} of term {} commits entry {commit} of the earlier term {}",
            view.term,
            last.term
        );
        for voters in [&view.conf_state.voters, &view.conf_state.voters_outgoing] {
            let has = |id: &&u64| durable.get(id).is_some_and(|durable| durable.contains(last));
            let count = voters.iter().filter(has).count();
            ensure!(
                voters.is_empty() || count > voters.len() / 2,
                "leader {id} commits {last:?}, which is durable on {count} of {voters:?}"
            );
        }
        Ok(Some(last))
    }
}
