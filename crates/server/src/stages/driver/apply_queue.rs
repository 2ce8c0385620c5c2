//! The batches of committed entries and the snapshots on their way to the apply stage.

use raftpb::Message;
use std::collections::VecDeque;

#[derive(Debug)]
pub(super) struct ApplyQueue {
    waiting: VecDeque<Message>,
    /// The number that the apply stage has received, and not completed.
    pub outstanding: usize,
    outstanding_max: usize,
}

impl ApplyQueue {
    pub(super) fn new(outstanding_max: usize) -> Self {
        Self { waiting: VecDeque::new(), outstanding: 0, outstanding_max }
    }

    /// Batches that wait in a row become one.
    pub(super) fn push(&mut self, work: Message) {
        match self
            .waiting
            .back_mut()
            .filter(|last| last.snapshot.is_none() && work.snapshot.is_none())
        {
            Some(last) => {
                debug_assert!(
                    last.entries
                        .last()
                        .zip(work.entries.first())
                        .is_none_or(|(end, next)| end.index() + 1 == next.index()),
                    "each committed entry is applied once, and in order"
                );
                last.entries.extend(work.entries);
                last.responses.extend(work.responses);
            }
            None => self.waiting.push_back(work),
        }
    }

    /// Returns the next work if the apply stage has space for it.
    pub(super) fn pop_if(&mut self, is_ready: impl FnOnce(&Message) -> bool) -> Option<Message> {
        let has_space = self.outstanding < self.outstanding_max;
        self.waiting
            .pop_front_if(|work| has_space && is_ready(work))
            .inspect(|_| self.outstanding += 1)
    }
}
