//! Planted bugs: deliberate mistakes that the simulator (`tests/sim`) enables one at a time, to prove that it detects
//! them. Each is a mistake that etcd, Quorate or a similar project has made, or almost made. The comment of each
//! variant describes the wrong behavior. Numbers in parentheses are issues of etcd.
//!
//! Without the feature `planted-bugs`, `is` always returns false, so the compiler removes the wrong code.

failpoint::planted_bugs! {
    cfg(feature = "planted-bugs"),
    pub enum Bug {
        /// A snapshot from the leader is acknowledged before its commit index is durable.
        SnapshotNotCommitted,
        /// A snapshot has the index of the store, but the term of the last entry applied since the member started. That
        /// term is too old while a restarted member replays entries of an earlier term that its store already contains.
        SnapshotTermSinceStart,
        /// While a snapshot is being installed, responses to later appends do not wait for the end of the installation.
        AppendsOvertakeSnapshot,
        /// Raft's responses are released before the earlier writes of the log are complete.
        ResponsesBeforeLog,
        /// A deposed leader forwards revocations of expired leases to the new leader.
        RevocationsForwarded,
        /// A leader renews leases without confirming that it still leads.
        RenewsWithoutConfirmation,
        /// As [`Bug::RenewsWithoutConfirmation`], but only by a leader that was removed from the cluster.
        RemovedLeaderRenews,
        /// A renewal removes the lease's checkpoint only on this member, instead of through the log.
        CheckpointRemovedLocally,
        /// A removed member accepts requests until it stops.
        RemovedMemberServes,
        /// A removed member exits as soon as it has applied its removal, although the others may not know the commit.
        RemovedMemberExitsEarly,
        /// A follower that delays the write of entries to its log acknowledges them before that write.
        DelayedEntriesAcknowledged,
        /// A follower never writes delayed entries, unless a vote or a snapshot follows.
        DelayedSyncForgotten,
        /// A learner is promoted even if it lacks most of the log.
        PromotedWithoutLog,
        /// A single voter with a learner serves linearizable reads without a read index. The learner can apply an entry
        /// first, so a client can read a new value from the learner, and then the old value from the voter.
        LearnersIgnoredForReads,
        /// A promotion takes effect only on the leader, which knows whether the learner is ready.
        PromotedOnLeaderOnly,
        /// A snapshot lists learners as voters.
        LearnersVoteInSnapshot,
        /// A linearizable read completes before its read index is applied.
        ReadsBeforeApply,
        /// A watcher that has caught up continues after the store's current revision, instead of after the last
        /// revision that the watch stage (`watches/hub.rs`) has processed. It misses the events between the two.
        EventsSkippedAfterCatchUp,
        /// A watch stream that opens while no other one exists starts at the revision at which the previous stream
        /// was closed, instead of the current revision.
        FirstStreamStartsInThePast,
        /// Watchers do not receive the events that an installed snapshot contains.
        SnapshotEventsSkipped,
        /// A watcher that lags receives a progress notification before its events (15220).
        ProgressWhileLagging,
        /// After a snapshot is installed, watchers receive the same events again (15271).
        EventsRepeatedAfterSnapshot,
        /// If a transaction has several changes, watchers receive each of them twice (17247).
        EventsSentTwice,
        /// Events that do not fit into a watch stream are lost (17529).
        EventsDroppedWhenFull,
        /// A watcher receives a progress notification before its start revision (20221).
        ProgressBeforeStart,
        /// A watcher receives events before its start revision (20221).
        EventsBeforeStart,
        /// The database of a received snapshot is removed before its installation if a newer one arrives (18055).
        SnapshotDatabaseRemovedEarly,
        /// A member without data joins any cluster that replies at an address of `--initial-cluster`.
        JoinsWithoutProof,
        /// A member with another history than its peers sets its data aside, as if the cluster had that data too.
        OtherHistorySetAside,
    }
}
