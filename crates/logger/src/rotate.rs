//! Rotates log files by size, like lumberjack, the library that etcd uses for this.
//!
//! A full file is rotated: it gets a name with the time (`etcd-2026-01-02T15-04-05.000.log`), and stays in the same
//! folder. A separate thread compresses rotated files and removes surplus ones, so that logging does not wait for this
//! work. Lines are not synced to disk.
//!
//! Source: `gopkg.in/natefinch/lumberjack.v2`, by its documentation and by experiment.

mod append;

use chrono::{DateTime, FixedOffset, Local, NaiveDateTime, TimeDelta, Utc};
use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{SyncSender, sync_channel};
use vfs::{Fs as _, OsFs};

/// The size limit of a log file, and the rules for rotated files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rotation {
    /// The size in bytes up to which a file is filled. A longer line is not split, and gets a file of its own.
    pub max_bytes: u64,
    /// The days after which a rotated file is removed; 0 for never.
    pub max_age_days: u32,
    /// The number of rotated files to keep; 0 for all.
    pub max_backups: u32,
    /// Whether the names of rotated files have the local time instead of UTC.
    pub local_time: bool,
    /// Whether rotated files are compressed.
    pub compress: bool,
}

/// The default size of a file, in megabytes.
const DEFAULT_MEGABYTES: u32 = 100;

/// The format of the time in the names of rotated files.
const NAME_TIME: &str = "%Y-%m-%dT%H-%M-%S%.3f";

impl Rotation {
    /// Parses the value of etcd's flag `--log-rotation-config-json`. Missing fields have their defaults, and unknown
    /// fields are ignored.
    ///
    /// # Errors
    /// If the JSON or one of its fields is invalid. The message starts with the same words as etcd's.
    pub fn parse(json: &str) -> Result<Self, String> {
        let json: Value = serde_json::from_str(json)
            .map_err(|error| format!("improperly formatted log rotation config: {error}"))?;
        let invalid = |what: &str| format!("invalid log rotation config: {what}");
        let fields = json.as_object().ok_or_else(|| invalid("it must be a JSON object"))?;
        let number = |name| {
            let given = fields.get(name).map_or(Some(0), Value::as_u64);
            let given = given.and_then(|number| u32::try_from(number).ok());
            given.ok_or_else(|| {
                invalid(&format!("{name} must be a whole number from 0 to 4294967295"))
            })
        };
        let switch = |name| {
            let given = fields.get(name).map_or(Some(false), Value::as_bool);
            given.ok_or_else(|| invalid(&format!("{name} must be true or false")))
        };
        let megabytes = number("maxsize")?;
        let megabytes = if megabytes == 0 { DEFAULT_MEGABYTES } else { megabytes };
        Ok(Self {
            max_bytes: u64::from(megabytes) << 20,
            max_age_days: number("maxage")?,
            max_backups: number("maxbackups")?,
            local_time: switch("localtime")?,
            compress: switch("compress")?,
        })
    }
}

/// A log file that is rotated.
#[derive(Debug)]
pub struct RotatingFile {
    path: PathBuf,
    rotation: Rotation,
    file: File,
    /// The size of `file`.
    bytes: u64,
    /// Whether the file is empty or ends with a line break. Only the methods in `rotate/append.rs` use this field, for
    /// the audit log. `write`, for the server's log, neither reads nor updates it. So a file must be written either
    /// with `append` or with `write`, never with both.
    ends_with_line: bool,
    /// Wakes the thread that compresses and removes rotated files. The thread exits when this is dropped.
    cleaner: SyncSender<()>,
}

impl RotatingFile {
    /// Opens the file and appends to it, or creates it.
    ///
    /// # Errors
    /// If the file cannot be opened.
    pub fn open(path: &Path, rotation: Rotation) -> io::Result<Self> {
        let file = open_file(path)?;
        let bytes = file.metadata()?.len();
        let ends_with_line =
            bytes == 0 || append::last_bytes(path, 1).is_ok_and(|end| end == b"\n");
        // One pending request is enough, as the thread processes all files at once.
        let (cleaner, requests) = sync_channel(1);
        let (file_path, rules) = (path.to_owned(), rotation.clone());
        let clean = move || {
            while requests.recv().is_ok() {
                // Errors are ignored, and the next rotation retries.
                let _ = clean_up(&file_path, &rules, Utc::now());
            }
        };
        std::thread::Builder::new().name("log-files".to_owned()).spawn(clean)?;
        let path = path.to_owned();
        let rotating = Self { path, rotation, file, bytes, ends_with_line, cleaner };
        rotating.wake_cleaner();
        Ok(rotating)
    }

    /// Writes a line. If the line would make the file exceed its size limit, rotates the file first. If the rotation
    /// fails, writes the line to the old file and returns the error; the next call tries to rotate again.
    pub(super) fn write(&mut self, line: &[u8]) -> io::Result<()> {
        let len = line.len() as u64;
        let is_full = self.bytes > 0 && self.bytes + len > self.rotation.max_bytes;
        let rotated = if is_full { self.rotate(&Local::now().fixed_offset()) } else { Ok(()) };
        let written = self.file.write_all(line);
        self.bytes = if written.is_ok() {
            self.bytes + len
        } else {
            // A failed write can have written a part of the line.
            self.file.metadata().map_or(self.bytes, |metadata| metadata.len())
        };
        written.and(rotated)
    }

    fn rotate(&mut self, now: &DateTime<FixedOffset>) -> io::Result<()> {
        let rotated = unused_rotated_name(&self.path, *now, self.rotation.local_time);
        match OsFs.rename(&self.path, &rotated) {
            // The file was removed or renamed by another process, so there is nothing to rename.
            Err(error) if error.is_not_found() => {}
            renamed => renamed.map_err(io::Error::other)?,
        }
        self.file = open_file(&self.path)?;
        self.bytes = 0;
        self.wake_cleaner();
        Ok(())
    }

    fn wake_cleaner(&self) {
        // If the channel is full, the thread will run anyway.
        let _ = self.cleaner.try_send(());
    }
}

/// Opens the file and appends to it, or creates it with its folder.
fn open_file(path: &Path) -> io::Result<File> {
    fs::create_dir_all(folder_prefix_suffix(path).0)?;
    OpenOptions::new().append(true).create(true).mode(0o600).open(path)
}

/// Returns the folder of a log file, and the texts before and after the time in the names of its rotated files. For
/// `logs/etcd.log`, these are `logs`, `etcd-` and `.log`.
fn folder_prefix_suffix(path: &Path) -> (PathBuf, String, String) {
    let text = |part: Option<&std::ffi::OsStr>| {
        part.map(|part| part.to_string_lossy().into_owned()).unwrap_or_default()
    };
    let folder = path.parent().map(Path::to_owned).unwrap_or_default();
    let folder = if folder.as_os_str().is_empty() { ".".into() } else { folder };
    let ending = text(path.extension());
    let ending = if ending.is_empty() { ending } else { format!(".{ending}") };
    (folder, format!("{}-", text(path.file_stem())), ending)
}

/// Returns the new path for a file that is rotated at `now`. If another file was rotated in the same millisecond, the
/// name has a later time, so that no file is replaced.
fn unused_rotated_name(path: &Path, mut now: DateTime<FixedOffset>, local: bool) -> PathBuf {
    loop {
        let name = rotated_name(path, &now, local);
        if !name.exists() && !compressed_name(&name).exists() {
            return name;
        }
        now += TimeDelta::milliseconds(1);
    }
}

fn rotated_name(path: &Path, now: &DateTime<FixedOffset>, local: bool) -> PathBuf {
    let (folder, prefix, suffix) = folder_prefix_suffix(path);
    let time = if local { now.naive_local() } else { now.naive_utc() };
    folder.join(format!("{prefix}{}{suffix}", time.format(NAME_TIME)))
}

fn compressed_name(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".gz");
    name.into()
}

/// A rotated file, with the time from its name.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct RotatedFile {
    time: NaiveDateTime,
    name: String,
    is_compressed: bool,
}

/// Returns the rotated files, oldest first.
fn rotated_files(path: &Path) -> io::Result<BTreeSet<RotatedFile>> {
    let (folder, prefix, suffix) = folder_prefix_suffix(path);
    let mut found = BTreeSet::new();
    for entry in fs::read_dir(folder)? {
        let Ok(name) = entry?.file_name().into_string() else { continue };
        let without_gz = name.strip_suffix(".gz");
        let is_compressed = without_gz.is_some();
        let time = without_gz.unwrap_or(&name).strip_prefix(&prefix);
        let time = time.and_then(|time| time.strip_suffix(&suffix));
        let Some(Ok(time)) = time.map(|time| NaiveDateTime::parse_from_str(time, NAME_TIME)) else {
            continue;
        };
        found.insert(RotatedFile { time, name, is_compressed });
    }
    Ok(found)
}

/// Removes the rotated files that exceed `max_backups` or `max_age_days`. Compresses the remaining ones if `rules`
/// require it.
fn clean_up(path: &Path, rules: &Rotation, now: DateTime<Utc>) -> io::Result<()> {
    let folder = folder_prefix_suffix(path).0;
    // Compat: the time in a name is compared with UTC, even if `local_time` is set.
    let age = TimeDelta::days(rules.max_age_days.into());
    let cutoff = now.naive_utc().checked_sub_signed(age).unwrap_or(NaiveDateTime::MIN);
    let (mut surplus, mut uncompressed) = (Vec::new(), Vec::new());
    let mut times = BTreeSet::new();
    for rotated in rotated_files(path)?.into_iter().rev() {
        // If the process ended during a compression, the plain and the compressed file both exist. They have the same
        // time, so they count as one.
        times.insert(rotated.time);
        let too_many = rules.max_backups > 0 && times.len() > rules.max_backups as usize;
        let too_old = rules.max_age_days > 0 && rotated.time < cutoff;
        let file = folder.join(&rotated.name);
        if too_many || too_old {
            surplus.push(file);
        } else if rules.compress && !rotated.is_compressed {
            uncompressed.push(file);
        }
    }
    // Remove files first, to make space for the compressed ones. After an error, the other files
    // are still processed.
    let removed = surplus.iter().map(fs::remove_file);
    let compressed = uncompressed.iter().map(|file| compress(file));
    removed.chain(compressed).fold(Ok(()), Result::and)
}

/// Replaces a file by a compressed one.
fn compress(path: &Path) -> io::Result<()> {
    let compressed = compressed_name(path);
    if let Err(error) = write_compressed(path, &compressed) {
        // An incomplete file would only take space on a full disk.
        let _ = fs::remove_file(compressed);
        return Err(error);
    }
    fs::remove_file(path)
}

fn write_compressed(from: &Path, to: &Path) -> io::Result<()> {
    // An existing file at `to` can be a link, and writing through it would overwrite another file. So remove it first.
    // If the removal fails, `open` fails too, because of `create_new`.
    let _ = fs::remove_file(to);
    let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(to)?;
    let mut encoder = GzEncoder::new(file, Compression::default());
    io::copy(&mut File::open(from)?, &mut encoder)?;
    encoder.finish()?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::ffi::OsStr;
    use std::io::Read as _;
    use std::os::unix::ffi::OsStrExt as _;
    use std::time::{Duration, Instant};
    use testkit::Rng;

    fn rules() -> Rotation {
        Rotation {
            max_bytes: 10,
            max_age_days: 0,
            max_backups: 0,
            local_time: false,
            compress: false,
        }
    }

    fn names(path: &Path) -> Vec<String> {
        let rotated = rotated_files(path).expect("the folder is readable");
        rotated.into_iter().map(|file| file.name).collect()
    }

    #[test]
    fn the_rotation_config_is_parsed_and_validated() {
        let default = "{\"maxsize\": 100, \"maxage\": 0, \"maxbackups\": 0, \"localtime\": false, \
                       \"compress\": false}";
        let rotation = Rotation::parse(default).expect("etcd's default config is valid");
        assert_eq!(rotation, Rotation { max_bytes: 100 << 20, ..rules() });
        let some = Rotation::parse("{\"maxbackups\": 3, \"compress\": true, \"x\": 1}");
        let want = Rotation { max_bytes: 100 << 20, max_backups: 3, compress: true, ..rules() };
        assert_eq!(some, Ok(want));
        let error = |text: &str| Rotation::parse(text).expect_err(text);
        assert!(error("{").starts_with("improperly formatted log rotation config: "));
        for (text, reason) in [
            ("{\"maxsize\":\"1\"}", "maxsize must be a whole number from 0 to 4294967295"),
            ("{\"compress\":1}", "compress must be true or false"),
            ("[]", "it must be a JSON object"),
        ] {
            assert_eq!(error(text), format!("invalid log rotation config: {reason}"));
        }
    }

    #[test]
    fn a_full_file_is_rotated() {
        let folder = tempfile::tempdir().expect("the temporary folder is created");
        let path = folder.path().join("etcd.log");
        let mut file = RotatingFile::open(&path, rules()).expect("the file can be opened");
        for line in ["1234567\n", "ab\n", "a line of more than ten bytes\n", "c\n"] {
            file.write(line.as_bytes()).expect("the line is written");
        }
        assert_eq!(fs::read_to_string(&path).expect("the log file is readable"), "c\n");
        assert_eq!(names(&path).len(), 3, "each rotation leaves one file");
        drop(file);
        // The size of an existing file counts after a restart.
        fs::write(&path, "123456789\n").expect("the file is written");
        let mut file = RotatingFile::open(&path, rules()).expect("the file can be opened");
        file.write(b"d\n").expect("the line is written");
        assert_eq!(fs::read_to_string(&path).expect("the log file is readable"), "d\n");
    }

    #[test]
    fn lines_are_written_to_the_old_file_if_the_rotation_fails() {
        let folder = tempfile::tempdir().expect("the temporary folder is created");
        let logs = folder.path().join("logs");
        let path = logs.join("etcd.log");
        let mut file = RotatingFile::open(&path, rules()).expect("the file can be opened");
        file.write(b"12345678\n").expect("the line is written");
        // A regular file replaces the folder, so the rotation fails. The hard link keeps the open file readable.
        let kept = folder.path().join("kept");
        fs::hard_link(&path, &kept).expect("the hard link is created");
        fs::remove_dir_all(&logs).expect("the path exists");
        fs::write(&logs, "").expect("the file is written");
        file.write(b"abc\n").expect_err("the path of the log folder is a regular file");
        assert_eq!(fs::read_to_string(&kept).expect("the log file is readable"), "12345678\nabc\n");
        fs::remove_file(&logs).expect("the path exists");
        file.write(b"d\n").expect("the line is written");
        assert_eq!(fs::read_to_string(&path).expect("the log file is readable"), "d\n");
    }

    #[test]
    fn failed_writes_do_not_fill_a_file() {
        let folder = tempfile::tempdir().expect("the temporary folder is created");
        let path = folder.path().join("etcd.log");
        let mut file = RotatingFile::open(&path, rules()).expect("the file can be opened");
        file.write(b"1234\n").expect("the line is written");
        let read_only = File::open(&path).expect("the log file is readable");
        let writable = std::mem::replace(&mut file.file, read_only);
        file.write(b"lost\n").expect_err("the file is not open for writing");
        file.file = writable;
        file.write(b"5678\n").expect("the line is written");
        assert_eq!(fs::read_to_string(&path).expect("the log file is readable"), "1234\n5678\n");
    }

    #[test]
    fn a_file_contains_as_many_lines_as_fit() {
        let folder = tempfile::tempdir().expect("the temporary folder is created");
        for seed in 0..10 {
            let mut rng = Rng::new(seed);
            let path = folder.path().join(format!("{seed}.log"));
            let mut file = RotatingFile::open(&path, rules()).expect("the file can be opened");
            let mut expected = String::new();
            for nth in 0..30 {
                let line = "x".repeat(rng.below(12)) + "\n";
                if expected.len() + line.len() > 10 {
                    expected.clear();
                }
                expected += &line;
                file.write(line.as_bytes()).expect("the line is written");
                let text = fs::read_to_string(&path).expect("the log file is readable");
                assert_eq!(text, expected, "seed {seed}, line {nth}");
            }
        }
    }

    #[test]
    fn surplus_files_are_removed_at_the_start_and_after_a_rotation() {
        let folder = tempfile::tempdir().expect("the temporary folder is created");
        let path = folder.path().join("etcd.log");
        let fill = || {
            for day in 1..=5 {
                let name = format!("etcd-2026-01-0{day}T00-00-00.000.log");
                fs::write(folder.path().join(name), "full").expect("the file is written");
            }
        };
        let wait = || {
            let deadline = Instant::now() + Duration::from_secs(60);
            while names(&path).len() > 1 {
                assert!(Instant::now() < deadline, "surplus files are left: {:?}", names(&path));
                std::thread::yield_now();
            }
        };
        fill();
        let rules = Rotation { max_backups: 1, ..rules() };
        let mut file = RotatingFile::open(&path, rules).expect("the file can be opened");
        wait();
        file.write(b"12345678\n").expect("the line is written");
        fill();
        file.write(b"12345678\n").expect("the line is written");
        wait();
    }

    #[test]
    fn a_removed_file_is_created_again() {
        let folder = tempfile::tempdir().expect("the temporary folder is created");
        let path = folder.path().join("logs/etcd.log");
        let mut file = RotatingFile::open(&path, rules()).expect("the file can be opened");
        file.write(b"12345678\n").expect("the line is written");
        fs::remove_dir_all(folder.path().join("logs")).expect("the path exists");
        file.write(b"abc\n").expect("the line is written");
        assert_eq!(fs::read_to_string(&path).expect("the log file is readable"), "abc\n");
    }

    #[test]
    fn a_file_can_be_exactly_full() {
        let folder = tempfile::tempdir().expect("the temporary folder is created");
        let path = folder.path().join("etcd.log");
        let mut file = RotatingFile::open(&path, rules()).expect("the file can be opened");
        for line in ["12345\n", "abc\n", "d\n"] {
            file.write(line.as_bytes()).expect("the line is written");
        }
        let full = folder.path().join(&names(&path)[0]);
        assert_eq!(fs::read_to_string(full).expect("the log file is readable"), "12345\nabc\n");
    }

    #[test]
    fn rotated_file_names_contain_the_utc_or_local_time() {
        let now = "2026-01-02T15:04:05.678+02:00".parse().expect("the timestamp is valid");
        let name = |local| rotated_name(Path::new("logs/etcd.log"), &now, local);
        assert_eq!(name(false), Path::new("logs/etcd-2026-01-02T13-04-05.678.log"));
        assert_eq!(name(true), Path::new("logs/etcd-2026-01-02T15-04-05.678.log"));
        let bare = rotated_name(Path::new("log"), &now, false);
        assert_eq!(bare, Path::new("./log-2026-01-02T13-04-05.678"));
    }

    #[test]
    fn surplus_and_old_files_are_removed_and_the_others_are_compressed() {
        let folder = tempfile::tempdir().expect("the temporary folder is created");
        let path = folder.path().join("e.log");
        let now: DateTime<Utc> = "2026-01-10T00:00:00Z".parse().expect("the timestamp is valid");
        let fill = || {
            for day in 1..=5 {
                let name = format!("e-2026-01-0{day}T00-00-00.000.log");
                fs::write(folder.path().join(name), format!("day {day}"))
                    .expect("the file is written");
            }
            // Neither of these names is that of a rotated file. The second one is not UTF-8.
            fs::write(folder.path().join("e-other.log"), "another's").expect("the file is written");
            fs::write(folder.path().join(OsStr::from_bytes(b"e-\xff.log")), "")
                .expect("the file is written");
        };
        fill();
        clean_up(&path, &Rotation { max_age_days: 7, ..rules() }, now)
            .expect("the cleanup succeeds");
        assert_eq!(names(&path), [3, 4, 5].map(|day| format!("e-2026-01-0{day}T00-00-00.000.log")));
        fill();
        let keep_two = Rotation { max_backups: 2, compress: true, ..rules() };
        // A directory prevents the compression of the latest file.
        let latest_gz = folder.path().join("e-2026-01-05T00-00-00.000.log.gz");
        fs::create_dir(&latest_gz).expect("the directory is created");
        clean_up(&path, &keep_two, now).expect_err("a file cannot replace a directory");
        let kept = [
            "e-2026-01-04T00-00-00.000.log.gz",
            "e-2026-01-05T00-00-00.000.log",
            "e-2026-01-05T00-00-00.000.log.gz",
        ];
        assert_eq!(names(&path), kept);
        fs::remove_dir(&latest_gz).expect("the directory is empty");
        // The compression of the latest file was interrupted.
        fs::write(&latest_gz, "half").expect("the file is written");
        clean_up(&path, &keep_two, now).expect("the cleanup succeeds");
        let kept = ["e-2026-01-04T00-00-00.000.log.gz", "e-2026-01-05T00-00-00.000.log.gz"];
        assert_eq!(names(&path), kept);
        let mut text = String::new();
        let file = File::open(folder.path().join(kept[1])).expect("the file can be opened");
        flate2::read::GzDecoder::new(file)
            .read_to_string(&mut text)
            .expect("the file is valid gzip");
        assert_eq!(text, "day 5");
        assert!(folder.path().join("e-other.log").exists());
    }

    #[test]
    fn a_compressed_file_is_not_written_through_a_link() {
        let folder = tempfile::tempdir().expect("the temporary folder is created");
        let [full, other] = ["full.log", "other"].map(|name| folder.path().join(name));
        fs::write(&full, "a line").expect("the file is written");
        fs::write(&other, "unchanged").expect("the file is written");
        std::os::unix::fs::symlink(&other, compressed_name(&full)).expect("the link is created");
        compress(&full).expect("the compression succeeds");
        assert_eq!(fs::read(&other).expect("the target of the link still exists"), b"unchanged");
    }
}
