//! The options of a store, and their defaults.

/// Options of a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options {
    /// Size in bytes at which a segment is full, unless it starts with a large checkpoint. Must be below 1 GiB.
    pub segment_bytes: u32,
    /// Size in bytes from which a commit continues in the next segment. Must be at most 512 MiB, so that offsets in a
    /// segment stay below 4 GiB.
    pub commit_part_bytes: u32,
    /// A full segment is rewritten if this percentage of it is unused. From 1 to 100.
    pub rewrite_percent: u64,
}

limits::limit! {
    /// Bytes after which a segment file of the store is full. With fewer, a large store has too many open files.
    pub(crate) const STORE_SEGMENT_BYTES: u32 = 64 << 20, least 256 << 10;
    /// Bytes after which a commit continues in the next segment of the store, such as the deletion of many millions of
    /// keys. With more, the offsets in a segment could exceed 32 bits.
    pub(crate) const STORE_COMMIT_PART_BYTES: u32 = 512 << 20, least 256 << 10;
    /// The share of a sealed segment that must be unused before it is rewritten, in percent. With less, rewrites copy
    /// more; with more, the store takes more space.
    pub(crate) const REWRITE_PERCENT: u64 = 50, least 1;
}

impl Default for Options {
    fn default() -> Self {
        Self {
            segment_bytes: STORE_SEGMENT_BYTES.get(),
            commit_part_bytes: STORE_COMMIT_PART_BYTES.get(),
            rewrite_percent: REWRITE_PERCENT.get(),
        }
    }
}
