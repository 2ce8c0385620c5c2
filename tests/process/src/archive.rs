//! Unpacks committed test data. `tar` would need the program `xz`, which small systems lack.

use std::fs::File;
use std::io::BufReader;
use std::path::Path;

/// Unpacks a `.tar.xz` file into `folder`.
///
/// # Panics
/// If the file cannot be read, or its content cannot be written.
pub fn unpack_archive(archive: &Path, folder: &Path) {
    let unpacked = File::open(archive).and_then(|file| {
        tar::Archive::new(lzma_rust2::XzReader::new(BufReader::new(file), true)).unpack(folder)
    });
    unpacked.unwrap_or_else(|error| panic!("{}: {error}", archive.display()));
}
