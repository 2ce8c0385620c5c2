//! `verify`: reads a database and its log completely, and reports damage.

use crate::database::{
    Database, FileError, check_exists, check_hash, damage, remedy, wal_damage, wal_read_error,
};
use crate::status;
use cli::{Call, Exit, path, size};
use raftpb::Entry;
use raftpb::wal::Snapshot;
use server::Layout;
use server::offline::not_a_database;
use std::path::{Path, PathBuf};
use vfs::OsFs;

pub(crate) fn verify(call: &mut Call) -> Result<(), Exit> {
    let path = path(&call.args[0]);
    check_exists(&path)?;
    // The remedy tells the user how to replace the damaged files.
    let (mut damaged, advice) = (Vec::new(), remedy(&path));
    // Prints the result for one part, a database or the log. After damage, the check continues with the next part.
    let mut report = |call: &mut Call, what: &str, result: Result<String, FileError>| {
        let line = match result {
            Ok(summary) => format!("{what}: intact: {summary}\n"),
            Err(FileError::Damaged(exit)) => {
                damaged.push(what.to_owned());
                format!("{what}: damaged: {}\n    {advice}\n", exit.text)
            }
            // Do not advise to delete a file that is only in use or inaccessible.
            Err(FileError::Other(exit)) => return Err(exit),
        };
        call.io.print(line)
    };
    // The consistent index of the database, if the database can be read.
    let mut index = None;
    // `report` prints the remedy, so the errors do not contain it.
    let mut lacks_hash = false;
    let read = Database::open_without_remedy(call, &path).and_then(|mut database| {
        lacks_hash = path.is_file() && !check_hash(&path)?;
        status::read(&mut database)
    });
    let summary = read.map(|status| {
        index = Some(status.index);
        summarize(&status)
    });
    report(call, "database", summary)?;
    if lacks_hash && index.is_some() {
        call.io.print(
            "values: not checked: the file has no hash; it is a copy of a database, or an incomplete snapshot\n",
        )?;
    }
    if path.is_dir() {
        let layout = Layout::new(&path, None);
        if layout.wal.is_dir() {
            report(call, "log", check_log(&layout, index))?;
            if let Some(file) = pending_database(&layout, index) {
                let result = check_received(call, &file);
                report(call, "received database", result)?;
            }
        } else {
            let text =
                "log: not checked: it is not in the data directory (see --wal-dir of the server)\n";
            call.io.print(text)?;
        }
    }
    if damaged.is_empty() {
        Ok(())
    } else {
        Err(Exit::error(format!("damaged: {}", damaged.join(" and "))))
    }
}

fn summarize(status: &status::Status) -> String {
    let bytes = size(i64::try_from(status.bytes).unwrap_or(i64::MAX));
    format!("revision {}, {} keys, {bytes}", status.revision, status.keys)
}

/// Returns the path at which a member saves the store or database of a leader's `snapshot`.
fn received_path(layout: &Layout, snapshot: &Snapshot) -> PathBuf {
    let store = layout.received_store(snapshot.index());
    if store.exists() {
        store
    } else {
        layout.snap.join(format!("{:016x}.snap.db", snapshot.index()))
    }
}

/// Returns the received database that the next start imports, if there is one. `index` is
/// the index of the last entry that the member's database includes, if it is known.
fn pending_database(layout: &Layout, index: Option<u64>) -> Option<PathBuf> {
    // `check_log` reports a log that cannot be read.
    let newest = wal::valid_snapshot_entries(&OsFs, &layout.wal).ok()?.pop()?;
    let file = received_path(layout, &newest);
    (index.is_none_or(|index| index < newest.index()) && file.exists()).then_some(file)
}

/// Reads a database that a leader has sent. Returns a summary.
fn check_received(call: &Call, file: &Path) -> Result<String, FileError> {
    // The user has not chosen this file, so content that is no database is damage, and not a wrong argument.
    let mut database = match not_a_database(file) {
        _ if file.is_dir() => Database::open_received_store(file)?,
        Ok(Some(why)) => return Err(damage(&why)),
        _ => Database::open_without_remedy(call, file)?,
    };
    status::read(&mut database).map(|status| summarize(&status))
}

/// Checks the whole log in `dir`, and reads the entries that the next start of the member reads. Returns a summary.
///
/// `index` is the index of the last entry that the database includes. It is `None` if the database cannot be read; the
/// index of the newest snapshot is then used instead.
fn check_log(layout: &Layout, index: Option<u64>) -> Result<String, FileError> {
    let dir = &*layout.wal;
    let snapshots =
        wal::valid_snapshot_entries(&OsFs, dir).map_err(|error| wal_read_error(&error))?;
    let index = index.unwrap_or(snapshots.last().map_or(0, Snapshot::index));
    let newest = snapshots.last().cloned().unwrap_or_default();
    let start = if received_path(layout, &newest).exists() {
        // A leader has sent the database of the newest snapshot. The next start imports that file, and reads the log
        // from this snapshot on.
        newest
    } else {
        // The next start reads the log from the newest snapshot that is not ahead of the database.
        let at_or_before = snapshots.into_iter().rfind(|snapshot| snapshot.index() <= index);
        at_or_before.unwrap_or_default()
    };
    let contents = wal::internal::read_all(&OsFs, dir, &start).map_err(|error| match error {
        wal::Error::NoSegment { .. } | wal::Error::Superseded { .. } => wal_damage(&format!(
            "{} does not contain entry {}, which follows the entries in the database",
            dir.display(),
            index + 1
        )),
        error => wal_read_error(&error),
    })?;
    let last = contents.entries.last().map_or(start.index(), Entry::index);
    if last < index {
        return Err(wal_damage(&format!(
            "{} ends at entry {last}, but the database includes the entries up to {index}",
            dir.display()
        )));
    }
    let state = contents.hard_state;
    let (term, commit) = (state.term(), state.commit());
    Ok(format!(
        "the next start reads the entries after {}, term {term}, commit index {commit}",
        start.index()
    ))
}
