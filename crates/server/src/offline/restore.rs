//! Creates a data directory from a snapshot file, for a member of a new cluster, like `etcdutl snapshot restore`.
//!
//! Keys with their history, leases, users and alarms are kept. The members are replaced by those in
//! `--initial-cluster`. Every member of the new cluster is restored from the same file and with the same flags, except
//! for its own name and URLs, so that all of them start with the same log.
//!
//! Source: etcd `etcdutl/snapshot/v3_snapshot.go`.

use super::directory::{NewMember, check_new, write_database};
use super::{Progress, ProgressCallback, not_a_database};
use crate::config::{BootstrapConfig, Config};
use crate::data_dir::install::open_database;
use crate::data_dir::{Layout, replace_file};
use crate::error::Fatal;
use crate::membership::initial_members::InitialMembers;
use aws_lc_rs::digest::{Context, Digest, SHA256};
use backend::{Bucket, Revision, RevisionKey};
use bolt::{ItemCallback, ReadAt, Reader, Source};
use member::{Cluster, InitialCluster, format_id, parse_urls, v2_store_json};
use prost::Message as _;
use raftpb::{HardState, Snapshot, SnapshotMetadata};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use vfs::{File, Fs, OpenMode, OsFs};

/// The options of a restore. Each string has the format of the `etcdutl snapshot restore` flag with the same name.
#[derive(Debug, Clone)]
pub struct Restore<'a> {
    /// The file that `etcdctl snapshot save` wrote, or a copy of a database.
    pub snapshot: &'a Path,
    /// The new data directory. If it exists, it must be empty.
    pub data_dir: PathBuf,
    /// The directory of the log; `None` for `member/wal` in `data_dir`.
    pub wal_dir: Option<PathBuf>,
    /// The member's name.
    pub name: String,
    /// The names and peer URLs of all members of the new cluster, as in `a=http://h1:2380,b=http://h2:2380`.
    pub initial_cluster: &'a str,
    /// Distinguishes clusters that have the same URLs.
    pub initial_cluster_token: String,
    /// The peer URLs of this member.
    pub initial_advertise_peer_urls: &'a str,
    /// Whether to accept a file without a hash, or with a wrong one.
    pub skip_hash_check: bool,
    /// Number that is added to the revision of the snapshot's last record, or to 0 if it has no records. The history
    /// before the new revision is then compacted, so that clients with watches read all keys again. With 0, the
    /// revision and the history stay unchanged.
    pub bump_revision: u64,
    /// Whether the restored cluster must not raise its revision when it starts.
    pub keeps_revision: bool,
}

/// The result of a restore.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoredMember {
    /// The member's id, in hexadecimal.
    pub member_id: String,
    /// The revision of the restored store, including [`Restore::bump_revision`]. It is computed from the last record.
    /// The member can start at a higher revision if an older etcd has compacted the last tombstones.
    pub revision: i64,
    /// Number of members in the new cluster.
    pub members: usize,
}

/// The highest revision that [`Restore::bump_revision`] may lead to. It leaves half of all revisions for later changes.
pub(super) const REVISION_MAX: i64 = i64::MAX / 2;

/// The first term of a new cluster.
pub(super) const FIRST_TERM: u64 = 1;

/// Size in bytes of the SHA-256 hash that follows the database in a snapshot file.
pub const HASH_BYTES: usize = 32;
/// The size of a database is a multiple of this number of bytes. So the size of a file shows whether it ends with a
/// hash.
const DATABASE_SIZE_UNIT: u64 = 512;

limits::limit! {
    /// Bytes of a snapshot file that are read and hashed at once, with a report of the progress after each.
    const HASH_CHUNK_BYTES: usize = 1 << 20, random_min 1;
}

/// Creates a member's data directory from a snapshot file.
///
/// # Errors
/// [`Fatal`] if the flags do not match each other, if the file is damaged, or if the destination contains files.
pub fn restore(
    restore: &Restore<'_>,
    report_progress: &mut ProgressCallback<'_>,
) -> Result<RestoredMember, Fatal> {
    let initial = InitialMembers::of_config(&config(restore)?)?;
    check_new(&OsFs, &restore.data_dir, restore.wal_dir.as_deref())?;
    check_file(restore, report_progress)?;
    write_member(Arc::new(OsFs), wal::Options::default(), restore, &initial, report_progress)
}

/// Writes the data directory, after the flags and the file have been checked.
pub(crate) fn write_member(
    fs: Arc<dyn Fs>,
    log_options: wal::Options,
    restore: &Restore<'_>,
    initial: &InitialMembers,
    report_progress: &mut ProgressCallback<'_>,
) -> Result<RestoredMember, Fatal> {
    let reader = open_database(&*fs, restore.snapshot)?;
    // Every database of etcd has the bucket `key`. `Fatal::image` converts an error from reading the database.
    if reader.bucket(KEY_BUCKET).map_err(Fatal::image(restore.snapshot))?.is_none() {
        let reason = format!("{} is not an etcd database", restore.snapshot.display());
        return Err(Fatal::Setting { field: "snapshot", reason });
    }
    let bytes = reader.used_bytes();
    let cluster = Cluster::with_members(initial.members.clone());
    let members = initial.members.len();
    let metadata = initial.log_metadata().encode_to_vec();
    let new = new_member(restore, &cluster, &metadata);
    let index = new.snapshot.index();
    let mut database = RestoredDatabase {
        reader,
        cluster: &cluster,
        index,
        bump: i64::try_from(restore.bump_revision).unwrap_or(i64::MAX),
        last: Revision::default(),
    };
    new.write_with(&fs, log_options, &mut |member| {
        let layout = Layout::inside(member);
        if restore.keeps_revision {
            replace_file(&*fs, &layout.keep_revision(), b"")?;
        }
        write_database(&*fs, &layout.database(), &mut database, bytes, report_progress)
    })?;
    // A store without keys has revision 1.
    let (member_id, revision) = (format_id(initial.own_member().id), database.last.main.max(1));
    Ok(RestoredMember { member_id, revision, members })
}

fn new_member<'a>(
    restore: &'a Restore<'_>,
    cluster: &Cluster,
    log_metadata: &'a [u8],
) -> NewMember<'a> {
    // The log of a new cluster normally starts with one entry for each member. The snapshot stands for these entries,
    // so it has the index of the last one.
    let index = cluster.members().len() as u64;
    let metadata = SnapshotMetadata {
        conf_state: Some(cluster.conf_state()),
        index: Some(index),
        term: Some(FIRST_TERM),
    };
    NewMember {
        data_dir: &restore.data_dir,
        wal_dir: restore.wal_dir.as_deref(),
        metadata: log_metadata,
        snapshot: Snapshot { data: Some(v2_store_json(cluster).into()), metadata: Some(metadata) },
        hard_state: HardState { term: Some(FIRST_TERM), vote: None, commit: Some(index) },
        entries: &[],
    }
}

/// Creates a member's data directory from a continuous backup. `replay` builds the store in the directory that it
/// receives, and also returns the revision at which the new cluster starts.
///
/// # Errors
/// Those of `replay` and [`restore`].
pub fn restore_replayed(
    restore: &Restore<'_>,
    mut replay: impl FnMut(&Path) -> Result<(backup::Replayed, i64), String>,
) -> Result<RestoredMember, Fatal> {
    let invalid = |reason| Fatal::Setting { field: "from", reason };
    let initial = InitialMembers::of_config(&config(restore)?)?;
    let (cluster, metadata) =
        (Cluster::with_members(initial.members.clone()), initial.log_metadata().encode_to_vec());
    let (new, mut revision) = (new_member(restore, &cluster, &metadata), 0);
    new.write_with(&(Arc::new(OsFs) as _), wal::Options::default(), &mut |member| {
        let mut replayed;
        (replayed, revision) = replay(&Layout::inside(member).store).map_err(invalid)?;
        if !(replayed.position.revision + 1..=REVISION_MAX).contains(&revision) {
            return Err(invalid(format!("the cluster cannot continue at revision {revision}: check --point and --bump-revision")));
        }
        replayed.store.machine.into_new_cluster(&cluster, revision, (new.snapshot.index(), FIRST_TERM));
        replayed.store.flusher.step(std::time::Duration::ZERO, u64::MAX)?;
        Ok(replayed.store.flusher.sync()?)
    })?;
    Ok(RestoredMember {
        member_id: format_id(initial.own_member().id),
        revision,
        members: initial.members.len(),
    })
}

/// Converts the options to the configuration from which the members of the new cluster are computed.
fn config(restore: &Restore<'_>) -> Result<Config, Fatal> {
    let invalid = |field: &'static str| {
        move |error: member::UrlError| Fatal::Setting {
            field,
            reason: format!("--{field}: {error}"),
        }
    };
    let initial_cluster = InitialCluster::parse(restore.initial_cluster);
    let peer_urls = parse_urls(restore.initial_advertise_peer_urls.split(','));
    Ok(Config {
        name: restore.name.clone(),
        advertise_peer_urls: peer_urls.map_err(invalid("initial-advertise-peer-urls"))?,
        bootstrap: BootstrapConfig {
            initial_cluster: initial_cluster.map_err(invalid("initial-cluster"))?,
            initial_cluster_token: restore.initial_cluster_token.clone(),
            ..<_>::default()
        },
        ..Config::default()
    })
}

/// Rejects a snapshot file that is obviously not a database, such as an archive. Unless `skip_hash_check` is set, also
/// checks that the file ends with a matching hash.
fn check_file(
    restore: &Restore<'_>,
    report_progress: &mut ProgressCallback<'_>,
) -> Result<(), Fatal> {
    let path = restore.snapshot;
    let invalid = |reason: String| Err(Fatal::Setting { field: "snapshot", reason });
    // `not_a_database` returns the reason why the file cannot be a database, if it finds one. If the file cannot be
    // read, the next step reports the error.
    if let Ok(Some(reason)) = not_a_database(path) {
        return invalid(reason);
    }
    if restore.skip_hash_check {
        return Ok(());
    }
    if !has_hash(path)? {
        if let Err(error) = open_database(&OsFs, path) {
            let cause = std::error::Error::source(&error).map(go::error_text);
            return invalid(format!(
                "{} is not a complete snapshot: use another copy ({})",
                path.display(),
                cause.unwrap_or_default()
            ));
        }
        // Compat: the text starts like etcdutl's.
        return invalid(format!(
            "snapshot missing hash but --skip-hash-check=false: {} ends before its hash, or is a copy of \
             a database; use a complete snapshot if you have one; otherwise, `quorate restore --skip-hash-check` \
             restores it without this check",
            path.display()
        ));
    }
    // `hash_error` hashes the whole file. It returns a text only if the hash is wrong.
    hash_error(path, report_progress)?.map_or(Ok(()), invalid)
}

/// Returns true if the size of a snapshot file shows that it ends with a hash. A copy of a database has none.
///
/// # Errors
/// [`Fatal::Disk`].
pub fn has_hash(path: &Path) -> Result<bool, Fatal> {
    Ok(bytes_after_database(path)? == HASH_BYTES)
}

/// Returns the number of bytes that follow the database in a file, judging by its size.
///
/// # Errors
/// [`Fatal::Disk`].
pub fn bytes_after_database(path: &Path) -> Result<usize, Fatal> {
    let file = OsFs.open(path, OpenMode::Read).map_err(Fatal::disk(path))?;
    let bytes = file.len().map_err(Fatal::disk(path))? % DATABASE_SIZE_UNIT;
    Ok(usize::try_from(bytes).expect("it is below the unit"))
}

/// Verifies a snapshot file: hashes the whole database, and compares the result with the hash at the end of the file.
/// Returns `None` if they are equal, and an error text otherwise.
///
/// # Errors
/// [`Fatal::Disk`].
pub fn hash_error(
    path: &Path,
    report_progress: &mut ProgressCallback<'_>,
) -> Result<Option<String>, Fatal> {
    let file = OsFs.open(path, OpenMode::Read).map_err(Fatal::disk(path))?;
    let end = file.len().map_err(Fatal::disk(path))?.saturating_sub(HASH_BYTES as u64);
    let actual = hash_of(&*file, end, report_progress).map_err(Fatal::disk(path))?;
    let mut expected = [0; HASH_BYTES];
    read_available(&*file, &mut expected, end).map_err(Fatal::disk(path))?;
    if actual.as_ref() == expected {
        return Ok(None);
    }
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    Ok(Some(format!(
        "expected sha256 {}, got {}: {} is corrupt; use another copy",
        hex(&expected),
        hex(actual.as_ref()),
        path.display()
    )))
}

/// Returns the hash of the first `end` bytes of a file.
pub(super) fn hash_of(
    file: &dyn File,
    end: u64,
    report_progress: &mut ProgressCallback<'_>,
) -> vfs::Result<Digest> {
    let (mut hash, mut at, mut chunk) = (Context::new(&SHA256), 0, vec![0; HASH_CHUNK_BYTES.get()]);
    while at < end {
        report_progress(Progress { step: "checking the hash", done: at, total: end });
        let bytes = usize::try_from(end - at).map_or(chunk.len(), |left| left.min(chunk.len()));
        read_available(file, &mut chunk[..bytes], at)?;
        hash.update(&chunk[..bytes]);
        at += bytes as u64;
    }
    report_progress(Progress { step: "checking the hash", done: end, total: end });
    Ok(hash.finish())
}

fn read_available(file: &dyn File, buffer: &mut [u8], offset: u64) -> vfs::Result<()> {
    // If the file has become shorter, only a part of the buffer is read. The caller then reports a wrong hash.
    file.read_at(buffer, offset).map(drop)
}

/// The database of the snapshot, with the members of a new cluster.
struct RestoredDatabase<'a, R> {
    reader: Reader<R>,
    cluster: &'a Cluster,
    /// The index of the snapshot with which the new log starts.
    index: u64,
    /// See [`Restore::bump_revision`].
    bump: i64,
    /// The last revision, including the bump. `visit_keys` sets it.
    last: Revision,
}

pub(super) const KEY_BUCKET: &[u8] = b"key";

impl<R: ReadAt> RestoredDatabase<'_, R> {
    /// Emits all revisions of the bucket `key`, and sets `self.last`. With a bump, appends a record with the raised
    /// revision.
    ///
    /// # Errors
    /// The errors of the reader and of `emit`. `bolt::Error::Source` if a key is invalid, or if the bump is too large.
    fn visit_keys(&mut self, emit: &mut ItemCallback<'_>) -> bolt::Result<()> {
        let mut last = Revision::default();
        self.reader.visit(KEY_BUCKET, &mut |key, value| {
            let parsed = RevisionKey::parse(key);
            let (revision, _) = parsed.ok_or_else(|| {
                bolt::Error::source(format!(
                    "key {} is not a valid revision key",
                    key.escape_ascii()
                ))
            })?;
            last = revision;
            emit(key, value)
        })?;
        if self.bump > 0 {
            // Compat: like etcdutl, start from the last record, and ignore the compact revision.
            // `REVISION_MAX` leaves enough revisions for the changes of the new cluster.
            let main = last.main.checked_add(self.bump).filter(|main| *main <= REVISION_MAX);
            let main = main.ok_or_else(|| {
                let reason = "--bump-revision is too large: no revisions would be left";
                bolt::Error::source(reason)
            })?;
            last = Revision { main, sub: 0 };
            // An empty record makes the new revision the last one in the database. `false` means that it is not a
            // tombstone.
            emit(RevisionKey::new(last, false).as_bytes(), b"")?;
        }
        self.last = last;
        Ok(())
    }

    /// Returns the items of a bucket other than `key` that the new cluster adds or replaces.
    fn new_items(&self, bucket: Bucket) -> BTreeMap<Vec<u8>, Vec<u8>> {
        let mut new_items = BTreeMap::new();
        if bucket == Bucket::Members {
            let item = |member: &member::Member| {
                (format_id(member.id).into_bytes(), member.to_json().into_bytes())
            };
            new_items.extend(self.cluster.members().map(item));
        }
        if bucket == Bucket::Meta {
            new_items.insert(b"consistent_index".to_vec(), self.index.to_be_bytes().to_vec());
            new_items.insert(b"term".to_vec(), FIRST_TERM.to_be_bytes().to_vec());
            // Compat: like etcdutl, keep the old cluster's `confState` until the membership changes. Otherwise, members
            // that were restored with different tools would report different hashes. The outdated value is harmless:
            // Quorate never reads it, and the snapshot at the start of the new log has the new configuration.
            if self.bump > 0 {
                // The member compacts up to this revision when it starts.
                let last = RevisionKey::new(self.last, false).as_bytes().to_vec();
                new_items.insert(b"scheduledCompactRev".to_vec(), last);
            }
        }
        new_items
    }
}

impl<R: ReadAt> Source for RestoredDatabase<'_, R> {
    fn buckets(&mut self) -> bolt::Result<Vec<Vec<u8>>> {
        let known = Bucket::ALL.iter().map(|bucket| bucket.name().as_bytes()).chain([KEY_BUCKET]);
        let mut names: BTreeSet<Vec<u8>> = known.map(<[u8]>::to_vec).collect();
        names.extend(Source::buckets(&mut self.reader)?);
        Ok(names.into_iter().collect())
    }

    /// The caller visits the buckets in the order of their names. So it visits `key` before `meta`, whose content
    /// depends on the last revision.
    fn visit(&mut self, name: &[u8], emit: &mut ItemCallback<'_>) -> bolt::Result<()> {
        if name == KEY_BUCKET {
            return self.visit_keys(emit);
        }
        let known = Bucket::ALL.into_iter().find(|bucket| bucket.name().as_bytes() == name);
        // Other tools may have added buckets, which are copied.
        let Some(bucket) = known else { return self.reader.visit(name, emit) };
        // The old cluster's members and its list of removed members are dropped. The other known buckets keep their
        // items, except for those that `new_items` replaces.
        let is_kept = !matches!(bucket, Bucket::Members | Bucket::MembersRemoved)
            && self.reader.bucket(name)?.is_some();
        let mut items = BTreeMap::new();
        if is_kept {
            self.reader.visit(name, &mut |key, value| {
                items.insert(key.to_vec(), value.to_vec());
                Ok(())
            })?;
        }
        items.extend(self.new_items(bucket));
        items.iter().try_for_each(|(key, value)| emit(key, value))
    }
}

#[cfg(test)]
mod tests;
