//! The error type, which distinguishes I/O errors, invalid files, and errors of the [`Source`](crate::Source) that
//! provides the data for a new file.

/// Result of an operation.
pub type Result<T> = std::result::Result<T, Error>;

/// A failed operation.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file could not be read.
    #[error("cannot read {bytes} bytes at offset {offset}: {source}")]
    Read {
        /// Offset in the file.
        offset: u64,
        /// Number of bytes.
        bytes: u64,
        /// The error of the system.
        source: std::io::Error,
    },

    /// The file contains data that neither bbolt nor this crate would have written.
    #[error("corrupt database: page {page} at offset {offset}: expected {expected}, found {found}")]
    Corrupt {
        /// The invalid page, or the page with the invalid reference.
        page: u64,
        /// Offset in the file of the page or of its invalid part.
        offset: u64,
        /// The expected content.
        expected: String,
        /// The content of the file.
        found: String,
    },

    /// A page is larger than the limit of the [`Reader`](crate::Reader). The file can still be valid.
    #[error("page {page} has {bytes} bytes, the limit is {limit}")]
    PageTooLarge {
        /// The page.
        page: u64,
        /// Size in bytes, including overflow.
        bytes: u64,
        /// [`crate::Limits::page_bytes_max`].
        limit: u64,
    },

    /// A bucket contains another bucket. etcd never creates these, and this crate does not support them.
    #[error("key {} of bucket {} is a bucket", .key.escape_ascii(), .bucket.escape_ascii())]
    Nested {
        /// The outer bucket.
        bucket: Vec<u8>,
        /// The inner one.
        key: Vec<u8>,
    },

    /// The new file could not be written.
    #[error("cannot write the database: {0}")]
    Write(#[source] std::io::Error),

    /// The source of a new file failed.
    #[error("the source of the database failed: {0}")]
    Source(#[source] Box<dyn std::error::Error + Send + Sync>),

    /// The buckets or keys from the source are not in ascending order, or occur twice.
    #[error(
        "key {} of bucket {} is not greater than the previous key {}",
        .key.escape_ascii(), .bucket.escape_ascii(), .after.escape_ascii()
    )]
    Order {
        /// The bucket, or empty if the keys are bucket names.
        bucket: Vec<u8>,
        /// The key.
        key: Vec<u8>,
        /// The key before it.
        after: Vec<u8>,
    },

    /// The source returned a key that is empty or longer than [`crate::KEY_BYTES_MAX`].
    #[error(
        "in bucket {}, the key that begins with {} has {bytes} bytes, but must have 1 to 32768",
        .bucket.escape_ascii(), .start.escape_ascii()
    )]
    KeyLength {
        /// The bucket, or empty if the key is a bucket name.
        bucket: Vec<u8>,
        /// The first bytes of the key, at most 64.
        start: Vec<u8>,
        /// Length of the key.
        bytes: usize,
    },

    /// The source returned a value longer than [`crate::VALUE_BYTES_MAX`].
    #[error(
        "the value of key {} of bucket {} has {bytes} bytes, the limit is 2147483646",
        .key.escape_ascii(), .bucket.escape_ascii()
    )]
    ValueLength {
        /// The bucket.
        bucket: Vec<u8>,
        /// The key.
        key: Vec<u8>,
        /// Length of the value.
        bytes: usize,
    },

    /// The [`Source`](crate::Source) returned different data when it was read for the second time. The written file is
    /// unusable.
    #[error("the source of the database changed while it was written")]
    SourceChanged,
}

impl Error {
    /// Creates the error of a [`crate::Source`] that cannot return its data.
    pub fn source(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
        Self::Source(error.into())
    }
}
