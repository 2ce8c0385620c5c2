//! Encodes and decodes the pages of a bbolt file, except the meta pages: header, elements, keys and values.
//!
//! ```text
//! page            id u64 | flags u16 | count u16 | overflow u32 | elements | keys and values | zeros
//! leaf element    flags u32 | pos u32 | ksize u32 | vsize u32
//! branch element  pos u32 | ksize u32 | child u64
//! bucket's value  root u64 | sequence u64 | inline page (only if root is 0)
//! ```
//! Numbers are little-endian. An element of a leaf is an item (a key with a plain value) or a bucket. An element of a
//! branch refers to a child page. `pos` is the distance from the start of the element to its key. The value follows the
//! key. The file consists of slots of the page size, and a page with an `overflow` of n occupies n + 1 of them. An
//! inline page is a leaf page without the trailing zeros.
//!
//! [`Page::parse`] checks the following, so that the accessors of a [`Page`] cannot fail for an existing element:
//! - Keys and values are within the page, after the elements, and in the order of their elements.
//! - Keys and values do not overlap. Otherwise, a small file could expand to a large amount of data.
//! - Keys are ascending, not empty and not too long.
//! - The flags of a leaf's element are 0 (an item) or 1 (a bucket).

use crate::{Error, Result};

/// Longest key, in bytes: bbolt's `MaxKeySize`.
pub const KEY_BYTES_MAX: usize = 32768;
/// Longest value, in bytes: bbolt's `MaxValueSize`.
pub const VALUE_BYTES_MAX: usize = (1 << 31) - 2;

/// Maximum number of elements that the writer puts into a branch or leaf. All types of pages have the same header,
/// and bbolt 1.3 reserves its count 0xFFFF: in a freelist page, it means that the real count follows the header.
pub(crate) const COUNT_MAX: usize = 0xFFFE;

/// The first page that is not a meta page.
pub(crate) const FIRST_ID: u64 = 2;

// Offsets in the page header.
const ID: usize = 0;
const FLAGS: usize = ID + 8;
const COUNT: usize = FLAGS + 2;
const OVERFLOW: usize = COUNT + 2;
/// Size of a page header.
pub(crate) const HEADER_BYTES: usize = OVERFLOW + 4;

// Offsets in an element of a leaf.
const LEAF_FLAGS: usize = 0;
const LEAF_POS: usize = LEAF_FLAGS + 4;
const LEAF_KSIZE: usize = LEAF_POS + 4;
const LEAF_VSIZE: usize = LEAF_KSIZE + 4;

// Offsets in an element of a branch.
const BRANCH_POS: usize = 0;
const BRANCH_KSIZE: usize = BRANCH_POS + 4;
const BRANCH_CHILD: usize = BRANCH_KSIZE + 4;

/// Size of an element of a leaf or a branch.
pub(crate) const ELEMENT_BYTES: usize = 16;
const _: () = assert!(LEAF_VSIZE + 4 == ELEMENT_BYTES && BRANCH_CHILD + 8 == ELEMENT_BYTES);

// Offsets in the value of a bucket.
const BUCKET_ROOT: usize = 0;
const BUCKET_SEQUENCE: usize = BUCKET_ROOT + 8;
/// Size of the value of a bucket, without its inline page.
pub(crate) const BUCKET_BYTES: usize = BUCKET_SEQUENCE + 8;

/// The type of a page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PageKind {
    Branch,
    Leaf,
}

impl PageKind {
    const fn flag(self) -> u16 {
        match self {
            Self::Branch => 0x01,
            Self::Leaf => 0x02,
        }
    }
}

/// The flag of a meta page.
pub(crate) const META_FLAG: u16 = 0x04;

/// The header of a page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Header {
    pub(crate) id: u64,
    pub(crate) flags: u16,
    pub(crate) count: u16,
    /// Number of additional page slots that the page occupies.
    pub(crate) overflow: u32,
}

impl Header {
    pub(crate) fn decode(bytes: &[u8; HEADER_BYTES]) -> Self {
        Self {
            id: u64_at(bytes, ID),
            flags: u16::from_le_bytes(array(bytes, FLAGS)),
            count: u16::from_le_bytes(array(bytes, COUNT)),
            overflow: u32_at(bytes, OVERFLOW),
        }
    }

    pub(crate) fn encode(&self) -> [u8; HEADER_BYTES] {
        let mut bytes = [0; HEADER_BYTES];
        write_at(&mut bytes, ID, &self.id.to_le_bytes());
        write_at(&mut bytes, FLAGS, &self.flags.to_le_bytes());
        write_at(&mut bytes, COUNT, &self.count.to_le_bytes());
        write_at(&mut bytes, OVERFLOW, &self.overflow.to_le_bytes());
        bytes
    }
}

/// The type of an element's value in a leaf.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ValueKind {
    Plain,
    Bucket,
}

/// An element of a leaf.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LeafElement {
    pub(crate) flags: u32,
    pub(crate) pos: u32,
    pub(crate) ksize: u32,
    pub(crate) vsize: u32,
}

impl LeafElement {
    pub(crate) const BUCKET: u32 = 1;

    fn decode(bytes: &[u8]) -> Self {
        Self {
            flags: u32_at(bytes, LEAF_FLAGS),
            pos: u32_at(bytes, LEAF_POS),
            ksize: u32_at(bytes, LEAF_KSIZE),
            vsize: u32_at(bytes, LEAF_VSIZE),
        }
    }

    pub(crate) fn encode(&self) -> [u8; ELEMENT_BYTES] {
        let mut bytes = [0; ELEMENT_BYTES];
        write_at(&mut bytes, LEAF_FLAGS, &self.flags.to_le_bytes());
        write_at(&mut bytes, LEAF_POS, &self.pos.to_le_bytes());
        write_at(&mut bytes, LEAF_KSIZE, &self.ksize.to_le_bytes());
        write_at(&mut bytes, LEAF_VSIZE, &self.vsize.to_le_bytes());
        bytes
    }
}

/// An element of a branch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BranchElement {
    pub(crate) pos: u32,
    pub(crate) ksize: u32,
    pub(crate) child: u64,
}

impl BranchElement {
    fn decode(bytes: &[u8]) -> Self {
        Self {
            pos: u32_at(bytes, BRANCH_POS),
            ksize: u32_at(bytes, BRANCH_KSIZE),
            child: u64_at(bytes, BRANCH_CHILD),
        }
    }

    pub(crate) fn encode(&self) -> [u8; ELEMENT_BYTES] {
        let mut bytes = [0; ELEMENT_BYTES];
        write_at(&mut bytes, BRANCH_POS, &self.pos.to_le_bytes());
        write_at(&mut bytes, BRANCH_KSIZE, &self.ksize.to_le_bytes());
        write_at(&mut bytes, BRANCH_CHILD, &self.child.to_le_bytes());
        bytes
    }
}

/// The header in the value of a bucket. The only leaf of a small bucket can follow it as an inline page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BucketHeader {
    /// ID of the bucket's root page, or 0 if an inline page follows.
    pub(crate) root: u64,
    /// A counter for users of bbolt. etcd does not use it.
    pub(crate) sequence: u64,
}

impl BucketHeader {
    pub(crate) fn decode(bytes: &[u8; BUCKET_BYTES]) -> Self {
        Self { root: u64_at(bytes, BUCKET_ROOT), sequence: u64_at(bytes, BUCKET_SEQUENCE) }
    }

    pub(crate) fn encode(&self) -> [u8; BUCKET_BYTES] {
        let mut bytes = [0; BUCKET_BYTES];
        write_at(&mut bytes, BUCKET_ROOT, &self.root.to_le_bytes());
        write_at(&mut bytes, BUCKET_SEQUENCE, &self.sequence.to_le_bytes());
        bytes
    }
}

/// Returns the header of a branch or leaf with `count` elements and `overflow` additional page slots.
pub(crate) fn header(id: u64, kind: PageKind, count: usize, overflow: u32) -> Header {
    let count = u16::try_from(count).expect("a node holds at most COUNT_MAX elements");
    Header { id, flags: kind.flag(), count, overflow }
}

/// A valid branch or leaf.
#[derive(Clone, Debug)]
pub(crate) struct Page {
    /// Position of the page, for errors. For an inline page, this is the id of the containing page, and the file offset
    /// of the inline page's header.
    position: Position,
    kind: PageKind,
    count: usize,
    bytes: Vec<u8>,
}

impl Page {
    /// Decodes and checks a page. `id` is the expected id, which is 0 for an inline page. `bytes` includes the
    /// overflow.
    pub(crate) fn parse(position: Position, id: u64, bytes: Vec<u8>) -> Result<Self> {
        let Some(header) = bytes.first_chunk() else {
            return Err(position.corrupt("a page header", format!("{} bytes", bytes.len())));
        };
        let header = Header::decode(header);
        if header.id != id {
            return Err(position.corrupt(&format!("id {id}"), format!("id {}", header.id)));
        }
        let kind = match header.flags {
            0x01 => PageKind::Branch,
            0x02 => PageKind::Leaf,
            flags => {
                return Err(position.corrupt("a branch or a leaf", format!("flags {flags:#06x}")));
            }
        };
        let count = usize::from(header.count);
        if count == 0 && kind == PageKind::Branch {
            return Err(position.corrupt("a branch with children", "none".to_owned()));
        }
        let page = Self { position, kind, count, bytes };
        page.check_elements()?;
        Ok(page)
    }

    pub(crate) fn kind(&self) -> PageKind {
        self.kind
    }

    pub(crate) fn count(&self) -> usize {
        self.count
    }

    /// Returns the offset of element `i` in the file.
    pub(crate) fn element_offset(&self, i: usize) -> u64 {
        self.position.offset + element_at(i) as u64
    }

    /// Returns the position of element `i`, for errors.
    pub(crate) fn position(&self, i: usize) -> Position {
        Position { offset: self.element_offset(i), ..self.position }
    }

    pub(crate) fn key(&self, i: usize) -> &[u8] {
        let (_, pos, ksize, _) = self.element(i);
        let start = element_at(i) + pos;
        &self.bytes[start..start + ksize]
    }

    pub(crate) fn value(&self, i: usize) -> (ValueKind, &[u8]) {
        let (flags, pos, ksize, vsize) = self.element(i);
        let start = element_at(i) + pos + ksize;
        let kind = if flags == 0 { ValueKind::Plain } else { ValueKind::Bucket };
        (kind, &self.bytes[start..start + vsize])
    }

    /// Returns the offset of element `i`'s value in the file.
    pub(crate) fn value_offset(&self, i: usize) -> u64 {
        let (_, pos, ksize, _) = self.element(i);
        self.element_offset(i) + (pos + ksize) as u64
    }

    pub(crate) fn child(&self, i: usize) -> u64 {
        BranchElement::decode(&self.bytes[element_at(i)..]).child
    }

    /// Returns flags, `pos`, key size and value size of an element. Flags and value size are 0 in a branch.
    fn element(&self, i: usize) -> (u32, usize, usize, usize) {
        let bytes = &self.bytes[element_at(i)..];
        match self.kind {
            PageKind::Branch => {
                let BranchElement { pos, ksize, .. } = BranchElement::decode(bytes);
                (0, pos as usize, ksize as usize, 0)
            }
            PageKind::Leaf => {
                let LeafElement { flags, pos, ksize, vsize } = LeafElement::decode(bytes);
                (flags, pos as usize, ksize as usize, vsize as usize)
            }
        }
    }

    fn check_elements(&self) -> Result<()> {
        let mut end = element_at(self.count);
        if end > self.bytes.len() {
            let found = format!("{} elements in {} bytes", self.count, self.bytes.len());
            return Err(self.position.corrupt("elements within the page", found));
        }
        for i in 0..self.count {
            let at = self.position(i);
            let (flags, pos, ksize, vsize) = self.element(i);
            if flags > LeafElement::BUCKET {
                return Err(at.corrupt("element flags 0 or 1", format!("{flags:#x}")));
            }
            if !(1..=KEY_BYTES_MAX).contains(&ksize) {
                return Err(at.corrupt("a key of 1 to 32768 bytes", format!("{ksize}")));
            }
            // The sums below cannot overflow 64 bits, because each of the numbers is below 2^32.
            let start = element_at(i) + pos;
            if start < end || start + ksize + vsize > self.bytes.len() {
                let expected = format!("a key and value in bytes {end} to {}", self.bytes.len());
                return Err(at.corrupt(&expected, format!("{start} to {}", start + ksize + vsize)));
            }
            end = start + ksize + vsize;
            if i > 0 && self.key(i - 1) >= self.key(i) {
                return Err(at.corrupt("keys in ascending order", excerpt(self.key(i))));
            }
        }
        Ok(())
    }
}

/// A position in the file, for errors: the id of a page, and an offset in bytes from the start of the file.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Position {
    pub(crate) page: u64,
    pub(crate) offset: u64,
}

impl Position {
    pub(crate) fn corrupt(self, expected: &str, found: String) -> Error {
        Error::Corrupt {
            page: self.page,
            offset: self.offset,
            expected: expected.to_owned(),
            found,
        }
    }
}

/// Returns up to the first 64 bytes of a key as escaped text, for errors.
pub(crate) fn excerpt(key: &[u8]) -> String {
    key[..key.len().min(64)].escape_ascii().to_string()
}

/// Returns the offset of element `i` in its page.
pub(crate) const fn element_at(i: usize) -> usize {
    HEADER_BYTES + i * ELEMENT_BYTES
}

pub(crate) fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(array(bytes, at))
}

pub(crate) fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(array(bytes, at))
}

/// Returns the `N` bytes at `at`, which must exist.
fn array<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    *bytes[at..].first_chunk().expect("the caller passes enough bytes")
}

pub(crate) fn write_at(bytes: &mut [u8], at: usize, field: &[u8]) {
    bytes[at..at + field.len()].copy_from_slice(field);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_and_elements_round_trip() {
        let page = Header { id: 0x0102_0304_0506_0708, flags: 0x02, count: 9, overflow: 77 };
        assert_eq!(page.encode(), *b"\x08\x07\x06\x05\x04\x03\x02\x01\x02\0\x09\0\x4d\0\0\0");
        assert_eq!(Header::decode(&page.encode()), page);
        let leaf = LeafElement { flags: 1, pos: 2, ksize: 3, vsize: 0x0403_0201 };
        assert_eq!(leaf.encode(), *b"\x01\0\0\0\x02\0\0\0\x03\0\0\0\x01\x02\x03\x04");
        assert_eq!(LeafElement::decode(&leaf.encode()), leaf);
        let branch = BranchElement { pos: 5, ksize: 6, child: 7 };
        assert_eq!(branch.encode(), *b"\x05\0\0\0\x06\0\0\0\x07\0\0\0\0\0\0\0");
        assert_eq!(BranchElement::decode(&branch.encode()), branch);
        let bucket = BucketHeader { root: 3, sequence: 4 };
        assert_eq!(BucketHeader::decode(&bucket.encode()), bucket);
    }

    const AT: Position = Position { page: 5, offset: 5 * 4096 };

    /// Returns a leaf with id 5. Each element is `(flags, pos, ksize, vsize)`, and `data` has the keys and values.
    fn leaf(elements: &[(u32, u32, u32, u32)], data: &[u8]) -> Vec<u8> {
        let mut bytes = header(5, PageKind::Leaf, elements.len(), 0).encode().to_vec();
        for &(flags, pos, ksize, vsize) in elements {
            bytes.extend(LeafElement { flags, pos, ksize, vsize }.encode());
        }
        bytes.extend(data);
        bytes
    }

    #[test]
    fn a_valid_leaf_returns_its_items() {
        // The elements are at bytes 16 and 32, and their keys at 16 + 32 and 32 + 19.
        let page = Page::parse(AT, 5, leaf(&[(0, 32, 1, 2), (1, 19, 2, 0)], b"a12bc"));
        let page = page.unwrap();
        assert_eq!((page.key(0), page.value(0)), (&b"a"[..], (ValueKind::Plain, &b"12"[..])));
        assert_eq!((page.key(1), page.value(1)), (&b"bc"[..], (ValueKind::Bucket, &b""[..])));
        // The start of the page, its header, two elements, and the key `a`.
        assert_eq!(page.value_offset(0), 5 * 4096 + 16 + 32 + 1);
    }

    #[test]
    fn errors_describe_invalid_pages() {
        let check = |bytes: Vec<u8>, wanted: &str| {
            let error = Page::parse(AT, 5, bytes).unwrap_err().to_string();
            assert!(error.contains(wanted), "{error}");
        };
        check(vec![0; 15], "expected a page header, found 15 bytes");
        // The key is beyond the end of the page.
        check(leaf(&[(0, 16, 1, 0)], b""), "expected a key and value in bytes 32 to 32");
        // The key overlaps its element.
        check(leaf(&[(0, 15, 1, 0)], b"a"), "found 31 to 32");
        check(leaf(&[(0, 16, 0, 1)], b"a"), "expected a key of 1 to 32768 bytes, found 0");
        check(leaf(&[(0, 16, 1, u32::MAX)], b"a"), "in bytes 32 to 33");
        check(
            leaf(&[(0, 32, 1, 0), (0, 17, 1, 0)], b"ba"),
            "expected keys in ascending order, found a",
        );
        // The second key overlaps the first value.
        check(leaf(&[(0, 32, 1, 1), (0, 17, 1, 0)], b"ab"), "in bytes 50 to 50, found 49 to 50");
        check(leaf(&[(2, 16, 1, 0)], b"a"), "element flags 0 or 1, found 0x2");
        let mut damaged = leaf(&[], b"");
        damaged[ID] = 6;
        check(damaged, "expected id 5, found id 6");
        let mut damaged = leaf(&[], b"");
        damaged[FLAGS] = 0x12;
        check(damaged, "expected a branch or a leaf, found flags 0x0012");
        let mut damaged = leaf(&[], b"");
        damaged[COUNT] = 1;
        check(damaged, "found 1 elements in 16 bytes");
        damaged = leaf(&[], b"");
        damaged[FLAGS] = 0x01;
        check(damaged, "a branch with children");
    }
}
