//! Notices that this member cannot serve its clients, although it runs.

use super::backlog::BACKLOG_BYTES_MAX;
use super::hints::LeaderHint;
use crate::queues::driver::{Condition, Node, RaftState};
use raftpb::{Message, MessageType};
use std::collections::BTreeMap;
use std::time::Duration;

/// A member is cut off after this many election timeouts. A lower limit would move clients in an ordinary election.
const CUT_OFF_TIMEOUTS: u64 = 3;

/// The times are ticks, unless they are durations.
#[derive(Debug, Default)]
pub(super) struct Service {
    limit: u64,
    /// The tick after which the member is cut off, unless it has contact with a leader before.
    contact_due: u64,
    /// The highest commit index that a leader has reported.
    committed: u64,
    /// The last tick at which the member knew that it had applied all that was committed, or applied anything.
    applied_at: u64,
    /// The last tick at which the store had written anything, or had nothing to write.
    stored_at: u64,
    file_bytes: u64,
    /// The store hangs, and the member will soon stop applying entries.
    pub is_store_stuck: bool,
    /// The ticks of the first and the last heartbeat in a row whose leader served.
    leader_served: Option<(u64, u64)>,
    /// The members that have recently had no leader or a closed peer port, each with the tick of the last sign.
    leaderless: BTreeMap<u64, u64>,
    /// Whether the remaining voters are no majority. Silent ones may serve.
    pub knows_no_majority: bool,
    /// No entry was applied since this time, although some wait.
    pub entries_wait_since: Option<Duration>,
}

impl Service {
    pub(super) fn new(election_ticks: u32) -> Self {
        let limit = CUT_OFF_TIMEOUTS * u64::from(election_ticks);
        Self { limit, contact_due: limit, ..Self::default() }
    }

    /// Records that this member leads, or that it hears a leader that hears it too.
    pub(super) fn had_contact(&mut self, tick: u64) {
        self.contact_due = tick + self.limit;
    }

    pub(super) fn heartbeat_received(&mut self, hint: Option<LeaderHint>, tick: u64) {
        if hint.is_none_or(|hint| hint.hears_receiver) {
            self.had_contact(tick);
        }
        self.committed = self.committed.max(hint.map_or(0, |hint| hint.committed));
        let first = self.leader_served.map_or(tick, |(first, _)| first);
        self.leader_served = hint.filter(|hint| hint.serves).map(|_| (first, tick));
    }

    pub(super) fn found_leaderless(&mut self, member: u64, tick: u64) {
        self.leaderless.insert(member, tick);
    }

    /// A member takes part in elections only while it has no leader. This also holds for members of etcd.
    pub(super) fn message_received(&mut self, message: &Message, tick: u64) {
        use MessageType::{MsgPreVote, MsgPreVoteResp, MsgVote, MsgVoteResp};
        if matches!(message.r#type(), MsgPreVote | MsgPreVoteResp | MsgVote | MsgVoteResp)
            && !message.reject()
        {
            self.found_leaderless(message.from(), tick);
        }
    }

    /// Signs outlast an election, so that a member keeps its clients while it catches up with the new leader.
    pub(super) fn count_leaderless(&mut self, raw: &Node, tick: u64) {
        let basic = raw.basic_status();
        if basic.soft_state.lead == raft::NONE {
            self.found_leaderless(basic.id, tick);
        }
        self.leaderless.retain(|_, found_at| tick <= *found_at + self.limit);
        self.knows_no_majority = !self.leaderless.is_empty() && !self.is_behind() && {
            let voters = raw.status().config.voters.ids();
            voters.iter().filter(|id| !self.leaderless.contains_key(id)).count() <= voters.len() / 2
        };
    }

    pub(super) fn applied_entries(&mut self, tick: u64) {
        (self.applied_at, self.entries_wait_since) = (tick, None);
    }

    pub(super) fn tick(&mut self, tick: u64, state: RaftState, applied: u64) {
        if state.leads {
            self.had_contact(tick);
        }
        self.leader_served.take_if(|_| state.leads || state.lead == raft::NONE);
        self.committed = self.committed.max(state.committed);
        // Without contact, the member cannot know what is committed.
        if applied >= self.committed && tick <= self.contact_due {
            self.applied_at = tick;
        }
    }

    /// The memory hides a hanging store up to its limit. Clients leave shortly before it, so that the calls that this member
    /// has accepted are still applied.
    pub(super) fn watch_store(&mut self, tick: u64, condition: &Condition) {
        if condition.unwritten_bytes == 0 || condition.file_bytes != self.file_bytes {
            self.stored_at = tick;
            self.file_bytes = condition.file_bytes;
        }
        let is_nearly_full = condition.unwritten_bytes > BACKLOG_BYTES_MAX.get() * 7 / 8;
        self.is_store_stuck = is_nearly_full && tick > self.stored_at + self.limit;
    }

    /// Records at the end of a step what the member waits for. `last_index` is `None` without a leader.
    pub(super) fn stepped(&mut self, applied: u64, last_index: Option<u64>, now: Duration) {
        let lacks_entries = last_index.is_some_and(|last| applied < last.max(self.committed));
        self.entries_wait_since = lacks_entries.then(|| self.entries_wait_since.unwrap_or(now));
    }

    pub(super) fn is_cut_off(&self, tick: u64) -> bool {
        self.is_store_stuck || tick > self.contact_due.min(self.applied_at + self.limit)
    }

    pub(super) fn applies(&self, tick: u64) -> bool {
        tick <= self.applied_at + self.limit / CUT_OFF_TIMEOUTS
    }

    /// The leader must have served for the whole time, because one long entry stops all members.
    pub(super) fn is_behind(&self) -> bool {
        self.leader_served
            .is_some_and(|(first, last)| last > first.max(self.applied_at) + self.limit)
    }
}
