//! The error type of the crate. `Compacted` and `FutureRev` reject a request. The other variants report a problem with
//! the store or its data.

use backend::Location;

/// Result of an operation.
pub type Result<T> = std::result::Result<T, Error>;

/// A failed operation.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    /// The requested revision is below the compact revision. The text is etcd's.
    #[error("mvcc: required revision has been compacted")]
    Compacted,

    /// The requested revision does not exist yet. The text is etcd's.
    #[error("mvcc: required revision is a future revision")]
    FutureRev,

    /// An entry of the bucket `meta` is invalid. The member cannot start.
    #[error("the entry {key} in the bucket meta is invalid")]
    BadMeta {
        /// Key of the entry.
        key: &'static str,
    },

    /// A stored record has a valid checksum but cannot be decoded as a `KeyValue`. So the cause is not the disk, but a
    /// bug in the version that wrote the record.
    #[error("the record at {location:?} cannot be decoded as a key-value pair")]
    BadRecord {
        /// Location of the record.
        location: Location,
    },

    /// An error of the store.
    #[error(transparent)]
    Backend(#[from] backend::Error),
}

impl Error {
    /// Returns true if the store's files are damaged.
    #[must_use]
    pub fn is_damage(&self) -> bool {
        matches!(self, Self::Backend(error) if error.is_damage())
    }

    /// Returns true if the store could not read a record because a compaction has removed it. Returns false for
    /// [`Error::Compacted`], which concerns the requested revision.
    pub(crate) fn is_record_removed(&self) -> bool {
        matches!(self, Self::Backend(error) if error.is_compacted())
    }
}
