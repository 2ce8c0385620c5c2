//! Encodes and decodes `.snap` files.
//!
//! ```text
//! 08 <crc varint>  12 <length varint> <data>
//! ```
//! The file is a protobuf message, and the hex bytes `08` and `12` are the tags of its fields 1 and 2. `data` is a
//! serialized raft snapshot, and `crc` is the CRC-32C of `data`. The file is decoded as strictly as the records of the
//! write-ahead log: each field must occur once, in this order, and other fields are rejected.
//!
//! Compat: a CRC of 0 and empty data are rejected, as in etcd (`snapshotter.go: Read`), although one in 2^32 valid
//! snapshots has that CRC.

use super::{Error, Result};
use crate::wire::{Fields, Value};
use bytes::Bytes;
use prost::Message;
use std::path::Path;

/// Returns the content of a `.snap` file.
#[must_use]
pub fn encode(snapshot: &raftpb::Snapshot) -> Vec<u8> {
    let data = snapshot.encode_to_vec();
    let mut file = Vec::with_capacity(data.len() + 16);
    file.push(0x08);
    go::push_varint(&mut file, u64::from(crc32c::crc32c(&data)));
    file.push(0x12);
    go::push_varint(&mut file, data.len() as u64);
    file.extend_from_slice(&data);
    file
}

/// Decodes the content of the `.snap` file at `path`.
///
/// # Errors
/// [`Error::Corrupt`].
pub(crate) fn decode(path: &Path, file: &[u8]) -> Result<raftpb::Snapshot> {
    let corrupt = |offset: usize, expected: &str, found: String| Error::Corrupt {
        path: path.to_owned(),
        offset: offset as u64,
        expected: expected.to_owned(),
        found,
    };
    let malformed = |what: &str| corrupt(0, "a snapshot envelope", what.to_owned());
    // `Fields` rejects fields that are repeated or out of order.
    let mut fields = Fields::new(file);
    let mut crc = 0;
    let mut data = 0..0;
    while let Some((number, value)) = fields.next_field().map_err(malformed)? {
        match (number, value) {
            (1, Value::Varint(value)) => crc = value,
            (2, Value::Bytes(range)) => data = range,
            (number, _) => return Err(malformed(&format!("field {number}"))),
        }
    }
    if crc == 0 || data.is_empty() {
        return Err(malformed("no crc or no data"));
    }
    let computed = crc32c::crc32c(&file[data.clone()]);
    if u64::from(computed) != crc {
        let expected = format!("crc {computed:08x}");
        return Err(corrupt(data.start, &expected, format!("crc {crc:08x}")));
    }
    raftpb::Snapshot::decode(Bytes::copy_from_slice(&file[data.clone()]))
        .map_err(|e| corrupt(data.start, "a raft snapshot", go::error_text(&e)))
}
