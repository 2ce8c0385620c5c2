//! A folder as the target. Unlike that of `object_store`, it also runs on the simulator's disks.

use crate::name::Root;
use crate::{Error, Result, Target};
use bytes::Bytes;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use vfs::{Fs, OpenMode};

pub(crate) const UNFINISHED_SUFFIX: &str = ".tmp";

/// A target in a file system.
#[derive(Debug)]
pub struct Folder {
    /// The file system.
    pub fs: Arc<dyn Fs>,
    /// The directory with the timelines.
    pub dir: PathBuf,
}

impl Folder {
    fn files(&self) -> vfs::Result<Vec<(String, u64)>> {
        let mut files = Vec::new();
        for folder in or_default_if_missing(self.fs.read_dir(&self.dir))? {
            if Root::parse(&folder).is_none() {
                files.extend((folder != "lost+found").then_some((folder, 0)));
                continue;
            }
            for file in or_default_if_missing(self.fs.read_dir(&self.dir.join(&folder)))? {
                let name = format!("{folder}/{file}");
                let size =
                    self.fs.open(&self.dir.join(&name), OpenMode::Read).and_then(|file| file.len());
                files.push((name, size.unwrap_or_default()));
            }
        }
        Ok(files)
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

impl Target for Folder {
    fn list(&self) -> Result<Vec<(String, u64)>> {
        self.files().map_err(Error::other)
    }

    fn get(&self, name: &str) -> Result<Bytes> {
        match self.fs.read(&self.dir.join(name)) {
            Err(error) if error.is_not_found() => Err(Error::Missing(name.to_owned())),
            Err(error) if error.is_unreadable() => {
                Err(Error::Damaged(name.to_owned(), "the disk cannot read it"))
            }
            content => content.map(Bytes::from).map_err(Error::other),
        }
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
