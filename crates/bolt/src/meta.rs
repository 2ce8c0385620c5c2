//! The two meta pages at the start of a bbolt file. They contain the id of the root page, the number of pages, and the
//! page size. bbolt overwrites them alternately, so that one of them stays valid if a crash interrupts a write.
//!
//! ```text
//! page header | magic u32 | version u32 | page size u32 | flags u32 | root u64 | sequence u64
//!             | freelist u64 | mark u64 | txid u64 | checksum u64
//! ```
//! The checksum is the FNV-1a hash of all fields before it. Only the checksum and these fields determine whether a
//! meta page is valid. The page header is ignored, because the checksum does not cover it. Damage to the header alone
//! must not make the reader fall back to the older meta page, which would lose the last transaction.

use crate::page::{FIRST_ID, HEADER_BYTES, Header, META_FLAG, Position, u32_at, u64_at, write_at};
use crate::read_at::ReadAt;
use crate::{Error, Result};

/// The content of a valid meta page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Meta {
    pub(crate) page_bytes: u32,
    /// Root page of the list of buckets.
    pub(crate) root: u64,
    /// The first page that was never used (bbolt's high-water mark). All pages in use are below it.
    pub(crate) mark: u64,
    /// ID of the transaction that wrote the meta page. The valid meta page with the higher id is used.
    pub(crate) txid: u64,
}

// Offsets in the meta page, after the page header.
const MAGIC: usize = 0;
const VERSION: usize = MAGIC + 4;
const PAGE_BYTES: usize = VERSION + 4;
const FLAGS: usize = PAGE_BYTES + 4;
const ROOT: usize = FLAGS + 4;
const SEQUENCE: usize = ROOT + 8;
const FREELIST: usize = SEQUENCE + 8;
const MARK: usize = FREELIST + 8;
const TXID: usize = MARK + 8;
const CHECKSUM: usize = TXID + 8;
/// Size of the meta page without the page header.
const META_BYTES: usize = CHECKSUM + 8;
const _: () = assert!(META_BYTES == 64);

/// bbolt's `magic`.
const MAGIC_NUMBER: u32 = 0xED0C_DAED;
/// bbolt's `version`.
const VERSION_NUMBER: u32 = 2;
/// The value of the field `freelist` if the file contains no list of free pages. bbolt then finds the free pages by
/// reading all pages. On Linux, etcd also writes its files without this list.
const NO_FREELIST: u64 = u64::MAX;

/// Page sizes that bbolt tries if the first meta page is damaged: 1024 bytes to 16 MiB.
pub(crate) const PAGE_SIZES: std::ops::RangeInclusive<u32> = 1024..=1024 << 14;

impl Meta {
    /// Encodes the meta page with the page id `id`, which is 0 or 1. The result has `self.page_bytes` bytes.
    pub(crate) fn encode(&self, id: u64) -> Vec<u8> {
        let mut page = vec![0; self.page_bytes as usize];
        let header = Header { id, flags: META_FLAG, count: 0, overflow: 0 };
        write_at(&mut page, 0, &header.encode());
        let meta = &mut page[HEADER_BYTES..];
        write_at(meta, MAGIC, &MAGIC_NUMBER.to_le_bytes());
        write_at(meta, VERSION, &VERSION_NUMBER.to_le_bytes());
        write_at(meta, PAGE_BYTES, &self.page_bytes.to_le_bytes());
        write_at(meta, ROOT, &self.root.to_le_bytes());
        write_at(meta, FREELIST, &NO_FREELIST.to_le_bytes());
        write_at(meta, MARK, &self.mark.to_le_bytes());
        write_at(meta, TXID, &self.txid.to_le_bytes());
        let checksum = fnv1a(&meta[..CHECKSUM]);
        write_at(meta, CHECKSUM, &checksum.to_le_bytes());
        page
    }

    /// Decodes the fields after the page header in `page`. `position` is the position of the page, for errors.
    fn decode(page: &[u8; HEADER_BYTES + META_BYTES], position: Position) -> Result<Self> {
        let meta = &page[HEADER_BYTES..];
        let check = |what: &str, found: u64, expected: u64| {
            if found == expected {
                return Ok(());
            }
            Err(position.corrupt(&format!("meta {what} {expected:#x}"), format!("{found:#x}")))
        };
        check("magic", u32_at(meta, MAGIC).into(), MAGIC_NUMBER.into())?;
        check("version", u32_at(meta, VERSION).into(), VERSION_NUMBER.into())?;
        check("checksum", u64_at(meta, CHECKSUM), fnv1a(&meta[..CHECKSUM]))?;
        let page_bytes = u32_at(meta, PAGE_BYTES);
        if !page_bytes.is_power_of_two() || !PAGE_SIZES.contains(&page_bytes) {
            let expected = "a page size that is a power of two from 1024 to 16777216";
            return Err(position.corrupt(expected, page_bytes.to_string()));
        }
        Ok(Self {
            page_bytes,
            root: u64_at(meta, ROOT),
            mark: u64_at(meta, MARK),
            txid: u64_at(meta, TXID),
        })
    }
}

/// Returns the newest valid meta page of `file`, after checking its root and its mark against the length of the file.
pub(crate) fn newest(file: &(impl ReadAt + ?Sized)) -> Result<Meta> {
    let length = file.byte_len().map_err(|source| Error::Read { offset: 0, bytes: 0, source })?;
    let first = read(file, length, 0, 0)?;
    let second = match &first {
        Ok(first) => read_second(file, length, first.page_bytes)?,
        Err(_) => probe(file, length)?,
    };
    let (page, meta) = match (first, second) {
        (Ok(first), Ok(second)) if second.txid > first.txid => (1, second),
        (Ok(first), _) => (0, first),
        (Err(_), Ok(second)) => (1, second),
        (Err(first), Err(_)) => return Err(first),
    };
    check_fits(&meta, page, length)?;
    Ok(meta)
}

/// Reads the second meta page, which is at the offset `page_bytes`. It is invalid if it states another page size. The
/// inner result describes an invalid page, as in [`read`].
fn read_second(
    file: &(impl ReadAt + ?Sized),
    length: u64,
    page_bytes: u32,
) -> Result<Result<Meta>> {
    let offset = u64::from(page_bytes);
    Ok(read(file, length, offset, 1)?.and_then(|meta| {
        if meta.page_bytes == page_bytes {
            return Ok(meta);
        }
        let found = format!("{}", meta.page_bytes);
        Err(Position { page: 1, offset }.corrupt(&format!("page size {page_bytes}"), found))
    }))
}

/// Searches for the second meta page at the offsets for all page sizes, because the first one, which states the page
/// size, is invalid.
fn probe(file: &(impl ReadAt + ?Sized), length: u64) -> Result<Result<Meta>> {
    let mut page_bytes = *PAGE_SIZES.start();
    loop {
        let meta = read_second(file, length, page_bytes)?;
        if meta.is_ok() || page_bytes == *PAGE_SIZES.end() {
            return Ok(meta);
        }
        page_bytes *= 2;
    }
}

/// Reads the meta page at `offset`. `length` is the length of the file, and `page` the page id for error messages. The
/// outer result contains errors of the disk, and the inner one describes an invalid page.
fn read(
    file: &(impl ReadAt + ?Sized),
    length: u64,
    offset: u64,
    page: u64,
) -> Result<Result<Meta>> {
    let mut bytes = [0; HEADER_BYTES + META_BYTES];
    let position = Position { page, offset };
    let wanted = bytes.len() as u64;
    if offset + wanted > length {
        return Ok(Err(position.corrupt("a meta page", format!("a file of {length} bytes"))));
    }
    file.read_exact_at(&mut bytes, offset).map_err(|source| Error::Read {
        offset,
        bytes: wanted,
        source,
    })?;
    Ok(Meta::decode(&bytes, position))
}

/// Checks the root and the mark of a meta page against the length of the file.
fn check_fits(meta: &Meta, page: u64, length: u64) -> Result<()> {
    let position = Position { page, offset: page * u64::from(meta.page_bytes) };
    let pages = length / u64::from(meta.page_bytes);
    if meta.mark > pages {
        let found = format!("{} pages", meta.mark);
        return Err(
            position.corrupt(&format!("at most {pages} pages (the size of the file)"), found)
        );
    }
    if !(FIRST_ID..meta.mark).contains(&meta.root) {
        let expected = format!("a root page id of at least {FIRST_ID} and below {}", meta.mark);
        return Err(position.corrupt(&expected, meta.root.to_string()));
    }
    Ok(())
}

/// Returns the 64-bit FNV-1a hash.
fn fnv1a(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const META: Meta = Meta { page_bytes: 4096, root: 2, mark: 3, txid: 0 };

    fn file(first: Meta, second: Meta) -> Vec<u8> {
        let mut file = first.encode(0);
        file.extend(second.encode(1));
        let pages = first.mark.max(second.mark);
        file.resize(usize::try_from(pages).unwrap() * first.page_bytes as usize, 0);
        file
    }

    #[test]
    fn fnv1a_has_the_published_values() {
        assert_eq!(fnv1a(b""), 0xcbf2_9ce4_8422_2325);
        assert_eq!(fnv1a(b"a"), 0xaf63_dc4c_8601_ec8c);
        assert_eq!(fnv1a(b"foobar"), 0x8594_4171_f739_67e8);
    }

    #[test]
    fn the_newer_valid_meta_page_is_used() {
        let (old, new) = (Meta { txid: 4, ..META }, Meta { txid: 5, mark: 4, root: 3, ..META });
        assert_eq!(newest(&file(old, new)).unwrap(), new);
        assert_eq!(newest(&file(new, old)).unwrap(), new);
        let mut damaged = file(old, new);
        damaged[4096 + HEADER_BYTES + ROOT] ^= 1;
        assert_eq!(newest(&damaged).unwrap(), old);
        damaged[HEADER_BYTES + CHECKSUM] ^= 1;
        let error = newest(&damaged).unwrap_err().to_string();
        assert!(error.starts_with("corrupt database: page 0 at offset 0: expected meta checksum"));
    }

    #[test]
    fn every_page_size_is_found_without_the_first_meta() {
        for shift in 0..=14 {
            let meta = Meta { page_bytes: 1024 << shift, ..META };
            let mut file = file(meta, Meta { txid: 1, ..meta });
            // Destroy the magic number of the first meta page.
            file[HEADER_BYTES] = 0;
            assert_eq!(newest(&file).unwrap(), Meta { txid: 1, ..meta });
        }
    }

    #[test]
    fn a_meta_page_for_another_page_size_is_ignored() {
        let mut file = file(META, META);
        let other = Meta { page_bytes: 1024, txid: 9, ..META };
        file[4096..4096 + 1024].copy_from_slice(&other.encode(1));
        assert_eq!(newest(&file).unwrap(), META);
    }

    #[test]
    fn invalid_page_sizes_are_reported() {
        for page_bytes in [512, 3000] {
            let meta = Meta { page_bytes, ..META };
            let error = newest(&file(meta, meta)).unwrap_err().to_string();
            let expected = format!(
                "expected a page size that is a power of two from 1024 to 16777216, found {page_bytes}"
            );
            assert!(error.ends_with(&expected), "{error}");
        }
    }

    #[test]
    fn a_failure_to_get_the_file_length_is_reported() {
        struct Removed;
        impl ReadAt for Removed {
            fn byte_len(&self) -> std::io::Result<u64> {
                Err(std::io::Error::other("it was removed"))
            }

            fn read_exact_at(&self, _: &mut [u8], _: u64) -> std::io::Result<()> {
                panic!("a file of unknown length must not be read")
            }
        }
        let error = newest(&Removed).unwrap_err().to_string();
        assert_eq!(error, "cannot read 0 bytes at offset 0: it was removed");
    }

    #[test]
    fn meta_pages_must_fit_the_file() {
        let check = |meta: Meta, wanted: &str| {
            let mut file = file(META, META);
            file[..4096].copy_from_slice(&meta.encode(0)[..4096]);
            let error = newest(&file).unwrap_err().to_string();
            assert!(error.contains(wanted), "{error}");
        };
        check(
            Meta { txid: 2, mark: 4, ..META },
            "at most 3 pages (the size of the file), found 4 pages",
        );
        check(Meta { txid: 2, mark: u64::MAX, ..META }, "at most 3 pages");
        check(
            Meta { txid: 2, root: 3, ..META },
            "a root page id of at least 2 and below 3, found 3",
        );
        check(Meta { txid: 2, root: 1, ..META }, "a root page id of at least 2");
        let empty = newest(&Vec::new()).unwrap_err().to_string();
        assert!(empty.contains("expected a meta page, found a file of 0 bytes"), "{empty}");
    }
}
