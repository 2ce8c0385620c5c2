//! [`OverlayFs`], a view of another file system that keeps all changes in memory.
//!
//! Offline commands, such as an export or a dump of the log, open a member's files through this view. They run the same
//! code as the member, including repairs, but do not change the files. Locking a file that is open for writing locks
//! the real file, so a running member is detected. The view needs as much memory as the pages that were changed.
//!
//! The view cannot rename directories, and does not support files that other processes change at the same time.

use crate::{Error, File, Fs, OpenMode, Operation, Result};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A view of another file system that keeps all changes in memory.
#[derive(Clone, Debug)]
pub struct OverlayFs {
    /// The underlying file system, which is never changed.
    base: Arc<dyn Fs>,
    /// Files and directories that were changed or opened through the view. All others are those of `base`.
    nodes: Arc<Mutex<BTreeMap<PathBuf, Node>>>,
}

#[derive(Clone, Debug)]
enum Node {
    /// The file or directory was removed.
    Removed,
    /// A directory that does not exist in the base, or was removed from it and created again.
    Dir,
    File(Arc<Content>),
}

/// Size of a page in bytes. The first change of a page copies the whole page from the base into memory.
const PAGE_BYTES: u64 = 4096;

impl OverlayFs {
    /// Creates a view of `base` without changes.
    #[must_use]
    pub fn new(base: Arc<dyn Fs>) -> Self {
        Self { base, nodes: Arc::default() }
    }

    fn nodes(&self) -> MutexGuard<'_, BTreeMap<PathBuf, Node>> {
        self.nodes.lock()
    }

    /// Returns the node of `path`, or `None` if the view has none, so that the caller must look in the base.
    fn find(nodes: &BTreeMap<PathBuf, Node>, path: &Path) -> Option<Node> {
        if let Some(node) = nodes.get(path) {
            return Some(node.clone());
        }
        // If the view has an entry for a parent directory, that directory was removed from the base
        // or does not exist there. So entries of the base below it are not visible.
        let ancestor = path.ancestors().skip(1).find_map(|dir| nodes.get(dir));
        ancestor.map(|_| Node::Removed)
    }

    fn exists_in(&self, nodes: &BTreeMap<PathBuf, Node>, path: &Path) -> Result<bool> {
        let node = Self::find(nodes, path);
        node.map_or_else(|| self.base.exists(path), |node| Ok(!matches!(node, Node::Removed)))
    }

    /// Returns an error if the directory for a new entry at `path` does not exist.
    fn check_parent(
        &self,
        nodes: &BTreeMap<PathBuf, Node>,
        operation: Operation,
        path: &Path,
    ) -> Result<()> {
        // The parent of a bare file name is empty, and means the current directory.
        match path.parent().filter(|dir| !dir.as_os_str().is_empty()) {
            Some(dir) if !self.exists_in(nodes, dir)? => {
                Err(failed(operation, path, io::ErrorKind::NotFound))
            }
            _ => Ok(()),
        }
    }

    /// Returns the content of the file at `path`, or `None` if there is no such file. A file of the base is added to
    /// `nodes` on first use, so that all its handles share the written pages.
    fn content(
        &self,
        nodes: &mut BTreeMap<PathBuf, Node>,
        path: &Path,
    ) -> Result<Option<Arc<Content>>> {
        match Self::find(nodes, path) {
            Some(Node::File(content)) => return Ok(Some(content)),
            Some(Node::Removed) => return Ok(None),
            Some(Node::Dir) => {
                return Err(failed(Operation::Open, path, io::ErrorKind::IsADirectory));
            }
            None => {}
        }
        let base = match self.base.open(path, OpenMode::Read) {
            Ok(base) => base,
            Err(error) if error.is_not_found() => return Ok(None),
            Err(error) => return Err(error),
        };
        let len = base.len()?;
        let state = State { len, base_len: len, pages: BTreeMap::new() };
        let content = Arc::new(Content { base: Some(base), state: Mutex::new(state) });
        nodes.insert(path.to_owned(), Node::File(Arc::clone(&content)));
        Ok(Some(content))
    }
}

impl Fs for OverlayFs {
    fn open(&self, path: &Path, mode: OpenMode) -> Result<Box<dyn File>> {
        let mut nodes = self.nodes();
        let found = self.content(&mut nodes, path)?;
        let content = match (found, mode) {
            (Some(_), OpenMode::CreateNew) => {
                return Err(failed(Operation::Open, path, io::ErrorKind::AlreadyExists));
            }
            (Some(content), _) => content,
            (None, OpenMode::Read | OpenMode::Write) => {
                return Err(failed(Operation::Open, path, io::ErrorKind::NotFound));
            }
            (None, _) => {
                self.check_parent(&nodes, Operation::Open, path)?;
                let content = Arc::<Content>::default();
                nodes.insert(path.to_owned(), Node::File(Arc::clone(&content)));
                content
            }
        };
        drop(nodes);
        if mode == OpenMode::Truncate {
            content.set_len(0);
        }
        // Open the real file too, so that it can be locked. Locking requires a writable handle.
        let lock = match (&content.base, mode) {
            (None, _) | (_, OpenMode::Read) => None,
            (Some(_), _) => match self.base.open(path, OpenMode::Write) {
                Ok(file) => Some(file),
                // The file has this name only in the view, or it is on a read-only file system,
                // where no member can run.
                Err(error) if error.is_not_found() || is_read_only(&error) => None,
                Err(error) => return Err(error),
            },
        };
        Ok(Box::new(Handle { content, lock }))
    }

    fn create_dir_all(&self, path: &Path) -> Result<()> {
        let mut nodes = self.nodes();
        for dir in path.ancestors().filter(|dir| !dir.as_os_str().is_empty()) {
            if !self.exists_in(&nodes, dir)? {
                nodes.insert(dir.to_owned(), Node::Dir);
            }
        }
        Ok(())
    }

    fn read_dir(&self, path: &Path) -> Result<Vec<String>> {
        let nodes = self.nodes();
        let mut names = match Self::find(&nodes, path) {
            None => self.base.read_dir(path)?,
            Some(Node::Dir) => Vec::new(),
            Some(Node::Removed) => {
                return Err(failed(Operation::ReadDir, path, io::ErrorKind::NotFound));
            }
            Some(Node::File(_)) => {
                return Err(failed(Operation::ReadDir, path, io::ErrorKind::NotADirectory));
            }
        };
        for (child, node) in nodes.iter().filter(|(child, _)| child.parent() == Some(path)) {
            let Some(name) = child.file_name().and_then(|name| name.to_str()) else { continue };
            names.retain(|other| other != name);
            if !matches!(node, Node::Removed) {
                names.push(name.to_owned());
            }
        }
        names.sort_unstable();
        Ok(names)
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<()> {
        let mut nodes = self.nodes();
        let content = self.content(&mut nodes, from)?;
        let content =
            content.ok_or_else(|| failed(Operation::Rename, from, io::ErrorKind::NotFound))?;
        self.check_parent(&nodes, Operation::Rename, to)?;
        nodes.insert(from.to_owned(), Node::Removed);
        nodes.insert(to.to_owned(), Node::File(content));
        Ok(())
    }

    fn remove(&self, path: &Path) -> Result<()> {
        let mut nodes = self.nodes();
        if self.content(&mut nodes, path)?.is_none() {
            return Err(failed(Operation::Remove, path, io::ErrorKind::NotFound));
        }
        nodes.insert(path.to_owned(), Node::Removed);
        Ok(())
    }

    fn remove_dir_all(&self, path: &Path) -> Result<()> {
        if !self.exists(path)? {
            return Err(failed(Operation::Remove, path, io::ErrorKind::NotFound));
        }
        let mut nodes = self.nodes();
        nodes.retain(|other, _| !other.starts_with(path));
        nodes.insert(path.to_owned(), Node::Removed);
        Ok(())
    }

    fn sync_dir(&self, _: &Path) -> Result<()> {
        Ok(())
    }

    fn exists(&self, path: &Path) -> Result<bool> {
        self.exists_in(&self.nodes(), path)
    }
}

fn failed(operation: Operation, path: &Path, kind: io::ErrorKind) -> Error {
    Error::new(operation, path, kind.into())
}

fn is_read_only(error: &Error) -> bool {
    error.source.kind() == io::ErrorKind::ReadOnlyFilesystem
}

/// The content of a file, shared by all its handles.
#[derive(Debug, Default)]
struct Content {
    /// The file in the base, open for reading, or `None` if the file was created in the view.
    base: Option<Box<dyn File>>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// Length of the file in the view, in bytes.
    len: u64,
    /// Length of the prefix of the base's file that is visible in the view. A truncation shortens it. The bytes after
    /// this prefix are zeros, unless they are in `pages`.
    base_len: u64,
    /// The content of the pages that were written, by their number.
    pages: BTreeMap<u64, Vec<u8>>,
}

impl Content {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Fills `buffer` from the base at `offset`, and with zeros from `base_len` on. Ignores the written pages.
    fn read_base(&self, base_len: u64, buffer: &mut [u8], offset: u64) -> Result<()> {
        buffer.fill(0);
        let count = to_usize(base_len.saturating_sub(offset), buffer.len());
        if let Some(base) = self.base.as_ref().filter(|_| count > 0) {
            base.read_at(&mut buffer[..count], offset)?;
        }
        Ok(())
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> Result<usize> {
        let state = self.state();
        let count = to_usize(state.len.saturating_sub(offset), buffer.len());
        let buffer = &mut buffer[..count];
        self.read_base(state.base_len, buffer, offset)?;
        let end = offset + count as u64;
        for (number, page) in state.pages.range(offset / PAGE_BYTES..end.div_ceil(PAGE_BYTES)) {
            let page_start = number * PAGE_BYTES;
            let (from, to) = (offset.max(page_start), end.min(page_start + PAGE_BYTES));
            // Converts the file offsets `from..to` to indexes in a slice that starts at the file offset `begin`.
            let slice_range =
                |begin: u64| to_usize(from - begin, usize::MAX)..to_usize(to - begin, usize::MAX);
            buffer[slice_range(offset)].copy_from_slice(&page[slice_range(page_start)]);
        }
        Ok(count)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> Result<()> {
        // Like the real file system, do not extend the file if there are no bytes.
        if bytes.is_empty() {
            return Ok(());
        }
        let mut state = self.state();
        let (base_len, end) = (state.base_len, offset + bytes.len() as u64);
        for number in offset / PAGE_BYTES..end.div_ceil(PAGE_BYTES) {
            let page_start = number * PAGE_BYTES;
            let (from, to) = (offset.max(page_start), end.min(page_start + PAGE_BYTES));
            let slice_range =
                |begin: u64| to_usize(from - begin, usize::MAX)..to_usize(to - begin, usize::MAX);
            let page = match state.pages.entry(number) {
                Entry::Occupied(page) => page.into_mut(),
                Entry::Vacant(entry) => {
                    let mut page = vec![0; to_usize(PAGE_BYTES, usize::MAX)];
                    self.read_base(base_len, &mut page, page_start)?;
                    // Opening a log or a store writes up to a whole segment again, with the same bytes.
                    if page[slice_range(page_start)] == bytes[slice_range(offset)] {
                        continue;
                    }
                    entry.insert(page)
                }
            };
            page[slice_range(page_start)].copy_from_slice(&bytes[slice_range(offset)]);
        }
        state.len = state.len.max(end);
        Ok(())
    }

    fn set_len(&self, len: u64) {
        let mut state = self.state();
        (state.len, state.base_len) = (len, state.base_len.min(len));
        state.pages.retain(|number, _| *number < len.div_ceil(PAGE_BYTES));
        if let Some(page) = state.pages.get_mut(&(len / PAGE_BYTES)) {
            page[to_usize(len % PAGE_BYTES, usize::MAX)..].fill(0);
        }
    }
}

/// Converts `count` to a `usize`. Returns `max` if `count` is larger.
fn to_usize(count: u64, max: usize) -> usize {
    usize::try_from(count).map_or(max, |count| count.min(max))
}

#[derive(Debug)]
struct Handle {
    content: Arc<Content>,
    /// The file in the base, open for writing so that it can be locked. It is never written. `None` if the handle is
    /// read-only, or if the base has no such file or is read-only; `try_lock` then always succeeds.
    lock: Option<Box<dyn File>>,
}

impl File for Handle {
    fn len(&self) -> Result<u64> {
        Ok(self.content.state().len)
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> Result<usize> {
        self.content.read_at(buffer, offset)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> Result<()> {
        self.content.write_at(bytes, offset)
    }

    fn set_len(&self, len: u64) -> Result<()> {
        self.content.set_len(len);
        Ok(())
    }

    fn allocate(&self, len: u64) -> Result<()> {
        let mut state = self.content.state();
        state.len = state.len.max(len);
        Ok(())
    }

    fn sync_data(&self) -> Result<()> {
        Ok(())
    }

    fn sync_all(&self) -> Result<()> {
        Ok(())
    }

    fn try_lock(&self) -> Result<()> {
        self.lock.as_ref().map_or(Ok(()), |file| file.try_lock())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MemFs;
    use std::os::unix::ffi::OsStrExt;

    /// Returns a base with the file `/d/f` (10,000 bytes with the value 7), and a view of it.
    fn base_and_overlay() -> (Arc<MemFs>, OverlayFs) {
        let base = Arc::new(MemFs::new());
        base.create_dir_all(Path::new("/d")).unwrap();
        let file = base.open(Path::new("/d/f"), OpenMode::CreateNew).unwrap();
        file.write_at(&[7; 10_000], 0).unwrap();
        let overlay = OverlayFs::new(Arc::clone(&base) as Arc<dyn Fs>);
        (base, overlay)
    }

    #[test]
    fn written_data_does_not_affect_the_base() {
        let (base, overlay) = base_and_overlay();
        let path = Path::new("/d/f");
        let file = overlay.open(path, OpenMode::Write).unwrap();
        file.write_at(&[1; 5000], 4000).unwrap();
        file.write_at(&[2; 10], 20_000).unwrap();
        let mut want = vec![7; 10_000];
        want[4000..9000].fill(1);
        want.resize(20_000, 0);
        want.extend([2; 10]);
        assert_eq!(overlay.read(path).unwrap(), want);
        file.set_len(4100).unwrap();
        file.allocate(12_000).unwrap();
        want.truncate(4100);
        want.resize(12_000, 0);
        assert_eq!(overlay.read(path).unwrap(), want);
        assert_eq!(base.read(path).unwrap(), [7; 10_000]);
    }

    #[test]
    fn unchanged_pages_take_no_memory() {
        let (_, overlay) = base_and_overlay();
        let path = Path::new("/d/f");
        let file = overlay.open(path, OpenMode::Write).unwrap();
        file.write_at(&[7; 10_000], 0).unwrap();
        file.write_at(&[1], 5000).unwrap();
        let content = overlay.content(&mut overlay.nodes(), path).unwrap().unwrap();
        assert_eq!(Vec::from_iter(content.state().pages.keys().copied()), [1]);
    }

    #[test]
    fn changed_names_do_not_affect_the_base() {
        let (base, overlay) = base_and_overlay();
        let names = |fs: &dyn Fs, dir: &str| fs.read_dir(Path::new(dir)).unwrap();
        overlay.rename(Path::new("/d/f"), Path::new("/d/g")).unwrap();
        overlay.open(Path::new("/d/new"), OpenMode::CreateNew).unwrap();
        assert_eq!(names(&overlay, "/d"), ["g", "new"]);
        assert_eq!(overlay.read(Path::new("/d/g")).unwrap(), [7; 10_000]);
        assert!(overlay.open(Path::new("/d/f"), OpenMode::Write).unwrap_err().is_not_found());
        overlay.remove(Path::new("/d/g")).unwrap();
        overlay.remove(Path::new("/d/g")).unwrap_err();
        overlay.remove_dir_all(Path::new("/d")).unwrap();
        assert!(!overlay.exists(Path::new("/d/f")).unwrap());
        let missing = overlay.open(Path::new("/d/f"), OpenMode::Create).unwrap_err();
        assert!(missing.is_not_found(), "the directory was removed");
        overlay.create_dir_all(Path::new("/d/e")).unwrap();
        assert_eq!(names(&overlay, "/d"), ["e"]);
        assert_eq!(names(&*base, "/d"), ["f"]);
    }

    #[test]
    fn files_are_not_directories() {
        let (_, overlay) = base_and_overlay();
        let dir = Path::new("/new");
        overlay.create_dir_all(dir).unwrap();
        overlay.open(&dir.join("f"), OpenMode::CreateNew).unwrap();
        // One of these directories is in the base, and the other one only in the view.
        for dir in ["/d", "/new"] {
            let error = overlay.open(Path::new(dir), OpenMode::Write).unwrap_err();
            assert_eq!(error.source.kind(), io::ErrorKind::IsADirectory);
        }
        let error = overlay.read_dir(&dir.join("f")).unwrap_err();
        assert_eq!(error.source.kind(), io::ErrorKind::NotADirectory);
        let other = dir.join(std::ffi::OsStr::from_bytes(b"\xff"));
        overlay.open(&other, OpenMode::CreateNew).unwrap();
        overlay.sync_dir(dir).unwrap();
        assert_eq!(overlay.read_dir(dir).unwrap(), ["f"], "names that are not UTF-8 are skipped");
    }

    #[test]
    fn locks_of_the_base_are_respected() {
        let (base, overlay) = base_and_overlay();
        let path = Path::new("/d/f");
        let owner = base.open(path, OpenMode::Write).unwrap();
        owner.try_lock().unwrap();
        let other = overlay.open(path, OpenMode::Write).unwrap();
        assert!(other.try_lock().unwrap_err().is_locked());
        drop(owner);
        other.try_lock().unwrap();
        assert!(base.open(path, OpenMode::Write).unwrap().try_lock().unwrap_err().is_locked());
    }

    #[test]
    fn a_lock_is_released_with_its_handle() {
        let (base, overlay) = base_and_overlay();
        let path = Path::new("/d/f");
        let file = overlay.open(path, OpenMode::Write).unwrap();
        file.write_at(b"x", 0).unwrap();
        file.try_lock().unwrap();
        let other = overlay.open(path, OpenMode::Write).unwrap();
        assert!(other.try_lock().unwrap_err().is_locked());
        drop(file);
        other.try_lock().unwrap();
        drop(other);
        base.open(path, OpenMode::Write).unwrap().try_lock().unwrap();
    }

    #[test]
    fn an_overlay_works_on_a_read_only_file_system_but_reports_denied_permissions() {
        /// A file system on which opening a file for writing fails with the error kind in the second field.
        #[derive(Debug)]
        struct ReadOnly(Arc<MemFs>, io::ErrorKind);
        impl Fs for ReadOnly {
            fn open(&self, path: &Path, mode: OpenMode) -> Result<Box<dyn File>> {
                match mode {
                    OpenMode::Read => self.0.open(path, mode),
                    _ => Err(failed(Operation::Open, path, self.1)),
                }
            }
            fn create_dir_all(&self, _: &Path) -> Result<()> {
                unreachable!("an overlay never modifies its base")
            }
            fn read_dir(&self, path: &Path) -> Result<Vec<String>> {
                self.0.read_dir(path)
            }
            fn rename(&self, _: &Path, _: &Path) -> Result<()> {
                unreachable!("an overlay never modifies its base")
            }
            fn remove(&self, _: &Path) -> Result<()> {
                unreachable!("an overlay never modifies its base")
            }
            fn remove_dir_all(&self, _: &Path) -> Result<()> {
                unreachable!("an overlay never modifies its base")
            }
            fn sync_dir(&self, _: &Path) -> Result<()> {
                unreachable!("an overlay never modifies its base")
            }
            fn exists(&self, path: &Path) -> Result<bool> {
                self.0.exists(path)
            }
        }
        let (base, _) = base_and_overlay();
        let path = Path::new("/d/f");
        // Missing write permission must be an error: the file cannot be locked, so a running member would go unnoticed.
        let denied = ReadOnly(Arc::clone(&base), io::ErrorKind::PermissionDenied);
        let error = OverlayFs::new(Arc::new(denied)).open(path, OpenMode::Write).unwrap_err();
        assert_eq!(error.source.kind(), io::ErrorKind::PermissionDenied);
        let overlay = OverlayFs::new(Arc::new(ReadOnly(base, io::ErrorKind::ReadOnlyFilesystem)));
        let file = overlay.open(path, OpenMode::Write).unwrap();
        file.try_lock().unwrap();
        file.write_at(b"x", 0).unwrap();
        assert_eq!(overlay.read(path).unwrap()[..2], [b'x', 7]);
        overlay.rename(path, Path::new("/d/g")).unwrap();
        overlay.create_dir_all(Path::new("/new")).unwrap();
        overlay.remove_dir_all(Path::new("/d")).unwrap();
        assert!(!overlay.exists(Path::new("/d/g")).unwrap());
    }
}
