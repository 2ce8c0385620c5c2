//! The static and the dynamic table (RFC 7541, section 2.3).
//!
//! - The names and values of the dynamic table are in one buffer, in the order of insertion. So an entry needs no
//!   allocation of its own.
//! - The size of the entries never exceeds `size_max`, which the client chooses up to
//!   [`TABLE_BYTES_MAX`].

use super::name::{Name, is_legal_value};
use super::{FIELD_OVERHEAD, Undecodable};
use std::collections::VecDeque;

/// The dynamic table of a connection. Lookups also cover the static table.
#[derive(Debug)]
pub(super) struct Table {
    /// The entries, newest first, which is the order of their HPACK indexes.
    entries: VecDeque<Entry>,
    /// The name and the value of each entry, oldest first. The buffer can start with bytes of evicted entries.
    texts: Vec<u8>,
    /// The number of bytes that were removed from the start of `texts`.
    removed_bytes: usize,
    /// The size of all entries as defined in RFC 7541, section 4.1.
    size: usize,
    size_max: usize,
}

/// The position of an entry in `texts`, and its properties.
#[derive(Debug, Clone, Copy)]
struct Entry {
    /// The offset of the name in `texts`, plus `removed_bytes`. So it stays valid when the start of `texts` is removed.
    start: usize,
    name_len: usize,
    value_len: usize,
    /// The identifier of the name. The bytes of the name are in `texts`.
    name: Name,
    /// The value has only valid characters.
    is_value_legal: bool,
}

/// A field in one of the tables.
#[derive(Debug, Clone, Copy)]
pub(super) struct Row<'a> {
    /// The identifier of the name, or `Name::OTHER` if the name has no identifier of its own. Such a field is still
    /// passed to the service. The static table is constant, so it also has `Name::OTHER` for the names in
    /// `Options::names`, such as `authorization`. The decoder looks up their identifiers.
    pub(super) name: Name,
    /// The value has only valid characters. This does not cover the name: an invalid name is `Name::ILLEGAL`.
    pub(super) legal: bool,
    /// The bytes of the name, such as `content-type`.
    pub(super) name_text: &'a [u8],
    pub(super) value: &'a [u8],
}

impl Table {
    pub(super) fn new() -> Self {
        Self {
            entries: VecDeque::new(),
            texts: Vec::new(),
            removed_bytes: 0,
            size: 0,
            size_max: TABLE_BYTES_MAX as usize,
        }
    }

    /// Returns the field with this HPACK index. The static table has the indexes 1 to 61, and the dynamic table
    /// follows.
    pub(super) fn get(&self, index: usize) -> Result<Row<'_>, Undecodable> {
        let Some(position) = index.checked_sub(STATIC_LEN + 1) else {
            let position = index.checked_sub(1).ok_or(Undecodable)?;
            let (name, name_text, value) = STATIC[position];
            let (name_text, value) = (name_text.as_bytes(), value.as_bytes());
            return Ok(Row { name, legal: true, name_text, value });
        };
        let entry = self.entries.get(position).ok_or(Undecodable)?;
        let start = entry.start - self.removed_bytes;
        let (name_text, rest) = self.texts[start..].split_at(entry.name_len);
        let value = &rest[..entry.value_len];
        Ok(Row { name: entry.name, legal: entry.is_value_legal, name_text, value })
    }

    /// Adds a field, and evicts the oldest fields to make space. A field that is larger than `size_max` is not added,
    /// and empties the table.
    pub(super) fn insert(&mut self, name: Name, name_text: &[u8], value: &[u8]) {
        let size = name_text.len() + value.len() + FIELD_OVERHEAD;
        if size > self.size_max {
            self.shrink(0);
            return;
        }
        self.shrink(self.size_max - size);
        let start = self.removed_bytes + self.texts.len();
        self.texts.extend_from_slice(name_text);
        self.texts.extend_from_slice(value);
        self.size += size;
        let (name_len, value_len) = (name_text.len(), value.len());
        let is_value_legal = is_legal_value(value);
        self.entries.push_front(Entry { start, name_len, value_len, name, is_value_legal });
    }

    /// Changes the maximum size, as requested by the client's encoder.
    pub(super) fn resize(&mut self, size_max: usize) -> Result<(), Undecodable> {
        if size_max > TABLE_BYTES_MAX as usize {
            return Err(Undecodable);
        }
        self.size_max = size_max;
        self.shrink(size_max);
        Ok(())
    }

    /// Removes the oldest entries until the size is at most `size`.
    fn shrink(&mut self, size: usize) {
        while self.size > size {
            let oldest = self.entries.pop_back().expect("a table without entries has no size");
            self.size -= oldest.name_len + oldest.value_len + FIELD_OVERHEAD;
        }
        let first_used = self
            .entries
            .back()
            .map_or(self.removed_bytes + self.texts.len(), |oldest| oldest.start);
        let unused_bytes = first_used - self.removed_bytes;
        // Removing bytes from the start of `texts` moves all remaining bytes. So wait until more bytes are unused than
        // the table can hold. Then each byte is moved at most once.
        if unused_bytes > TABLE_BYTES_MAX as usize {
            self.texts.drain(..unused_bytes);
            self.removed_bytes = first_used;
        }
    }

    #[cfg(test)]
    pub(super) fn rows(&self) -> Vec<(String, String)> {
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
        let rows =
            (0..self.entries.len()).map(|position| self.get(STATIC_LEN + 1 + position).unwrap());
        rows.map(|row| (text(row.name_text), text(row.value))).collect()
    }

    #[cfg(test)]
    pub(super) fn size(&self) -> usize {
        self.size
    }
}

/// Returns two indexes in the static table: of the first entry with this name, and of the entry with this name and
/// value. Each is `None` if there is no such entry.
pub(super) fn find_static(name: &[u8], value: &[u8]) -> (Option<usize>, Option<usize>) {
    let same_name = STATIC.iter().enumerate().filter(|(_, row)| row.1.as_bytes() == name);
    let (mut name_index, mut field_index) = (None, None);
    for (position, row) in same_name {
        name_index = name_index.or(Some(position + 1));
        if row.2.as_bytes() == value {
            field_index = Some(position + 1);
        }
    }
    (name_index, field_index)
}

/// The maximum size of the dynamic table. It is the default of HTTP/2, which the server's SETTINGS
/// do not change.
pub(crate) const TABLE_BYTES_MAX: u32 = 4096;

pub(super) const STATIC_LEN: usize = 61;

/// The static table (RFC 7541, appendix A). `Name::ILLEGAL` marks the fields that an HTTP/2 request must not have.
const STATIC: [(Name, &str, &str); STATIC_LEN] = [
    (Name::AUTHORITY, ":authority", ""),
    (Name::METHOD, ":method", "GET"),
    (Name::METHOD, ":method", "POST"),
    (Name::PATH, ":path", "/"),
    (Name::PATH, ":path", "/index.html"),
    (Name::SCHEME, ":scheme", "http"),
    (Name::SCHEME, ":scheme", "https"),
    (Name::ILLEGAL, ":status", "200"),
    (Name::ILLEGAL, ":status", "204"),
    (Name::ILLEGAL, ":status", "206"),
    (Name::ILLEGAL, ":status", "304"),
    (Name::ILLEGAL, ":status", "400"),
    (Name::ILLEGAL, ":status", "404"),
    (Name::ILLEGAL, ":status", "500"),
    (Name::OTHER, "accept-charset", ""),
    (Name::OTHER, "accept-encoding", "gzip, deflate"),
    (Name::OTHER, "accept-language", ""),
    (Name::OTHER, "accept-ranges", ""),
    (Name::OTHER, "accept", ""),
    (Name::OTHER, "access-control-allow-origin", ""),
    (Name::OTHER, "age", ""),
    (Name::OTHER, "allow", ""),
    (Name::OTHER, "authorization", ""),
    (Name::OTHER, "cache-control", ""),
    (Name::OTHER, "content-disposition", ""),
    (Name::OTHER, "content-encoding", ""),
    (Name::OTHER, "content-language", ""),
    (Name::CONTENT_LENGTH, "content-length", ""),
    (Name::OTHER, "content-location", ""),
    (Name::OTHER, "content-range", ""),
    (Name::CONTENT_TYPE, "content-type", ""),
    (Name::OTHER, "cookie", ""),
    (Name::OTHER, "date", ""),
    (Name::OTHER, "etag", ""),
    (Name::OTHER, "expect", ""),
    (Name::OTHER, "expires", ""),
    (Name::OTHER, "from", ""),
    (Name::HOST, "host", ""),
    (Name::OTHER, "if-match", ""),
    (Name::OTHER, "if-modified-since", ""),
    (Name::OTHER, "if-none-match", ""),
    (Name::OTHER, "if-range", ""),
    (Name::OTHER, "if-unmodified-since", ""),
    (Name::OTHER, "last-modified", ""),
    (Name::OTHER, "link", ""),
    (Name::OTHER, "location", ""),
    (Name::OTHER, "max-forwards", ""),
    (Name::OTHER, "proxy-authenticate", ""),
    (Name::OTHER, "proxy-authorization", ""),
    (Name::OTHER, "range", ""),
    (Name::OTHER, "referer", ""),
    (Name::OTHER, "refresh", ""),
    (Name::OTHER, "retry-after", ""),
    (Name::OTHER, "server", ""),
    (Name::OTHER, "set-cookie", ""),
    (Name::OTHER, "strict-transport-security", ""),
    (Name::ILLEGAL, "transfer-encoding", ""),
    (Name::USER_AGENT, "user-agent", ""),
    (Name::OTHER, "vary", ""),
    (Name::OTHER, "via", ""),
    (Name::OTHER, "www-authenticate", ""),
];

#[cfg(test)]
mod tests;
