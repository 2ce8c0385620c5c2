//! Planted bugs: deliberate defects that can be enabled to prove that the simulator detects them. They exist only with
//! the feature `planted-bugs`.

failpoint::planted_bugs! {
    cfg(feature = "planted-bugs"),
    pub enum Bug {
        /// A read of records that a compaction has removed returns an empty result and no error.
        CompactedReadsAreEmpty,
        /// A compaction removes the newest value that it must keep, if that value has the compact revision.
        CompactionDropsNewest,
        /// A compaction removes a deletion that has the compact revision (etcd issue 18089).
        CompactionDropsDeletion,
        /// A start removes a deletion that has the compact revision, because it is the only revision of its key (etcd
        /// issue 19179).
        StartDropsDeletion,
        /// A compaction removes a deletion that has the compact revision, and the next start uses the last remaining
        /// change as the current revision. So the revision decreases (etcd issue 17780).
        RevisionFromRemainingChanges,
    }
}
