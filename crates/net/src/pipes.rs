//! Reads files of certificates and keys that can be pipes, as in `--key <(command)`.
//!
//! A pipe delivers its content only once, but these files are read for every handshake, and by several clients and
//! listeners of one process. So the process keeps the content of each pipe.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::Path;
use std::time::SystemTime;
use std::{fs, io};

/// The device, inode and creation time of a pipe. A path does not identify it: `/dev/fd/63` can be reused.
type PipeId = (u64, u64, Option<SystemTime>);

static CONTENTS: Mutex<BTreeMap<PipeId, Vec<u8>>> = Mutex::new(BTreeMap::new());

/// Returns the current content of a file, or the content that a pipe delivered at its first read.
pub(crate) fn read_file_or_pipe(path: &Path) -> io::Result<Vec<u8>> {
    let metadata = fs::metadata(path)?;
    if !metadata.file_type().is_fifo() {
        return fs::read(path);
    }
    let id = (metadata.dev(), metadata.ino(), metadata.created().ok());
    // The pipe is read under the lock, so that two threads do not each get a part of its content.
    let mut contents = CONTENTS.lock();
    if let Some(content) = contents.get(&id) {
        return Ok(content.clone());
    }
    let content = fs::read(path)?;
    contents.insert(id, content.clone());
    Ok(content)
}
