//! [`Log`]: the intact entries in a log and its `.broken` files, and the keys that their requests use.

use crate::error::Fatal;
use crate::offline::ProgressCallback;
use crate::offline::directory::Meter;
use crate::offline::restore::FIRST_TERM;
use api::etcdserverpb::compare::CompareTarget;
use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::{InternalRaftRequest, PutRequest, TxnRequest};
use bytes::Bytes;
use prost::Message as _;
use raftpb::wal::Metadata;
use raftpb::{Entry, EntryType};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use vfs::{Fs, OverlayFs};
use wal::internal::Piece;

#[derive(Debug, Default)]
pub(super) struct Log {
    pub entries: BTreeMap<u64, Entry>,
    pub metadata: Option<Metadata>,
    /// The highest index that is known to have existed.
    pub last_index: u64,
    pub term: u64,
    /// Whether damage after the last entry can hide more entries.
    pub lacks_end: bool,
    /// Whether the log ends like a write that a crash has interrupted.
    pub is_torn: bool,
    /// The number of entries in `.broken` files that the member has replaced by others.
    pub abandoned: usize,
    /// The index and the value of each put, by key. A put that keeps the value has none.
    pub puts: BTreeMap<Bytes, Vec<(u64, Option<Bytes>)>>,
    /// The highest revision in a request for a compaction.
    pub compacted: i64,
    /// Whether a request names a user.
    pub has_users: bool,
}

impl Log {
    /// Reads the log in `dir`, without the entries up to `restored`, which do not produce the data of a restored backup.
    pub(super) fn read(
        fs: &Arc<dyn Fs>,
        dir: &Path,
        restored: u64,
        report_progress: &mut ProgressCallback<'_>,
    ) -> Result<Self, Fatal> {
        let mut log = Self::read_segments(&**fs, dir)?;
        for name in fs.read_dir(dir).map_err(Fatal::disk(dir))? {
            let Some((original, _)) = name.split_once(".broken") else { continue };
            let (view, alone) = (OverlayFs::new(Arc::clone(fs)), dir.join("salvaged"));
            let moved = view
                .create_dir_all(&alone)
                .and_then(|()| view.rename(&dir.join(&name), &alone.join(original)));
            moved.map_err(Fatal::disk(dir))?;
            log.merge(Self::read_segments(&view, &alone)?);
        }
        let mut previous_term = 0;
        let bytes = log.entries.values().map(|entry| entry.data().len() as u64).sum();
        let mut meter = Meter::new("reading the log", bytes, report_progress);
        for (index, entry) in std::mem::take(&mut log.entries) {
            if index <= restored || entry.term() < previous_term {
                continue;
            }
            // A term starts with an empty entry. If that is lost, its place can have an entry that it has replaced.
            if entry.term() > previous_term
                && entry.r#type() == EntryType::EntryNormal
                && !entry.data().is_empty()
            {
                log.entries.remove(&(index - 1));
            }
            previous_term = entry.term();
            meter.add(entry.data().len());
            log.add(entry);
        }
        meter.finish();
        Ok(log)
    }

    fn read_segments(fs: &dyn Fs, dir: &Path) -> Result<Self, Fatal> {
        let mut log = Self { lacks_end: true, ..Self::default() };
        wal::internal::read_pieces(fs, dir, &mut |piece| match piece {
            Piece::Segment(index) => {
                (log.last_index, log.lacks_end) = (log.last_index.max(index), false)
            }
            Piece::Metadata(metadata) => log.metadata = Metadata::decode(metadata).ok(),
            Piece::Entry(entry) => {
                if log.entries.last_key_value().is_none_or(|(last, _)| entry.index() > *last) {
                    (log.lacks_end, log.is_torn) = (false, false);
                }
                log.insert(entry);
            }
            Piece::State(state) => {
                (log.last_index, log.term) =
                    (log.last_index.max(state.commit()), log.term.max(state.term()));
                log.lacks_end |= log.is_torn;
            }
            Piece::Snapshot(snapshot) if snapshot.term() == FIRST_TERM => {
                log.entries.retain(|index, _| *index > snapshot.index());
            }
            Piece::Gap(gap) if gap.may_be_torn => log.is_torn = true,
            Piece::Gap(gap) => log.lacks_end |= gap.may_hide_entries(),
            _ => {}
        })?;
        Ok(log)
    }

    /// Adds an entry unless one of a later term has replaced it, and returns true in that case.
    fn insert(&mut self, entry: Entry) -> bool {
        let is_replaced = self
            .entries
            .range(..=entry.index())
            .next_back()
            .is_some_and(|(_, other)| other.term() > entry.term());
        if !is_replaced {
            self.entries.insert(entry.index(), entry);
        }
        is_replaced
    }

    fn merge(&mut self, broken: Self) {
        self.metadata = self.metadata.or(broken.metadata);
        if self
            .metadata
            .zip(broken.metadata)
            .is_none_or(|(own, other)| own.cluster_id == other.cluster_id)
        {
            for entry in broken.entries.into_values() {
                self.abandoned += usize::from(self.insert(entry));
            }
        }
    }

    fn add(&mut self, entry: Entry) {
        let (index, request) = (entry.index(), request_of(&entry));
        for put in Access::of(&request).puts {
            self.puts
                .entry(put.key)
                .or_default()
                .push((index, (!put.ignore_value).then_some(put.value)));
        }
        self.compacted =
            self.compacted.max(request.compaction.map_or(0, |compaction| compaction.revision));
        self.has_users |= request.auth_enable.is_some()
            || request.header.is_some_and(|header| !header.username.is_empty());
        (self.last_index, self.term) = (self.last_index.max(index), self.term.max(entry.term()));
        self.entries.insert(index, entry);
    }

    /// Returns the entries after `after`, up to `to`.
    pub(super) fn between(&self, after: u64, to: u64) -> impl Iterator<Item = &Entry> {
        self.entries
            .range(after.saturating_add(1)..)
            .map(|(_, entry)| entry)
            .take_while(move |entry| entry.index() <= to)
    }

    /// Returns the index up to which no entry after `after` is missing.
    pub(super) fn complete_to(&self, after: u64) -> u64 {
        let consecutive = self
            .between(after, u64::MAX)
            .zip(after..)
            .take_while(|(entry, previous)| entry.index() - 1 == *previous);
        after + consecutive.count() as u64
    }
}

/// Returns the request in an entry, which is empty for other entries.
pub(super) fn request_of(entry: &Entry) -> InternalRaftRequest {
    let data = entry.data.as_ref().filter(|_| entry.r#type() == EntryType::EntryNormal);
    data.and_then(|data| apply::decode_request(data).ok()).unwrap_or_default()
}

/// A key and a `range_end`, as in requests.
pub(super) type Keys = (Bytes, Bytes);

/// The keys that a request can use, in any branch.
#[derive(Debug, Default)]
pub(super) struct Access {
    pub puts: Vec<PutRequest>,
    pub deletes: Vec<Keys>,
    pub revoked_lease: Option<i64>,
    /// The keys on which the effect depends, and whether it depends on their values.
    pub conditions: Vec<(Keys, bool)>,
}

impl Access {
    pub(super) fn of(request: &InternalRaftRequest) -> Self {
        let revoked_lease = request.lease_revoke.as_ref().map(|revoke| revoke.id);
        let mut access = Self { revoked_lease, ..Self::default() };
        access.puts.extend(request.put.clone());
        access
            .deletes
            .extend(request.delete_range.clone().map(|delete| (delete.key, delete.range_end)));
        request.txn.iter().for_each(|txn| access.add_txn(txn));
        for put in access.puts.iter().filter(|put| put.ignore_value || put.ignore_lease) {
            access.conditions.push(((put.key.clone(), Bytes::new()), put.ignore_value));
        }
        access
    }

    fn add_txn(&mut self, txn: &TxnRequest) {
        for compare in &txn.compare {
            let keys = (compare.key.clone(), compare.range_end.clone());
            self.conditions.push((keys, compare.target() == CompareTarget::Value));
        }
        for request in txn.success.iter().chain(&txn.failure).filter_map(|op| op.request.as_ref()) {
            match request {
                Request::RequestPut(put) => self.puts.push(put.clone()),
                Request::RequestDeleteRange(delete) => {
                    self.deletes.push((delete.key.clone(), delete.range_end.clone()))
                }
                Request::RequestTxn(txn) => self.add_txn(txn),
                // The transaction fails if the revision does not exist.
                Request::RequestRange(range) if range.revision > 0 => {
                    self.conditions.push(<_>::default())
                }
                Request::RequestRange(_) => {}
            }
        }
    }
}
