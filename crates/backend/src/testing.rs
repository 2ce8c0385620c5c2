//! A store in memory for unit tests, with records and frames of chosen sizes.

use crate::{KeyValue, Liveness, Location, Opened, Options, Revision, open};
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use vfs::{MemFs, Operation};

/// Size of a frame without its records.
pub(crate) const FRAME: usize = 44;

/// Size of a segment before the first commit: its head, and a checkpoint without records.
pub(crate) const FIRST_FRAME: usize = 32 + FRAME;

pub(crate) struct TestStore {
    pub fs: Arc<MemFs>,
    pub opened: Opened,
    pub locations: Vec<Location>,
    /// Main revisions that are unused.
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

    /// Commits a put with a record of `bytes` bytes, at least 35.
    pub(crate) fn put(&mut self, bytes: usize) -> Location {
        let main = self.opened.store.last_revision().main + 1;
        let value = |len: usize| {
            KeyValue { key: b"k", value: &vec![main.to_le_bytes()[0]; len], ..KeyValue::default() }
                .encode()
        };
        let value = (bytes.saturating_sub(45)..bytes)
            .map(value)
            // A record has a head of 12 bytes and a key of 17 bytes.
            .find(|value| 12 + 17 + value.len() == bytes)
            .unwrap();
        let location = self.opened.store.put(Revision { main, sub: 0 }, false, &value);
        assert_eq!(location.len as usize, bytes);
        self.opened.store.commit(main.unsigned_abs(), 1);
        self.locations.push(location);
        location
    }

    /// Commits a put with a frame of `bytes` bytes.
    pub(crate) fn frame(&mut self, bytes: usize) -> Location {
        self.put(bytes - FRAME)
    }

    /// Writes and syncs all frames.
    pub(crate) fn flush(&mut self) {
        self.opened.flusher.step(Duration::ZERO, u64::MAX).unwrap();
        self.opened.flusher.sync().unwrap();
    }

    /// Marks the record of a main revision as unused.
    pub(crate) fn mark_unused(&mut self, main: i64) {
        self.unused.insert(main);
        let index = usize::try_from(main - 1).unwrap();
        self.opened.reader.mark_unused([self.locations[index]]);
    }

    /// Returns offset and bytes of the reads or writes since the recording started.
    pub(crate) fn accesses(&self, operation: Operation) -> Vec<(u64, usize)> {
        let mut accesses = self.fs.recorded();
        accesses.retain(|access| access.operation == operation);
        accesses.iter().map(|access| (access.offset, access.bytes)).collect()
    }
}

/// Reports these main revisions as unused to the compactor.
pub(crate) struct UnusedRevisions<'a>(pub &'a BTreeSet<i64>);

impl Liveness for UnusedRevisions<'_> {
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
