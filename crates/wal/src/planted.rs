//! Planted bugs: deliberate mistakes that a test can enable, and that the simulator (`tests/sim`) must then find. Each
//! of them is a mistake that a project has made, or almost made.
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
        /// Remains of torn writes after the end of the log are not overwritten with zeros.
        RemainsKept,
        /// A repair does not truncate the segment.
        RepairDoesNotTruncate,
        /// A purge deletes segments that are still needed.
        PurgesLockedSegments,
        /// The record of a snapshot is written before its file is durable.
        SnapshotNotSynced,
        /// The record of a snapshot is written before the name of its file is durable.
        SnapshotNameNotSynced,
        /// When the log is read, an entry at or before the snapshot's index does not discard the entries with higher
        /// indexes that were written earlier.
        ReplacedEntriesReturn,
        /// When the log is read, a snapshot from a leader does not discard the earlier written entries after its index.
        ReceivedSnapshotKeepsLog,
    }
}
