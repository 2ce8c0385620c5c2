//! Start of a member whose data directory has no log.
//!
//! A new member starts with an empty directory. If a directory has data but no log, the log was lost, was not copied,
//! or is in a directory that `--wal-dir` does not specify. The member must never start an empty cluster in such a
//! directory. Instead:
//! - the only member of a cluster continues from its store, or from etcd's database, because no other
//!   copy has more entries. `short_log.rs` has the exceptions;
//! - a member of a larger cluster does not start (`recover.rs`), but `--force-new-cluster` continues
//!   without the other members;
//! - files from which no member can continue, such as raft snapshots without a store, cause an error.

use crate::boot::{etcd_directory, recover, short_log};
use crate::config::Config;
use crate::data_dir::layout::{IMPORTED, PARTIAL};
use crate::data_dir::store::{self, OldStore};
use crate::data_dir::{Dirs, Layout, removed_data};
use crate::error::Fatal;
use crate::membership::intent::Intent;
use backend::Opened;
use member::Cluster;
use std::path::{Path, PathBuf};

/// Returns true if a member has run in a directory without a log. First completes the renaming of a removed member's
/// directories, if a crash has interrupted it.
pub(crate) fn has_data(config: &Config, dirs: &Dirs) -> Result<bool, Fatal> {
    removed_data::complete(&*dirs.fs, config).map_err(Fatal::disk(&config.data_dir))?;
    check_directories(config, dirs)?;
    Ok(leftover_file(dirs)?.is_some())
}

/// Checks the directories of a member whose log was not found. Call this before any directory is created. Rejects:
/// - a `--wal-dir`, if the default directory `member/wal` has a log;
/// - a `--data-dir` that has the files of an unfinished restore or export, and no folder `member`;
/// - a `--data-dir` that is the folder `member` of a data directory.
pub(super) fn check_directories(config: &Config, dirs: &Dirs) -> Result<(), Fatal> {
    let data_dir = &config.data_dir;
    let default_log = Layout::new(data_dir, None).wal;
    if config.wal_dir.is_some() && wal::exists(&*dirs.fs, &default_log)? {
        let (wal_dir, log) = (dirs.wal.display(), default_log.display());
        let reason = format!(
            "--wal-dir: there is no log in {wal_dir}, but the log of this member is in {log}: move its \
             files, or start without --wal-dir"
        );
        return Err(Fatal::Refused { field: "wal-dir", reason });
    }
    if dirs.exists(&dirs.member)? {
        return Ok(());
    }
    let partial = data_dir.join(PARTIAL);
    if dirs.exists(&partial)? {
        let reason = format!(
            "--data-dir: {} is from a `restore` or `export` that did not finish: run it again, or remove \
             this directory",
            partial.display()
        );
        return Err(Fatal::Refused { field: "data-dir", reason });
    }
    // These files belong in `<data-dir>/member`. If they are directly in `--data-dir`, the flag is one level too deep.
    let deeper = Layout::inside(data_dir);
    let has_member_files = wal::exists(&*dirs.fs, &deeper.wal)?
        || dirs.exists(&deeper.database())?
        || dirs.exists(&deeper.store_lock())?;
    if !has_member_files {
        return Ok(());
    }
    let data_dir_text = data_dir.display();
    let remedy = match (data_dir.file_name(), data_dir.parent()) {
        (Some(name), Some(parent)) if dirs.member.ends_with(name) && parent != Path::new("") => {
            format!("specify its parent directory, {}", parent.display())
        }
        _ => format!("move its content into {data_dir_text}/member"),
    };
    let reason =
        format!("--data-dir: {data_dir_text} has files that belong in <data-dir>/member: {remedy}");
    Err(Fatal::Refused { field: "data-dir", reason })
}

/// Opens the store. If the directory has a database of etcd with data, and the store is empty or has applied fewer
/// entries, the content of the database first replaces the store.
///
/// # Errors
/// [`Fatal::Refused`] if other members may have entries that the database lacks, or if the database has keys but no
/// applied index. No existing file has changed.
pub(super) fn open_store(config: &Config, intent: Intent, dirs: &Dirs) -> Result<Opened, Fatal> {
    let opened = store::open(dirs)?;
    let applied = opened.store.consistent_index();
    let database = etcd_directory::database_with_data(dirs)?;
    // After an import, etcd may have run on the directory again and applied more entries.
    let Some(database) = database.filter(|database| applied == 0 || database.index > applied)
    else {
        return Ok(opened);
    };
    drop(opened);
    // Import into a separate directory first. The imported member list decides whether this member may continue without
    // a log, and the existing store must stay unchanged if it may not.
    database.check_space(dirs)?;
    etcd_directory::fill_new_store(dirs, &database, |new| {
        let cluster = Cluster::load(new.store.buckets()).map_err(Fatal::lost(&database.path))?;
        check_may_continue(config, intent, dirs, &database, &cluster)
    })?;
    store::replace(dirs, Some(&dirs.new_store()), OldStore::Delete)?;
    store::open(dirs)
}

/// Accepts a database that has an applied index, if this is its only member, or if `--force-new-cluster` selects it.
pub(super) fn check_may_continue(
    config: &Config,
    intent: Intent,
    dirs: &Dirs,
    database: &etcd_directory::EtcdDatabase,
    cluster: &Cluster,
) -> Result<(), Fatal> {
    if database.index > 0 && recover::member_to_continue(config, intent, cluster).is_some() {
        return short_log::check_separate_log(config, intent, dirs, database.index);
    }
    // This error applies if the database lists a single member, and the flags describe a different one.
    let error = recover::other_member_error(dirs, &database.path, cluster);
    let error = error.filter(|_| database.index > 0);
    Err(error.unwrap_or_else(|| missing_log_error(dirs, database, cluster)))
}

fn missing_log_error(
    dirs: &Dirs,
    database: &etcd_directory::EtcdDatabase,
    cluster: &Cluster,
) -> Fatal {
    let names: Vec<&str> = cluster.members().map(|member| &*member.name).collect();
    let (path, log) = (database.path.display(), dirs.wal.display());
    let reason = format!(
        "{path} has the data of a member, and its log is not in {log}. If the log is in another \
         directory, name it with --wal-dir. If the other members of its cluster ({}) still run, replace \
         this one: `etcdctl member remove`, `etcdctl member add`, then start it with an empty data \
         directory and --initial-cluster-state=existing. If they are lost, start with --force-new-cluster \
         and the --name of this member to continue from this file alone, or create a new data directory \
         from it with `quorate restore --skip-hash-check`",
        names.join(", ")
    );
    Fatal::Refused { field: "wal-dir", reason }
}

/// Rejects a directory with files of an earlier member. Call this only if the member will not continue from these
/// files: it joins a cluster, or its store is empty.
pub(super) fn check_no_data(dirs: &Dirs) -> Result<(), Fatal> {
    let Some(path) = leftover_file(dirs)? else { return Ok(()) };
    let data = match path.parent().filter(|dir| *dir == dirs.store) {
        Some(store) => format!("{} has the data of", store.display()),
        None => format!("{} is from", path.display()),
    };
    let reason = format!(
        "{data} an earlier member, whose log is not in {}. If the log is in another directory, name \
         it with --wal-dir, and mount its disk. To start without the old data, as a new member of a running cluster does, move {} away. If \
         no other member has the data, restore a backup",
        dirs.wal.display(),
        dirs.member.display()
    );
    Err(Fatal::Refused { field: "data-dir", reason })
}

/// Returns a file that shows that a member has run in this directory, or `None`: etcd's database with data, a segment
/// of the store, a snapshot, a database that was renamed after its import, or the note of a separate log.
fn leftover_file(dirs: &Dirs) -> Result<Option<PathBuf>, Fatal> {
    if let Some(database) = etcd_directory::database_with_data(dirs)? {
        return Ok(Some(database.path));
    }
    let is_data = |name: &String| {
        name.contains(".seg") || name.contains(".snap") || name.starts_with(IMPORTED)
    };
    for dir in [&dirs.store, &dirs.old_store(), &dirs.snap] {
        let names = match dirs.fs.read_dir(dir) {
            Err(error) if error.is_not_found() => continue,
            names => names.map_err(Fatal::disk(dir))?,
        };
        if let Some(name) = names.iter().find(|name| is_data(name)) {
            return Ok(Some(dir.join(name)));
        }
    }
    Ok(dirs.exists(&dirs.log_note())?.then(|| dirs.log_note()))
}
