//! Planted bugs: deliberate mistakes that a test can enable, and that the simulator (`tests/sim`) must then find. They
//! are modeled on real mistakes that were made, or almost made, in such code.
//!
//! The macro generates `plant(bug)`, which enables one bug for the calling thread, and `is(bug)`, which returns true if
//! that bug is enabled. Without the feature `planted-bugs`, `is` is always false, and the compiler removes the bugs.

failpoint::planted_bugs! {
    cfg(feature = "planted-bugs"),
    pub enum Bug {
        /// A hard state with a new term or vote is not synced.
        VoteNotSynced,
        /// `WalStage` acknowledges writes without syncing them.
        AcknowledgesBeforeSync,
        /// The CRC chain restarts in each segment.
        CrcNotChained,
        /// A finished segment is not synced before the next one starts.
        CutWithoutSync,
        /// The remains of torn writes, which are the bytes after the end of the log, are not overwritten with zeros.
        RemainsKept,
        /// A repair does not truncate the segment.
        RepairDoesNotTruncate,
        /// A purge deletes segments that are still needed.
        PurgesLockedSegments,
        /// The record of a snapshot is written before its file is durable.
        SnapshotNotSynced,
        /// The record of a snapshot is written before the name of its file is durable.
        SnapshotNameNotSynced,
        /// When the log is read, an entry at or below the snapshot's index does not discard the higher entries that
        /// were written before it. These replaced entries reappear.
        ReplacedEntriesReturn,
        /// When the log is read, a snapshot from a leader does not discard the entries above its index that were
        /// written before it. These replaced entries reappear.
        ReceivedSnapshotKeepsLog,
    }
}
