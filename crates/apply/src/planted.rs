//! Deliberate bugs that test the simulator (`tests/sim`), which must find each of them. The macro defines `is(bug)`,
//! which returns true if the bug is enabled. Without the feature `planted-bugs`, it always returns false.

failpoint::planted_bugs! {
    cfg(feature = "planted-bugs"),
    pub enum Bug {
        /// The store commits the changes of a batch in one frame, and the new consistent index in a second frame. So a
        /// crash can keep the changes without the index.
        IndexInSeparateFrame,
        /// A received database replaces the store before it is completely synced.
        ImportNotSynced,
        /// A membership change that was applied or rejected before a restart is passed to raft again.
        MembershipChangeRepeated,
        /// The index of a membership change is committed to the store before the change.
        IndexBeforeMembershipChange,
        /// The database files for backups and snapshots (images) contain no members.
        ImageWithoutMembers,
        /// A new key is not attached to its lease.
        NewKeyNotAttached,
        /// The check before a transaction accepts a range at a compacted revision. The error is only detected while the
        /// transaction is executed (etcd issue 18667).
        RevisionInTxnUnchecked,
        /// A running member keeps its old users when it installs the leader's snapshot (etcd issue 14571).
        UsersKeptAfterSnapshot,
    }
}
