//! The fields of a decoded header block. Their text is in one buffer, which is reused for the next
//! block.
//!
//! - A malformed request (RFC 9113, section 8) is detected while fields are added.
//! - Once the total size exceeds the limit, further fields are added to the size, but not stored.

use super::FIELD_OVERHEAD;
use super::name::{NAMES, Name};

/// The fields of a header block.
#[derive(Debug)]
pub(crate) struct Fields {
    /// The name and the value of each field, without separators.
    texts: Vec<u8>,
    list: Vec<Field>,
    /// For each [`Name`], the position in `list` of the first field with that name, or `NONE`. All unknown names share
    /// `Name::OTHER`.
    first_positions: [u16; NAMES],
    /// The size in bytes as defined for `SETTINGS_MAX_HEADER_LIST_SIZE`: all names and values, plus `FIELD_OVERHEAD`
    /// for each field.
    size: usize,
    size_max: usize,
    malformed: Option<&'static str>,
    has_regular_field: bool,
}

/// The position of a field in `texts`.
#[derive(Debug, Clone, Copy)]
struct Field {
    name: Name,
    start: usize,
    name_len: usize,
    value_len: usize,
}

impl Fields {
    pub(crate) fn new(size_max: u32) -> Self {
        Self {
            texts: Vec::new(),
            list: Vec::new(),
            first_positions: [NONE; NAMES],
            size: 0,
            size_max: HIGHEST_LIMIT.min(size_max as usize),
            malformed: None,
            has_regular_field: false,
        }
    }

    pub(super) fn clear(&mut self) {
        self.texts.clear();
        self.list.clear();
        self.first_positions = [NONE; NAMES];
        self.size = 0;
        self.malformed = None;
        self.has_regular_field = false;
    }

    /// Discards the fields and frees both buffers, if one of the buffers is larger than [`IDLE_HEADER_BYTES_MAX`]. So
    /// one large request does not increase the memory of a connection permanently.
    pub(crate) fn shrink(&mut self) {
        let list_bytes = self.list.capacity() * size_of::<Field>();
        if self.texts.capacity().max(list_bytes) > IDLE_HEADER_BYTES_MAX.get() {
            (self.texts, self.list) = (Vec::new(), Vec::new());
            self.clear();
        }
    }

    /// Adds a copy of a field, unless the size limit is exceeded. `legal_value` is false if the value has invalid
    /// characters. If the name is invalid, `name` is `Name::ILLEGAL`.
    pub(super) fn push(&mut self, name: Name, legal_value: bool, name_text: &[u8], value: &[u8]) {
        self.size = self.size.saturating_add(name_text.len() + value.len() + FIELD_OVERHEAD);
        self.check_field(name, legal_value, value);
        if self.is_too_large() {
            return;
        }
        let start = self.texts.len();
        self.texts.extend_from_slice(name_text);
        self.texts.extend_from_slice(value);
        let first_position = &mut self.first_positions[usize::from(name.0)];
        if *first_position == NONE {
            *first_position = u16::try_from(self.list.len())
                .expect("`HIGHEST_LIMIT` limits the number of fields");
        }
        let (name_len, value_len) = (name_text.len(), value.len());
        self.list.push(Field { name, start, name_len, value_len });
    }

    fn check_field(&mut self, name: Name, legal_value: bool, value: &[u8]) {
        let error = if !legal_value {
            Some("a header value has invalid characters")
        } else if name.is_pseudo() {
            if self.has_regular_field {
                Some("a pseudo-header follows a regular header")
            } else if self.has(name) {
                Some("a pseudo-header occurs twice")
            } else {
                None
            }
        } else {
            self.has_regular_field = true;
            if name == Name::ILLEGAL {
                Some("a header name is not allowed in an HTTP/2 request")
            } else if name == Name::TE && value != b"trailers" {
                Some("the te header has a value other than trailers")
            } else {
                None
            }
        };
        self.malformed = self.malformed.or(error);
    }

    /// Returns true if the fields exceed the size limit.
    pub(crate) fn is_too_large(&self) -> bool {
        self.size > self.size_max
    }

    /// Returns the first violation of the rules that requests and trailers have in common, or `None` if there is none.
    pub(crate) fn malformed(&self) -> Option<&'static str> {
        self.malformed
    }

    pub(crate) fn has(&self, name: Name) -> bool {
        self.first_positions[usize::from(name.0)] != NONE
    }

    /// Returns true if there are several fields with this name.
    pub(crate) fn has_many(&self, name: Name) -> bool {
        self.list.iter().filter(|field| field.name == name).count() > 1
    }

    /// Returns the value of the first field with this name.
    pub(crate) fn value(&self, name: Name) -> Option<&[u8]> {
        let index = self.first_positions[usize::from(name.0)];
        // `NONE` is always beyond the end of the list.
        let field = self.list.get(usize::from(index))?;
        Some(self.value_of(field))
    }

    /// Returns all fields in order, including pseudo-header fields.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (Name, &[u8], &[u8])> {
        self.list.iter().map(|field| {
            let name = &self.texts[field.start..][..field.name_len];
            (field.name, name, self.value_of(field))
        })
    }

    fn value_of(&self, field: &Field) -> &[u8] {
        &self.texts[field.start + field.name_len..][..field.value_len]
    }
}

const NONE: u16 = u16::MAX;

/// The highest possible `size_max`. Positions in the list have 16 bits, and each field counts as at
/// least `FIELD_OVERHEAD` bytes.
const HIGHEST_LIMIT: usize = (NONE as usize - 1) * FIELD_OVERHEAD;

limits::limit! {
    /// Maximum capacity in bytes that an idle connection keeps in each of the two buffers for header fields. The fields
    /// of a usual request need less.
    const IDLE_HEADER_BYTES_MAX: usize = 16 << 10, random_min 1;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_memory_of_a_large_request_is_freed() {
        let _limit = IDLE_HEADER_BYTES_MAX.set(200);
        let mut fields = Fields::new(1 << 16);
        // The name adds one byte to the value. A buffer of 200 bytes is kept, and one of 201 bytes is freed.
        for (value_len, capacity) in [(199, 200), (200, 0)] {
            fields = Fields::new(1 << 16);
            fields.push(Name::OTHER, true, b"a", &vec![b'v'; value_len]);
            fields.shrink();
            assert_eq!(fields.texts.capacity(), capacity);
        }
        for _ in 0..10 {
            fields.push(Name::OTHER, true, b"a", b"");
        }
        fields.shrink();
        assert_eq!(
            (fields.list.capacity(), fields.iter().count()),
            (0, 0),
            "the memory of many small fields is freed"
        );
    }
}
