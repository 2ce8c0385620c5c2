//! Keeps a member from writing its backup into the empty mount point of a missing disk.
//!
//! A member records the subfolder with its cluster's timeline, and reports it to its peers. The folder counts as unavailable
//! while it has none of these subfolders. So an operator accepts an emptied folder by creating one of them, once for all
//! members. That has no lasting effect, because the members then record the subfolder of their new timeline.

use crate::name::{Kind, Name, Root};
use crate::{Error, Feed, Result, Target};
use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use vfs::{Fs, OpenMode};

/// A folder that fails all requests while it lacks the cluster's backup.
pub(super) struct GuardedFolder {
    target: Arc<dyn Target>,
    dir: PathBuf,
    feed: Arc<Feed>,
    /// Locked because the writer and its job both update the file.
    record: Mutex<FolderRecord>,
}

impl GuardedFolder {
    /// Returns `None` for a target that cannot be unmounted.
    pub(super) fn new(
        target: &Arc<dyn Target>,
        feed: &Arc<Feed>,
        record: FolderRecord,
    ) -> Option<Self> {
        Some(Self {
            dir: target.folder()?.to_owned(),
            target: Arc::clone(target),
            feed: Arc::clone(feed),
            record: Mutex::new(record),
        })
    }

    /// Fails unless the folder has the backup, or no member knows of one in it. Updates the feed's status.
    pub(super) fn check(&self) -> Result<()> {
        let own = self.record.lock().root(&self.dir)?;
        let mut roots = Vec::from_iter(own);
        {
            let mut state = self.feed.lock();
            state.recorded_root = own;
            roots.extend(state.peers.reports.iter().filter_map(|peer| Root::parse(&peer.root)));
        }

        let missing = describe_missing(&self.dir, &roots)?;
        self.feed.lock().missing_folder.clone_from(&missing);
        missing.map_or(Ok(()), |text| Err(Error::Other(text)))
    }

    /// Records that the folder has a base of this cluster. A failure stops no upload, and the next probe tries again.
    pub(super) fn remember(&self, base: Name) {
        let result = self.record.lock().set_root(&self.dir, base.run.root);
        result.unwrap_or_else(|error| self.feed.failed(&error));
    }

    fn checked(&self) -> Result<&dyn Target> {
        self.check().map(|()| &*self.target)
    }
}

impl Target for GuardedFolder {
    fn folder(&self) -> Option<&Path> {
        Some(&self.dir)
    }

    fn list(&self) -> Result<Vec<(String, u64)>> {
        self.checked()?.list()
    }

    fn list_after(&self, name: &str) -> Result<(Vec<(String, u64)>, bool)> {
        self.checked()?.list_after(name)
    }

    fn concurrency(&self) -> usize {
        self.target.concurrency()
    }

    fn get(&self, name: &str) -> Result<Bytes> {
        self.checked()?.get(name)
    }

    fn probe(&self, name: &str) -> Result<()> {
        self.checked()?.probe(name)
    }

    fn put(&self, name: &str, content: Bytes) -> Result<()> {
        self.checked()?.put(name, content)?;
        if let Some(base) = Name::parse(name).filter(|name| name.kind == Kind::LastBasePiece) {
            self.remember(base);
        }
        Ok(())
    }

    fn delete(&self, name: &str) -> Result<()> {
        self.checked()?.delete(name)
    }
}

/// The file in which a member records the folders that have had its backup.
pub struct FolderRecord {
    /// The disk with the file.
    pub fs: Arc<dyn Fs>,
    /// The path of the file, which need not exist.
    pub path: PathBuf,
}

/// The content of a [`FolderRecord`].
#[derive(Message)]
struct Folders {
    /// The subfolder of the cluster's timeline, by the path of the folder. Earlier targets stay, because a member can
    /// return to one.
    #[prost(btree_map = "string, string", tag = "1")]
    roots: BTreeMap<String, String>,
}

impl FolderRecord {
    /// Returns the cause and the remedy if `target` is a folder that has lost the recorded backup.
    pub fn missing_backup(&self, target: &dyn Target) -> Result<Option<String>> {
        let Some(dir) = target.folder() else { return Ok(None) };
        describe_missing(dir, self.root(dir)?.as_slice())
    }

    fn root(&self, dir: &Path) -> Result<Option<Root>> {
        Ok(self.read()?.roots.get(&key(dir)).and_then(|root| Root::parse(root)))
    }

    fn read(&self) -> Result<Folders> {
        let folders = match self.fs.read(&self.path) {
            Ok(bytes) => Folders::decode(&bytes[..]).map_err(|error| go::error_text(&error)),
            Err(error) if error.is_not_found() => Ok(Folders::default()),
            Err(error) => Err(go::io_error_text(&error.source)),
        };
        folders.map_err(|cause| {
            Error::Other(format!(
                "cannot read {}: {cause}. Check that the disk of --backup-to is mounted, and delete this file",
                self.path.display()
            ))
        })
    }

    fn set_root(&self, dir: &Path, root: Root) -> Result<()> {
        let mut folders = self.read()?;
        let root = root.to_string();
        if folders.roots.insert(key(dir), root.clone()) == Some(root) {
            return Ok(());
        }

        let temporary = self.path.with_added_extension("tmp");
        let write = || {
            let file = self.fs.open(&temporary, OpenMode::Truncate)?;
            file.write_at(&folders.encode_to_vec(), 0)?;
            file.sync_data()?;
            self.fs.rename(&temporary, &self.path)
        };
        write().map_err(Error::other)
    }
}

/// Removes redundant slashes. A relative path stays relative, so that another working directory is noticed too.
fn key(dir: &Path) -> String {
    PathBuf::from_iter(dir.components()).to_string_lossy().into_owned()
}

/// Returns the cause and the remedy if there are `roots`, and `dir` has none of them.
fn describe_missing(dir: &Path, roots: &[Root]) -> Result<Option<String>> {
    let Some(first) = roots.first() else { return Ok(None) };
    for root in roots {
        if vfs::OsFs.exists(&dir.join(root.to_string())).map_err(Error::other)? {
            return Ok(None);
        }
    }

    let dir = std::path::absolute(dir).map_err(Error::other)?;
    let subfolder = go::shell_word(&dir.join(first.to_string()).to_string_lossy());
    Ok(Some(format!(
        "the folder {} lacks the backup that this cluster has written to it, so this member uploads nothing: mount the disk \
         that all members share. If the folder was emptied on purpose, run `mkdir -p {subfolder}` as the member's user",
        dir.display()
    )))
}
