//! The appends on their way to the log stage. Those that would only record a higher commit index are skipped.
//!
//! Without this, each entry would cost the log two writes and two wake-ups: for the entry, and for its commit. The
//! second write is not urgent: after a restart, a member learns the commit index from its leader, or determines it as
//! the leader. So the commit index is written with the next entries, or at the next tick.
//!
//! Invariant: the responses of a skipped append still wait for all earlier appends.

use bytes::Bytes;
use raft::LOCAL_APPEND_THREAD;
use raftpb::{HardState, Message, MessageType};
use std::collections::VecDeque;

#[derive(Debug, Default)]
pub(crate) struct AppendQueue {
    /// They are never merged, because an append can replace entries of the previous one.
    pub waiting: VecDeque<Message>,
    /// The number that the log stage has received, and not completed.
    pub outstanding: usize,
    pub outstanding_max: usize,
    /// Term and vote of the last hard state that was submitted to the log. The write may still be in progress.
    term_and_vote: (u64, u64),
    /// The hard state of a skipped append, with a commit index that is not yet submitted to the log. `None` if the
    /// latest commit index was submitted.
    unwritten: Option<HardState>,
    /// The responses of skipped appends, each with the value that `completed` must reach before they are delivered.
    responses: VecDeque<(u64, Vec<Message>)>,
    completed: u64,
}

impl AppendQueue {
    /// `state` is the last hard state in the log.
    pub(crate) fn new(state: HardState, outstanding_max: usize) -> Self {
        Self { term_and_vote: (state.term(), state.vote()), outstanding_max, ..Self::default() }
    }

    /// Skips an append that has no entries, no snapshot, and no new term or vote. Its hard state goes with the next one.
    pub(crate) fn push(&mut self, mut append: Message) {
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
                self.responses
                    .push_back((self.completed + self.incomplete() as u64, append.responses));
            }
            return;
        }
        match state {
            Some(state) => self.term_and_vote = (state.term(), state.vote()),
            None => set_hard_state(&mut append, self.unwritten),
        }
        self.unwritten = None;
        self.waiting.push_back(append);
    }

    /// Returns the next append if the log stage has space for it.
    pub(crate) fn pop(&mut self) -> Option<Message> {
        self.waiting
            .pop_front_if(|_| self.outstanding < self.outstanding_max)
            .inspect(|_| self.outstanding += 1)
    }

    /// Queues the commit index that the log lacks, unless other appends wait.
    pub(crate) fn flush_commit(&mut self) {
        if let Some(state) = self.unwritten.filter(|_| self.waiting.is_empty()) {
            self.push_state(state, None);
        }
    }

    /// Returns the appends that the log must still write when the member stops.
    pub(crate) fn take_last(&mut self) -> VecDeque<Message> {
        self.unwritten.into_iter().for_each(|state| self.push_state(state, None));
        std::mem::take(&mut self.waiting)
    }

    /// `state` must be the latest hard state that raft has returned.
    pub(crate) fn push_state(&mut self, state: HardState, context: Option<Bytes>) {
        self.unwritten = None;
        let mut append = Message {
            r#type: Some(MessageType::MsgStorageAppend.into()),
            to: Some(LOCAL_APPEND_THREAD),
            context,
            ..Message::default()
        };
        set_hard_state(&mut append, Some(state));
        self.waiting.push_back(append);
    }

    /// Returns true if the log lacks the latest commit index.
    pub(crate) fn has_unwritten_commit(&self) -> bool {
        self.unwritten.is_some()
    }

    pub(crate) fn append_completed(&mut self) {
        self.completed += 1;
        self.outstanding -= 1;
    }

    pub(crate) fn incomplete(&self) -> usize {
        self.outstanding + self.waiting.len()
    }

    /// Returns the next responses whose earlier appends are all complete.
    pub(crate) fn next_responses(&mut self) -> Option<Vec<Message>> {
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
