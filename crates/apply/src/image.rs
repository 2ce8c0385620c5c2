//! Reads and writes the state as a database file of etcd: [`import`] fills a store with the database of a snapshot from
//! a peer, [`import_at_start`] does the same with the database in a data directory of etcd, and an [`Image`] is the
//! source of a database for a peer or a backup.
//!
//! Sources of the format: `docs/formats/db.md`, etcd `server/storage/schema`.
//!
//! Invariants:
//! - An image contains the state at one log index, without later changes. It omits the revisions that compactions have
//!   removed from the key index, even if the store's files still contain them.
//! - A database with items in an unknown bucket, or with an invalid revision, is rejected. An import fills a new store,
//!   so the member's current state then remains unchanged.

pub mod stream;

use backend::{
    Bucket, Buckets, Flusher, Liveness as _, Opened, Pin, PinScan, Revision, RevisionKey, Store,
    Tail,
};
use bolt::{ItemCallback, Layout, PageBytes, ReadAt, Reader, Source};
use std::collections::BTreeMap;
use std::sync::mpsc;
use std::thread::ScopedJoinHandle;
use std::time::Duration;
use vfs::COPY_SYNC_BYTES;

/// Key in the bucket `meta` for the index of the last entry that a database includes. Quorate's store records this
/// index with every commit instead.
const CONSISTENT_INDEX: &[u8] = b"consistent_index";

/// Key of the term that belongs to [`CONSISTENT_INDEX`].
const TERM: &[u8] = b"term";

/// Key of the storage version, which determines the etcd versions that can read a database. Each member sets it outside
/// of the log.
const STORAGE_VERSION: &[u8] = b"storageVersion";

/// Key in the bucket `meta` that marks a store in which permissions were checked for all writes.
///
/// The first version of Quorate neither checked permissions nor set this mark, so it may have applied writes that other
/// members rejected. If the mark is missing and authentication is enabled, the member compares its data with the other
/// members before it serves clients. The mark is local to this member: an image omits it, and every import sets it.
const PERMISSIONS_CHECKED: &[u8] = b"quorate_rights_checked";

/// Keys in the bucket `meta` whose values differ between members with the same state. Hashes exclude them.
const LOCAL_KEYS: [&[u8]; 3] = [CONSISTENT_INDEX, TERM, STORAGE_VERSION];

/// The bucket with the revisions.
const KEY_BUCKET: &[u8] = b"key";

limits::limit! {
    /// Bytes of keys and values that the import of a database copies between two log lines with its progress.
    const IMPORT_REPORT_BYTES: u64 = 256 << 20, random_min 1;
    /// Bytes of keys and values that a starting member reads from an imported database before it writes them. Two such
    /// parts are in memory at a time.
    const IMPORT_PART_BYTES: usize = 8 << 20, random_min 1;
}

/// The reason why a database cannot be imported.
#[derive(Debug, thiserror::Error)]
pub enum ImageError {
    /// The file cannot be read, or is not a valid database.
    #[error(transparent)]
    Database(#[from] bolt::Error),
    /// The store failed while it was filled.
    #[error("store")]
    Store(#[from] backend::Error),
    /// The members in the database or in the log are invalid.
    #[error("members")]
    Members(#[from] member::Error),
    /// An item cannot be imported: it is invalid, it is a duplicate, or this version does not know its bucket.
    #[error("bucket {}: {reason}", .bucket.escape_ascii())]
    Unknown {
        /// The bucket.
        bucket: Vec<u8>,
        /// The reason.
        reason: String,
    },
}

/// Fills an empty store with a database, and syncs it. The store's consistent index becomes the higher of `index` and
/// the database's index. Its term becomes the higher of `term` and the database's term.
///
/// The import syncs after every `COPY_SYNC_BYTES`, because a sync of the log on the same disk waits for unsynced data.
///
/// # Errors
/// [`ImageError`]; the store must then be discarded.
///
/// # Panics
/// If the store is not empty.
pub fn import<R: ReadAt>(
    database: &Reader<R>,
    into: &mut Opened,
    (index, term): (u64, u64),
) -> Result<(), ImageError> {
    let Opened { store, flusher, .. } = &mut *into;
    let mut write_part = || write_and_sync(flusher);
    copy_database(database, store, (index, term), (COPY_SYNC_BYTES, &mut write_part))?;
    seal(into)
}

/// Ends the segment with the imported data, and syncs the store. The log cannot restore that data, so damage in it must
/// not keep the store from opening.
pub(crate) fn seal(opened: &mut Opened) -> Result<(), ImageError> {
    let store = &mut opened.store;
    if store.end_segment_before(u64::MAX) {
        store.commit(store.consistent_index(), store.term());
    }
    Ok(write_and_sync(&mut opened.flusher)?)
}

/// Same as [`import`], but faster, for the start of a member, when no other work needs the disk. Reading a part of the
/// database, writing the previous part, and syncing earlier ones run in parallel. This disables the store's automatic
/// syncs, so the caller must open the store again before using it. The store gets the database's index and term.
///
/// # Errors
/// Same as [`import`].
///
/// # Panics
/// Same as [`import`].
pub fn import_at_start<R: ReadAt>(
    database: &Reader<R>,
    into: &mut Opened,
) -> Result<(), ImageError> {
    let Opened { store, flusher, .. } = &mut *into;
    // Disable the automatic syncs. The thread `syncer` syncs instead, so that the writer need not wait.
    flusher.sync_on_request();
    std::thread::scope(|scope| {
        // The channels have no buffer. So this thread, which reads the database, waits until the previous part is
        // written. The writer passes the store's newest file (`Tail`) to the syncing thread only if that thread is
        // idle.
        let (part_sender, parts) = mpsc::sync_channel(0);
        let (tail_sender, tails) = mpsc::sync_channel(0);
        let syncer = scope.spawn(move || tails.iter().try_for_each(|tail: Tail| tail.sync()));
        let writer = scope.spawn(move || {
            parts.iter().try_for_each(|()| {
                flusher.step(Duration::ZERO, u64::MAX)?;
                if let Some(tail) = flusher.tail() {
                    // The send fails if the syncing thread is busy or has failed. Its result is checked at the end.
                    let _ = tail_sender.try_send(tail);
                }
                Ok(())
            })
        });
        let mut writer = Some(writer);
        // A send fails only if the writer has exited after an error. Return that error.
        let mut write_part =
            || if part_sender.send(()).is_ok() { Ok(()) } else { join_thread(writer.take()) };
        // `(0, 0)` is the minimum index and term.
        copy_database(database, store, (0, 0), (IMPORT_PART_BYTES.get(), &mut write_part))?;
        drop(part_sender);
        join_thread(writer)?;
        Ok::<_, ImageError>(join_thread(Some(syncer))?)
    })?;
    Ok(write_and_sync(&mut into.flusher)?)
}

/// Waits until a thread exits, and returns its result. `None` stands for a thread that was already joined.
fn join_thread(thread: Option<ScopedJoinHandle<'_, backend::Result<()>>>) -> backend::Result<()> {
    thread.map_or(Ok(()), |thread| thread.join().expect("the thread does not panic"))
}

/// Writes all commits of the store to its files, and syncs them.
///
/// The arguments of `step` are the current time and the index up to which the write-ahead log is durable. An import
/// does not use that log, so it passes `u64::MAX`, and the flusher does not wait for the log.
fn write_and_sync(flusher: &mut Flusher) -> backend::Result<()> {
    flusher.step(Duration::ZERO, u64::MAX)?;
    flusher.sync()
}

/// A callback that writes the store's commits to its files, or makes another thread write them.
type WritePart<'a> = dyn FnMut() -> backend::Result<()> + 'a;

/// Copies a database to an empty store, and commits it with at least `index` and `term`. Calls `write_part` each time
/// `part_bytes` of the bucket `key` were copied. The caller must write the remainder.
fn copy_database<R: ReadAt>(
    database: &Reader<R>,
    into: &mut Store,
    (mut index, mut term): (u64, u64),
    (part_bytes, write_part): (usize, &mut WritePart<'_>),
) -> Result<(), ImageError> {
    assert_eq!(into.last_revision(), Revision::default(), "an import requires an empty store");
    for bucket in database.buckets()? {
        let bucket = bucket?;
        let name = bucket.name().to_vec();
        if name == KEY_BUCKET {
            import_keys(bucket, into, part_bytes, &mut *write_part, database.used_bytes())?;
            continue;
        }
        let is_meta = name == Bucket::Meta.name().as_bytes();
        let mut cursor = bucket.cursor()?;
        while let Some((key, value)) = cursor.next_item()? {
            match key {
                CONSISTENT_INDEX if is_meta => index = index.max(parse_u64(&name, key, value)?),
                TERM if is_meta => term = term.max(parse_u64(&name, key, value)?),
                _ => import_item(into, &name, key, value)?,
            }
        }
    }
    commit_import(into, index, term);
    Ok(())
}

/// Makes the last commit of an import.
fn commit_import(into: &mut Store, index: u64, term: u64) {
    mark_permissions_checked(into);
    // A restored backup contains the lease checkpoints of its original cluster, which could shorten leases in this one.
    lease::remove_foreign_checkpoints(into, term);
    into.commit(index, term);
}

/// Returns the index of the last entry that a database includes, or 0 if the database does not record an index.
///
/// # Errors
/// [`ImageError`].
pub fn database_index<R: ReadAt>(database: &Reader<R>) -> Result<u64, ImageError> {
    let name = Bucket::Meta.name().as_bytes();
    let Some(meta) = database.bucket(name)? else { return Ok(0) };
    let mut cursor = meta.cursor()?;
    while let Some((key, value)) = cursor.next_item()? {
        if key == CONSISTENT_INDEX {
            return parse_u64(name, key, value);
        }
    }
    Ok(0)
}

/// Records that permissions were checked for all writes in a store.
pub(crate) fn mark_permissions_checked(store: &mut Store) {
    store.set(Bucket::Meta, PERMISSIONS_CHECKED, b"1");
}

/// Returns true if a store has the mark that `mark_permissions_checked` sets.
pub(crate) fn were_permissions_checked(buckets: &Buckets) -> bool {
    buckets.get(Bucket::Meta, PERMISSIONS_CHECKED).is_some()
}

/// Copies the bucket with the revisions, in parts as in [`copy_database`]. `database_bytes` is only used to report
/// the progress.
fn import_keys<R: ReadAt>(
    bucket: bolt::Bucket<'_, R>,
    into: &mut Store,
    part_bytes: usize,
    write_part: &mut WritePart<'_>,
    database_bytes: u64,
) -> Result<(), ImageError> {
    let mut cursor = bucket.cursor()?;
    // Bytes of keys and values: since the last part, in all earlier parts, and at the time of the last log line.
    let (mut unwritten, mut copied, mut reported) = (0, 0, 0);
    while let Some((key, value)) = cursor.next_item()? {
        import_item(into, KEY_BUCKET, key, value)?;
        unwritten += value.len() + key.len();
        if unwritten >= part_bytes {
            // Index and term stay 0 until the last commit of the import.
            into.commit(0, 0);
            write_part()?;
            copied += unwritten as u64;
            unwritten = 0;
        }
        if copied - reported >= IMPORT_REPORT_BYTES.get() {
            reported = copied;
            tracing::info!(copied_bytes = copied, database_bytes, "importing a database");
        }
    }
    Ok(())
}

/// Adds an item of a database to a store, except for the database's index and term.
///
/// # Errors
/// [`ImageError::Unknown`].
pub fn import_item(
    into: &mut Store,
    bucket: &[u8],
    key: &[u8],
    value: &[u8],
) -> Result<(), ImageError> {
    let invalid = |reason: String| ImageError::Unknown { bucket: bucket.to_vec(), reason };
    if bucket != KEY_BUCKET {
        match (Bucket::ALL.into_iter().find(|known| known.name().as_bytes() == bucket), key) {
            (None, _) => return Err(invalid("this version has no such bucket".to_owned())),
            (Some(Bucket::Meta), CONSISTENT_INDEX | TERM) => {}
            (Some(known), _) => into.set(known, key, value),
        }
        return Ok(());
    }
    let parsed = RevisionKey::parse(key);
    let (revision, tombstone) = parsed
        .ok_or_else(|| invalid(format!("{} is not a valid revision key", key.escape_ascii())))?;
    // The keys are sorted. So if a revision is not higher than the previous one, the database contains it twice,
    // for example as a put and as a tombstone. No member writes such a database.
    if revision <= into.last_revision() || backend::KeyValue::parse(value).is_none() {
        return Err(invalid(format!("revision {revision} has an invalid or duplicate record")));
    }
    into.put(revision, tombstone, value);
    Ok(())
}

fn parse_u64(bucket: &[u8], key: &[u8], value: &[u8]) -> Result<u64, ImageError> {
    value.try_into().map(u64::from_be_bytes).map_err(|_| ImageError::Unknown {
        bucket: bucket.to_vec(),
        reason: format!("the value of {} is not an 8-byte number", key.escape_ascii()),
    })
}

/// The state at one index, as the source of a database file.
#[derive(Debug)]
pub struct Image {
    /// Decides which revisions in `pin` no compaction has removed.
    pub(crate) live_revisions: mvcc::LiveRevisions,
    /// The revisions in the store at the time when the image was created.
    pub(crate) pin: Pin,
    /// All buckets except `key`.
    pub(crate) buckets: Buckets,
    pub(crate) index: u64,
    pub(crate) term: u64,
    pub(crate) storage_version: Option<member::Version>,
    pub(crate) has_lease_owners: bool,
}

impl Image {
    /// Returns the image for a member of etcd, which would include the owners of leases in its hash.
    #[must_use]
    pub fn without_lease_owners(self) -> Self {
        Self { has_lease_owners: false, ..self }
    }

    /// Returns the index of the last entry in the image.
    #[must_use]
    pub fn index(&self) -> u64 {
        self.index
    }

    /// Returns the term of the last entry in the image.
    #[must_use]
    pub fn term(&self) -> u64 {
        self.term
    }

    /// Returns the CRC-32C of the names, keys and values of all buckets, in order (etcd `backend.Hash` with
    /// `schema.DefaultIgnores`). It omits the owners of leases.
    ///
    /// # Errors
    /// If the store cannot be read.
    pub fn hash(&mut self) -> bolt::Result<u32> {
        let mut hash = 0;
        for bucket in self.buckets()? {
            hash = crc32c::crc32c_append(hash, &bucket);
            let is_meta = bucket == Bucket::Meta.name().as_bytes();
            let is_lease = bucket == Bucket::Lease.name().as_bytes();
            self.visit(&bucket, &mut |key, value| {
                let without_owner = is_lease.then(|| lease::without_owner(value)).flatten();
                let value = without_owner.as_deref().unwrap_or(value);
                if !is_meta || !LOCAL_KEYS.contains(&key) {
                    hash = crc32c::crc32c_append(crc32c::crc32c_append(hash, key), value);
                }
                Ok(())
            })?;
        }
        Ok(hash)
    }

    /// Passes the revisions to `emit`, except those that a compaction has removed from the key index.
    fn visit_keys(&self, emit: &mut ItemCallback<'_>) -> bolt::Result<()> {
        let (mut scan, live) = (PinScan::default(), &self.live_revisions.for_whole_store());
        let visited = self.pin.scan_with_index(&mut scan, u64::MAX, Some(live), |key, value| {
            let (revision, _) = RevisionKey::parse(key).expect("the store checks its keys");
            let record = backend::KeyValue::parse(value);
            let record = record.ok_or_else(|| VisitError::Record(revision))?;
            if live.is_live(record.key, revision) {
                emit(key, value).map_err(VisitError::ItemCallback)?;
            }
            Ok(())
        });
        visited.map(drop).map_err(VisitError::into_bolt)
    }

    /// Computes the layout of the database, without reading most values.
    ///
    /// # Errors
    /// The same as [`bolt::measure`].
    pub fn measure(&mut self) -> bolt::Result<Layout> {
        bolt::measure_lengths(&mut Outline(self), PageBytes::default())
    }
}

/// An image with zeros in place of the values of its revisions.
struct Outline<'a>(&'a mut Image);

impl Source for Outline<'_> {
    fn buckets(&mut self) -> bolt::Result<Vec<Vec<u8>>> {
        self.0.buckets()
    }

    fn visit(&mut self, bucket: &[u8], emit: &mut ItemCallback<'_>) -> bolt::Result<()> {
        if bucket != KEY_BUCKET {
            return self.0.visit(bucket, emit);
        }
        let mut zeros = Vec::new();
        let visited = self.0.pin.for_each_length(&self.0.live_revisions, |key, length| {
            zeros.resize(zeros.len().max(length), 0);
            emit(key, &zeros[..length]).map_err(VisitError::ItemCallback)
        });
        visited.map_err(VisitError::into_bolt)
    }
}

/// The reason why a visit of the keys stopped.
enum VisitError {
    Store(backend::Error),
    Record(Revision),
    ItemCallback(bolt::Error),
}

impl VisitError {
    fn into_bolt(self) -> bolt::Error {
        match self {
            Self::ItemCallback(error) => error,
            Self::Store(error) => bolt::Error::source(error),
            Self::Record(revision) => {
                bolt::Error::source(format!("revision {revision} has an invalid record"))
            }
        }
    }
}

impl From<backend::Error> for VisitError {
    fn from(error: backend::Error) -> Self {
        Self::Store(error)
    }
}

impl Source for Image {
    fn buckets(&mut self) -> bolt::Result<Vec<Vec<u8>>> {
        let names = Bucket::ALL.iter().map(|bucket| bucket.name().as_bytes());
        let mut names: Vec<Vec<u8>> = names.chain([KEY_BUCKET]).map(<[u8]>::to_vec).collect();
        names.sort_unstable();
        Ok(names)
    }

    fn visit(&mut self, bucket: &[u8], emit: &mut ItemCallback<'_>) -> bolt::Result<()> {
        if bucket == KEY_BUCKET {
            return self.visit_keys(emit);
        }
        let bucket = Bucket::ALL.into_iter().find(|known| known.name().as_bytes() == bucket);
        let bucket = bucket.ok_or_else(|| bolt::Error::source("the image has no such bucket"))?;
        let mut stored = self.buckets.bucket(bucket).iter();
        if bucket == Bucket::Lease && !self.has_lease_owners {
            return stored.try_for_each(|(id, record)| {
                emit(id, lease::without_owner(record).as_deref().unwrap_or(record))
            });
        }
        let mut items: BTreeMap<&[u8], &[u8]> =
            stored.map(|(key, value)| (&key[..], &value[..])).collect();
        let (index, term) = (self.index.to_be_bytes(), self.term.to_be_bytes());
        let first_auth_revision = auth::FIRST_REVISION.to_be_bytes();
        let version = self.storage_version.map(|version| version.to_string());
        if bucket == Bucket::Meta {
            items.insert(CONSISTENT_INDEX, &index);
            items.insert(TERM, &term);
            // The stored storage version can come from an imported database, and be older than the cluster's version.
            items.remove(STORAGE_VERSION);
            items.remove(PERMISSIONS_CHECKED);
            items.extend(version.as_ref().map(|version| (STORAGE_VERSION, version.as_bytes())));
        }
        if bucket == Bucket::Auth {
            // Members of etcd store the auth revision when they start, so their databases always contain it.
            items.entry(auth::REVISION).or_insert(&first_auth_revision);
        }
        items.into_iter().try_for_each(|(key, value)| emit(key, value))
    }
}

#[cfg(test)]
mod tests;
