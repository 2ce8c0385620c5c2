//! [`Survey`]: the checks before the first import, for a start and for `quorate check`. They take no lock.

use super::{EtcdDatabase, find_newer};
use crate::data_dir::{Dirs, log};
use crate::error::Fatal;
use apply::ImageError;
use backend::Opened;
use member::V2Store;
use raftpb::Snapshot;
use std::sync::Arc;

const KEY_BUCKET: &[u8] = b"key";

/// The content of a directory of etcd.
pub(crate) struct Survey {
    /// `None` if a received database takes its place, or if it is damaged.
    pub database: Option<EtcdDatabase>,
    pub snapshot: Snapshot,
    /// Large requests of the v3 API can lack their data.
    pub log: wal::Contents,
    pub v2_store: V2Store,
}

impl Survey {
    /// Returns true if no member of Quorate has run on the directory.
    pub(crate) fn is_needed(dirs: &Dirs) -> Result<bool, Fatal> {
        Ok(!dirs.has_store() && !dirs.exists(&dirs.history)? && dirs.exists(&dirs.database())?)
    }

    pub(crate) fn read(dirs: &Dirs) -> Result<Self, Fatal> {
        let log::Start { record, snapshot, .. } = log::Start::load(dirs, u64::MAX)?;
        let log =
            wal::internal::read_sparingly(&*dirs.fs, &dirs.wal, &record, apply::is_v2_request)?;
        let mut v2_store = V2Store::default();
        v2_store.merge(&snapshot).map_err(Fatal::lost(&dirs.snap))?;
        // The log records its commit index late, so the entries after it count too.
        for entry in &log.entries {
            v2_store.apply(entry);
        }
        Ok(Self { database: find_newer(dirs, 0, record.index())?, snapshot, log, v2_store })
    }
}

impl EtcdDatabase {
    /// Fails if the disk lacks the space for the store. Returns the free bytes, if they are known.
    pub(crate) fn check_space(&self, dirs: &Dirs) -> Result<Option<u64>, Fatal> {
        let Some(free) = dirs.fs.free_bytes(&dirs.member) else { return Ok(None) };
        // The log needs space for its next file.
        let with_reserve = |bytes: u64| bytes + bytes.min(dirs.wal_options.segment_bytes);
        let mut needed = with_reserve(self.reader.used_bytes());
        if free < needed {
            // Most pages may be unused.
            needed = with_reserve(self.revision_bytes().map_err(Fatal::image(&self.path))?);
        }
        if free >= needed {
            return Ok(Some(free));
        }
        let reason = format!(
            "the import of {} needs {} MB of free space, and its disk has {} MB. Enlarge the disk, or shrink the \
             database with `etcdctl compact` and `etcdctl defrag`. Until then, etcd can run on this directory",
            self.path.display(),
            needed.div_ceil(1_000_000),
            free / 1_000_000
        );
        Err(Fatal::Refused { field: "data-dir", reason })
    }

    fn revision_bytes(&self) -> bolt::Result<u64> {
        let Some(bucket) = self.reader.bucket(KEY_BUCKET)? else { return Ok(0) };
        let mut cursor = bucket.cursor()?;
        let mut bytes = 0;
        while let Some((key, value)) = cursor.next_item()? {
            bytes += (key.len() + value.len()) as u64;
        }
        Ok(bytes)
    }

    /// Imports everything except the revisions into a store in memory.
    pub(crate) fn import_without_keys(&self) -> Result<Opened, ImageError> {
        let memory = Arc::new(vfs::MemFs::new());
        let mut opened = backend::open(memory, "/store".as_ref(), backend::Options::default())?;
        for bucket in self.reader.buckets()? {
            let bucket = bucket?;
            let name = bucket.name().to_vec();
            let mut cursor = bucket.cursor()?;
            while let Some((key, value)) = cursor.next_item()?.filter(|_| name != KEY_BUCKET) {
                apply::import_item(&mut opened.store, &name, key, value)?;
            }
        }
        opened.store.commit(self.index, 0);
        Ok(opened)
    }
}
