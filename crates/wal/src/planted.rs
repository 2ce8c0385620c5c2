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
        /// The bytes that torn writes have left after the end of the log are not overwritten with zeros.
        RemainsKept,
        /// A repair does not truncate the segment.
        RepairDoesNotTruncate,
        /// A purge deletes segments that are still needed.
        PurgesLockedSegments,
        /// The record of a snapshot is written before its file is durable.
        SnapshotNotSynced,
        /// The record of a snapshot is written before the name of its file is durable.
        SnapshotNameNotSynced,
        /// Replaced entries reappear when the log is read. An entry replaces all previously written entries from its
        /// index on. With this bug, it replaces nothing if its index is at most the snapshot's index.
        ReplacedEntriesReturn,
        /// A snapshot from a leader replaces the whole log. With this bug, the replaced entries above the snapshot's
        /// index reappear when the log is read.
        ReceivedSnapshotKeepsLog,
    }
}
