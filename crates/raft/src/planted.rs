//! Deliberate bugs that can be switched on, to check that the simulator (`tests/sim`) finds them. Each is a mistake
//! that some raft implementation has made, or almost made.
//!
//! The macro below defines `is(bug)`, which returns true if that bug is switched on. Without the feature
//! `planted-bugs`, it always returns false.

use crate::tracker::ProgressTracker;

failpoint::planted_bugs! {
    cfg(feature = "planted-bugs"),
    pub enum Bug {
        /// A leader commits an entry of an earlier term by counting its copies.
        OlderTermCommitted,
        /// A leader counts its own entries before they are durable.
        LeaderCountsItselfEarly,
        /// A learner counts towards the quorum.
        LearnerCounted,
        /// A leader serves a read without confirming its leadership with a quorum.
        ReadWithoutQuorum,
        /// The acknowledgement of an earlier read confirms a later one.
        StaleReadConfirmed,
        /// A new leader serves reads before it has committed an entry in its term.
        ReadBeforeCommit,
        /// A removed leader serves reads without a quorum if one voter remains, as if it were that voter.
        ReadByRemovedLeader,
        /// A follower accepts an append without comparing the preceding entry.
        AppendBlindlyAccepted,
        /// A follower ignores an append that starts within its committed entries, but acknowledges all entries of the
        /// message. The correct reply acknowledges only the follower's commit index.
        WholeMessageAcknowledged,
        /// A follower keeps entries that conflict with the leader's.
        ConflictKept,
        /// A duplicate of an old append removes the entries after it.
        DuplicateTruncates,
        /// A heartbeat contains a commit index beyond the follower's matching entries.
        HeartbeatCommitsAll,
        /// A voter compares only the last term, not the length of the log.
        VoteToShorterLog,
        /// A node votes twice in the same term.
        SecondVote,
        /// A pre-vote request raises the receiver's term.
        PreVoteRaisesTerm,
        /// A leader switches to a new configuration when it appends the change. That is the rule of the raft thesis,
        /// but this crate, like etcd, requires that a change takes effect only when it is applied.
        ConfigurationAtAppend,
        /// A snapshot's metadata has an index that is too high by one.
        SnapshotOffByOne,
        /// A node keeps its vote when its term changes.
        TermKeepsVote,
    }
}

/// The faulty variant of [`ProgressTracker::committed`] for [`Bug::LearnerCounted`]. It requires as many
/// acknowledgements as a majority of the voters, but counts those of learners too.
pub(crate) fn committed_with_learners(tracker: &ProgressTracker) -> u64 {
    // The index of the last member of a majority, in the descending list `matched`.
    let quorum_index = tracker.config.voters.incoming.len() / 2;
    let mut matched: Vec<u64> = tracker.progress.values().map(|member| member.matched).collect();
    matched.sort_unstable_by(|one, other| other.cmp(one));
    matched.get(quorum_index).copied().unwrap_or_default()
}
