//! Reads everything that is intact in a store that may not open, and reports the gaps. Changes no file.
//!
//! Between intact frames, single records are found by their CRCs. A misdirected write can have put such a record there,
//! so it is certain only if the footer confirms it.

use crate::footer::Footer;
use crate::frame::{
    FrameKind, FrameScan, RaftPosition, ScanResult, checkpoint_end, u32_at, usize_of,
};
use crate::owner::Owners;
use crate::record::{self, Kind, RecordRef};
use crate::sectors::read_sectors;
use crate::segment::{HEAD_BYTES, HeadState, Name, StoreFile};
use crate::{Bucket, Error, KeyValue, Result, Revision, RevisionKey};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use vfs::{Fs, OpenMode};

/// A part of the store. The parts arrive in the order in which they were written.
#[derive(Debug)]
pub enum Piece {
    /// A revision of a key.
    Version(Version),
    /// A change of a small bucket; `None` deletes the entry.
    Change(Bucket, Bytes, Option<Bytes>),
    /// The start of an intact checkpoint: the following changes are the whole content of the small buckets.
    Checkpoint,
    /// The end of a commit or checkpoint, with its raft index and term.
    Position(u64, u64),
    /// The following file can lack obsolete revisions, changes of the small buckets, and positions.
    Rewritten,
    /// Changes of the small buckets can be missing, but all revisions are known.
    LostChanges,
    /// The key in a damaged record. It can be damaged too.
    Suspect(Bytes),
    /// Anything can be missing before this point. The text names the file.
    Gap(String),
}

/// A revision of a key.
#[derive(Clone, Debug)]
#[allow(missing_docs, reason = "named as in `KeyValue`")]
pub struct Version {
    pub key: Bytes,
    pub revision: Revision,
    pub create_revision: i64,
    pub version: i64,
    pub lease: i64,
    value: Value,
}

#[derive(Clone, Debug)]
enum Value {
    Deleted,
    Stored {
        file: Arc<StoreFile>,
        offset: usize,
        len: usize,
    },
    InMemory(Bytes),
    /// The size of the damaged record, and the content of its CRC field.
    Lost {
        len: usize,
        crc: u32,
    },
}

impl Version {
    /// Creates a version from an encoded key-value pair. Returns `None` if that is invalid.
    #[must_use]
    pub fn new(revision: Revision, tombstone: bool, encoded: &[u8]) -> Option<Self> {
        let kv = KeyValue::parse(encoded)?;
        Some(Self::of(revision, tombstone, &kv, Value::InMemory(Bytes::copy_from_slice(kv.value))))
    }

    fn of(revision: Revision, tombstone: bool, kv: &KeyValue<'_>, value: Value) -> Self {
        let KeyValue { create_revision, version, lease, .. } = *kv;
        let value = if tombstone { Value::Deleted } else { value };
        Self {
            key: Bytes::copy_from_slice(kv.key),
            revision,
            create_revision,
            version,
            lease,
            value,
        }
    }

    /// Returns true if this revision deletes the key.
    #[must_use]
    pub fn is_deletion(&self) -> bool {
        matches!(self.value, Value::Deleted)
    }

    /// Returns true if only the footer has survived, which lacks the value.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        matches!(self.value, Value::Lost { .. })
    }

    /// Returns the user's value, which is empty if it is deleted or lost.
    ///
    /// # Errors
    /// If the record cannot be read a second time.
    pub fn value(&self) -> Result<Bytes> {
        match &self.value {
            Value::Deleted | Value::Lost { .. } => Ok(Bytes::new()),
            Value::InMemory(value) => Ok(value.clone()),
            Value::Stored { file, offset, len } => {
                let mut bytes = vec![0; *len];
                read_sectors(&*file.file, &mut bytes, *offset as u64)?;
                let parsed = record::decode(&bytes).and_then(|record| record.revision());
                let (_, _, kv) =
                    parsed.map_err(|found| file.corrupt(*offset as u64, "a record", found))?;
                Ok(Bytes::copy_from_slice(kv.value))
            }
        }
    }

    /// Returns the approximate size of the record.
    #[must_use]
    pub fn size(&self) -> usize {
        match &self.value {
            Value::Stored { len, .. } => *len,
            Value::InMemory(value) => self.key_value(value).encoded_len(),
            Value::Deleted | Value::Lost { .. } => 0,
        }
    }

    /// Returns the key-value pair that this revision has with `value`.
    #[must_use]
    pub fn key_value<'a>(&'a self, value: &'a [u8]) -> KeyValue<'a> {
        let Self { create_revision, version, lease, .. } = *self;
        KeyValue {
            key: &self.key,
            create_revision,
            mod_revision: self.revision.main,
            version,
            value,
            lease,
        }
    }

    /// Replaces a lost value by the candidate that has the record's CRC. If the value `is_among` the candidates, it is
    /// enough that only one of them has the record's size.
    pub fn restore(&mut self, candidates: &[Bytes], is_among: bool) {
        let Value::Lost { len, crc } = self.value else { return };
        let key = RevisionKey::new(self.revision, false);
        let overhead = record::HEAD_BYTES + key.as_bytes().len();
        let fits = |value: &&Bytes| overhead + self.key_value(value).encoded_len() == len;
        let mut fitting: Vec<_> = candidates.iter().filter(fits).collect();
        fitting.dedup();
        let crc_of = |value| {
            record::encode(
                &mut Vec::new(),
                Kind::Revision,
                key.as_bytes(),
                &self.key_value(value).encode(),
            )
        };
        let is_only = is_among && fitting.len() == 1;
        if let Some(value) = fitting.into_iter().find(|value| is_only || crc_of(value) == crc) {
            self.value = Value::InMemory(value.clone());
        }
    }
}

/// The files in the directory of a store.
#[derive(Debug, Default)]
pub struct Files {
    used: Vec<Arc<StoreFile>>,
    /// `.broken` files, and files that a rewrite has replaced.
    spare: Vec<Arc<StoreFile>>,
    /// The size of the files that the store uses.
    pub bytes: u64,
    /// The raft index from which on the store needs no revision that a rewrite has removed; `u64::MAX` if it is unknown.
    pub complete_from: u64,
}

impl Files {
    /// Opens the files in `dir`, which need not exist.
    ///
    /// # Errors
    /// Disk errors.
    pub fn open(fs: &dyn Fs, dir: &Path) -> Result<Self> {
        let mut files = Self::default();
        if !fs.exists(dir)? {
            return Ok(files);
        }
        let (mut entries, foreign) = (fs.read_dir(dir)?, Owners::read(fs, dir)?.foreign(dir)?);
        entries.retain(|entry| Name::parse(entry).is_none_or(|name| !foreign.contains(&name)));
        let names: Vec<_> = entries.iter().filter_map(|entry| Name::parse(entry)).collect();
        for entry in &entries {
            let original = entry.split_once(".broken").map(|(original, _)| original);
            let Some(name) = Name::parse(original.unwrap_or(entry)) else { continue };
            let path = dir.join(entry);
            let file =
                Arc::new(StoreFile::from_file(name, path.clone(), fs.open(&path, OpenMode::Read)?));
            if original.is_some() || names.iter().any(|other| other.replaces(name)) {
                files.spare.push(file);
            } else {
                files.bytes += file.file.len()?;
                if name.generation > 0 {
                    let position = Footer::read(&*file.file, name.first, file.file.len()?)?
                        .map(|footer| footer.position);
                    let position =
                        position.filter(|position| position.term == RaftPosition::REWRITE_TERM);
                    files.complete_from = files
                        .complete_from
                        .max(position.map_or(u64::MAX, |position| position.index));
                }
                files.used.push(file);
            }
        }
        Ok(files)
    }

    /// Returns the last readable raft index, or 0.
    ///
    /// # Errors
    /// The same as [`Files::read`].
    pub fn last_index(&self) -> Result<u64> {
        for file in self.used.iter().rev().filter(|file| file.name.generation == 0) {
            let mut content = Content::read(file)?;
            content.read_frames(true)?;
            for piece in content.pieces.iter().rev() {
                if let Piece::Position(index, _) = piece {
                    return Ok(*index);
                }
            }
        }
        Ok(0)
    }

    /// Returns the size and the pieces of each file that the store uses. Fails with [`Error::NewerFormat`], and with
    /// disk errors other than unreadable sectors.
    pub fn read(&self) -> impl Iterator<Item = Result<(u64, Vec<Piece>)>> {
        let mut expected = 0;
        self.used.iter().enumerate().map(move |(at, file)| {
            let mut content = Content::read(file)?;
            if file.name.first != expected {
                let missing = format!("the file before {}", file.path.display());
                content.pieces.extend([Piece::Rewritten, Piece::Gap(missing)]);
            }
            expected = file.name.last.saturating_add(1);
            content.read_frames(at + 1 == self.used.len())?;
            Ok((content.bytes.len() as u64, content.pieces))
        })
    }

    /// Returns the intact records of each other file.
    pub fn read_spare(&self) -> impl Iterator<Item = Result<Vec<Piece>>> {
        self.spare.iter().map(|file| {
            let mut content = Content::read(file)?;
            content.search_records(0..content.bytes.len(), true);
            Ok(content.pieces)
        })
    }
}

/// A file in memory, and the pieces that were found in it so far.
struct Content<'a> {
    file: &'a Arc<StoreFile>,
    bytes: Vec<u8>,
    pieces: Vec<Piece>,
}

impl<'a> Content<'a> {
    fn read(file: &'a Arc<StoreFile>) -> Result<Self> {
        let mut bytes = vec![0; usize_of(file.file.len()?)];
        read_sectors(&*file.file, &mut bytes, 0)?;
        Ok(Self { file, bytes, pieces: Vec::new() })
    }

    fn read_frames(&mut self, is_last: bool) -> Result<()> {
        let (file, name, len) = (&*self.file.file, self.file.name, self.bytes.len() as u64);
        let is_within_commit = match self.file.check_head() {
            Err(Error::Corrupt { .. }) => false,
            head => head? == HeadState::WithinCommit,
        };
        self.pieces.extend((name.generation > 0).then_some(Piece::Rewritten));
        let footer = Footer::read(file, name.first, len)?;
        let end = footer.as_ref().map_or(len, |footer| footer.frames_end);
        let listed = footer.and_then(|footer| self.listed_versions(footer));
        let mut intact_to = HEAD_BYTES as u64;
        let mut scan = FrameScan::new(file, name.first, intact_to, end);
        while scan.offset() < end {
            let at = scan.offset();
            let ScanResult::Frame(frame) = scan.next()? else {
                scan.seek(at + 1);
                if scan.search()?.is_none() {
                    break;
                }
                continue;
            };
            if intact_to < at {
                self.read_gap(usize_of(intact_to)..usize_of(at), listed.as_ref());
            }
            let is_checkpoint = frame.kind == FrameKind::Checkpoint && !is_within_commit;
            self.pieces.extend(is_checkpoint.then_some(Piece::Checkpoint));
            let pieces =
                frame.records().filter_map(|(at, record)| piece(self.file, usize_of(at), &record));
            self.pieces.extend(pieces);
            if is_checkpoint || frame.kind == FrameKind::Commit {
                self.pieces.push(Piece::Position(frame.position.index, frame.position.term));
            }
            intact_to = scan.offset();
        }
        if !((is_last && intact_to == len) || Footer::begins_at(file, name.first, intact_to, len)?)
        {
            self.read_gap(usize_of(intact_to.min(end))..usize_of(end), listed.as_ref());
        }
        Ok(())
    }

    /// Returns the revisions in the footer by their offsets, as if all values were lost.
    fn listed_versions(&self, footer: Footer) -> Option<BTreeMap<usize, Version>> {
        let (mut cursor, mut listed) = (footer.cursor(self.file.name.first), BTreeMap::new());
        while cursor.advance(&self.file.path).ok()? {
            let (at, len) = (cursor.location.offset as usize, cursor.location.len as usize);
            let (create_revision, version, lease) =
                (cursor.create_revision, cursor.version, cursor.lease);
            let kv =
                KeyValue { key: &cursor.key, create_revision, version, lease, ..<_>::default() };
            let value =
                Value::Lost { len, crc: u32_at(self.bytes.get(at..at + size_of::<u32>())?, 0) };
            listed.insert(at, Version::of(cursor.revision, cursor.tombstone, &kv, value));
        }
        Some(listed)
    }

    fn read_gap(&mut self, gap: Range<usize>, listed: Option<&BTreeMap<usize, Version>>) {
        let is_checkpoint =
            checkpoint_end(&self.bytes, self.file.name.first, gap.start) == Some(gap.end);
        self.search_records(gap.clone(), listed.is_none() && !is_checkpoint);
        for (at, lost) in listed.iter().flat_map(|listed| listed.range(gap.clone())) {
            let found = record::decode(&self.bytes[*at..])
                .ok()
                .and_then(|record| piece(self.file, *at, &record));
            let found = found.filter(
                |found| matches!(found, Piece::Version(found) if found.revision == lost.revision),
            );
            self.pieces.push(found.unwrap_or_else(|| Piece::Version(lost.clone())));
        }
        let has_later_bytes = gap.end < self.bytes.len();
        self.pieces.push(match listed.is_some() || (is_checkpoint && has_later_bytes) {
            true => Piece::LostChanges,
            false => Piece::Gap(format!("{} at {}", self.file.path.display(), gap.start)),
        });
    }

    fn search_records(&mut self, Range { start: mut at, end }: Range<usize>, with_versions: bool) {
        while at < end {
            let bytes = &self.bytes[at..end];
            // Most offsets are rejected here, without a CRC.
            let found = record::decode_trusted(bytes).ok().and_then(|record| {
                let is_plausible = record.kind != Kind::Revision || record.revision().is_ok();
                is_plausible.then_some(record)
            });
            match found {
                Some(record) if record::decode(bytes).is_ok() => {
                    if with_versions || record.kind != Kind::Revision {
                        self.pieces.extend(piece(self.file, at, &record));
                    }
                    at += record.len;
                }
                damaged => {
                    let parsed =
                        damaged.filter(|_| with_versions).and_then(|record| record.revision().ok());
                    self.pieces.extend(
                        parsed.map(|(_, _, kv)| Piece::Suspect(Bytes::copy_from_slice(kv.key))),
                    );
                    at += 1;
                }
            }
        }
    }
}

fn piece(file: &Arc<StoreFile>, offset: usize, record: &RecordRef<'_>) -> Option<Piece> {
    let copy = Bytes::copy_from_slice;
    Some(match record.kind {
        Kind::Set(bucket) => Piece::Change(bucket, copy(record.key), Some(copy(record.value))),
        Kind::Delete(bucket) => Piece::Change(bucket, copy(record.key), None),
        Kind::Revision => {
            let (revision, tombstone, kv) = record.revision().ok()?;
            let value = Value::Stored { file: Arc::clone(file), offset, len: record.len };
            Piece::Version(Version::of(revision, tombstone, &kv, value))
        }
    })
}
