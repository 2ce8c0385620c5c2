//! Reads that wait until a quorum confirms the leader (section 6.4 of Ongaro's thesis on raft).
//!
//! Reads are numbered in order of arrival. While reads are waiting, every heartbeat contains the number of the latest
//! one, and followers return it in their responses. A read is confirmed once a quorum has returned its number or a
//! higher one, so one round of heartbeats confirms all earlier reads.
//!
//! Compat: heartbeats contain the number as 8 bytes in little-endian order, as in etcd's raft library (`read_only.go`).

use crate::quorum::JointConfig;
use bytes::Bytes;
use raftpb::Message;
use std::collections::{BTreeMap, VecDeque};

#[derive(Debug, Default)]
pub(crate) struct ReadOnly {
    /// The highest number that each member has returned.
    acks: BTreeMap<u64, u64>,
    /// Requests in order of arrival, each with the commit index at its arrival. The first one has the number
    /// `confirmed + 1`.
    waiting: VecDeque<(Message, u64)>,
    /// The number of the latest confirmed read; 0 if there is none.
    confirmed: u64,
}

impl ReadOnly {
    /// Adds a read that arrived at the commit index `commit`. `leader` is the id of this node, which acknowledges the
    /// read immediately.
    pub(crate) fn add_request(&mut self, leader: u64, request: Message, commit: u64) {
        self.waiting.push_back((request, commit));
        self.acks.insert(leader, self.newest());
    }

    /// Returns the number of the latest waiting read as the context of heartbeats, or `None` if no read is waiting.
    pub(crate) fn heartbeat_context(&self) -> Option<Bytes> {
        let newest = self.newest();
        (newest > self.confirmed).then(|| Bytes::copy_from_slice(&newest.to_le_bytes()))
    }

    /// Records the number that a member returned. Ignores a context that is not a number, or is higher than the number
    /// of the latest read.
    pub(crate) fn receive_ack(&mut self, from: u64, context: &[u8]) {
        let Ok(number) = <[u8; 8]>::try_from(context) else { return };
        let number = u64::from_le_bytes(number);
        if number <= self.newest() {
            let acked = self.acks.entry(from).or_default();
            *acked = number.max(*acked);
        }
    }

    /// Removes and returns the reads that a quorum has confirmed, in order, each with the commit index at its arrival.
    pub(crate) fn take_confirmed(&mut self, voters: &JointConfig) -> Vec<(Message, u64)> {
        // `committed_index` returns the highest number that a quorum has reached. Without voters, that is `u64::MAX`,
        // so the result is limited to the newest read.
        let confirmed = voters.committed_index(|id| self.acks.get(&id).copied()).min(self.newest());
        let count = confirmed.saturating_sub(self.confirmed);
        self.confirmed += count;
        let count = usize::try_from(count).expect("the number of items in memory fits");
        self.waiting.drain(..count).collect()
    }

    /// Returns the number of the latest read, whether it is waiting or confirmed.
    fn newest(&self) -> u64 {
        self.confirmed + self.waiting.len() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEADER: u64 = 1;

    /// Returns three voters. Node 1 is the leader.
    fn voters() -> JointConfig {
        JointConfig { incoming: (1..=3).collect(), ..JointConfig::default() }
    }

    /// Removes the confirmed reads, and returns their commit indexes, by which the tests identify them.
    fn confirmed(reads: &mut ReadOnly) -> Vec<u64> {
        reads.take_confirmed(&voters()).into_iter().map(|(_, commit)| commit).collect()
    }

    #[test]
    fn an_acknowledgement_from_one_of_two_followers_confirms_a_read() {
        let mut reads = ReadOnly::default();
        for commit in 10..15 {
            reads.add_request(LEADER, Message::default(), commit);
            assert_eq!(confirmed(&mut reads), []);
            let context = reads.heartbeat_context().expect("a read is pending");
            reads.receive_ack(2, &context);
            assert_eq!(confirmed(&mut reads), [commit]);
            assert_eq!(reads.heartbeat_context(), None);
        }
    }

    #[test]
    fn stale_and_unknown_contexts_confirm_no_later_read() {
        let mut reads = ReadOnly::default();
        reads.add_request(LEADER, Message::default(), 10);
        let first = reads.heartbeat_context().expect("a read is pending");
        reads.add_request(LEADER, Message::default(), 11);
        let second = reads.heartbeat_context().expect("a read is pending");
        reads.receive_ack(2, &first);
        // No heartbeat has contained this number yet.
        reads.receive_ack(3, &3_u64.to_le_bytes());
        assert_eq!(confirmed(&mut reads), [10]);
        reads.receive_ack(3, &second);
        reads.receive_ack(3, &first);
        assert_eq!(
            confirmed(&mut reads),
            [11],
            "the late response to the first heartbeat is ignored"
        );
    }
}
