//! `hashkv`: computes, for a database file, the hash with which members detect that their data differs.
//!
//! `mvcc/src/hash.rs` computes the same hash for a running member, with the help of its index. A file has no index, so
//! this module reads the history three times: for the latest revision, for the live keys, and for the hash.
//!
//! Source: etcd `server/storage/mvcc/hash.go`.

use crate::database::{Database, check_exists};
use crate::status::parse_revision_key;
use backend::{KeyValue, Revision};
use bolt::Source as _;
use cli::output::{Json, Printable, Rows, TextOutput};
use cli::{Call, Exit, path};
use crc32c::crc32c_append;
use std::collections::{HashMap, HashSet};

/// The hash of the history of all keys, with the revisions that it covers.
#[derive(Debug, PartialEq, Eq)]
struct HistoryHash {
    hash: u32,
    /// The last revision that the hash covers.
    revision: i64,
    /// The compact revision, or -1 if there was no compaction.
    compacted: i64,
}

pub(crate) fn hashkv(call: &mut Call) -> Result<(), Exit> {
    call.read_format()?;
    let file = path(&call.args[0]);
    check_exists(&file)?;
    let hash = hash(&mut Database::open(call, &file)?, call.number("rev"))?;
    call.show(&hash)
}

/// Hashes the history up to the revision `requested`; 0 means the latest revision.
fn hash(database: &mut Database, requested: i64) -> Result<HistoryHash, Exit> {
    // A compaction that is scheduled but not finished counts too.
    let mut compacted = -1;
    let visited = database.visit(b"meta", &mut |key, value| {
        if matches!(key, b"finishedCompactRev" | b"scheduledCompactRev") {
            compacted = compacted.max(parse_revision_key(value)?.0.main);
        }
        Ok(())
    });
    visited.map_err(|error| database.error_exit(&error))?;
    // A new store has revision 1.
    let mut latest = compacted.max(1);
    let visited = database.visit(b"key", &mut |key, _| {
        latest = latest.max(parse_revision_key(key)?.0.main);
        Ok(())
    });
    visited.map_err(|error| database.error_exit(&error))?;
    if requested > 0 && requested < compacted {
        return Err(Exit::error("mvcc: required revision has been compacted"));
    }
    if requested > latest {
        return Err(Exit::error("mvcc: required revision is a future revision"));
    }
    let at = if requested == 0 { latest } else { requested };
    let kept = kept(database, at).map_err(|error| database.error_exit(&error))?;
    let mut hash = crc32c_append(0, b"key");
    let visited = database.visit(b"key", &mut |key, value| {
        let (revision, is_deletion) = parse_revision_key(key)?;
        // The last compaction may not have removed all of its records yet, and the hash must not depend on its
        // progress. So up to the compact revision, only the records in `kept` are hashed.
        // Compat: as in etcd, `kept` is computed at `at`, and not at the compact revision. So the hash omits a record
        // that the compaction keeps, if its key has changed again by `at`. If `kept` is empty, only the deletions at
        // the compact revision are left out.
        let is_left_out = revision.main <= compacted
            && ((!kept.is_empty() && !kept.contains(&revision))
                || (is_deletion && revision.main == compacted));
        if revision.main <= at && !is_left_out {
            hash = crc32c_append(crc32c_append(hash, key), value);
        }
        Ok(())
    });
    visited.map_err(|error| database.error_exit(&error))?;
    Ok(HistoryHash { hash, revision: at, compacted })
}

/// Returns, for each key that exists at revision `at`, the revision of its last put up to `at`. A compaction at `at`
/// keeps these records.
fn kept(database: &mut Database, at: i64) -> bolt::Result<HashSet<Revision>> {
    let mut last: HashMap<Vec<u8>, Revision> = HashMap::new();
    database.visit(b"key", &mut |key, value| {
        let (revision, is_deletion) = parse_revision_key(key)?;
        if revision.main <= at
            && let Some(record) = KeyValue::parse(value)
        {
            if is_deletion {
                last.remove(record.key);
            } else {
                last.insert(record.key.to_vec(), revision);
            }
        }
        Ok(())
    })?;
    Ok(last.into_values().collect())
}

impl Printable for HistoryHash {
    fn simple(&self, out: &mut TextOutput) {
        self.rows().unwrap_or_default().simple(out);
    }

    fn fields(&self, out: &mut TextOutput) -> bool {
        out.line(format_args!("\"Hash\" : {}", self.hash));
        out.line(format_args!("\"Hash revision\" : {}", self.revision));
        out.line(format_args!("\"Compact revision\" : {}", self.compacted));
        true
    }

    fn json(&self, json: &mut Json) {
        json.object(|object| {
            object.field("hash", &self.hash);
            object.field("hashRevision", &self.revision);
            object.field("compactRevision", &self.compacted);
        });
    }

    fn rows(&self) -> Option<Rows> {
        let row =
            [i64::from(self.hash), self.revision, self.compacted].map(|cell| cell.to_string());
        Some(Rows { head: &["hash", "hash revision", "compact revision"], rows: vec![row.into()] })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status;
    use backend::RevisionKey;
    use bolt::{ItemCallback, Source};
    use std::collections::BTreeMap;
    use testkit::Rng;

    /// A put or a deletion of a key.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    struct Change {
        revision: Revision,
        key: u8,
        is_deletion: bool,
    }

    /// A database with these changes, and the revision of a scheduled compaction.
    struct Changes<'a>(&'a [Change], i64);

    impl Source for Changes<'_> {
        fn buckets(&mut self) -> bolt::Result<Vec<Vec<u8>>> {
            Ok(vec![b"key".to_vec(), b"meta".to_vec()])
        }

        fn visit(&mut self, bucket: &[u8], emit: &mut ItemCallback<'_>) -> bolt::Result<()> {
            if bucket == b"meta" {
                let compacted = RevisionKey::new(Revision { main: self.1, sub: 0 }, false);
                return emit(b"scheduledCompactRev", compacted.as_bytes());
            }
            self.0.iter().try_for_each(|Change { revision, key, is_deletion }| {
                let record = KeyValue { key: &[*key], ..KeyValue::default() };
                let revision = RevisionKey::new(*revision, *is_deletion);
                emit(revision.as_bytes(), &record.encode())
            })
        }
    }

    /// Returns the changes of random transactions, each of which changes up to three of four keys.
    fn random_changes(rng: &mut Rng) -> Vec<Change> {
        let (mut changes, mut live) = (Vec::new(), HashSet::new());
        for main in 2..=rng.between(2, 12) {
            let first = rng.below(4_u8);
            for (sub, nth) in (0..).zip(0..=rng.below(3_u8)) {
                let key = (first + nth) % 4;
                let is_deletion = live.contains(&key) && rng.one_in(2);
                if is_deletion {
                    live.remove(&key)
                } else {
                    live.insert(key)
                };
                changes.push(Change { revision: Revision { main, sub }, key, is_deletion });
            }
        }
        changes
    }

    /// Returns the keys that exist at a revision, with their last change.
    fn live_at(changes: &[Change], at: i64) -> BTreeMap<u8, Change> {
        let earlier = changes.iter().filter(|change| change.revision.main <= at);
        let mut last: BTreeMap<u8, Change> = earlier.map(|change| (change.key, *change)).collect();
        last.retain(|_, change| !change.is_deletion);
        last
    }

    #[test]
    fn the_hash_does_not_depend_on_the_progress_of_a_compaction() {
        for seed in 0..200 {
            let mut rng = Rng::new(seed);
            let changes = random_changes(&mut rng);
            let last = changes.last().expect("there is at least one change").revision.main;
            let compacted = rng.between(2, last);
            let kept = live_at(&changes, compacted);
            let is_kept = |change: &Change| {
                change.revision.main > compacted || kept.values().any(|kept| kept == change)
            };
            let remaining: Vec<Change> = changes.iter().copied().filter(is_kept).collect();
            let database = |changes| Database::with_content(&mut Changes(changes, compacted));
            for at in compacted..=last {
                // Compat: if no key exists at `at`, etcd's hash depends on the progress of the compaction, and so does
                // this one.
                if live_at(&changes, at).is_empty() {
                    continue;
                }
                let [before, after] =
                    [&changes, &remaining].map(|changes| hash(&mut database(changes), at));
                assert_eq!(before, after, "seed {seed}, revision {at}");
            }
            let status = status::read(&mut database(&changes)).expect("the database is valid");
            let live = live_at(&changes, last).len();
            assert_eq!((status.revision, status.keys), (last, live), "seed {seed}");
        }
    }
}
