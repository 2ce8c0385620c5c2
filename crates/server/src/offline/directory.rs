//! Writes a new data directory in etcd's format.
//!
//! ```text
//! <data-dir>/member.partial/    all files, until they are complete and synced
//! <data-dir>/member/snap/db     the database
//! <data-dir>/member/snap/*.snap the list of members, which etcd 3.6 and earlier read from this file
//! <data-dir>/member/wal/        the log: a snapshot's record, the hard state, entries; can be in another directory
//! ```
//! Invariant: `member` is either complete or absent.

use super::unfinished::Unfinished;
use super::{Progress, ProgressCallback};
use crate::data_dir::layout::{INITIAL_SNAPSHOT, Layout, PARTIAL};
use crate::data_dir::new_path::check_new_path;
use crate::data_dir::{log_failed_cleanup, remove_dir};
use crate::error::Fatal;
use bolt::{ItemCallback, PageBytes, Source};
use raftpb::{Entry, HardState, Snapshot};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use vfs::{File, Fs, OpenMode, OsFs};
use wal::Wal;
use wal::snap::Snapshotter;

/// The directories and the log content of a new member.
pub(super) struct NewMember<'a> {
    pub data_dir: &'a Path,
    /// The directory of the log; `None` for `member/wal` in `data_dir`.
    pub wal_dir: Option<&'a Path>,
    /// The encoded ids of the member and the cluster, with which each segment of the log starts.
    pub metadata: &'a [u8],
    /// The snapshot with which the log starts. Its index must be the applied index of the database.
    pub snapshot: Snapshot,
    pub hard_state: HardState,
    /// The entries after the snapshot.
    pub entries: &'a [Entry],
}

type WriteData<'a> = dyn FnMut(&Path) -> Result<(), Fatal> + 'a;

/// Number of bytes of bbolt's meta data, at the start of each of the first two pages of a database.
const META_BYTES: usize = 80;

/// A directory that an otherwise empty file system can contain, so it does not count as content.
const LOST_AND_FOUND: &str = "lost+found";

/// Maximum number of names in the error about a directory that is not empty.
const LISTED_NAMES_MAX: usize = 10;

limits::limit! {
    /// Bytes that are written to a new database between two syncs. One sync at the end would take long without a sign
    /// of progress.
    const DATABASE_SYNC_BYTES: u64 = 32 << 20, random_min 1;
    /// Bytes that are read or written between two reports of the progress.
    const PROGRESS_REPORT_BYTES: u64 = 4 << 20, random_min 1;
}

impl NewMember<'_> {
    /// Writes the data directory. `bytes` is the approximate size of `database`, and is used only to report progress.
    ///
    /// # Errors
    /// [`Fatal::Refused`] if the directory contains files; errors of the source and of the disk. The written files are
    /// then removed.
    pub(super) fn write(
        &self,
        database: &mut impl Source,
        bytes: u64,
        report_progress: &mut ProgressCallback<'_>,
    ) -> Result<(), Fatal> {
        self.write_on(Arc::new(OsFs), wal::Options::default(), database, bytes, report_progress)
    }

    /// Like [`Self::write`], on any file system.
    pub(super) fn write_on(
        &self,
        fs: Arc<dyn Fs>,
        log_options: wal::Options,
        database: &mut impl Source,
        bytes: u64,
        report_progress: &mut ProgressCallback<'_>,
    ) -> Result<(), Fatal> {
        self.write_with(&fs, log_options, &mut |member| {
            write_database(&*fs, &member.join("snap/db"), database, bytes, report_progress)
        })
    }

    /// Like [`Self::write_on`]. `write_data` creates a database or a store in the unfinished directory `member`.
    pub(super) fn write_with(
        &self,
        fs: &Arc<dyn Fs>,
        log_options: wal::Options,
        write_data: &mut WriteData<'_>,
    ) -> Result<(), Fatal> {
        check_new(&**fs, self.data_dir, self.wal_dir)?;
        let partial = self.data_dir.join(PARTIAL);
        let log = self.partial_log(&partial);
        let remove = || {
            remove_dir(&**fs, &partial)?;
            if log.starts_with(&partial) { Ok(()) } else { remove_dir(&**fs, &log) }
        };
        // Remove the remains of an interrupted run.
        remove()?;
        // If a signal ends the process, its handler first removes these directories.
        let _unfinished = Unfinished::new(vec![partial.clone(), log.clone()]);
        let written = self.write_parts(fs, log_options, &partial, &log, write_data);
        if written.is_err()
            && let Err(error) = remove()
        {
            // Manual (disks): `quorate restore` or `quorate export` failed, and could not delete its files.
            // Remedy: Delete `member.partial`.
            tracing::warn!(
                error = go::error_text(&error),
                "failed to remove the partly written data directory"
            );
        }
        written?;

        // Until now, the marker had to keep a start from creating an empty cluster.
        for marker in joining_markers(self.data_dir) {
            if fs.exists(&marker).unwrap_or(false) {
                log_failed_cleanup(fs.remove(&marker).map_err(Fatal::disk(&marker)));
            }
        }
        Ok(())
    }

    /// Returns the directory in which the log is written before the member is complete. If `wal_dir` is below `member`,
    /// the result is the corresponding path below `partial`, so that a single rename moves the log and all other files.
    /// Any other `wal_dir` gets a temporary subdirectory, from which the segments are moved later.
    fn partial_log(&self, partial: &Path) -> PathBuf {
        let Some(wal_dir) = self.wal_dir else { return Layout::inside(partial).wal };
        match absolute(wal_dir).strip_prefix(Layout::new(&absolute(self.data_dir), None).member) {
            Ok(in_member) => partial.join(in_member),
            Err(_) => wal_dir.join(PARTIAL),
        }
    }

    /// Writes all files into the directories `partial` and `log`, and then gives them their final names.
    fn write_parts(
        &self,
        fs: &Arc<dyn Fs>,
        log_options: wal::Options,
        partial: &Path,
        log: &Path,
        write_data: &mut WriteData<'_>,
    ) -> Result<(), Fatal> {
        let snap = Layout::inside(partial).snap;
        fs.create_dir_all(&snap).map_err(Fatal::disk(&snap))?;
        write_data(partial)?;
        Snapshotter::new(Arc::clone(fs), &snap).save_snap(&self.snapshot)?;
        let metadata = self.snapshot.metadata.clone().unwrap_or_default();
        let mut wal = Wal::create(Arc::clone(fs), log, self.metadata, log_options)?;
        wal.save_snapshot(&raftpb::wal::Snapshot {
            index: metadata.index,
            term: metadata.term,
            conf_state: metadata.conf_state,
        })?;
        wal.save(&self.hard_state, self.entries)?;
        wal.close()?;
        fs.sync_dir(&snap).map_err(Fatal::disk(&snap))?;
        let Some(wal_dir) = self.wal_dir.filter(|_| !log.starts_with(partial)) else {
            // The log is inside `partial`, and is renamed with it. `finish` needs a guard, which keeps the signal
            // handler from running during the rename. This guard has no paths, because `write` has already registered
            // `partial` for removal on a signal.
            return self.finish(&**fs, partial, Unfinished::new(Vec::new()));
        };
        // The log is outside `partial`: move its segments from the temporary subdirectory up into `wal_dir`.
        let names = fs.read_dir(log).map_err(Fatal::disk(log))?;
        let segments: Vec<PathBuf> = names.iter().map(|name| wal_dir.join(name)).collect();
        // Until the member is complete, a signal also removes the moved segments.
        let unfinished = Unfinished::new(segments.clone());
        let mut moves = names.iter().zip(&segments);
        let moved = moves.try_for_each(|(name, to)| {
            let from = log.join(name);
            fs.rename(&from, to).map_err(Fatal::disk(&from))
        });
        let finished = moved
            .and_then(|()| remove_dir(&**fs, log))
            .and_then(|()| self.finish(&**fs, partial, unfinished));
        if finished.is_err() {
            // Ignore errors of the removal, because some segments may not have been moved yet.
            segments.iter().for_each(|segment| drop(fs.remove(segment)));
        }
        finished
    }

    /// Renames `partial` to `member`. After that, a signal no longer removes the paths in `unfinished`.
    fn finish(&self, fs: &dyn Fs, partial: &Path, unfinished: Unfinished) -> Result<(), Fatal> {
        let member = Layout::new(self.data_dir, None).member;
        unfinished.finish(|| fs.rename(partial, &member).map_err(Fatal::disk(partial)))
    }
}

/// Returns `member.joining`, and the name that it has while it is written.
fn joining_markers(data_dir: &Path) -> [PathBuf; 2] {
    let marker = Layout::new(data_dir, None).joining();
    [marker.with_added_extension("tmp"), marker]
}

/// Rejects a `wal_dir` that is the same as `data_dir`, and directories that are not empty. `lost+found`, the markers of a
/// start without data, and the remains of an interrupted restore do not count. Segments that such a restore has moved into
/// `wal_dir` do count.
pub(super) fn check_new(fs: &dyn Fs, data_dir: &Path, wal_dir: Option<&Path>) -> Result<(), Fatal> {
    if wal_dir.is_some_and(|wal_dir| absolute(wal_dir) == absolute(data_dir)) {
        let reason =
            format!("wal-dir \"{}\" must differ from the data directory", data_dir.display());
        return Err(Fatal::Refused { field: "wal-dir", reason });
    }
    let dirs = [("data-dir", Some(data_dir)), ("wal-dir", wal_dir)];
    for (field, dir) in dirs.into_iter().filter_map(|(field, dir)| Some((field, dir?))) {
        check_new_path(dir, |part| fs.exists(part).unwrap_or(false))
            .map_err(|reason| Fatal::Setting { field, reason: format!("{field}: {reason}") })?;

        let mut names = match fs.read_dir(dir) {
            Err(error) if error.is_not_found() => continue,
            names => names.map_err(Fatal::disk(dir))?,
        };
        names.retain(|name| {
            ![PARTIAL, INITIAL_SNAPSHOT, LOST_AND_FOUND].contains(&name.as_str())
                && !joining_markers(data_dir).contains(&dir.join(name))
        });
        if !names.is_empty() {
            let reason = format!(
                "{field} \"{}\" is not empty: it has {}. Move that away, or use a new directory, and start the server \
                 with that one",
                dir.display(),
                list_names(names)
            );
            return Err(Fatal::Setting { field, reason });
        }
    }
    Ok(())
}

fn list_names(mut names: Vec<String>) -> String {
    names.sort();
    let listed =
        Vec::from_iter(names.iter().take(LISTED_NAMES_MAX).map(|name| go::shell_word(name)));
    match names.len() - listed.len() {
        0 => listed.join(", "),
        more => format!("{}, and {more} more", listed.join(", ")),
    }
}

/// Returns an absolute path. If the path is empty or the working directory is unknown, the path is unchanged.
fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}

/// Writes and syncs a new bbolt file. Reads `source` twice: to compute the layout of the pages, and to write them.
pub(super) fn write_database(
    fs: &dyn Fs,
    path: &Path,
    source: &mut impl Source,
    bytes: u64,
    report_progress: &mut ProgressCallback<'_>,
) -> Result<(), Fatal> {
    let mut metered = MeteredSource {
        source,
        meter: Meter::new("reading the keys", bytes, &mut *report_progress),
    };
    let layout = bolt::measure(&mut metered, PageBytes::default()).map_err(Fatal::image(path))?;
    metered.meter.finish();
    let file = fs.open(path, OpenMode::CreateNew).map_err(Fatal::disk(path))?;
    let meter = Meter::new("writing the database", layout.file_bytes(), report_progress);
    let mut out = SyncingWriter { file, written: 0, synced: 0, meter };
    bolt::write_measured(source, &layout, &mut out).map_err(Fatal::image(path))?;
    out.file.sync_all().map_err(Fatal::disk(path))?;
    out.meter.finish();
    Ok(())
}

/// Replaces the database at `path`. After an interruption at any point, either the old or the new database is complete.
/// `bytes` is the approximate size of `source`, to report progress. No server may use the database.
///
/// # Errors
/// Errors of the source and of the disk. The old database then still exists, with one exception: `Fs::rename` syncs the
/// directory after the rename. If only that sync fails, `path` is already the new database.
pub fn replace_database(
    path: &Path,
    source: &mut impl Source,
    bytes: u64,
    report_progress: &mut ProgressCallback<'_>,
) -> Result<(), Fatal> {
    let fs = OsFs;
    // After an interruption, the next start of etcd or quorate removes files with this prefix.
    let new = path.with_file_name("db.tmp.new");
    // Remove a leftover file and do not overwrite it, because it can be a link to another file. If the removal fails,
    // `write_database` fails too.
    drop(fs.remove(&new));
    let _unfinished = Unfinished::new(vec![new.clone()]);
    let old = std::fs::OpenOptions::new().read(true).write(true).open(path);
    // After the rename, `invalidate` makes the old file unusable, so that a waiting server cannot write to it. It must
    // not damage a hard link in a backup, so it requires a link count of zero. But some file systems always report
    // zero. Detect these now, while the file still has its name, and skip `invalidate` on them.
    let has_link = |old: &std::fs::File| old.metadata().is_ok_and(|metadata| metadata.nlink() > 0);
    let reports_links = old.as_ref().is_ok_and(has_link);
    let written = write_database(&fs, &new, source, bytes, report_progress)
        .and_then(|()| fs.rename(&new, path).map_err(Fatal::disk(path)));
    if written.is_err() {
        // Ignore an error of the removal: the file may not exist, and no program uses it.
        drop(fs.remove(&new));
    } else if reports_links && let Err(error) = old.and_then(|old| invalidate(&old)) {
        // Manual (recovery): `quorateutl defrag` or `migrate` replaced a database of etcd while a server waited for it. That
        // server would lose its writes.
        // Remedy: Restart this server.
        tracing::warn!(
            error = go::error_text(&error),
            "a server that started during this command may use the old database"
        );
    }
    written
}

/// Overwrites the meta pages of a database that was replaced. An etcd server that was started during the replacement
/// has opened the old file, and waits for its lock. After it gets the lock, it would write to a file without a name,
/// and lose these writes. Without the meta pages, its start fails, and the next start finds the new database. A file
/// that still has a name, such as a hard link in a backup, is not changed.
fn invalidate(old: &std::fs::File) -> io::Result<()> {
    if old.metadata()?.nlink() > 0 {
        return Ok(());
    }
    // If the file cannot be read, no server can use it.
    let Ok(reader) = bolt::Reader::open(old.try_clone()?) else { return Ok(()) };
    let no_meta = [0; META_BYTES];
    old.write_all_at(&no_meta, 0)?;
    old.write_all_at(&no_meta, reader.page_bytes().into())
}

/// Reports the progress of a step.
pub(super) struct Meter<'a, 'w> {
    progress: Progress,
    /// The value of `progress.done` at the last report.
    reported: u64,
    report_progress: &'a mut ProgressCallback<'w>,
}

impl<'a, 'w> Meter<'a, 'w> {
    pub(super) fn new(
        step: &'static str,
        total: u64,
        report_progress: &'a mut ProgressCallback<'w>,
    ) -> Self {
        let progress = Progress { step, done: 0, total };
        report_progress(progress);
        Self { progress, reported: 0, report_progress }
    }

    pub(super) fn add(&mut self, bytes: usize) {
        self.progress.done += bytes as u64;
        if self.progress.done - self.reported >= PROGRESS_REPORT_BYTES.get() {
            self.reported = self.progress.done;
            (self.report_progress)(self.progress);
        }
    }

    /// Reports the step as complete, even if `done` differs from the total, which can be an estimate.
    pub(super) fn finish(&mut self) {
        self.progress.done = self.progress.total;
        (self.report_progress)(self.progress);
    }
}

/// A source that reports how much of it was read.
struct MeteredSource<'s, 'a, 'w, S> {
    source: &'s mut S,
    meter: Meter<'a, 'w>,
}

impl<S: Source> Source for MeteredSource<'_, '_, '_, S> {
    fn buckets(&mut self) -> bolt::Result<Vec<Vec<u8>>> {
        self.source.buckets()
    }

    fn visit(&mut self, bucket: &[u8], emit: &mut ItemCallback<'_>) -> bolt::Result<()> {
        let meter = &mut self.meter;
        self.source.visit(bucket, &mut |key, value| {
            meter.add(key.len() + value.len());
            emit(key, value)
        })
    }
}

/// A writer that syncs its file after every `DATABASE_SYNC_BYTES`, and reports the progress.
struct SyncingWriter<'a, 'w> {
    file: Box<dyn File>,
    /// The length of the file so far.
    written: u64,
    /// The length at the last sync.
    synced: u64,
    meter: Meter<'a, 'w>,
}

impl io::Write for SyncingWriter<'_, '_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write_at(bytes, self.written).map_err(io::Error::other)?;
        self.written += bytes.len() as u64;
        if self.written - self.synced >= DATABASE_SYNC_BYTES.get() {
            self.file.sync_data().map_err(io::Error::other)?;
            self.synced = self.written;
        }
        self.meter.add(bytes.len());
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::simulated::testing::SingleMember;
    use raftpb::{ConfState, SnapshotMetadata};
    use std::io::Write as _;
    use vfs::MemFs;

    #[test]
    fn a_failed_restore_leaves_no_files_in_the_directory_of_the_log() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let (data_dir, wal_dir) = (dir.path().join("data"), dir.path().join("wal"));
        let conf_state = Some(ConfState { voters: vec![1], ..ConfState::default() });
        let metadata = SnapshotMetadata { index: Some(1), term: Some(1), conf_state };
        let new = NewMember {
            data_dir: &data_dir,
            wal_dir: Some(&wal_dir),
            metadata: b"m",
            snapshot: Snapshot { data: None, metadata: Some(metadata) },
            hard_state: HardState { term: Some(1), vote: None, commit: Some(1) },
            entries: &[],
        };
        let (partial, log) = (data_dir.join(PARTIAL), wal_dir.join(PARTIAL));
        let write = || {
            let single = SingleMember::start(crate::config::Config::default());
            let mut image = single.member.with_machine(|machine| machine.image());
            let fs: Arc<dyn Fs> = Arc::new(OsFs);
            new.write_parts(&fs, wal::Options::default(), &partial, &log, &mut |member| {
                write_database(&OsFs, &member.join("snap/db"), &mut image, 0, &mut |_| ())
            })
        };
        // The last step fails, because it would replace a directory with content.
        std::fs::create_dir_all(data_dir.join("member/other")).expect("the directory is writable");
        write().expect_err("a member exists");
        assert_eq!(OsFs.read_dir(&wal_dir).expect("the directory exists"), Vec::<String>::new());
        std::fs::remove_dir_all(&data_dir).expect("the directory exists");
        write().expect("the directories are empty");
        assert!(wal::exists(&OsFs, &wal_dir).expect("the directory exists"));
    }

    #[test]
    fn target_directories_must_differ_and_contain_no_user_files() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let [data_dir, wal_dir] = ["data", "wal"].map(|name| dir.path().join(name));
        let check =
            || check_new(&OsFs, &data_dir, Some(&wal_dir)).map_err(|error| error.to_string());
        assert_eq!(check(), Ok(()), "the directories do not exist");
        for name in [PARTIAL, LOST_AND_FOUND] {
            std::fs::create_dir_all(data_dir.join(name)).expect("the directory is writable");
            std::fs::create_dir_all(wal_dir.join(name)).expect("the directory is writable");
        }
        assert_eq!(check(), Ok(()), "leftovers of an interrupted run are ignored");
        for name in ["member.joining", "member.joining.tmp", INITIAL_SNAPSHOT] {
            std::fs::write(data_dir.join(name), "").expect("the directory is writable");
        }
        assert_eq!(check(), Ok(()), "leftovers of a start without data are ignored");
        std::fs::write(wal_dir.join("file"), "").expect("the directory is writable");
        let error = check().expect_err("the log directory has a file");
        assert!(error.starts_with("wal-dir ") && error.contains("is not empty"), "{error}");
        for name in ["notes", "member.removed"] {
            std::fs::write(data_dir.join(name), "").expect("the directory is writable");
        }
        let error = check().expect_err("the data directory has other files");
        assert!(error.contains("it has member.removed, notes. Move"), "{error}");
        let unexpanded = check_new(&OsFs, &dir.path().join("${NAME}"), None);
        assert!(unexpanded.is_err_and(|error| error.to_string().contains("was not expanded")));
        let same = check_new(&OsFs, &data_dir, Some(&data_dir.join(".")))
            .map_err(|error| error.to_string());
        assert!(same.expect_err("both paths name one directory").contains("must differ from"));
    }

    #[test]
    fn a_database_is_replaced_atomically() {
        /// A source whose `visit` succeeds the given number of times, and then fails.
        struct Failing(usize);

        impl Source for Failing {
            fn buckets(&mut self) -> bolt::Result<Vec<Vec<u8>>> {
                Ok(vec![b"key".to_vec()])
            }

            fn visit(&mut self, _: &[u8], emit: &mut ItemCallback<'_>) -> bolt::Result<()> {
                self.0 = self.0.checked_sub(1).ok_or_else(|| bolt::Error::source("no data"))?;
                emit(b"name", b"value")
            }
        }

        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = dir.path().join("db");
        std::fs::write(&path, "old").expect("the directory is writable");
        let names = || OsFs.read_dir(dir.path()).expect("the directory exists");
        // The source is read twice: to compute the layout, and to write the database.
        for successful_visits in 0..2 {
            let replaced = replace_database(&path, &mut Failing(successful_visits), 9, &mut |_| ());
            replaced.expect_err("the source fails");
            assert_eq!(
                (std::fs::read(&path).expect("the file exists"), names()),
                (b"old".to_vec(), vec!["db".to_owned()])
            );
        }
        replace_database(&path, &mut Failing(2), 9, &mut |_| ()).expect("the source is complete");
        let reader =
            crate::data_dir::install::open_database(&OsFs, &path).expect("the database is valid");
        assert!(reader.bucket(b"key").expect("the database is readable").is_some());
        assert_eq!(names(), ["db"]);
        // `waiting` stands for a server that has opened the old file, and waits for its lock. The old file must become
        // unusable, unless it has a hard link in a backup.
        for has_backup in [false, true] {
            let waiting = std::fs::File::open(&path).expect("the file exists");
            if has_backup {
                std::fs::hard_link(&path, dir.path().join("backup"))
                    .expect("the directory is writable");
            }
            replace_database(&path, &mut Failing(2), 9, &mut |_| ())
                .expect("the source is complete");
            assert_eq!(bolt::Reader::open(waiting).is_ok(), has_backup);
            crate::data_dir::install::open_database(&OsFs, &path).expect("the database is valid");
        }
    }

    #[test]
    fn a_database_is_synced_while_it_is_written() {
        let _limits = (DATABASE_SYNC_BYTES.set(10), PROGRESS_REPORT_BYTES.set(9));
        let (fs, mut reported) = (MemFs::new(), Vec::new());
        let file = fs.open(Path::new("/db"), OpenMode::CreateNew).expect("the disk works");
        let mut report_progress = |progress: Progress| reported.push(progress.done);
        let mut out = SyncingWriter {
            file,
            written: 0,
            synced: 0,
            meter: Meter::new("writing", 99, &mut report_progress),
        };
        // Count the disk operations of each write: 1 for the write alone, 2 if a sync follows.
        let operations = [4, 5, 1, 7, 2, 30, 1, 9].map(|bytes| {
            let before = fs.operations();
            out.write_all(&vec![7; bytes]).expect("the disk works");
            fs.operations() - before
        });
        assert_eq!(operations, [1, 1, 2, 1, 1, 2, 1, 2]);
        out.meter.finish();
        // The start, each total that is at least 9 bytes after the previous report, and the estimated total of 99.
        assert_eq!(reported, [0, 9, 19, 49, 59, 99]);
        assert_eq!(fs.read(Path::new("/db")).expect("the file exists"), [7; 59]);
    }

    #[test]
    fn relative_paths_become_absolute_but_an_empty_path_stays_empty() {
        let current = std::env::current_dir().expect("the directory exists");
        assert_eq!(absolute(Path::new("data")), current.join("data"));
        assert_eq!(absolute(Path::new("")), Path::new(""));
    }
}
