//! Planted bugs: deliberate defects that can be enabled to prove that the simulator detects them. They exist only with
//! the feature `planted-bugs`. Each is a mistake that was once made somewhere, or nearly made.

failpoint::planted_bugs! {
    cfg(feature = "planted-bugs"),
    pub enum Bug {
        /// A read of records that a compaction has removed returns an empty result and no error.
        CompactedReadsAreEmpty,
        /// A compaction removes a put at exactly the compact revision, although it must keep that version of the key.
        CompactionDropsNewest,
        /// A compaction removes a tombstone at the compact revision (etcd issue 18089).
        CompactionDropsDeletion,
        /// The recovery of the index at startup removes a tombstone at the compact revision, because it is the only
        /// revision of its key (etcd issue 19179).
        StartDropsDeletion,
        /// Enables `CompactionDropsDeletion` and a second mistake: at startup, the current revision is that of the
        /// newest remaining record, even if the compact revision is higher. So the revision decreases (etcd issue
        /// 17780).
        RevisionFromRemainingChanges,
    }
}
