//! The hash of a *slice*: a limited amount of readable records with consecutive revisions. Members compare their stores
//! slice by slice.
//!
//! Unlike etcd's hash (`hash.rs`), it depends only on the results that reads can return. So the progress of a compaction
//! and damage in obsolete records have no effect.

use crate::index::{Item, KeyRange};
use crate::range::Scope;
use crate::{PastHash, Read, Result, View};
use backend::RevisionKey;
use std::ops::ControlFlow;

/// The least size with which a record counts. It limits the number of records in a slice.
const RECORD_COST: u32 = 256;

/// Number of records that are read together.
const READ_RECORDS: usize = 16;

impl View {
    /// Returns the hash of the readable records from revision `from` to `to`, both inclusive. It ends with the
    /// transaction that reaches `bytes` ([`PastHash::to`]).
    ///
    /// # Errors
    /// The same as [`Read::gather`].
    pub fn hash_slice(&self, from: i64, to: i64, bytes: u32) -> Result<PastHash> {
        let Scope { index, compact_revision, .. } = self.scope();
        let mut slice = Slice { items: Vec::new(), to, bytes };
        let mut shrink_above = 2 * (bytes / RECORD_COST) as usize;
        let _ = index.visit(KeyRange::ALL, from, |_, history| {
            let oldest = history.at(compact_revision).filter(|item| item.main() >= from);
            for item in oldest.into_iter().chain(history.since(from.max(compact_revision + 1))) {
                if item.main() > slice.to {
                    break;
                }
                slice.items.push(*item);
                if slice.items.len() > shrink_above {
                    slice.shrink();
                    shrink_above = shrink_above.max(2 * slice.items.len());
                }
            }
            ControlFlow::Continue(())
        });
        slice.shrink();
        let mut hash = 0;
        for items in slice.items.chunks(READ_RECORDS) {
            let locations: Vec<_> = items.iter().map(Item::location).collect();
            for (item, record) in items.iter().zip(self.gather(&locations)?) {
                let key = RevisionKey::new(item.revision(), item.is_tombstone());
                hash = crc32c::crc32c_append(crc32c::crc32c_append(hash, key.as_bytes()), &record);
            }
        }
        Ok(PastHash { hash, to: slice.to })
    }
}

/// Collects the records with the lowest revisions, although the index is visited in the order of the keys.
struct Slice {
    items: Vec<Item>,
    to: i64,
    bytes: u32,
}

impl Slice {
    /// Sorts the records, and drops the transactions after the one that reaches the limit.
    fn shrink(&mut self) {
        self.items.sort_unstable_by_key(Item::revision);
        let mut remaining = self.bytes;
        let last = self.items.iter().find(|item| {
            remaining = remaining.saturating_sub(item.location().len.max(RECORD_COST));
            remaining == 0
        });
        self.to = last.map_or(self.to, Item::main);
        self.items.retain(|item| item.main() <= self.to);
    }
}
