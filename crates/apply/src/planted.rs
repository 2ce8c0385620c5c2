//! Deliberate bugs that test the simulator (`tests/sim`), which must find each of them. The macro defines `is(bug)`,
//! which returns true if the bug is enabled. Without the feature `planted-bugs`, it always returns false.

failpoint::planted_bugs! {
    cfg(feature = "planted-bugs"),
    pub enum Bug {
        /// The changes of an entry and its index are two separate commits (frames) of the store, so a crash can keep
        /// only the changes.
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
        /// The revision of a range in a transaction is only checked during execution (etcd issue 18667).
        RevisionInTxnUnchecked,
        /// A running member keeps its old users when it installs the leader's snapshot (etcd issue 14571).
        UsersKeptAfterSnapshot,
    }
}
