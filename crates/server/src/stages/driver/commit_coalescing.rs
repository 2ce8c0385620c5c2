//! Coalescing of log writes that would only record a higher commit index.
//!
//! Without this, each entry would cost the log two writes and two wake-ups: for the entry, and for its commit. The
//! second write is not urgent: after a restart, a member learns the commit index from its leader, or determines it as
//! the leader. So the commit index is written with the next entries, or at the next tick.
//!
//! In this file, an append is raft's request to write to the local log (`MsgStorageAppend`). It carries responses:
//! messages that may only be delivered once this append and all earlier ones are complete.
//!
//! Invariant: the responses of a skipped append still wait for all earlier appends.

use raft::LOCAL_APPEND_THREAD;
use raftpb::{HardState, Message, MessageType};
use std::collections::VecDeque;

/// The hard state and the responses of skipped appends.
#[derive(Debug, Default)]
pub(super) struct CommitCoalescing {
    /// Term and vote of the last hard state that was submitted to the log. The write may still be in progress.
    term_and_vote: (u64, u64),
    /// The hard state of a skipped append, with a commit index that is not yet submitted to the log. `None` if the
    /// latest commit index was submitted.
    unwritten: Option<HardState>,
    /// The responses of skipped appends, each with the value that `completed` must reach before they are delivered.
    responses: VecDeque<(u64, Vec<Message>)>,
    /// Number of appends that `filter` and `write` have returned for the log.
    submitted: u64,
    /// Number of appends that the log has completed.
    completed: u64,
}

impl CommitCoalescing {
    /// `state` is the last hard state in the log.
    pub(super) fn new(state: HardState) -> Self {
        Self { term_and_vote: (state.term(), state.vote()), ..Self::default() }
    }

    /// Accepts an append from raft, and returns it for the log. Returns `None` to skip an append that has no entries,
    /// no snapshot, and no new term or vote. The hard state of a skipped append is kept, and is added to the next
    /// returned append unless that append has its own.
    pub(super) fn filter(&mut self, mut append: Message) -> Option<Message> {
        // Raft sets `term` only in appends that carry a hard state.
        let state = append.term.map(|_| HardState {
            term: append.term,
            vote: append.vote,
            commit: append.commit,
        });
        let has_new_term_or_vote =
            state.is_some_and(|state| (state.term(), state.vote()) != self.term_and_vote);
        if append.entries.is_empty() && append.snapshot.is_none() && !has_new_term_or_vote {
            self.unwritten = state.or(self.unwritten);
            if !append.responses.is_empty() {
                self.responses.push_back((self.submitted, append.responses));
            }
            return None;
        }
        match state {
            Some(state) => self.term_and_vote = (state.term(), state.vote()),
            None => set_hard_state(&mut append, self.unwritten),
        }
        self.unwritten = None;
        self.submitted += 1;
        Some(append)
    }

    /// Returns an append with the commit index that the log lacks, if any.
    pub(super) fn flush(&mut self) -> Option<Message> {
        self.unwritten.map(|state| self.write(state))
    }

    /// Returns an append with `state`, which must be the latest hard state that raft has returned.
    pub(super) fn write(&mut self, state: HardState) -> Message {
        self.unwritten = None;
        let mut append = Message {
            r#type: Some(MessageType::MsgStorageAppend.into()),
            to: Some(LOCAL_APPEND_THREAD),
            ..Message::default()
        };
        set_hard_state(&mut append, Some(state));
        self.submitted += 1;
        append
    }

    /// Returns true if the log lacks the latest commit index.
    pub(super) fn has_unwritten_commit(&self) -> bool {
        self.unwritten.is_some()
    }

    /// Records that the log has completed an append.
    pub(super) fn append_completed(&mut self) {
        self.completed += 1;
    }

    /// Returns the number of appends that the log has not completed.
    pub(super) fn outstanding(&self) -> usize {
        usize::try_from(self.submitted - self.completed)
            .expect("the driver limits the number of appends")
    }

    /// Returns the next responses whose earlier appends are all complete.
    pub(super) fn next_responses(&mut self) -> Option<Vec<Message>> {
        let next = self.responses.pop_front_if(|(required, _)| *required <= self.completed);
        next.map(|(_, responses)| responses)
    }
}

/// Sets the hard state of an append to `state`. Does nothing for `None`.
fn set_hard_state(append: &mut Message, state: Option<HardState>) {
    if let Some(state) = state {
        (append.term, append.vote, append.commit) = (state.term, state.vote, state.commit);
    }
}
