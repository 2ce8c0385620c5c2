//! Delay of log writes on followers whose acknowledgements are usually not needed.
//!
//! An entry is committed once a majority has it. With three members, the leader and one follower are a majority. The
//! other follower can write its log later, for several entries at once, and so saves most of its syncs. It still
//! applies the entries without a delay, because the commit index shows that a majority has stored them.
//!
//! The leader orders the voters by their round trips, and tells each its position. Under a leader that does not, they
//! are ordered by id, starting with the leader and wrapping around. The first voters that form a majority write at once.
//! The remaining voters and all learners are *spare*, and can delay their writes. If one of the first voters is slow or
//! has failed, new entries are not committed in the usual time. A spare follower then syncs promptly, without a delay,
//! for a while. This time is called a *prompt period*.
//!
//! A spare follower starts a prompt period if a delayed entry stays uncommitted for too long: the timeout is at least
//! `COMMIT_WAIT` and at most `COMMIT_WAIT_MAX`. The period lasts at least `FIRST_PROMPT_SYNC_PERIOD` and at most
//! `PROMPT_SYNC_PERIOD`. Afterwards, the follower delays its writes again. If the majority still needs this follower,
//! the next write of a client waits until the timeout expires and starts another prompt period.
//!
//! In this file, an *append* is a write request from raft to the member's own log (`MsgStorageAppend`). It includes the
//! responses that must be sent after the write.
//!
//! A follower that must catch up receives entries that are committed already. It writes them at once, because the
//! leader waits for its acknowledgements before it sends more.
//!
//! Invariants:
//! - a follower acknowledges only durable entries, because the responses wait together with the entries;
//! - votes and snapshots do not wait, and all earlier entries are written with them.

use crate::log_storage::LogStorage;
use raft::{RawNode, StateType};
use raftpb::{Message, MessageType};
use std::collections::VecDeque;
use std::time::Duration;

limits::limit! {
    /// The longest time that a follower delays the write of entries whose acknowledgement is not needed. A higher limit
    /// would slow down a leadership transfer to this follower.
    const LATE_SYNC_PERIOD: Duration = Duration::from_millis(50), random_min Duration::from_millis(1);
    /// Maximum number of appends that a follower delays. At a high rate, each sync covers many entries even without a
    /// delay. A higher limit could also stall replication: the leader stops sending if too many entries are not
    /// acknowledged.
    const LATE_APPENDS_MAX: usize = 64, random_min 1;
    /// Lower bound of the time that a follower waits for delayed entries to be committed, before it assumes that the
    /// other members need its acknowledgement. A higher value would delay requests for longer when a member fails. With
    /// a lower value, a slow network would start prompt periods.
    const COMMIT_WAIT: Duration = Duration::from_millis(4), random_min Duration::from_millis(1);
    /// Upper bound of the time that a follower waits for delayed entries to be committed. The wait is a multiple of the
    /// average commit time, so it grows if commits become slower gradually. The average includes only commits that
    /// arrive within the wait. So if every commit takes longer than `COMMIT_WAIT`, the wait never grows, and the
    /// follower writes nearly all entries without a delay.
    const COMMIT_WAIT_MAX: Duration = Duration::from_millis(40), random_min Duration::from_millis(1);
    /// Maximum length of a prompt period. While a member is down, a client's request waits at the end of each period,
    /// so a lower limit would delay requests more often.
    const PROMPT_SYNC_PERIOD: Duration = Duration::from_secs(10), random_min Duration::from_millis(1);
    /// Length of the first prompt period. It is short, so that a brief pause of a busy machine does not disable delayed
    /// writes for long. The periods grow up to `PROMPT_SYNC_PERIOD` while the other members continue to need this
    /// follower.
    const FIRST_PROMPT_SYNC_PERIOD: Duration = Duration::from_millis(20), random_min Duration::from_millis(1);
}

/// The time that a follower waits for the commit index, as a multiple of the usual time until it arrives.
const COMMIT_WAIT_FACTOR: u32 = 8;

/// The factor by which the prompt period grows if the other members need this follower's acknowledgement again.
const PROMPT_SYNC_FACTOR: u32 = 8;

/// Decides whether a follower delays its appends. Points in time are values of the driver's clock (`now`).
#[derive(Debug, Default)]
pub(super) struct LateSync {
    /// This member's position in the leader's last heartbeat, or 0.
    pub position: u16,
    /// The time at which the oldest waiting append was first delayed. `None` if no append is delayed.
    since: Option<Duration>,
    /// The index of the last entry in the delayed appends, or 0 if no append is delayed.
    last: u64,
    /// The last index of each delayed append that is not known to be committed, with the time of its arrival.
    uncommitted: VecDeque<(u64, Duration)>,
    /// The end of the latest prompt period. Until then, appends do not wait.
    prompt_until: Duration,
    /// The length of the latest prompt period, or zero before the first one.
    prompt_period: Duration,
    /// Whether the other members have committed a delayed entry without this member since the latest prompt period
    /// started.
    others_have_committed: bool,
    /// Moving average of the time from the arrival of an entry until this member learns that the entry is committed.
    /// Each new sample has a weight of 1/8. Only entries that are committed while their write is delayed provide
    /// samples. So the average does not grow if every commit takes longer than `commit_wait`.
    commit_time: Duration,
}

impl LateSync {
    /// Returns true if the appends must wait. `appends` contains all appends that were not passed to the log.
    pub(super) fn must_wait(
        &mut self,
        appends: &VecDeque<Message>,
        raw: &RawNode<LogStorage>,
        now: Duration,
    ) -> bool {
        let must_wait = !appends.is_empty()
            && appends.len() <= LATE_APPENDS_MAX.get()
            && now >= self.prompt_until
            && appends.iter().all(has_only_entries)
            && is_spare(raw, self.position)
            && self.can_wait_longer(appends, raw.basic_status().hard_state.commit(), now);
        if !must_wait {
            self.reset();
        }
        must_wait
    }

    /// Returns false if the delayed appends must be written now.
    fn can_wait_longer(
        &mut self,
        appends: &VecDeque<Message>,
        committed: u64,
        now: Duration,
    ) -> bool {
        let since = *self.since.get_or_insert(now);
        let last =
            appends.back().and_then(|append| append.entries.last()).map_or(0, |last| last.index());
        if last != self.last {
            // The entries were already committed when they arrived. So this member is catching up, and the leader waits
            // for its acknowledgement.
            if last <= committed {
                return false;
            }
            self.last = last;
            self.uncommitted.push_back((last, now));
        }
        while let Some((_, from)) = self.uncommitted.pop_front_if(|(index, _)| *index <= committed)
        {
            self.commit_time = (self.commit_time * 7 + now.saturating_sub(from)) / 8;
            self.others_have_committed = true;
        }
        let oldest_uncommitted = self.uncommitted.front();
        if oldest_uncommitted
            .is_some_and(|(_, from)| now.saturating_sub(*from) >= self.commit_wait())
        {
            self.start_prompt_period(now);
            return false;
        }
        now.saturating_sub(since) < LATE_SYNC_PERIOD.get()
    }

    /// Starts a prompt period, because the other members need this member's acknowledgements. The period is longer than
    /// the previous one if the cause seems to persist: the other members have committed no delayed entry since the
    /// previous period, or that period ended less than its own length ago.
    fn start_prompt_period(&mut self, now: Duration) {
        let others_have_committed = std::mem::take(&mut self.others_have_committed);
        let is_repeated =
            !others_have_committed || now.saturating_sub(self.prompt_until) < self.prompt_period;
        let first = FIRST_PROMPT_SYNC_PERIOD.get();
        let period = if is_repeated { self.prompt_period * PROMPT_SYNC_FACTOR } else { first };
        self.prompt_period = period.clamp(first, PROMPT_SYNC_PERIOD.get().max(first));
        self.prompt_until = now + self.prompt_period;
    }

    /// Returns the time at which the appends must be checked again, if some wait.
    pub(super) fn wake_at(&self) -> Option<Duration> {
        let write = self.since.map(|since| since + LATE_SYNC_PERIOD.get());
        let commit = self.uncommitted.front().map(|(_, from)| *from + self.commit_wait());
        write.into_iter().chain(commit).min()
    }

    /// Returns how long a delayed entry may stay uncommitted before a prompt period starts.
    fn commit_wait(&self) -> Duration {
        let wait_min = COMMIT_WAIT.get();
        (self.commit_time * COMMIT_WAIT_FACTOR).clamp(wait_min, COMMIT_WAIT_MAX.get().max(wait_min))
    }

    fn reset(&mut self) {
        (self.since, self.last) = (None, 0);
        self.uncommitted.clear();
    }
}

/// Returns true if the append has entries and no snapshot, and its only responses are acknowledgements. Other
/// responses, such as votes, must be sent at once.
fn has_only_entries(append: &Message) -> bool {
    let is_ack = |response: &Message| {
        matches!(response.r#type(), MessageType::MsgAppResp | MessageType::MsgStorageAppendResp)
    };
    append.snapshot.is_none() && !append.entries.is_empty() && append.responses.iter().all(is_ack)
}

/// Returns true if this member is a follower, and the leader has a majority without it.
fn is_spare(raw: &RawNode<LogStorage>, reported_position: u16) -> bool {
    let basic = raw.basic_status();
    let (id, lead) = (basic.id, basic.soft_state.lead);
    if basic.soft_state.state != StateType::Follower || lead == raft::NONE {
        return false;
    }
    let (mut is_learner, mut is_voter, mut voters) = (false, false, 0);
    let mut position_by_id = 0;
    raw.with_progress(|other, progress| {
        is_learner |= other == id && progress.is_learner;
        if !progress.is_learner {
            voters += 1;
            position_by_id += usize::from(other.wrapping_sub(lead) < id.wrapping_sub(lead));
            is_voter |= other == id;
        }
    });
    // The leader has the position 0, so those up to `voters / 2` form a majority.
    let position = if reported_position > 0 { reported_position.into() } else { position_by_id };
    is_learner || (is_voter && position > voters / 2)
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft::Config;
    use raftpb::{ConfState, Entry};

    const LEADER: u64 = 7;

    /// A follower with this id, in a cluster with these voters and the learner 8.
    fn follower(id: u64, voters: &[u64]) -> RawNode<LogStorage> {
        let (voters, learners) = (voters.to_vec(), vec![8]);
        let mut storage = LogStorage::new();
        storage.set_conf_state(ConfState { voters, learners, ..ConfState::default() });
        let mut raw = RawNode::new(Config { id, ..Config::default() }, storage).unwrap();
        let (kind, from, to) = (Some(MessageType::MsgHeartbeat.into()), Some(LEADER), Some(id));
        raw.step(Message { r#type: kind, from, to, term: Some(2), ..Message::default() }).unwrap();
        raw
    }

    fn append(index: u64) -> Message {
        let entries = vec![Entry { index: Some(index), ..Entry::default() }];
        Message { entries, ..Message::default() }
    }

    fn at(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn the_leader_has_a_majority_without_the_spare_members() {
        let spare = |voters: &[u64]| -> Vec<u64> {
            let members = voters.iter().copied().chain([8]);
            members.filter(|id| *id != LEADER && is_spare(&follower(*id, voters), 0)).collect()
        };
        assert_eq!(spare(&[5, LEADER]), [8]);
        assert_eq!(spare(&[3, 5, LEADER]), [5, 8]);
        assert_eq!(spare(&[3, 5, LEADER, 9]), [5, 8]);
        assert_eq!(spare(&[1, 3, 5, LEADER, 9]), [3, 5, 8]);
        assert!(!is_spare(&follower(4, &[3, 5, LEADER]), 2), "a non-member is not spare");
    }

    #[test]
    fn appends_wait_until_the_period_is_over() {
        let _limits = (LATE_SYNC_PERIOD.set(at(50)), COMMIT_WAIT.set(at(1000)));
        let (raw, mut late_sync) = (follower(5, &[3, 5, LEADER]), LateSync::default());
        let mut appends = VecDeque::from([append(1)]);
        assert!(late_sync.must_wait(&appends, &raw, at(100)));
        appends.push_back(append(2));
        assert!(late_sync.must_wait(&appends, &raw, at(149)));
        assert_eq!(late_sync.wake_at(), Some(at(150)));
        assert!(!late_sync.must_wait(&appends, &raw, at(150)));
        assert_eq!(late_sync.wake_at(), None);
        assert!(late_sync.must_wait(&VecDeque::from([append(3)]), &raw, at(151)));
    }

    #[test]
    fn appends_are_synced_promptly_after_the_commit_wait_times_out() {
        let _limits = (COMMIT_WAIT.set(at(4)), FIRST_PROMPT_SYNC_PERIOD.set(at(100)));
        let (raw, mut late_sync) = (follower(5, &[3, 5, LEADER]), LateSync::default());
        let mut waits =
            |index, millis| late_sync.must_wait(&VecDeque::from([append(index)]), &raw, at(millis));
        assert_eq!([waits(1, 0), waits(1, 3), waits(1, 4)], [true, true, false]);
        assert_eq!([waits(2, 5), waits(3, 103), waits(4, 104)], [false, false, true]);
    }

    /// While a needed follower is down, one request is delayed at the end of each prompt period. The periods must grow,
    /// so that such delays become rare.
    #[test]
    fn the_prompt_sync_period_grows_while_the_quorum_needs_this_member() {
        let _limits = (
            COMMIT_WAIT.set(at(4)),
            FIRST_PROMPT_SYNC_PERIOD.set(at(10)),
            PROMPT_SYNC_PERIOD.set(at(100)),
        );
        let raw = follower(5, &[3, 5, LEADER]);
        for pause in [0, 1000] {
            let (mut late_sync, mut index, mut now) = (LateSync::default(), 0, 1000);
            // Leaves an append uncommitted for `COMMIT_WAIT`, and returns the length of the resulting prompt period in
            // milliseconds.
            let mut prompt_time = |late_sync: &mut LateSync| {
                index += 1;
                now += pause;
                let append = VecDeque::from([append(index)]);
                assert!(late_sync.must_wait(&append, &raw, at(now)));
                now += 4;
                let from = now;
                while !late_sync.must_wait(&append, &raw, at(now)) {
                    now += 1;
                }
                late_sync.reset();
                now - from
            };
            let times = [(); 4].map(|()| prompt_time(&mut late_sync));
            assert_eq!(times, [10, 80, 100, 100], "with a request every {pause} ms");
        }
    }

    /// If the prompt period never shrank, rare pauses of a busy machine would disable delayed writes for a long time.
    #[test]
    fn the_prompt_sync_period_is_reset_after_a_commit_without_this_member() {
        let _limits = (COMMIT_WAIT.set(at(4)), FIRST_PROMPT_SYNC_PERIOD.set(at(10)));
        let (mut raw, mut late_sync) = (follower(5, &[3, 5, LEADER]), LateSync::default());
        let mut waits = |raw: &RawNode<LogStorage>, index, millis| {
            late_sync.must_wait(&VecDeque::from([append(index)]), raw, at(millis))
        };
        assert_eq!([1000, 1004].map(|now| waits(&raw, 1, now)), [true, false]);
        assert!(waits(&raw, 1, 2000));
        let (kind, from, to) = (Some(MessageType::MsgApp.into()), Some(LEADER), Some(5));
        let entries = vec![Entry { index: Some(1), term: Some(2), ..Entry::default() }];
        let (term, commit) = (Some(2), Some(1));
        let committed = Message { r#type: kind, from, to, term, commit, entries, ..<_>::default() };
        raw.step(committed).unwrap();
        assert_eq!([2001, 2050].map(|now| waits(&raw, 1, now)), [true, false]);
        assert_eq!([3000, 3004].map(|now| waits(&raw, 2, now)), [true, false]);
        assert_eq!([3013, 3014].map(|now| waits(&raw, 3, now)), [false, true]);
    }

    /// A higher average commit time must extend the wait, so that slow commits are not mistaken for a failed member.
    #[test]
    fn the_commit_wait_scales_with_the_commit_latency_within_bounds() {
        let _limits = (COMMIT_WAIT.set(at(4)), COMMIT_WAIT_MAX.set(at(40)));
        for (usual, wait) in [(0, 4), (1, 8), (3, 24), (9, 40)] {
            let late_sync = LateSync { commit_time: at(usual), ..LateSync::default() };
            assert_eq!(late_sync.commit_wait(), at(wait), "{usual} ms");
        }
    }

    #[test]
    fn votes_snapshots_and_many_appends_do_not_wait() {
        let _limit = LATE_APPENDS_MAX.set(2);
        let raw = follower(5, &[3, 5, LEADER]);
        let waits =
            |appends: Vec<Message>| LateSync::default().must_wait(&appends.into(), &raw, at(0));
        let response = |kind: MessageType| {
            let response = Message { r#type: Some(kind.into()), ..Message::default() };
            Message { responses: vec![response], ..append(2) }
        };
        assert!(waits(vec![append(1), response(MessageType::MsgAppResp)]));
        assert!(!waits(vec![append(1), response(MessageType::MsgVoteResp)]));
        assert!(!waits(vec![Message { snapshot: Some(<_>::default()), ..append(1) }]));
        assert!(!waits(vec![Message::default()]), "a hard state update is not delayed");
        assert!(!waits((1..=3).map(append).collect()));
    }
}
