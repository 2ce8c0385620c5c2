//! Recognizes files that cannot be a database, such as a compressed backup. The error can then tell the user what the
//! file is, and what to do.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::Path;

/// Formats of compressed files and archives: offset and bytes of the signature, description, unpack command.
const PACKED_FORMATS: [(usize, &[u8], &str, &str); 8] = [
    (0, b"\x1f\x8b", "compressed with gzip", "gunzip"),
    (0, b"\xfd7zXZ\0", "compressed with xz", "xz -d"),
    (0, b"\x28\xb5\x2f\xfd", "compressed with zstd", "zstd -d"),
    (0, b"BZh", "compressed with bzip2", "bunzip2"),
    (0, b"\x04\x22\x4d\x18", "compressed with lz4", "lz4 -d"),
    (0, b"PK\x03\x04", "a zip archive", "unzip"),
    (0, b"7z\xbc\xaf\x27\x1c", "a 7z archive", "7z x"),
    (257, b"ustar", "a tar archive", "tar -xf"),
];

/// Number of bytes to read, enough to recognise every format.
const HEAD_BYTES: u64 = 512;

/// Returns a message for the user, with the cause and what to do, if the file is obviously not a database. `None` does
/// not mean that the file is valid: only its type, its length and its first bytes are checked.
///
/// # Errors
/// The error of the operating system.
pub fn not_a_database(path: &Path) -> io::Result<Option<String>> {
    let metadata = fs::metadata(path)?;
    let unusable = |what: &str| Ok(Some(format!("{} is {what}", path.display())));
    if metadata.is_dir() {
        return unusable("a directory: specify the snapshot file");
    }
    if !metadata.is_file() {
        // Opening a pipe would wait for a writer.
        return unusable("a pipe or a device: save the data in a file first");
    }
    if metadata.len() == 0 {
        return unusable("empty: saving or copying it has failed; use another copy");
    }
    let mut head = Vec::new();
    File::open(path)?.take(HEAD_BYTES).read_to_end(&mut head)?;
    for (at, magic, what, command) in PACKED_FORMATS {
        if head.get(at..).is_some_and(|rest| rest.starts_with(magic)) {
            return unusable(&format!("{what}: unpack it first, with `{command}`"));
        }
    }
    if head.iter().all(|byte| matches!(byte, b'\t' | b'\n' | b'\r' | b' '..=b'~')) {
        return unusable(
            "a text file, such as the error message of a failed download: use another copy",
        );
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_non_database_files_are_rejected_with_their_kind() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = dir.path().join("backup.db");
        let check = |content: &[u8]| {
            fs::write(&path, content).expect("the directory is writable");
            not_a_database(&path).expect("the file is readable")
        };
        let mut tar = vec![0; 600];
        tar[257..262].copy_from_slice(b"ustar");
        for (content, text) in [
            (&b""[..], "empty"),
            (b"\x1f\x8b\x08\0\0", "gunzip"),
            (b"<?xml version=\"1.0\"?>\n<Error/>", "text"),
            (&tar, "tar -xf"),
        ] {
            let reason = check(content).expect("the file is not a database");
            assert!(reason.contains(text) && reason.contains("backup.db"), "{reason}");
        }
        assert_eq!(check(&[0; 600]), None);
        let of_directory = not_a_database(dir.path())
            .expect("the path exists")
            .expect("a directory is not a database");
        assert!(of_directory.contains("a directory"), "{of_directory}");
        let of_device = not_a_database(Path::new("/dev/null")).expect("the path exists");
        let of_device = of_device.expect("a device is not a database");
        assert!(of_device.contains("/dev/null is a pipe or a device"), "{of_device}");
        assert!(not_a_database(&dir.path().join("missing")).is_err());
    }
}
