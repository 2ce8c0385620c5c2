//! The content of objects: one or more blocks, each with a readable header, a payload of items, and a checksum.

use crate::keys::BlockKey;
use crate::name::{Kind, Name};
use crate::{Error, Position, PrivateKey, PublicKey, Result, Target};
use aws_lc_rs::digest::{SHA256, digest};
use bytes::{Buf as _, Bytes};
use prost::Message;
use raftpb::{Entry, EntryType};

const MAGIC: &[u8; 4] = b"QBAK";
const VERSION: u32 = 1;

/// LZ4 cannot compress more than this.
const COMPRESSION_MAX: usize = 255;

pub(crate) type Checksum = [u8; 32];

limits::limit! {
    /// Bytes after which an object of a backup ends. A writer and a restore have a few objects in memory.
    pub(crate) const BACKUP_OBJECT_BYTES: usize = 8 << 20, random_min 1 << 10;
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Header {
    #[prost(uint32, tag = "1")]
    pub version: u32,
    #[prost(string, tag = "2")]
    pub name: String,
    /// The checksum of the previous part, or of the base's previous piece. Empty if there is none.
    #[prost(bytes = "vec", tag = "3")]
    pub previous: Vec<u8>,
    #[prost(message, repeated, tag = "4")]
    pub moments: Vec<Moment>,
    #[prost(message, required, tag = "5")]
    pub last_request: Mark,
    /// The index of the newest complete base, or 0.
    #[prost(uint64, tag = "6")]
    pub base: u64,
    #[prost(int64, tag = "7")]
    pub min_lease_ttl: i64,
    #[prost(int64, tag = "8")]
    pub retention_millis: i64,
    #[prost(string, tag = "9")]
    pub release: String,
    /// See [`keys::recipients`](crate::keys::recipients).
    #[prost(bytes = "vec", tag = "10")]
    pub recipients: Vec<u8>,
    #[prost(bytes = "vec", repeated, tag = "11")]
    pub wrapped_keys: Vec<Vec<u8>>,
    /// 0 if the writer's release has not recorded this and the next two fields.
    #[prost(uint64, tag = "12")]
    pub cluster_id: u64,
    #[prost(string, tag = "13")]
    pub writer_name: String,
    /// The number of keys when the block was written.
    #[prost(int64, tag = "14")]
    pub key_count: i64,
    /// See [`lineage::History::beginning`]. It distinguishes clusters with equal ids.
    #[prost(message, optional, tag = "15")]
    pub beginning: Option<lineage::History>,
    /// See [`owner`](crate::owner()). Empty if it is not recorded.
    #[prost(string, tag = "16")]
    pub owner: String,
    /// The cluster's latest raises of the revision, the oldest first.
    #[prost(message, repeated, tag = "17")]
    pub raises: Vec<Raise>,
    /// A hash of the URLs of each member.
    #[prost(fixed64, repeated, tag = "18")]
    pub member_urls: Vec<u64>,
}

/// The revisions before and after a raise. The cluster has used none between them.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Raise {
    #[prost(int64, tag = "1")]
    pub from: i64,
    #[prost(int64, tag = "2")]
    pub to: i64,
}

/// The time at which the writer's member had applied an entry, and the revision after it.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Moment {
    #[prost(uint64, tag = "1")]
    pub index: u64,
    #[prost(int64, tag = "2")]
    pub revision: i64,
    #[prost(int64, tag = "3")]
    pub time: i64,
}

impl From<Position> for Moment {
    fn from(Position { index, revision, time }: Position) -> Self {
        Self { index, revision, time }
    }
}

/// Identifies a request, and so the history up to it.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Mark {
    #[prost(uint64, tag = "1")]
    pub index: u64,
    #[prost(uint64, tag = "2")]
    pub term: u64,
    #[prost(uint64, tag = "3")]
    pub id: u64,
}

impl Mark {
    pub(crate) fn of(entry: &Entry) -> Option<Self> {
        Some(Self {
            index: entry.index(),
            term: entry.term(),
            id: apply::request_id(request(entry)?),
        })
    }
}

/// Returns the request of an entry. Changes of members do not count, because a restore replaces the members.
pub(crate) fn request(entry: &Entry) -> Option<&Bytes> {
    entry.data.as_ref().filter(|data| entry.r#type() == EntryType::EntryNormal && !data.is_empty())
}

pub(crate) fn checksum(bytes: &[u8]) -> Checksum {
    digest(&SHA256, bytes).as_ref().try_into().expect("SHA-256 has 32 bytes")
}

pub(crate) fn push_item(out: &mut Vec<u8>, item: &[u8]) {
    go::push_varint(out, item.len() as u64);
    out.extend_from_slice(item);
}

pub(crate) fn take_item(bytes: &mut Bytes) -> Option<Bytes> {
    let len = prost::decode_length_delimiter(&mut *bytes).ok()?;
    (len <= bytes.len()).then(|| bytes.split_to(len))
}

/// Uploads an object with one block. Returns its checksum and size.
pub(crate) fn upload(
    target: &dyn Target,
    name: Name,
    header: Header,
    items: &[u8],
    keys: &[PublicKey],
) -> Result<(Checksum, u64)> {
    let (key, wrapped_keys) = BlockKey::generate(keys)?;
    let header =
        Header { version: VERSION, name: name.to_string(), wrapped_keys, ..header }.encode_to_vec();
    let mut payload = lz4_flex::block::compress_prepend_size(items);
    if !keys.is_empty() {
        key.encrypt(&header, &mut payload)?;
    }
    let mut block = Vec::with_capacity(header.len() + payload.len() + 64);
    block.extend(MAGIC);
    push_item(&mut block, &header);
    push_item(&mut block, &payload);
    drop(payload);
    let sum = checksum(&block);
    block.extend(sum);
    let bytes = block.len() as u64;
    target.put(&name.to_string(), block.into())?;
    Ok((sum, bytes))
}

pub(crate) struct Block {
    /// The name under which the block was first uploaded.
    pub name: Name,
    pub header: Header,
    pub checksum: Checksum,
    encoded_header: Bytes,
    payload: Bytes,
}

impl Block {
    /// Parses the next block, without comparing its checksum.
    fn take(bytes: &mut Bytes) -> Option<Self> {
        bytes.starts_with(MAGIC).then(|| bytes.advance(MAGIC.len()))?;
        let (encoded_header, payload) = (take_item(bytes)?, take_item(bytes)?);
        let mut checksum = Checksum::default();
        bytes.try_copy_to_slice(&mut checksum).ok()?;
        let header = Header::decode(&encoded_header[..]).ok()?;
        Some(Self { name: Name::parse(&header.name)?, header, checksum, encoded_header, payload })
    }

    /// Removes the payload, and returns its items.
    pub(crate) fn take_items(&mut self, keys: &[PrivateKey]) -> Result<Bytes> {
        let mut payload = std::mem::take(&mut self.payload);
        let wrong_key = |text: &str| Err(Error::Other(format!("{} {text}", self.name)));
        match (&self.header.wrapped_keys[..], keys) {
            ([], []) => {}
            // Otherwise, anyone with access to the target could replace an encrypted backup.
            ([], _) => {
                return wrong_key("is not encrypted: if you expect that, omit --private-key-file");
            }
            (_, []) => return wrong_key("is encrypted: specify --private-key-file"),
            (wrapped, _) => {
                let Some(key) =
                    wrapped.iter().find_map(|wrapped| BlockKey::from_wrapped(wrapped, keys))
                else {
                    return wrong_key(
                        "is encrypted for another key: specify that one with --private-key-file",
                    );
                };
                let decrypted = key.decrypt(&self.encoded_header, payload.to_vec());
                payload =
                    decrypted.ok_or_else(|| self.name.damaged("it cannot be decrypted"))?.into();
            }
        }
        let size = lz4_flex::block::uncompressed_size(&payload).ok();
        let is_plausible = size.is_some_and(|(size, _)| size / COMPRESSION_MAX <= payload.len());
        let items = is_plausible
            .then(|| lz4_flex::block::decompress_size_prepended(&payload).ok())
            .flatten();
        items.map(Bytes::from).ok_or_else(|| self.name.damaged("it cannot be decompressed"))
    }
}

/// Returns the blocks of an object. They end after an error.
pub(crate) fn blocks(object: Name, mut bytes: Bytes) -> impl Iterator<Item = Result<Block>> {
    let mut next_after = Some(object.after);
    std::iter::from_fn(move || {
        let (after, start) = (next_after.take()?, bytes.clone());
        let block = Block::take(&mut bytes).filter(|block| {
            block.checksum == checksum(&start[..start.len() - bytes.len() - size_of::<Checksum>()])
        });
        let Some(block) = block else {
            return Some(Err(object.damaged("its checksum is wrong or missing")));
        };
        let Header { version, release, .. } = &block.header;
        if *version != VERSION {
            return Some(Err(Error::Other(format!(
                "{object} has format {version}: use release {release:?} or a later one"
            ))));
        }
        let is_merged = object.kind == Kind::Merged;
        let is_last = !is_merged || block.name.end.index >= object.end.index;
        let end = if is_last { object.end } else { block.name.end };
        let kind = if is_merged { Kind::Part } else { object.kind };
        if block.name != (Name { run: object.run, after, end, kind })
            || (is_last && !bytes.is_empty())
        {
            return Some(Err(object.damaged("it has the content of another object")));
        }
        next_after = (!is_last).then_some(end.index);
        Some(Ok(block))
    })
}

pub(crate) fn download(
    target: &dyn Target,
    object: Name,
) -> Result<impl Iterator<Item = Result<Block>> + use<>> {
    Ok(blocks(object, target.get(&object.to_string())?))
}

/// Checks a whole object, and returns its last block.
pub(crate) fn last_block(target: &dyn Target, object: Name) -> Result<Block> {
    download(target, object)?.last().expect("there is a block or an error")
}

/// Like [`last_block`], but returns `None` for an object that is damaged or unreadable.
pub(crate) fn last_block_if_intact(target: &dyn Target, object: Name) -> Result<Option<Block>> {
    match last_block(target, object) {
        Err(error) if error.bad_object().is_some() => Ok(None),
        block => block.map(Some),
    }
}

/// Counts the items of a block even if its checksum is wrong, for the fuzzer.
#[must_use]
pub fn read_unchecked(bytes: &[u8]) -> Option<usize> {
    let bytes = Bytes::copy_from_slice(bytes);
    let mut block = Block::take(&mut bytes.clone())?;
    blocks(block.name, bytes).for_each(drop);
    let mut items = block.take_items(&[]).ok()?;
    Some(std::iter::from_fn(|| take_item(&mut items)).count())
}
