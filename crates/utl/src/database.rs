//! Opens the databases that the commands read: files of etcd, snapshots, and data directories of etcd and Quorate. Also
//! converts errors to messages, which can contain two kinds of advice:
//! - A *hint* is a short suffix such as `RUN_AS_OWNER`. It is added when the error is created, in any function here.
//! - A *remedy* explains how to replace damaged data. `with_remedy` adds it later, and only to errors about damage.
//!
//! Invariant: no server writes to a file while it is open here, because servers and these commands use the same lock.

use bolt::{ItemCallback, Reader, Source};
use cli::{Call, Exit};
use server::offline::{
    HASH_BYTES, StoppedMember, bytes_after_database, hash_error, not_a_database,
};
use server::{Fatal, Layout};
use std::error::Error;
use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

/// A database that is open for reading.
pub(crate) struct Database {
    /// The file, or Quorate's data directory.
    path: PathBuf,
    content: Content,
}

enum Content {
    /// A database file of etcd.
    File(Reader<File>),
    /// The store of a stopped Quorate member.
    StoppedMember(Box<StoppedMember>),
}

/// Returns the path of the database in a data directory of etcd.
pub(crate) fn etcd_database_path(data_dir: &Path) -> PathBuf {
    Layout::new(data_dir, None).database()
}

fn is_member_database(path: &Path) -> bool {
    path.ends_with(etcd_database_path(Path::new("")))
}

/// Returns true if a data directory belongs to Quorate.
pub(crate) fn is_quorate_dir(data_dir: &Path) -> bool {
    Layout::new(data_dir, None).store.exists()
}

/// Checks that a file exists. Returns etcdutl's error if `stat` fails, also for another reason such as a permission.
pub(crate) fn check_exists(path: &Path) -> Result<(), Exit> {
    std::fs::metadata(path).map(drop).map_err(|error| system_call_error("stat", path, &error))
}

/// Returns the error for a failed system call on a file, with a hint if one is known.
pub(crate) fn system_call_error(operation: &str, path: &Path, error: &io::Error) -> Exit {
    let hint = match error.kind() {
        io::ErrorKind::PermissionDenied => RUN_AS_OWNER,
        io::ErrorKind::NotADirectory => ": a part of this path is a file; specify a data directory",
        _ => "",
    };
    Exit::error(go::path_error_text(operation, path, error) + hint)
}

/// Returns the remedy for a damaged file or data directory.
pub(crate) fn remedy(path: &Path) -> &'static str {
    if is_quorate_dir(path) {
        "Start the member: it repairs itself from its own files or from other members, or logs what to do. \
         If it is the only member and cannot, restore a snapshot, or use `quorateutl salvage`."
    } else if path.is_dir() || is_member_database(path) {
        "Remove the member, delete its directory, and add it again: the other members send it the data. \
         If there are no other members, restore a snapshot."
    } else {
        "Use another copy of the snapshot, or an older one."
    }
}

/// Converts an error with all its causes to the error of a command. Adds a hint if a permission is missing.
pub(crate) fn error_exit(error: &(dyn Error + 'static)) -> Exit {
    let is_denied = causes(error)
        .filter_map(system_error)
        .any(|error| error.kind() == io::ErrorKind::PermissionDenied);
    let text = go::error_text(error);
    Exit::error(if is_denied { text + RUN_AS_OWNER } else { text })
}

fn causes<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |error| (*error).source())
}

/// Returns the system error if `error` is one. Errors of `vfs` keep it in an `Arc`.
fn system_error<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a io::Error> {
    let shared = error.downcast_ref::<Arc<io::Error>>().map(|error| &**error);
    error.downcast_ref().or(shared)
}

const RUN_AS_OWNER: &str = ": run this as the owner of the file, or as root";

/// An error of a database or log.
#[derive(Debug)]
pub(crate) enum FileError {
    /// The file is damaged. [`with_remedy`] adds a remedy to these errors only.
    Damaged(Exit),
    /// The file is in use or inaccessible, or is no database. The message can contain a hint.
    Other(Exit),
}

impl FileError {
    /// Returns the error with another message. `map` receives the old message.
    pub(crate) fn map_text(self, map: impl FnOnce(&str) -> String) -> FileError {
        match self {
            Self::Damaged(exit) => Self::Damaged(exit.map_text(map)),
            Self::Other(exit) => Self::Other(exit.map_text(map)),
        }
    }
}

impl From<Exit> for FileError {
    fn from(exit: Exit) -> Self {
        Self::Other(exit)
    }
}

/// Returns the error for a damaged database or snapshot.
pub(crate) fn damage(why: &str) -> FileError {
    FileError::Damaged(Exit::error(format!("invalid database: {why}")))
}

/// Returns the error for a damaged write-ahead log. Does not log anything.
pub(crate) fn wal_damage(why: &str) -> FileError {
    FileError::Damaged(Exit::error(format!("damaged log: {why}")))
}

/// Converts an error from reading a database. It is reported as damage, unless a server uses the database or a
/// system call failed. Unlike `database_error`, this adds no path to the message.
pub(crate) fn read_error(error: &(dyn Error + 'static)) -> FileError {
    if is_inaccessible(error) { error_exit(error).into() } else { damage(&error_exit(error).text) }
}

/// Converts an error from reading a write-ahead log, by the same rule as `read_error`.
pub(crate) fn wal_read_error(error: &wal::Error) -> FileError {
    let exit = error_exit(error);
    if is_inaccessible(error) { exit.into() } else { wal_damage(&exit.text) }
}

/// Converts an error from reading the database at `path`, by the same rule as `read_error`. A message about damage
/// also contains `path`, because the error of `bolt` does not name the file.
pub(crate) fn database_error(path: &Path, error: &bolt::Error) -> FileError {
    let exit = error_exit(error);
    if is_inaccessible(error) {
        return exit.into();
    }
    damage(&format!("{}: {}", path.display(), exit.text))
}

/// Returns true if a server uses the file, or a system call failed.
fn is_inaccessible(error: &(dyn Error + 'static)) -> bool {
    // Errors of these two kinds concern the content of a file that can be read.
    use io::ErrorKind::{InvalidData, UnexpectedEof};
    const EIO: i32 = 5;
    causes(error).any(|cause| {
        // A sector that the disk cannot read is damage too.
        let system = system_error(cause)
            .filter(|error| error.raw_os_error() != Some(EIO))
            .map(io::Error::kind);
        is_locked(cause) || system.is_some_and(|kind| !matches!(kind, InvalidData | UnexpectedEof))
    })
}

/// Time between two attempts to open a data directory of Quorate that a server uses.
const RETRY_PERIOD: Duration = Duration::from_millis(50);

/// Retries an operation on a data directory of Quorate until no server has the directory locked, at most for `timeout`;
/// zero means no limit. Returns the result of the last attempt.
pub(crate) fn retry_while_locked<T>(
    timeout: Duration,
    mut attempt: impl FnMut() -> Result<T, Fatal>,
) -> Result<T, Fatal> {
    let started = Instant::now();
    loop {
        let result = attempt();
        let is_in_use = result.as_ref().is_err_and(|error| causes(error).any(is_locked));
        let remaining = timeout.saturating_sub(started.elapsed());
        if !is_in_use || (remaining.is_zero() && !timeout.is_zero()) {
            return result;
        }
        // `attempt` fails at once if the directory is locked, and nothing reports the release of the lock. So poll.
        thread::park_timeout(match timeout.is_zero() {
            true => RETRY_PERIOD,
            false => remaining.min(RETRY_PERIOD),
        });
    }
}

/// Returns true if the error means that a server uses the data.
fn is_locked(error: &(dyn Error + 'static)) -> bool {
    matches!(error.downcast_ref(), Some(backend::Error::Locked { .. }))
        || matches!(error.downcast_ref(), Some(wal::Error::Locked { .. }))
}

/// The purpose for which a file is opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    /// Needs a shared lock.
    Read,
    /// Needs an exclusive lock.
    Replace,
}

/// Opens and locks a file. Waits until no server uses it, at most for the time in `--timeout`; zero means no limit.
pub(crate) fn lock(call: &Call, path: &Path, access: Access) -> Result<File, Exit> {
    let file = File::open(path).map_err(|error| system_call_error("open", path, &error))?;
    lock_opened(file, path, call.duration("timeout"), access)
}

/// Locks a file that was opened at `path`, and fails if `path` then refers to another file. A server that defragments
/// its database replaces the file and unlocks the old one. A lock on the old file thus does not prove that the server
/// has stopped.
fn lock_opened(file: File, path: &Path, timeout: Duration, access: Access) -> Result<File, Exit> {
    let file = wait_for_lock(file, path, timeout, access)?;
    let identity = |metadata: Metadata| (metadata.dev(), metadata.ino());
    let opened = file.metadata().map(identity);
    match (opened, std::fs::metadata(path).map(identity)) {
        (Ok(opened), Ok(at_path)) if opened == at_path => Ok(file),
        _ => Err(Exit::error(format!(
            "{}: another program has replaced it in the meantime: if no server uses it, try again",
            path.display()
        ))),
    }
}

fn wait_for_lock(file: File, path: &Path, timeout: Duration, access: Access) -> Result<File, Exit> {
    let first_attempt =
        if access == Access::Replace { file.try_lock() } else { file.try_lock_shared() };
    if first_attempt.is_ok() {
        return Ok(file);
    }
    // Waiting for a file lock has no timeout, so another thread does it.
    let (sender, receiver) = mpsc::sync_channel(1);
    thread::spawn(move || {
        let locked =
            if access == Access::Replace { file.lock() } else { file.lock_shared() }.map(|()| file);
        // The receiver may have stopped waiting.
        drop(sender.send(locked));
    });
    let timeout = Some(timeout).filter(|timeout| !timeout.is_zero());
    let why = match receiver.recv_timeout(timeout.unwrap_or(Duration::MAX)) {
        Ok(Ok(file)) => return Ok(file),
        Ok(Err(error)) => go::error_text(&error),
        Err(_) => "a server uses it: stop the server, or use a snapshot".to_owned(),
    };
    Err(Exit::error(format!("timeout: {}: {why}", path.display())))
}

/// Opens a database file of etcd, and waits until no server uses it.
/// Errors contain the name of the file and possibly a hint, but no remedy for damage.
pub(crate) fn open_file(
    call: &Call,
    path: &Path,
    access: Access,
) -> Result<Reader<File>, FileError> {
    // `not_a_database` returns `Some` with a message if the file cannot be a database. Its I/O errors are ignored,
    // because opening the file below reports them.
    match not_a_database(path) {
        // If a snapshot is empty, it was not copied correctly. If the database of a member is
        // empty, its data is lost, which needs another remedy.
        Ok(Some(_)) if is_member_database(path) && is_empty(path) => {
            return Err(damage(&format!("{} is empty", path.display())));
        }
        Ok(Some(message)) => return Err(Exit::error(message).into()),
        Ok(None) | Err(_) => {}
    }
    let reader = Reader::open(lock(call, path, access)?);
    reader.map_err(|error| database_error(path, &error))
}

/// Checks a snapshot file against the SHA-256 hash at its end. Returns false if it has none, like a copy of a database.
pub(crate) fn check_hash(path: &Path) -> Result<bool, FileError> {
    match bytes_after_database(path).map_err(|error| read_error(&error))? {
        0 => return Ok(false),
        HASH_BYTES => {}
        _ => return Err(damage(&format!("{} does not end with a whole hash", path.display()))),
    }
    let mismatch = hash_error(path, &mut |_| ()).map_err(|error| read_error(&error))?;
    // The caller adds its own remedy.
    mismatch.map_or(Ok(true), |text| Err(damage(text.trim_end_matches("; use another copy"))))
}

fn is_empty(path: &Path) -> bool {
    std::fs::metadata(path).is_ok_and(|metadata| metadata.is_file() && metadata.len() == 0)
}

/// Adds the remedy to an error about damage.
pub(crate) fn with_remedy(path: &Path, error: FileError) -> Exit {
    match error {
        FileError::Damaged(exit) => exit.map_text(|why| format!("{why}. {}", remedy(path))),
        FileError::Other(exit) => exit,
    }
}

impl Database {
    /// Opens a file, or the database of a data directory.
    pub(crate) fn open(call: &Call, path: &Path) -> Result<Database, Exit> {
        Self::open_without_remedy(call, path).map_err(|error| with_remedy(path, error))
    }

    /// Like [`Self::open`], but errors about damage contain no remedy. Errors can still contain a hint.
    pub(crate) fn open_without_remedy(call: &Call, path: &Path) -> Result<Database, FileError> {
        if is_quorate_dir(path) {
            // `None` selects the default directory of the log, `member/wal`.
            let open = || StoppedMember::open(path, None);
            let stopped = retry_while_locked(call.duration("timeout"), open);
            let stopped = stopped.map_err(|error| read_error(&error))?;
            return Ok(Database {
                path: path.to_owned(),
                content: Content::StoppedMember(Box::new(stopped)),
            });
        }
        let is_dir = path.is_dir();
        if is_dir && matches!(Layout::new(path, None).member.try_exists(), Ok(false)) {
            let text = "contains no data of a member: specify a snapshot file or a data directory";
            return Err(Exit::error(format!("{} {text}", path.display())).into());
        }
        let path = if is_dir { etcd_database_path(path) } else { path.to_owned() };
        let content = Content::File(open_file(call, &path, Access::Read)?);
        Ok(Database { path, content })
    }

    /// Opens a store that a member has received, but not installed.
    pub(crate) fn open_received_store(dir: &Path) -> Result<Database, FileError> {
        let store = StoppedMember::open_received(Arc::new(vfs::OsFs), dir);
        let store = Box::new(store.map_err(|error| read_error(&error))?);
        Ok(Database { path: dir.to_owned(), content: Content::StoppedMember(store) })
    }

    /// Converts an error from reading this database. If the database is damaged, the error contains a remedy.
    pub(crate) fn error_exit(&self, error: &bolt::Error) -> Exit {
        with_remedy(&self.path, self.error_without_remedy(error))
    }

    /// Like [`Self::error_exit`], but an error about damage contains no remedy.
    pub(crate) fn error_without_remedy(&self, error: &bolt::Error) -> FileError {
        database_error(&self.path, error)
    }

    /// Reads the database completely to detect damage. Returns the used bytes of a database file, or for a store of
    /// Quorate, the size in bytes that a database file with the same content would have.
    pub(crate) fn check(&mut self) -> bolt::Result<u64> {
        match &mut self.content {
            Content::File(reader) => reader.check().map(|_| reader.used_bytes()),
            Content::StoppedMember(stopped) => {
                let layout = bolt::measure(&mut **stopped, bolt::PageBytes::default())?;
                Ok(layout.file_bytes())
            }
        }
    }
}

#[cfg(test)]
impl Database {
    /// Creates a database with the content of `source`.
    pub(crate) fn with_content(source: &mut impl Source) -> Database {
        let mut file = tempfile::tempfile().expect("a file");
        bolt::write_image(source, bolt::PageBytes::default(), &mut file).expect("it is valid");
        let content = Content::File(Reader::open(file).expect("it is a database"));
        Database { path: "db".into(), content }
    }
}

impl Source for Database {
    fn buckets(&mut self) -> bolt::Result<Vec<Vec<u8>>> {
        match &mut self.content {
            Content::File(reader) => Source::buckets(reader),
            Content::StoppedMember(stopped) => stopped.buckets(),
        }
    }

    fn visit(&mut self, bucket: &[u8], emit: &mut ItemCallback<'_>) -> bolt::Result<()> {
        match &mut self.content {
            Content::File(reader) => reader.visit(bucket, emit),
            Content::StoppedMember(stopped) => stopped.visit(bucket, emit),
        }
    }

    fn visit_from(
        &mut self,
        bucket: &[u8],
        from: &[u8],
        emit: &mut ItemCallback<'_>,
    ) -> bolt::Result<()> {
        match &mut self.content {
            Content::File(reader) => reader.visit_from(bucket, from, emit),
            Content::StoppedMember(stopped) => stopped.visit_from(bucket, from, emit),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use backend::{KeyValue, Revision};
    use vfs::{Fs as _, Operation, OsFs};

    /// Writes a data directory of Quorate with four revisions of a key.
    fn write_store(data_dir: &Path) {
        let dir = data_dir.join("member/store");
        let opened = backend::open(Arc::new(OsFs), &dir, backend::Options::default()).unwrap();
        let (mut store, mut flusher) = (opened.store, opened.flusher);
        for (version, main) in (1..).zip(2..6) {
            let record = KeyValue {
                key: b"a",
                create_revision: 2,
                mod_revision: main,
                version,
                ..KeyValue::default()
            };
            store.put(Revision { main, sub: 0 }, false, &record.encode());
            store.commit(main.unsigned_abs(), 1);
        }
        // The store may only write changes whose log entries are durable. `u64::MAX` declares that all of them are.
        flusher.step(Duration::ZERO, u64::MAX).unwrap();
        flusher.sync().unwrap();
    }

    fn keys_from(database: &mut Database, from: &[u8]) -> Vec<Vec<u8>> {
        let mut keys = Vec::new();
        let mut collect = |key: &[u8], _: &[u8]| {
            keys.push(key.to_vec());
            Ok(())
        };
        database.visit_from(b"key", from, &mut collect).unwrap();
        keys
    }

    #[test]
    fn files_and_stopped_members_can_be_read_from_any_start_key() {
        let dir = tempfile::tempdir().unwrap();
        write_store(dir.path());
        let mut stopped = StoppedMember::open(dir.path(), None).unwrap();
        let file = Database::with_content(&mut stopped);
        let content = Content::StoppedMember(Box::new(stopped));
        for mut database in [file, Database { path: dir.path().to_owned(), content }] {
            let all = keys_from(&mut database, b"");
            assert_eq!(all.len(), 4);
            for (nth, key) in all.iter().enumerate() {
                assert_eq!(keys_from(&mut database, key), all[nth..]);
                let after = [&key[..], &[0]].concat();
                assert_eq!(keys_from(&mut database, &after), all[nth + 1..]);
            }
        }
    }

    #[test]
    fn a_database_that_was_replaced_after_it_was_opened_is_not_used() {
        let dir = tempfile::tempdir().unwrap();
        let [path, new] = ["db", "db.tmp.1"].map(|name| dir.path().join(name));
        std::fs::write(&path, "old").unwrap();
        let lock = |file| lock_opened(file, &path, Duration::from_secs(30), Access::Replace);
        drop(lock(File::open(&path).unwrap()).unwrap());
        let opened = File::open(&path).unwrap();
        // A server defragments its database: it uses the new file, and releases the old one.
        std::fs::write(&new, "new").unwrap();
        OsFs.rename(&new, &path).unwrap();
        let error = lock(opened).unwrap_err().text;
        assert!(error.contains("another program has replaced it"), "{error}");
        drop(lock(File::open(&path).unwrap()).unwrap());
    }

    #[test]
    fn an_inaccessible_file_is_not_reported_as_damaged() {
        let denied = || {
            let error = io::ErrorKind::PermissionDenied.into();
            vfs::Error::new(Operation::Open, Path::new("/data/file"), error)
        };
        let path = Path::new("/data/file");
        let source = io::ErrorKind::PermissionDenied.into();
        for error in [
            read_error(&backend::Error::Disk(denied())),
            wal_read_error(&denied().into()),
            database_error(path, &bolt::Error::Read { offset: 0, bytes: 9, source }),
            system_call_error("open", path, &io::ErrorKind::PermissionDenied.into()).into(),
        ] {
            let error = error.map_text(|why| format!("the check failed: {why}"));
            let FileError::Other(exit) = error else { panic!("{error:?}") };
            assert!(exit.text.starts_with("the check failed: "), "{}", exit.text);
            assert!(exit.text.ends_with(RUN_AS_OWNER), "{}", exit.text);
        }
        let missing = wal::Error::MissingSegment { dir: "/data".into(), expected: 1, found: 2 };
        assert!(matches!(wal_read_error(&missing), FileError::Damaged(_)));
    }
}
