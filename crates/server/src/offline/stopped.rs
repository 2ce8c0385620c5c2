//! Read access to the data of a stopped member.

use super::export::source_dirs;
use crate::config::Config;
use crate::data_dir::store::{self, restore};
use crate::error::Fatal;
use apply::{Image, RestoredMachine};
use bolt::{ItemCallback, Source};
use std::path::Path;
use std::sync::Arc;
use vfs::{Fs, OverlayFs};

/// The data of a stopped member, as the buckets that etcd's database would contain. If the files need a repair, for
/// example after a crash, the repair is made only in memory, and the files stay unchanged.
#[derive(Debug)]
pub struct StoppedMember {
    /// Keeps the store locked, so that no member can use it.
    _restored: RestoredMachine,
    image: Image,
}

impl StoppedMember {
    /// Opens the data of the member in `data_dir`. `wal_dir` is the directory of its log, if that is not `member/wal`
    /// in `data_dir`.
    ///
    /// # Errors
    /// [`Fatal`] if the data is damaged, or a server uses it.
    pub fn open(data_dir: &Path, wal_dir: Option<&Path>) -> Result<Self, Fatal> {
        let config = Config {
            data_dir: data_dir.to_owned(),
            wal_dir: wal_dir.map(Path::to_owned),
            ..Config::default()
        };
        // `source_dirs` provides an overlay file system, which keeps all writes of `store::open` and `restore` in
        // memory.
        Self::of(store::open(&source_dirs(&config))?)
    }

    /// Opens a store that the member has received, but not installed.
    ///
    /// # Errors
    /// The same as [`StoppedMember::open`].
    pub fn open_received(fs: Arc<dyn Fs>, dir: &Path) -> Result<Self, Fatal> {
        Self::of(backend::open(Arc::new(OverlayFs::new(fs)), dir, backend::Options::default())?)
    }

    pub(super) fn index(&self) -> u64 {
        self.image.index()
    }

    fn of(store: backend::Opened) -> Result<Self, Fatal> {
        let restored = restore(&Config::default(), store)?;
        let image = restored.machine.image();
        Ok(Self { _restored: restored, image })
    }
}

impl Source for StoppedMember {
    fn buckets(&mut self) -> bolt::Result<Vec<Vec<u8>>> {
        self.image.buckets()
    }

    fn visit(&mut self, bucket: &[u8], emit: &mut ItemCallback<'_>) -> bolt::Result<()> {
        self.image.visit(bucket, emit)
    }
}
