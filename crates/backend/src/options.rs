//! The options of a store, and their defaults.

/// Options of a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options {
    /// Size in bytes at which a segment (a file of the store) is full. Must be below 1 GiB. Each segment starts with a
    /// checkpoint, which is a copy of all buckets except the bucket of revisions. If the checkpoint is large, the
    /// segment grows beyond this size.
    pub segment_bytes: u32,
    /// Size in bytes above which a commit is split, and continues in the next segment. Must be at most 512 MiB. A
    /// segment contains its checkpoint, up to 1 GiB of commits, and one last commit or part of up to this size. All of
    /// these together must stay below 4 GiB, because offsets have 32 bits.
    pub commit_part_bytes: u32,
    /// A segment that is no longer written is rewritten if at least this percentage of it is unused. This includes
    /// segments that have ended before they were full. From 1 to 100.
    pub rewrite_percent: u64,
}

limits::limit! {
    /// Size in bytes at which a segment file of the store is full. With a lower limit, a large store would have too
    /// many open files.
    pub(crate) const STORE_SEGMENT_BYTES: u32 = 64 << 20, random_min 256 << 10;
    /// Size in bytes above which a commit, such as the deletion of many millions of keys, continues in the next segment
    /// of the store. With a higher limit, the offsets in a segment could exceed 32 bits.
    pub(crate) const STORE_COMMIT_PART_BYTES: u32 = 512 << 20, random_min 256 << 10;
    /// The percentage of a finished segment that must be unused before the segment is rewritten. With a lower value,
    /// rewrites copy more data. With a higher value, the store needs more space.
    pub(crate) const REWRITE_PERCENT: u64 = 50, random_min 1;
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
