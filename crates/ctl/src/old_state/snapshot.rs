//! Reads a range of keys from a snapshot file (`docs/formats/db.md`). Only their names are kept in memory.

use crate::progress::Progress;
use api::mvccpb::KeyValue;
use aws_lc_rs::digest::{Context, SHA256};
use backend::RevisionKey;
use bytes::Bytes;
use prost::Message as _;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead as _, BufReader, Read as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use usage::tenant;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

const HASH_BYTES: u64 = 32;
const INCOMPLETE: &str = "a record is missing or damaged";

pub(super) struct Snapshot {
    reader: bolt::Reader<File>,
    pub has_hash: bool,
    /// The keys that describe the tenants.
    pub tenants: Vec<KeyValue>,
    /// The name of each key's record.
    records: BTreeMap<Bytes, Box<[u8]>>,
}

impl Snapshot {
    /// Also returns the revision, which is the last one by default.
    pub(super) fn open(
        path: &Path,
        start: &[u8],
        end: &[u8],
        wanted: Option<i64>,
    ) -> Result<(Self, i64)> {
        let mut progress = Progress::new();
        let file = File::open(path)?;
        let has_hash = check_hash(&file, &mut progress)?;
        let reader = bolt::Reader::open(file)?;
        let is_selected = |key: &[u8]| {
            if end.is_empty() { key == start } else { start <= key && (end == b"\0" || key < end) }
        };
        let compacted = find(&reader, b"meta", b"scheduledCompactRev")?;
        let first = compacted
            .and_then(|value| RevisionKey::parse(&value))
            .map_or(1, |(revision, _)| revision.main);
        let mut last = first;
        let mut records = BTreeMap::new();
        let mut tenants = BTreeMap::new();
        let mut cursor = reader.bucket(b"key")?.ok_or("it is no database of etcd")?.cursor()?;
        while let Some((name, record)) = cursor.next_item()? {
            let (revision, is_deletion) = RevisionKey::parse(name).ok_or(INCOMPLETE)?;
            last = last.max(revision.main);
            progress.show(|| format!("reading revision {}", revision.main));
            let kv = KeyValue::decode(record)?;
            if wanted.is_some_and(|wanted| revision.main > wanted) {
                continue;
            }

            // The record of a deletion has no value, so it describes no tenant.
            if tenant::name_in_key(&kv.key).is_some() {
                tenants.insert(kv.key.clone(), kv.clone());
            }
            let key = kv.key;
            if !is_selected(&key) {
                continue;
            }
            match is_deletion {
                true => records.remove(&key),
                false => records.insert(key, name.into()),
            };
        }
        drop(cursor);
        match wanted.unwrap_or(last) {
            revision if (first..=last).contains(&revision) => {
                let tenants = tenants.into_values().collect();
                Ok((Self { reader, has_hash, tenants, records }, revision))
            }
            _ => Err(format!("it has only the revisions {first} to {last}").into()),
        }
    }

    /// Returns the ids of the members at the time of the snapshot.
    pub(super) fn members(&self) -> Result<Vec<u64>> {
        let Some(bucket) = self.reader.bucket(b"members")? else { return Ok(Vec::new()) };
        let mut cursor = bucket.cursor()?;
        let mut ids = Vec::new();
        while let Some((name, _)) = cursor.next_item()? {
            ids.push(u64::from_str_radix(str::from_utf8(name)?, 16)?);
        }
        Ok(ids)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    pub(super) fn take(&mut self, count: usize) -> Result<Vec<KeyValue>> {
        let names = std::iter::from_fn(|| self.records.pop_first()).take(count);
        names
            .map(|(_, name)| {
                Ok(KeyValue::decode(find(&self.reader, b"key", &name)?.ok_or(INCOMPLETE)?)?)
            })
            .collect()
    }
}

fn find(reader: &bolt::Reader<File>, bucket: &[u8], name: &[u8]) -> Result<Option<Bytes>> {
    let Some(bucket) = reader.bucket(bucket)? else { return Ok(None) };
    let mut cursor = bucket.cursor_from(name)?;
    Ok(cursor
        .next_item()?
        .filter(|(found, _)| *found == name)
        .map(|(_, value)| Bytes::copy_from_slice(value)))
}

/// Returns false for a file without a hash, such as a copy of etcd's `member/snap/db`.
fn check_hash(file: &File, progress: &mut Progress) -> Result<bool> {
    let length = file.metadata()?.len();
    match length % 512 {
        0 => return Ok(false),
        HASH_BYTES => {}
        _ => return Err("it is incomplete, compressed, or not from `snapshot save`".into()),
    }
    let mut stored = [0; 32];
    file.read_exact_at(&mut stored, length - HASH_BYTES)?;
    let mut hash = Context::new(&SHA256);
    let mut content = BufReader::with_capacity(1 << 20, file.take(length - HASH_BYTES));
    while !content.fill_buf()?.is_empty() {
        hash.update(content.buffer());
        content.consume(content.buffer().len());
        progress.show(|| {
            format!("checking the snapshot: {} MiB remain", content.get_ref().limit() >> 20)
        });
    }
    if hash.finish().as_ref() == stored {
        Ok(true)
    } else {
        Err("its hash is wrong, so it is damaged".into())
    }
}
