//! Recognizes an open file that was deleted.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::MetadataExt as _;

pub(super) fn is_unlinked(file: &File) -> io::Result<bool> {
    let links = file.metadata()?.nlink();
    if !cfg!(target_os = "linux") {
        return Ok(links == 0);
    }
    // Some file systems always report zero links, so the path must confirm it.
    let path = fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd()))?;
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    // NFS and FUSE keep a deleted file under such a name until it is closed.
    let is_hidden = [".nfs", ".fuse_hidden"].iter().any(|prefix| name.starts_with(prefix));
    Ok((links == 0 && name.ends_with(" (deleted)")) || (links <= 1 && is_hidden))
}

#[cfg(test)]
mod tests {
    use crate::{Fs as _, OpenMode, OsFs};

    #[test]
    fn a_file_with_any_name_is_not_unlinked() {
        let folder = tempfile::tempdir().unwrap();
        let [first, renamed, link] =
            ["first", "b (deleted)", "link"].map(|name| folder.path().join(name));
        let file = OsFs.open(&first, OpenMode::Create).unwrap();
        OsFs.rename(&first, &renamed).unwrap();
        assert!(!file.is_unlinked());
        std::fs::hard_link(&renamed, &link).unwrap();
        OsFs.remove(&renamed).unwrap();
        assert!(!file.is_unlinked());
        OsFs.remove(&link).unwrap();
        let next = OsFs.open(&first, OpenMode::Create).unwrap();
        assert!(file.is_unlinked() && !next.is_unlinked());
        OsFs.rename(&first, &folder.path().join(".nfs0012")).unwrap();
        assert_eq!(next.is_unlinked(), cfg!(target_os = "linux"));
    }
}
