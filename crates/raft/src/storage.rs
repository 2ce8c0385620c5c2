//! The interface through which raft reads the stable part of its log.

use raftpb::{ConfState, Entry, HardState, Snapshot};

/// The reason why a request to the storage failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StorageError {
    /// The entry was compacted and is only available as part of a snapshot.
    #[error("requested index is unavailable due to compaction")]
    Compacted,
    /// The entry does not exist yet.
    #[error("requested entry at index is unavailable")]
    Unavailable,
    /// The application tried to store a snapshot that is not newer than the existing one.
    #[error("requested index is older than the existing snapshot")]
    SnapshotOutOfDate,
    /// A snapshot is being created; try again later.
    #[error("snapshot is temporarily unavailable")]
    SnapshotTemporarilyUnavailable,
    /// The storage failed. Raft cannot continue without its log.
    #[error("log storage failed")]
    Failed(#[source] Box<dyn std::error::Error + Send + Sync>),
}

/// Read access to the stable log. Raft never writes to it: the application stores the contents of each `Ready`.
///
/// The log contains the entries from `first_index` to `last_index`. A snapshot replaces the entries before
/// `first_index`, but the term of the last of these remains available.
pub trait Storage {
    /// Returns the initial hard state and configuration.
    ///
    /// # Errors
    /// Only [`StorageError::Failed`].
    fn initial_state(&self) -> Result<(HardState, ConfState), StorageError>;

    /// Returns the entries in `[low, high)`, up to `size_max` encoded bytes but at least one entry.
    ///
    /// # Errors
    /// [`StorageError::Compacted`] if `low` is before the first entry,
    /// [`StorageError::Unavailable`] if `high` is greater than `last_index + 1`.
    fn entries(&self, low: u64, high: u64, size_max: u64) -> Result<Vec<Entry>, StorageError>;

    /// Returns true if a leader should send the entries from `low` on only after the follower's next response. It would
    /// otherwise read a whole window of entries at once, and handle no message while it waits for a slow disk.
    fn defers_entries(&self, _low: u64) -> bool {
        false
    }

    /// Returns true if a member must not receive an entry. The leader sends it a snapshot instead, once one includes the
    /// entry. So the entry must be able to commit without that member.
    fn withholds(&self, _entry: &Entry, _member: u64) -> bool {
        false
    }

    /// Returns true if a read has failed, and the owner has yet to handle that. Until then, nothing is applied.
    fn has_read_failure(&self) -> bool {
        false
    }

    /// Returns the first index from `low` on that may have a membership change, so that a campaign need not read the others.
    fn skip_normal_entries(&self, low: u64) -> u64 {
        low
    }

    /// Returns the term of the entry at `index`. The lowest valid index is `first_index - 1`, the last compacted entry.
    ///
    /// # Errors
    /// [`StorageError::Compacted`] or [`StorageError::Unavailable`].
    fn term(&self, index: u64) -> Result<u64, StorageError>;

    /// Returns the index of the last entry, or of the snapshot if there are no entries.
    ///
    /// # Errors
    /// Only [`StorageError::Failed`].
    fn last_index(&self) -> Result<u64, StorageError>;

    /// Returns the index after the last compacted entry, which is the index of the first entry unless the log is empty.
    ///
    /// # Errors
    /// Only [`StorageError::Failed`].
    fn first_index(&self) -> Result<u64, StorageError>;

    /// Returns the latest snapshot.
    ///
    /// # Errors
    /// [`StorageError::SnapshotTemporarilyUnavailable`] if the caller should try again later.
    fn snapshot(&self) -> Result<Snapshot, StorageError>;
}
