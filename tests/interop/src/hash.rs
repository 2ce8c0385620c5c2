//! Computes the hash of the bucket `key`, with which members compare their data, and the hash that `snapshot status`
//! prints.
//!
//! Source: etcd `server/storage/mvcc/hash.go`, `key_index.go: keep`, `etcdutl/snapshot`. This implementation is
//! independent of the server's, so that the tests can compare both with etcd.

use crate::store::{Items, KeyValue, Revision};
use bolt::{ReadAt, Reader};
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};

/// The hash of a member's keys. Hashes can only be compared if both revisions are equal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KvHash {
    /// The CRC-32C.
    pub hash: u32,
    /// The revision of the last compaction, or -1.
    pub compact_revision: i64,
    /// The last revision that the hash includes.
    pub revision: i64,
}

/// Returns the hash at `revision` of a store that was compacted at `compact`, computed from the records of the bucket
/// `key`.
///
/// # Panics
/// If a record is invalid.
#[must_use]
pub fn hash_kv(records: &Items, revision: i64, compact: i64) -> KvHash {
    let visible_records = visible_records(records, revision);
    let mut hash = crc32c::crc32c(b"key");
    for (key, value) in records {
        let (at, tombstone) = Revision::decode(key).expect("the key is a revision");
        let is_later = at.main > revision;
        // Compat: an empty set means "no compaction", even if a compaction has deleted everything.
        let is_compacted =
            at.main <= compact && !visible_records.is_empty() && !visible_records.contains(&at);
        // Compat: versions before 3.5.16 delete a tombstone at the compact revision itself.
        let is_optional = at.main == compact && tombstone;
        if !is_later && !is_compacted && !is_optional {
            hash = crc32c::crc32c_append(crc32c::crc32c_append(hash, key), value);
        }
    }
    KvHash { hash, compact_revision: compact, revision }
}

/// Returns the revisions that a compaction at `revision` keeps: the last one of each key, unless it is a tombstone.
fn visible_records(records: &Items, revision: i64) -> BTreeSet<Revision> {
    /// The last revision of a key up to `revision`, or `None` if that is a tombstone. `is_deleted` is set only by a
    /// tombstone at `revision` itself.
    #[derive(Default)]
    struct KeyHistory {
        last: Option<Revision>,
        is_deleted: bool,
    }
    let mut histories: BTreeMap<Vec<u8>, KeyHistory> = BTreeMap::new();
    for (key, value) in records {
        let (at, tombstone) = Revision::decode(key).expect("the key is a revision");
        let name = KeyValue::decode(value.as_slice()).expect("the record is valid").key;
        let history = histories.entry(name).or_default();
        if history.is_deleted || at.main > revision {
            continue;
        }
        history.last = (!tombstone).then_some(at);
        // If the key is created again at the same revision, this change is newer than the compaction.
        history.is_deleted = tombstone && at.main == revision;
    }
    histories.into_values().filter_map(|history| history.last).collect()
}

/// The output of `etcdutl snapshot status`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// The CRC-32C of all bucket names, keys and values.
    pub hash: u32,
    /// The last revision.
    pub revision: i64,
    /// The number of items in all buckets.
    pub items: u64,
}

/// Computes the status of a database.
///
/// # Errors
/// If the database is invalid.
///
/// # Panics
/// If a key of the bucket `key` is not a revision.
pub fn status<R: ReadAt>(reader: &Reader<R>) -> bolt::Result<Status> {
    let mut status = Status::default();
    for bucket in reader.buckets()? {
        let bucket = bucket?;
        status.hash = crc32c::crc32c_append(status.hash, bucket.name());
        let has_revisions = bucket.name() == b"key";
        let mut cursor = bucket.cursor()?;
        while let Some((key, value)) = cursor.next_item()? {
            status.items += 1;
            status.hash = crc32c::crc32c_append(crc32c::crc32c_append(status.hash, key), value);
            if has_revisions {
                status.revision = Revision::decode(key).expect("the key is a revision").0.main;
            }
        }
    }
    Ok(status)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::History;

    #[test]
    fn hashes_equal_those_of_an_etcd_member() {
        let mut history = History::default();
        history.put(b"foo", b"bar", 0);
        let put = history.records().first_key_value().unwrap();
        assert_eq!(put.0, b"\0\0\0\0\0\0\0\x02_\0\0\0\0\0\0\0\0");
        assert_eq!(put.1, b"\x0a\x03foo\x10\x02\x18\x02\x20\x01\x2a\x03bar");
        assert_eq!(hash_kv(history.records(), 2, -1).hash, 3_305_255_506);
        history.delete(b"foo");
        assert_eq!(hash_kv(history.records(), 3, -1).hash, 2_489_925_301);
        assert_eq!(hash_kv(history.records(), 2, -1).hash, 3_305_255_506, "an older revision");
    }

    #[test]
    fn the_hash_does_not_depend_on_the_deletion_of_compacted_records() {
        let mut history = History::default();
        for (key, value) in [(b"a", b"1"), (b"b", b"1"), (b"a", b"2"), (b"c", b"1"), (b"a", b"3")] {
            history.put(key, value, 0);
        }
        history.delete(b"b");
        history.put(b"b", b"2", 0);
        let full = history.records().clone();
        for compact in 2..=8 {
            let visible = visible_records(&full, compact);
            let mut without_old = full.clone();
            without_old.retain(|key, _| {
                let at = Revision::decode(key).unwrap().0;
                at.main > compact || visible.contains(&at)
            });
            assert!(without_old.len() < full.len() || compact < 4, "{compact}");
            for revision in compact..=8 {
                let response = hash_kv(&full, revision, compact);
                assert_eq!(
                    hash_kv(&without_old, revision, compact),
                    response,
                    "{compact} {revision}"
                );
            }
        }
    }
}
