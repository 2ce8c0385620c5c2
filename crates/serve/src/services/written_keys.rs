//! Rejects transactions whose operations write a key twice (etcd `v3rpc/key.go: checkIntervals`).
//!
//! `check.rs` calls this module before the user of the request is known, so any client can cause this work. With nested
//! transactions, a request can have 100,000 operations. Invariant: for `n` operations, the checks need `O(n)` memory
//! and `O(n * log(n)^2)` time. To achieve this, each comparison or merge of two sets iterates over the smaller set.

use api::Error;
use api::etcdserverpb::RequestOp;
use api::etcdserverpb::request_op::Request;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// Checks the operations of one branch of a transaction.
pub(super) fn check(ops: &[RequestOp]) -> Result<(), Error> {
    written_keys(ops)?;
    check_ignored_fields(ops, None)?;
    Ok(())
}

/// Rejects two puts of the same key, and a put of a deleted key, unless the two operations are in
/// different branches of the same transaction. Returns the keys that the operations may write.
///
/// Compat: like etcd, accepts that one nested transaction puts a key and a later nested transaction
/// deletes it. Also like etcd, ignores deletions with the range end `\0` (see `Deletions::insert`).
fn written_keys(ops: &[RequestOp]) -> Result<Writes, Error> {
    let mut writes = Writes::default();
    for op in ops {
        if let Some(Request::RequestDeleteRange(delete)) = &op.request {
            writes.deletions.insert(delete.key.clone(), delete.range_end.clone());
        }
    }
    for op in ops {
        let Some(Request::RequestTxn(nested)) = &op.request else { continue };
        // Only one branch is executed, so the two are not compared with each other.
        let branches = [written_keys(&nested.success)?, written_keys(&nested.failure)?];
        if branches.iter().any(|branch| writes.overlap(&branch.puts)) {
            return Err(Error::DuplicateKey);
        }
        branches.into_iter().for_each(|branch| writes.merge(branch));
    }
    for op in ops {
        if let Some(Request::RequestPut(put)) = &op.request
            && (writes.deletions.contains(&put.key) || !writes.puts.insert(put.key.clone()))
        {
            return Err(Error::DuplicateKey);
        }
    }
    Ok(writes)
}

/// Checks the puts that set `ignore_value` or `ignore_lease`, and so need an existing key. Rejects such a put if an
/// earlier deletion with the range end `\0` (all keys from its start key on) may have deleted the key. [`written_keys`]
/// accepts this combination, and etcd's members panic when they apply it.
///
/// `deleted_from` is the lowest start key of such deletions in the operations before `ops`, or `None` if there is no
/// such deletion. Returns the same value, updated with the deletions in `ops`.
fn check_ignored_fields(
    ops: &[RequestOp],
    mut deleted_from: Option<Bytes>,
) -> Result<Option<Bytes>, Error> {
    for op in ops {
        match &op.request {
            Some(Request::RequestDeleteRange(delete)) if delete.range_end[..] == [0] => {
                deleted_from = deleted_from.into_iter().chain([delete.key.clone()]).min();
            }
            Some(Request::RequestPut(put))
                if (put.ignore_value || put.ignore_lease)
                    && deleted_from.as_ref().is_some_and(|from| *from <= put.key) =>
            {
                return Err(Error::DuplicateKey);
            }
            Some(Request::RequestTxn(nested)) => {
                // Only one branch is executed, so the deletions of one do not affect the other.
                let after_success = check_ignored_fields(&nested.success, deleted_from.clone())?;
                let after_failure = check_ignored_fields(&nested.failure, deleted_from)?;
                deleted_from = after_success.into_iter().chain(after_failure).min();
            }
            _ => {}
        }
    }
    Ok(deleted_from)
}

/// The keys that a list of operations may write.
#[derive(Default)]
struct Writes {
    puts: BTreeSet<Bytes>,
    deletions: Deletions,
}

impl Writes {
    /// Returns true if one of the keys in `puts` is also put or deleted by these writes.
    fn overlap(&self, puts: &BTreeSet<Bytes>) -> bool {
        let (fewer, more) =
            if self.puts.len() < puts.len() { (&self.puts, puts) } else { (puts, &self.puts) };
        fewer.iter().any(|key| more.contains(key)) || self.deletions.overlap(puts)
    }

    fn merge(&mut self, other: Self) {
        merge(&mut self.puts, other.puts);
        self.deletions.merge(other.deletions);
    }
}

/// Replaces `set` with the union of both sets. Iterates only over the smaller one.
fn merge(set: &mut BTreeSet<Bytes>, mut other: BTreeSet<Bytes>) {
    if set.len() < other.len() {
        std::mem::swap(set, &mut other);
    }
    set.extend(other);
}

/// The keys that a list of operations may delete.
#[derive(Default)]
struct Deletions {
    /// The keys of the deletions that have no range end.
    keys: BTreeSet<Bytes>,
    /// Maps the start of each deleted range to its exclusive end. Ranges that overlap or are adjacent are merged.
    ranges: BTreeMap<Bytes, Bytes>,
}

impl Deletions {
    /// Adds the keys of a deletion. `end` is empty for a single key.
    fn insert(&mut self, mut start: Bytes, mut end: Bytes) {
        if end.is_empty() {
            self.keys.insert(start);
            return;
        }
        // Compat: etcd compares the range end `\0`, which stands for the end of all keys, like any other
        // key. `\0` is not greater than any start, so such a deletion counts as empty, and overlaps with nothing.
        if end <= start {
            return;
        }
        // Absorb the existing ranges that overlap the new one or are adjacent to it.
        while let Some((other_start, other_end)) = self.last_range_up_to(&end)
            && *other_end >= start
        {
            let other_start = other_start.clone();
            end = end.max(other_end.clone());
            self.ranges.remove(&other_start);
            start = start.min(other_start);
        }
        self.ranges.insert(start, end);
    }

    /// Returns the last range that starts at `key` or before.
    fn last_range_up_to(&self, key: &Bytes) -> Option<(&Bytes, &Bytes)> {
        self.ranges.range::<Bytes, _>(..=key).next_back()
    }

    fn contains(&self, key: &Bytes) -> bool {
        self.keys.contains(key) || self.last_range_up_to(key).is_some_and(|(_, end)| key < end)
    }

    /// Returns true if `self` contains one of the keys in `puts`.
    fn overlap(&self, puts: &BTreeSet<Bytes>) -> bool {
        if puts.len() < self.len() {
            return puts.iter().any(|key| self.contains(key));
        }
        let mut ranges = self.ranges.iter();
        self.keys.iter().any(|key| puts.contains(key))
            || ranges.any(|(start, end)| puts.range::<Bytes, _>(start..end).next().is_some())
    }

    fn merge(&mut self, mut other: Self) {
        if self.len() < other.len() {
            std::mem::swap(self, &mut other);
        }
        self.keys.extend(other.keys);
        for (start, end) in other.ranges {
            self.insert(start, end);
        }
    }

    fn len(&self) -> usize {
        self.keys.len() + self.ranges.len()
    }
}

#[cfg(test)]
mod tests;
