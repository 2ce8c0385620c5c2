//! A store in memory for unit tests, with records and frames of chosen sizes.

use crate::{KeyValue, Liveness, Location, Opened, Options, Revision, open};
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use vfs::{MemFs, Operation};

/// Overhead of a frame in bytes: its size without the records. A frame is the data that one commit writes.
pub(crate) const FRAME: usize = 44;

/// Offset of the frame of the first commit in a new segment. Before it are the segment's head of 32 bytes, and a
/// checkpoint, which is a frame without records in an empty store.
pub(crate) const FIRST_FRAME: usize = 32 + FRAME;

pub(crate) struct TestStore {
    pub fs: Arc<MemFs>,
    pub opened: Opened,
    /// The locations of the records that `put` has written, in order.
    pub locations: Vec<Location>,
    /// The main revisions that were passed to `mark_unused`.
    pub unused: BTreeSet<i64>,
}

impl TestStore {
    pub(crate) fn new(options: Options) -> Self {
        Self::reopen(Arc::new(MemFs::new()), options)
    }

    pub(crate) fn reopen(fs: Arc<MemFs>, options: Options) -> Self {
        let opened = open(fs.clone(), Path::new("/store"), options).unwrap();
        Self { fs, opened, locations: Vec::new(), unused: BTreeSet::new() }
    }

    /// Commits a put of the key `k` at the next main revision. The value is chosen so that the record has a size of
    /// exactly `bytes`, which must be at least 35. Panics for the sizes that are skipped when the length prefix of the
    /// value grows by a byte, such as 162 and 16419.
    pub(crate) fn put(&mut self, bytes: usize) -> Location {
        let main = self.opened.store.last_revision().main + 1;
        let value = |len: usize| {
            KeyValue { key: b"k", value: &vec![main.to_le_bytes()[0]; len], ..KeyValue::default() }
                .encode()
        };
        // A record is less than 45 bytes longer than the value of the put, so only these lengths can match.
        let value = (bytes.saturating_sub(45)..bytes)
            .map(value)
            // A record has a head of 12 bytes, the encoded revision of 17 bytes as its key, and the encoded `KeyValue`.
            .find(|value| 12 + 17 + value.len() == bytes)
            .unwrap();
        let location = self.opened.store.put(Revision { main, sub: 0 }, false, &value);
        assert_eq!(location.len as usize, bytes);
        // The raft index equals the revision, and the term is 1.
        self.opened.store.commit(main.unsigned_abs(), 1);
        self.locations.push(location);
        location
    }

    /// Commits a put whose whole frame has `bytes` bytes. Returns the location of its record.
    pub(crate) fn frame(&mut self, bytes: usize) -> Location {
        self.put(bytes - FRAME)
    }

    /// Writes and syncs all frames.
    pub(crate) fn flush(&mut self) {
        // With `u64::MAX` as the durable index of the log, no frame has to wait for the log.
        self.opened.flusher.step(Duration::ZERO, u64::MAX).unwrap();
        self.opened.flusher.sync().unwrap();
    }

    /// Marks the record of a main revision as unused, as a compaction would. `locations` must start at revision 1.
    pub(crate) fn mark_unused(&mut self, main: i64) {
        self.unused.insert(main);
        let index = usize::try_from(main - 1).unwrap();
        self.opened.reader.mark_unused([self.locations[index]]);
    }

    /// Returns the offset and the length of each access to a segment of the kind `operation` since the call of `MemFs::record`.
    pub(crate) fn accesses(&self, operation: Operation) -> Vec<(u64, usize)> {
        let mut accesses = self.fs.recorded();
        accesses.retain(|access| access.operation == operation && !access.path.ends_with("id"));
        accesses.iter().map(|access| (access.offset, access.bytes)).collect()
    }
}

/// Reports these main revisions as unused to the compactor.
pub(crate) struct UnusedRevisions<'a>(pub &'a BTreeSet<i64>);

impl Liveness for UnusedRevisions<'_> {
    /// Returns the raft index 0, so that the compactor does not wait for a sync of the store.
    fn index(&self) -> u64 {
        0
    }

    fn compacted_to(&self) -> i64 {
        0
    }

    fn is_live(&self, _: &[u8], revision: Revision) -> bool {
        !self.0.contains(&revision.main)
    }
}
