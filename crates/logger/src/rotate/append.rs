//! Appends many lines at once to a rotating file, for the audit log. Unlike [`RotatingFile::write`], `append` returns
//! how many bytes it wrote before an error. So if the disk was full, the caller can write the remaining bytes later,
//! and no line is lost. `append` also notices that another program has renamed the file.

use super::{RotatingFile, compressed_name, folder_prefix_suffix, open_file, rotated_files};
use chrono::Local;
use flate2::read::GzDecoder;
use std::fs::{File, Metadata};
use std::io::{self, ErrorKind, Read as _, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

impl RotatingFile {
    /// Writes lines, and starts a new file whenever the current one is full. Returns the number of written bytes, which
    /// is less than `lines.len()` only after an error. The next call must then start with the first unwritten byte,
    /// even if that is within a line.
    ///
    /// If another program, such as `logrotate`, has renamed or removed the file, the lines are written to a new file.
    pub fn append(&mut self, lines: &[u8]) -> (usize, io::Result<()>) {
        let mut written = 0;
        let (mut check_moved, mut can_rotate) = (true, true);
        while written < lines.len() {
            // Check once per call whether the file was moved, but only between lines: the rest of an incomplete line
            // belongs in the file that has the start of the line.
            if self.ends_with_line
                && std::mem::take(&mut check_moved)
                && self.is_moved()
                && let Err(error) = self.reopen()
            {
                return (written, Err(error));
            }
            let rest = &lines[written..];
            let len = match self.fitting_len(rest) {
                // The file is full. If the rotation fails, the remaining lines are written to it anyway.
                0 if can_rotate => {
                    can_rotate = self.rotate(&Local::now().fixed_offset()).is_ok();
                    continue;
                }
                0 => rest.len(),
                len => len,
            };
            match self.file.write(&rest[..len]) {
                Ok(0) => return (written, Err(ErrorKind::WriteZero.into())),
                Ok(bytes) => {
                    written += bytes;
                    self.bytes += bytes as u64;
                    self.ends_with_line = lines[written - 1] == b'\n';
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => {
                    // The file may have been removed because the disk is full, but its space is freed only when it is
                    // closed. So reopen it even within a line. The rest of that line is then written to the new file.
                    if self.is_moved() {
                        let _ = self.reopen();
                    }
                    return (written, Err(error));
                }
            }
        }
        (written, Ok(()))
    }

    /// Returns true if the file is empty or ends with a line break. After a crash, it can end within a line. If
    /// `append` has opened a new file within a line, the result stays false until that line is complete.
    #[must_use]
    pub fn ends_with_line(&self) -> bool {
        self.ends_with_line
    }

    /// Returns the last `count` bytes of this file or, if it is empty, of the newest rotated file. A compressed file is
    /// decompressed. Returns `None` if this file is empty and there is no rotated file. Returns an empty vector if
    /// the decompression fails, for example because the compressed file is damaged.
    ///
    /// # Errors
    /// If a file cannot be opened, or an uncompressed file cannot be read.
    pub fn last_bytes(&self, count: usize) -> io::Result<Option<Vec<u8>>> {
        if self.bytes > 0 {
            return last_bytes(&self.path, count).map(Some);
        }
        let Some(newest) = rotated_files(&self.path)?.pop_last() else { return Ok(None) };
        // The compressed file can be incomplete while the original exists, so the original is read first.
        let name = newest.name.strip_suffix(".gz").unwrap_or(&newest.name);
        let original = folder_prefix_suffix(&self.path).0.join(name);
        match last_bytes(&original, count) {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                let file = File::open(compressed_name(&original))?;
                // A damaged file has no known end, and must not prevent the start of the server.
                Ok(Some(last_decompressed_bytes(file, count).unwrap_or_default()))
            }
            end => end.map(Some),
        }
    }

    /// Returns the number of bytes at the start of `lines` that belong in the current file: the whole lines that fit,
    /// or 0 if a new file is needed. The size limit never splits a line. So the rest of an incomplete line, and the
    /// first line of an empty file, belong in the current file even if they exceed the limit.
    fn fitting_len(&self, lines: &[u8]) -> usize {
        let space = usize::try_from(self.rotation.max_bytes.saturating_sub(self.bytes));
        let space = space.unwrap_or(usize::MAX);
        if self.ends_with_line && lines.len() <= space {
            return lines.len();
        }
        let is_line_end = |byte: &u8| *byte == b'\n';
        let last_end = lines.get(..space).and_then(|lines| lines.iter().rposition(is_line_end));
        match last_end {
            Some(last_end) if self.ends_with_line => last_end + 1,
            None if self.ends_with_line && self.bytes > 0 => 0,
            // The rest of an incomplete line, or a line that is longer than a file.
            _ => lines.iter().position(is_line_end).map_or(lines.len(), |end| end + 1),
        }
    }

    /// Returns true if the path does not lead to the open file any more.
    fn is_moved(&self) -> bool {
        let id = |metadata: Metadata| (metadata.dev(), metadata.ino());
        match (self.path.metadata(), self.file.metadata()) {
            (Ok(at_path), Ok(open)) => id(at_path) != id(open),
            (Err(error), _) => error.kind() == ErrorKind::NotFound,
            (_, Err(_)) => false,
        }
    }

    fn reopen(&mut self) -> io::Result<()> {
        self.file = open_file(&self.path)?;
        self.bytes = self.file.metadata()?.len();
        Ok(())
    }
}

/// Returns the last `count` bytes of a file, or all if it has fewer.
pub(super) fn last_bytes(path: &Path, count: usize) -> io::Result<Vec<u8>> {
    let mut file = File::open(path)?;
    let (len, mut end) = (file.metadata()?.len(), Vec::new());
    file.seek(SeekFrom::Start(len.saturating_sub(count as u64)))?;
    file.read_to_end(&mut end)?;
    Ok(end)
}

/// Returns the last `count` bytes of the contents of a gzip file, without keeping all contents in memory.
fn last_decompressed_bytes(file: File, count: usize) -> io::Result<Vec<u8>> {
    let (mut decoder, mut end) = (GzDecoder::new(file), Vec::new());
    while (&mut decoder).take(64 << 10).read_to_end(&mut end)? > 0 {
        end.drain(..end.len().saturating_sub(count));
    }
    Ok(end)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Rotation;
    use crate::rotate::compress;
    use std::fs::{self, OpenOptions};
    use std::path::PathBuf;
    use testkit::Rng;

    fn rotation(max_bytes: u64) -> Rotation {
        Rotation { max_bytes, ..Rotation::parse("{}").expect("the empty rotation config is valid") }
    }

    /// Returns the text of all files, oldest first.
    fn texts(path: &Path) -> Vec<String> {
        let folder = path.parent().expect("the path has a parent");
        let rotated = rotated_files(path).expect("the folder is readable").into_iter();
        let paths = rotated.map(|file| folder.join(file.name)).chain([path.to_owned()]);
        paths
            .map(|path: PathBuf| fs::read_to_string(path).expect("the log file is readable"))
            .collect()
    }

    #[test]
    fn all_lines_are_kept_in_order_and_files_contain_whole_lines() {
        let folder = tempfile::tempdir().expect("the temporary folder is created");
        for seed in 0..20 {
            let mut rng = Rng::new(seed);
            let path = folder.path().join(format!("{seed}.log"));
            let mut expected = String::new();
            let mut file = RotatingFile::open(&path, rotation(40)).expect("the file can be opened");
            for batch in 0..20 {
                let lines: String = (0..rng.below(6))
                    .map(|line| format!("{batch}.{line}{}\n", "x".repeat(rng.below(50))))
                    .collect();
                let (written, result) = file.append(lines.as_bytes());
                result.expect("the write succeeds");
                assert_eq!(written, lines.len());
                expected += &lines;
            }
            let texts = texts(&path);
            assert_eq!(texts.concat(), expected, "seed {seed}");
            for text in texts {
                let is_one_line = text.lines().count() == 1;
                assert!(text.len() <= 40 || is_one_line, "seed {seed}: {text}");
                assert!(text.ends_with('\n'), "seed {seed}: {text}");
            }
        }
    }

    #[test]
    fn an_interrupted_write_continues_within_its_line() {
        let folder = tempfile::tempdir().expect("the temporary folder is created");
        let path = folder.path().join("a.log");
        let mut file = RotatingFile::open(&path, rotation(10)).expect("the file can be opened");
        // The calls start and end within lines, as they do after a full disk has accepted only a part of a write.
        let lines = b"12345678\nabcdefgh\nz\n";
        for (from, to) in [(0, 4), (4, 12), (12, 20)] {
            assert_eq!(file.append(&lines[from..to]).0, to - from);
        }
        assert_eq!(texts(&path), ["12345678\n", "abcdefgh\n", "z\n"]);
    }

    #[test]
    fn a_full_device_reports_the_error() {
        let full = OpenOptions::new().append(true).open("/dev/full").expect("/dev/full exists");
        let folder = tempfile::tempdir().expect("the temporary folder is created");
        let mut file = RotatingFile::open(&folder.path().join("a"), rotation(9))
            .expect("the file can be opened");
        let normal = std::mem::replace(&mut file.file, full);
        // The handle no longer matches the path, so `append` would treat the file as moved, and open the path again.
        // Pretend that a line is incomplete: `append` then skips that check, and writes to `/dev/full`.
        file.ends_with_line = false;
        let (written, result) = file.append(b"a\n");
        assert_eq!(
            (written, result.map_err(|error| error.kind())),
            (0, Err(ErrorKind::StorageFull))
        );
        file.file = normal;
        assert_eq!(file.append(b"a\n").0, 2);
    }

    /// If the removed file stayed open, its space would never be freed, and the disk would stay full.
    #[test]
    fn a_removed_file_is_closed_if_its_last_line_cannot_be_completed() {
        let folder = tempfile::tempdir().expect("the temporary folder is created");
        let path = folder.path().join("a.log");
        let mut file = RotatingFile::open(&path, rotation(1000)).expect("the file can be opened");
        file.append(b"1\n2").1.expect("the write succeeds");
        // The file is opened read-only, so all writes fail, as on a full disk.
        file.file = File::open(&path).expect("the log file exists");
        assert!(file.append(b"2\n3\n").1.is_err());
        assert!(file.append(b"2\n3\n").1.is_err(), "the file is still there");
        fs::remove_file(&path).expect("the log file exists");
        // This call fails too, but it closes the removed file and creates a new one.
        assert_eq!(file.append(b"2\n3\n").0, 0);
        file.append(b"2\n3\n").1.expect("the write succeeds");
        assert_eq!(texts(&path), ["2\n3\n"]);
    }

    #[test]
    fn only_the_rest_of_an_incomplete_line_is_written_to_a_removed_file() {
        let folder = tempfile::tempdir().expect("the temporary folder is created");
        let path = folder.path().join("a.log");
        let mut file = RotatingFile::open(&path, rotation(1000)).expect("the file can be opened");
        file.append(b"1\n2").1.expect("the write succeeds");
        fs::remove_file(&path).expect("the log file exists");
        file.append(b"2\n3\n4\n").1.expect("the write succeeds");
        assert_eq!(texts(&path), ["3\n4\n"]);
    }

    #[test]
    #[allow(clippy::disallowed_methods, reason = "a test needs no durable files")]
    fn a_renamed_file_is_replaced_by_a_new_one() {
        let folder = tempfile::tempdir().expect("the temporary folder is created");
        let (path, old) = (folder.path().join("a.log"), folder.path().join("a.log.1"));
        let mut file = RotatingFile::open(&path, rotation(1000)).expect("the file can be opened");
        let write = |file: &mut RotatingFile, text: &str| {
            file.append(text.as_bytes()).1.expect("the write succeeds");
        };
        write(&mut file, "1\n");
        fs::rename(&path, &old).expect("the log file exists");
        write(&mut file, "2\n");
        fs::remove_file(&path).expect("the log file exists");
        write(&mut file, "3\n");
        let text = |path: &Path| fs::read_to_string(path).expect("the log file is readable");
        assert_eq!((&*text(&old), &*text(&path)), ("1\n", "3\n"));
    }

    #[test]
    fn last_bytes_reads_the_rotated_file_if_the_current_one_is_empty() {
        let folder = tempfile::tempdir().expect("the temporary folder is created");
        let path = folder.path().join("a.log");
        let open = || RotatingFile::open(&path, rotation(4)).expect("the file can be opened");
        let end = || open().last_bytes(2).expect("the log is readable");
        assert_eq!(end(), None);
        // The first line fills a file, so `def` is written to a new one.
        open().append(b"abc\ndef").1.expect("the write succeeds");
        assert_eq!(end().as_deref(), Some(&b"ef"[..]));
        assert!(!open().ends_with_line(), "the last line is incomplete");
        fs::write(&path, "").expect("the file is written");
        assert_eq!(end().as_deref(), Some(&b"c\n"[..]));
        assert!(open().ends_with_line());
    }

    #[test]
    fn last_bytes_reads_a_compressed_rotated_file() {
        let folder = tempfile::tempdir().expect("the temporary folder is created");
        let file = RotatingFile::open(&folder.path().join("a.log"), rotation(4))
            .expect("the file can be opened");
        let end = || file.last_bytes(5).expect("the log is readable").expect("a rotated file");
        let rotated = folder.path().join("a-2026-01-01T00-00-00.000.log");
        fs::write(&rotated, "line\n".repeat(30_000) + "stop\n").expect("the file is written");
        fs::write(compressed_name(&rotated), "half").expect("the file is written");
        assert_eq!(end(), b"stop\n", "the original is read while the compression is incomplete");
        compress(&rotated).expect("the compression succeeds");
        assert_eq!(end(), b"stop\n");
        fs::write(compressed_name(&rotated), "damaged").expect("the file is written");
        assert_eq!(end(), b"");
    }
}
