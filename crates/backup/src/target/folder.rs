//! A folder as the target. Unlike that of `object_store`, it also runs on the simulator's disks.

use crate::name::Root;
use crate::{Error, Result, Target};
use bytes::Bytes;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use vfs::{Fs, OpenMode};

pub(crate) const UNFINISHED_SUFFIX: &str = ".tmp";
const PAGE_NAMES: usize = 1000;

/// A target in a file system.
#[derive(Debug)]
pub struct Folder {
    /// The file system.
    pub fs: Arc<dyn Fs>,
    /// The directory with the timelines.
    pub dir: PathBuf,
}

impl Folder {
    fn names(&self) -> vfs::Result<Vec<String>> {
        let mut names = Vec::new();
        for folder in or_default_if_missing(self.fs.read_dir(&self.dir))? {
            if Root::parse(&folder).is_none() {
                names.extend((folder != "lost+found").then_some(folder));
                continue;
            }
            let files = or_default_if_missing(self.fs.read_dir(&self.dir.join(&folder)))?;
            names.extend(files.iter().map(|file| format!("{folder}/{file}")));
        }
        Ok(names)
    }

    fn with_size(&self, name: String) -> (String, u64) {
        let open = || self.fs.open(&self.dir.join(&name), OpenMode::Read)?.len();
        let size = if name.contains('/') { open().unwrap_or_default() } else { 0 };
        (name, size)
    }

    fn write(&self, path: &Path, content: &[u8]) -> vfs::Result<()> {
        self.fs.create_dir_all(path.parent().unwrap_or(&self.dir))?;
        // Two members can merge the same parts at the same time.
        let file = self.fs.open(path, OpenMode::Create)?;
        file.write_at(content, 0)?;
        file.sync_data()
    }
}

fn or_default_if_missing<T: Default>(result: vfs::Result<T>) -> vfs::Result<T> {
    result.or_else(|error| if error.is_not_found() { Ok(T::default()) } else { Err(error) })
}

fn read_error(name: &str, error: vfs::Error) -> Error {
    if error.is_not_found() {
        Error::Missing(name.to_owned())
    } else if error.is_unreadable() {
        Error::Damaged(name.to_owned(), "the disk cannot read it")
    } else if error.source.kind() == std::io::ErrorKind::PermissionDenied {
        Error::Unreadable(name.to_owned(), go::io_error_text(&error.source))
    } else {
        Error::other(error)
    }
}

impl Target for Folder {
    fn list(&self) -> Result<Vec<(String, u64)>> {
        let names = self.names().map_err(Error::other)?;
        Ok(names.into_iter().map(|name| self.with_size(name)).collect())
    }

    fn list_after(&self, start: &str) -> Result<(Vec<(String, u64)>, bool)> {
        let mut names = self.names().map_err(Error::other)?;
        names.retain(|name| **name > *start);
        names.sort();
        let has_more = names.len() > PAGE_NAMES;
        names.truncate(PAGE_NAMES);
        Ok((names.into_iter().map(|name| self.with_size(name)).collect(), has_more))
    }

    fn get(&self, name: &str) -> Result<Bytes> {
        self.fs.read(&self.dir.join(name)).map(Bytes::from).map_err(|error| read_error(name, error))
    }

    fn probe(&self, name: &str) -> Result<()> {
        let file = self.fs.open(&self.dir.join(name), OpenMode::Read);
        let read = file.and_then(|file| file.read_at(&mut [0], 0));
        read.map(drop).map_err(|error| read_error(name, error))
    }

    fn put(&self, name: &str, content: Bytes) -> Result<()> {
        let unfinished = self.dir.join(format!("{name}{UNFINISHED_SUFFIX}"));
        let written = self
            .write(&unfinished, &content)
            .and_then(|()| self.fs.rename(&unfinished, &self.dir.join(name)));
        written.inspect_err(|_| drop(self.fs.remove(&unfinished))).map_err(Error::other)
    }

    fn delete(&self, name: &str) -> Result<()> {
        or_default_if_missing(self.fs.remove(&self.dir.join(name))).map_err(Error::other)
    }
}

/// A folder of this machine. It fails after its disk was unmounted, instead of filling the one below.
pub(super) struct MountedFolder {
    folder: Folder,
    most_mounts: AtomicUsize,
}

impl MountedFolder {
    pub(super) fn new(dir: PathBuf) -> Self {
        Self { folder: Folder { fs: Arc::new(vfs::OsFs), dir }, most_mounts: AtomicUsize::new(0) }
    }

    fn mounted(&self) -> Result<&Folder> {
        let mounts = mounts_on_the_way_to(&self.folder.dir);
        if self.most_mounts.fetch_max(mounts, Ordering::Relaxed) <= mounts {
            return Ok(&self.folder);
        }
        Err(Error::Other(format!(
            "the disk of {} is no longer mounted: mount it, or restart the member to use the folder as it is",
            self.folder.dir.display()
        )))
    }
}

/// Counts the file systems from the root to a path. Unlike the number of a device, this is the same after a new mount.
fn mounts_on_the_way_to(path: &Path) -> usize {
    let path = std::path::absolute(path).unwrap_or_default();
    let existing = path.ancestors().find_map(|dir| dir.canonicalize().ok()).unwrap_or_default();
    // The dot makes an automounter mount the directory.
    let dirs = existing.ancestors().filter_map(|dir| dir.join(".").metadata().ok());
    let mut devices = Vec::from_iter(dirs.map(|dir| dir.dev()));
    devices.dedup();
    devices.len()
}

impl Target for MountedFolder {
    fn folder(&self) -> Option<&Path> {
        Some(&self.folder.dir)
    }

    fn list(&self) -> Result<Vec<(String, u64)>> {
        self.mounted()?.list()
    }

    fn list_after(&self, name: &str) -> Result<(Vec<(String, u64)>, bool)> {
        self.mounted()?.list_after(name)
    }

    fn concurrency(&self) -> usize {
        4
    }

    fn get(&self, name: &str) -> Result<Bytes> {
        self.mounted()?.get(name)
    }

    fn probe(&self, name: &str) -> Result<()> {
        self.mounted()?.probe(name)
    }

    fn put(&self, name: &str, content: Bytes) -> Result<()> {
        self.mounted()?.put(name, content)
    }

    fn delete(&self, name: &str) -> Result<()> {
        self.mounted()?.delete(name)
    }
}
