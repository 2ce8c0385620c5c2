//! The binary forms in which the API server of Kubernetes stores objects.

use prost::encoding::decode_varint;
use std::io::Read as _;

pub(super) const PROTOBUF: &[u8] = b"k8s\0";
/// The tag of self-described CBOR, for custom resources.
const CBOR: &[u8] = b"\xd9\xd9\xf7";
/// Precedes `<provider>:<version>:<name>:` and the data.
pub(super) const ENCRYPTED: &[u8] = b"k8s:enc:";
/// Precedes a byte for the algorithm, a checksum of four bytes, and the data.
const COMPRESSED: &[u8] = b"\0k8s";

/// With this algorithm, the data is the plain length as a varint, and the stream.
const DEFLATE: u8 = 1;
/// The API server compresses no object of more than 1472 KiB. The limit protects the memory from other values.
const PLAIN_BYTES_MAX: u64 = 4 << 20;

/// Returns the name of a value's binary form, if it has one.
#[must_use]
pub fn binary_form(value: &[u8]) -> Option<&'static str> {
    let forms = [
        (PROTOBUF, "encoded as protobuf"),
        (CBOR, "encoded as CBOR"),
        (ENCRYPTED, "encrypted"),
        (COMPRESSED, "compressed"),
    ];
    forms.into_iter().find(|(start, _)| value.starts_with(start)).map(|(_, name)| name)
}

/// Returns the length that a value can have after its decompression, without decompressing it.
#[must_use]
pub fn plain_len(value: &[u8]) -> usize {
    let announced = || {
        let (_, mut data) = value.strip_prefix(COMPRESSED)?.split_first_chunk::<5>()?;
        usize::try_from(decode_varint(&mut data).ok()?.min(PLAIN_BYTES_MAX)).ok()
    };
    announced().unwrap_or(0).max(value.len())
}

/// Returns the content of a compressed value.
pub(super) fn decompress(value: &[u8]) -> Option<Vec<u8>> {
    let ([algorithm, ..], mut data) = value.strip_prefix(COMPRESSED)?.split_first_chunk::<5>()?;
    if *algorithm != DEFLATE {
        // The API server also puts the header before an object that it cannot make smaller.
        return Some(data.to_vec());
    }
    let length = decode_varint(&mut data).ok().filter(|length| *length <= PLAIN_BYTES_MAX)?;
    let mut plain = Vec::new();
    flate2::bufread::DeflateDecoder::new(data).take(length + 1).read_to_end(&mut plain).ok()?;
    (plain.len() as u64 == length).then_some(plain)
}
