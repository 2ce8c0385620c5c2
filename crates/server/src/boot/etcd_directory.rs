//! Import of an etcd data directory, or of one that `etcdutl snapshot restore` made.
//!
//! ```text
//! member/wal/              stays as it is: the format is the same
//! member/snap/db           etcd's database; the log may lack the entries that it has applied
//! member/store/            filled from the database, through store.new
//! member/snap/db.imported  the database, once the store has all of it
//! ```
//! Until the store is complete, no other file changes, so that an interrupted start can be repeated, or etcd can start
//! again. Then the database gets another name, because backup scripts copy `member/snap/db` and would save old data
//! without an error. A file that was not imported, such as a backup that an operator has copied there, keeps its name.
//!
//! If a user renames the database back, etcd can start on the directory, as long as the log has all entries after the
//! database's last one. If etcd then applies more entries, the store catches up from the log. The database is imported
//! again only if the store is empty or the log no longer has these entries. `db.imported` can be imported again too.

mod origin;
mod survey;

pub(crate) use survey::Survey;

use crate::config::MigrationConfig;
use crate::data_dir::Dirs;
use crate::data_dir::install::{self, Database};
use crate::data_dir::layout::IMPORTED;
use crate::data_dir::store::{self, OldStore};
use crate::error::Fatal;
use crate::v2_keys;
use apply::StateMachine;
use backend::{Bucket, Opened};
use raftpb::{Entry, Snapshot};
use std::path::{Path, PathBuf};
use tracing::{info, warn};

/// An etcd database that is open for reading.
pub(crate) struct EtcdDatabase {
    pub path: PathBuf,
    pub reader: bolt::Reader<Database>,
    /// Index of the last entry that the database has applied.
    pub index: u64,
}

impl EtcdDatabase {
    fn open(dirs: &Dirs, path: PathBuf) -> Result<Self, Fatal> {
        let reader = install::open_database(&*dirs.fs, &path)?;
        let index = apply::database_index(&reader).map_err(Fatal::image(&path))?;
        Ok(Self { path, reader, index })
    }
}

/// Returns the database to import, if the store is empty or the log lacks entries that the store needs. The store ends
/// at entry `store_end`, and the log starts after entry `start`. Selects the database with the most entries; it must
/// have more than the store.
///
/// # Errors
/// [`Fatal`]; no file has changed.
pub(crate) fn find_newer(
    dirs: &Dirs,
    store_end: u64,
    start: u64,
) -> Result<Option<EtcdDatabase>, Fatal> {
    if store_end > 0 && store_end >= start {
        // The log has all entries that the store lacks.
        return Ok(None);
    }
    let mut best: Option<EtcdDatabase> = None;
    for path in databases(dirs)? {
        let is_imported = path != dirs.database();
        let database = match EtcdDatabase::open(dirs, path.clone()) {
            Err(error) if is_imported => {
                // Users may truncate or replace this copy. If it is needed, the caller reports the missing entries.
                // Manual (recovery): `db.imported` is damaged. If the member needs it, the start fails with another error.
                // Remedy: If the member has started, delete the file.
                warn!(
                    path = %path.display(),
                    error = go::error_text(&error),
                    "cannot read an imported database of etcd"
                );
                continue;
            }
            database => database?,
        };
        // The database must contain all entries up to the log's snapshot, or the log cannot be applied to it.
        let is_usable = database.index >= start && (store_end == 0 || database.index > store_end);
        if is_usable && best.as_ref().is_none_or(|best| best.index < database.index) {
            best = Some(database);
        }
    }
    Ok(best)
}

/// Returns etcd's database for a member without a log. Ignores the empty database that etcd's first
/// start creates before the log.
pub(crate) fn database_with_data(dirs: &Dirs) -> Result<Option<EtcdDatabase>, Fatal> {
    let path = dirs.database();
    if !dirs.fs.exists(&path).map_err(Fatal::disk(&path))? {
        return Ok(None);
    }
    let database = EtcdDatabase::open(dirs, path)?;
    let keys = database.reader.bucket(b"key").map_err(Fatal::image(&database.path))?;
    let has_keys = match keys {
        Some(keys) => keys.cursor().and_then(|mut all| Ok(all.next_item()?.is_some())),
        None => Ok(false),
    };
    let has_data = database.index > 0 || has_keys.map_err(Fatal::image(&database.path))?;
    Ok(has_data.then_some(database))
}

/// Returns the paths of etcd's database and of those that were imported before.
fn databases(dirs: &Dirs) -> Result<Vec<PathBuf>, Fatal> {
    let names = dirs.fs.read_dir(&dirs.snap);
    let names = names.map_err(Fatal::disk(&dirs.snap))?;
    let is_database = |name: &String| dirs.database().ends_with(name) || name.starts_with(IMPORTED);
    Ok(names.into_iter().filter(is_database).map(|name| dirs.snap.join(name)).collect())
}

/// Runs `open`, which imports the directory if it is one of etcd. Before that, checks the free space, and checks and saves
/// the v2 keys.
pub(crate) fn with_first_import<T>(
    dirs: &Dirs,
    migration: &MigrationConfig,
    open: impl FnOnce() -> Result<T, Fatal>,
) -> Result<T, Fatal> {
    if !Survey::is_needed(dirs)? {
        return open();
    }
    let Survey { database, v2_store, .. } = match Survey::read(dirs) {
        // `open` can tell more about the cause.
        Err(error) if error.is_damage() => return open(),
        survey => survey?,
    };
    v2_keys::check_unused(&v2_store, migration)?;
    database.map(|database| database.check_space(dirs)).transpose()?;
    v2_keys::save(dirs, &v2_store).and_then(|()| open()).inspect_err(|error| {
        if !dirs.has_store() && !error.is_locked() {
            // etcd ignores whatever remains.
            let _ = dirs.fs.remove(&dirs.v2_keys());
            let _ = dirs.fs.remove(&dirs.v2_store());
            let _ = dirs.fs.remove_dir_all(&dirs.store);
        }
    })
}

/// Replaces the store with the content of a database. Its log consists of `snapshot` and `entries`.
///
/// # Errors
/// [`Fatal`]; the database and the log have not changed. The old store is replaced only by a complete new one.
pub(crate) fn import(
    dirs: &Dirs,
    old_store: Opened,
    database: &EtcdDatabase,
    snapshot: &Snapshot,
    entries: &[Entry],
) -> Result<Opened, Fatal> {
    drop(old_store);
    fill_new_store(dirs, database, |new| {
        apply::decide_members(new, snapshot, entries).map_err(Fatal::image(&database.path))?;
        if new.store.buckets().bucket(Bucket::Members).is_empty() && snapshot.index() > 0 {
            let reason = "neither it nor the log names any members";
            return Err(Fatal::Lost { path: database.path.clone(), reason: reason.to_owned() });
        }
        Ok(())
    })?;
    store::replace(dirs, Some(&dirs.new_store()), OldStore::Delete)?;
    let opened = store::open(dirs)?;
    let revision = opened.store.last_revision().main;
    // Manual (recovery): The member has all data of [etcd's data directory](migrating.md#move).
    // Remedy: Back up with `etcdctl snapshot save` from now on. Once the member works, you can delete `db.imported`.
    info!(path = %database.path.display(), revision, "imported the database of etcd");
    Ok(opened)
}

/// Imports a database into `store.new`, which stays only if `finish` succeeds.
pub(crate) fn fill_new_store(
    dirs: &Dirs,
    database: &EtcdDatabase,
    finish: impl FnOnce(&mut Opened) -> Result<(), Fatal>,
) -> Result<(), Fatal> {
    let (path, bytes) = (database.path.display(), database.reader.used_bytes());
    info!(%path, bytes, "importing the database of etcd");
    store::fill_new(dirs, |new| {
        apply::import_at_start(&database.reader, new).map_err(Fatal::image(&database.path))?;
        finish(new)
    })
}

/// Renames etcd's database if it was imported, and warns about any other file with its name. `last_index` is the last
/// entry of the log. Format: earlier releases of Quorate left the file in place, so every start calls this.
///
/// A failure is only logged: the member itself does not need the file.
pub(crate) fn rename_imported(dirs: &Dirs, machine: &StateMachine, last_index: u64) {
    let path = dirs.database();
    match try_rename(dirs, &path, machine, last_index) {
        Ok(None) => {}
        // Manual: like "imported the database of etcd".
        Ok(Some(renamed)) => info!(
            path = %renamed.display(),
            "renamed the database of etcd, which is not used any more: remove it when you are sure to \
             stay with quorate. To return to etcd, use `quorate export`"
        ),
        // Manual (recovery): Backup scripts that copy this file would save old data.
        // Remedy: Move the file away.
        Err(error) => warn!(
            path = %path.display(),
            error = go::error_text(&error),
            "cannot rename the old database of etcd: move it away, so that no script saves it as a backup"
        ),
    }
}

fn try_rename(
    dirs: &Dirs,
    path: &Path,
    machine: &StateMachine,
    last_index: u64,
) -> Result<Option<PathBuf>, Fatal> {
    if !dirs.fs.exists(path).map_err(Fatal::disk(path))? {
        return Ok(None);
    }
    let database = EtcdDatabase::open(dirs, path.to_owned())?;
    if database.index > last_index || !origin::was_imported(dirs, &database, machine)? {
        let word = go::path_word(path);
        let path = path.display();
        // Manual (recovery): The member serves its store, and finds no sign that it has imported `member/snap/db`. Usually, the
        // file is a backup that was copied there.
        // Remedy: If you need its keys, [restore](backups.md#restore) it with the line's `command`. Otherwise move it away.
        warn!(
            %path,
            command = format!("quorate restore {word} --skip-hash-check --data-dir NEW_DIRECTORY"),
            "a database file in the data directory is not used: to serve its keys, restore it into a new \
             data directory. Otherwise move it away, so that no script saves it as a backup"
        );
        return Ok(None);
    }
    let renamed =
        vfs::unused_name(&*dirs.fs, &dirs.snap.join(IMPORTED)).map_err(Fatal::disk(path))?;
    dirs.fs.rename(path, &renamed).map_err(Fatal::disk(path))?;
    Ok(Some(renamed))
}

#[cfg(test)]
mod tests {
    use super::*;
    use bolt::{ItemCallback, PageBytes, Source};
    use std::sync::Arc;

    /// A database with one bucket, whose items need several pages.
    struct OneBucket(&'static str);

    impl Source for OneBucket {
        fn buckets(&mut self) -> bolt::Result<Vec<Vec<u8>>> {
            Ok(vec![self.0.into()])
        }

        fn visit(&mut self, _: &[u8], emit: &mut ItemCallback<'_>) -> bolt::Result<()> {
            (0..1000_u32).try_for_each(|key| emit(&key.to_be_bytes(), b"value"))
        }
    }

    #[test]
    fn a_database_without_keys_is_ignored_and_one_with_damaged_keys_is_an_error() {
        let home = tempfile::tempdir().expect("a temporary directory");
        let config =
            crate::config::Config { data_dir: home.path().to_owned(), ..Default::default() };
        let dirs = Dirs::new(&config, &Arc::default());
        dirs.fs.create_dir_all(&dirs.snap).expect("the directory is writable");
        let read = |bucket, is_damaged: bool| {
            let (mut database, mut bytes) = (OneBucket(bucket), Vec::new());
            bolt::write_image(&mut database, PageBytes::default(), &mut bytes)
                .expect("the image is valid");
            if is_damaged {
                // The first page after the two meta pages has the first keys.
                bytes[2 * 4096..3 * 4096].fill(0);
            }
            std::fs::write(dirs.database(), bytes).expect("the directory is writable");
            database_with_data(&dirs)
        };
        assert!(matches!(read("other", false), Ok(None)));
        assert!(matches!(read("key", false), Ok(Some(_))));
        assert!(matches!(read("key", true), Err(Fatal::Image { .. })));
    }
}
