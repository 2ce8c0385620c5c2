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
    vfs::sync_file(&encoder.finish()?)
}

#[cfg(test)]
mod tests;
