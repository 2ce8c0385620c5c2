//! Header compression (HPACK, RFC 7541).
//!
//! The decoder supports the whole RFC. The encoder uses no dynamic table: gRPC responses have three short fields, so a
//! table would add state to each connection and save few bytes.

pub(crate) mod decode;
pub(crate) mod encode;
pub(crate) mod fields;
mod huffman;
mod integer;
pub(crate) mod name;
mod table;

pub(crate) use table::TABLE_BYTES_MAX;

#[cfg(test)]
mod tests;

/// The header block cannot be decoded. Afterwards, the dynamic tables of both sides can differ, so
/// the connection must be closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Undecodable;

/// The overhead that RFC 7541 adds to the size of each field.
pub(crate) const FIELD_OVERHEAD: usize = 32;
