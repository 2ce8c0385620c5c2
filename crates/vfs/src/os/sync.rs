//! Syncs of the standard library's files.
//!
//! On macOS, the standard library calls `F_FULLFSYNC`, because `fsync` leaves data in the disk's cache there. Some file
//! systems, such as SMB, do not support that call. Like Go, Quorate then calls `fsync`.

use nix::libc;
use std::fs::File;
use std::io;

/// Makes the content and the metadata of a file or directory durable. Use it instead of [`File::sync_all`].
///
/// # Errors
///
/// Fails if the sync fails. The written data may then be lost.
pub fn sync_file(file: &File) -> io::Result<()> {
    with_fallback(file, file.sync_all(), cfg!(target_os = "macos"))
}

pub(super) fn sync_data(file: &File) -> io::Result<()> {
    with_fallback(file, file.sync_data(), cfg!(target_os = "macos"))
}

/// Repeats no other failed sync, because a second one can succeed although the data is lost.
fn with_fallback(file: &File, result: io::Result<()>, was_full_sync: bool) -> io::Result<()> {
    match result {
        Err(error) if was_full_sync && error.raw_os_error() == Some(libc::ENOTSUP) => {
            Ok(nix::unistd::fsync(file)?)
        }
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unsupported_full_sync_is_replaced() {
        let file = tempfile::tempfile().unwrap();
        let failure = |code| Err(io::Error::from_raw_os_error(code));
        assert!(with_fallback(&file, failure(libc::ENOTSUP), true).is_ok());
        assert!(with_fallback(&file, failure(libc::ENOTSUP), false).is_err());
        assert!(with_fallback(&file, failure(libc::EIO), true).is_err());
    }
}
