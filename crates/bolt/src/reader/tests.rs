//! Tests of the reader, mostly with damaged pages. Only the meta pages have checksums, so the reader detects damage
//! in other pages only if it makes their structure invalid.
//!
//! The tests change bytes at these offsets (`page.rs` describes the format):
//! - Page header, 16 bytes: the number of elements at 10, the overflow at 12.
//! - Element of a branch, 16 bytes: the id of the child page at 8.
//! - Element of a leaf, 16 bytes: the flags at 0 (0 for an item, 1 for a bucket), the size of the value at 12.
//! - Value of a bucket, 16 bytes: the id of its root page at 0 (0 for an inline bucket), its sequence (a counter)
//!   at 8.

use super::*;
use crate::page::{self, element_at, write_at};
use crate::writer::{ItemCallback, PageBytes, Source, measure, write_image};

/// A bucket `b` with this number of items, each with a value of 100 bytes.
struct Items(u32);

impl Source for Items {
    fn buckets(&mut self) -> Result<Vec<Vec<u8>>> {
        Ok(vec![b"b".to_vec()])
    }

    fn visit(&mut self, _: &[u8], emit: &mut ItemCallback<'_>) -> Result<()> {
        (0..self.0).try_for_each(|n| emit(&n.to_be_bytes(), &[7; 100]))
    }
}

const PAGE: usize = 1024;

/// Returns a file with the bucket `b`, which has 1000 items and two levels of branches. Its first leaf is page 2, and
/// its root is the last branch in the file. The last page of the file is the leaf with the list of buckets.
fn file() -> Vec<u8> {
    let mut file = Vec::new();
    write_image(&mut Items(1000), PageBytes::new(1024).unwrap(), &mut file).unwrap();
    file
}

/// Returns the ids of the pages with these flags; `0x01` selects branches. The file must have no overflow pages.
fn pages(file: &[u8], flags: u16) -> Vec<usize> {
    let header = |page: &usize| Header::decode(file[page * PAGE..].first_chunk().unwrap());
    (2..file.len() / PAGE).filter(|page| header(page).flags == flags).collect()
}

fn error_of(file: Vec<u8>) -> String {
    Reader::open(file).and_then(|reader| reader.check()).unwrap_err().to_string()
}

#[test]
fn a_valid_file_is_read_completely() {
    let file = file();
    let pages = file.len() as u64 / 1024 - 2;
    let reader = Reader::open(file).unwrap();
    assert_eq!(reader.check().unwrap(), CheckSummary { buckets: 1, items: 1000, pages });
    assert_eq!(reader.used_bytes(), (pages + 2) * 1024);
    assert_eq!(reader.page_bytes(), 1024);
    assert!(reader.bucket(b"a").unwrap().is_none());
    let bucket = reader.bucket(b"b").unwrap().unwrap();
    assert_eq!((bucket.name(), bucket.sequence()), (&b"b"[..], 0));
    let mut cursor = bucket.cursor().unwrap();
    for n in 0..1000_u32 {
        let (key, value) = cursor.next_item().unwrap().unwrap();
        assert_eq!((key, value), (&n.to_be_bytes()[..], &[7; 100][..]));
    }
    assert!(cursor.next_item().unwrap().is_none());
    assert!(cursor.next_item().unwrap().is_none());
}

/// Each bucket has a counter, which bbolt calls its sequence. etcd leaves it at 0, but other programs use it.
#[test]
fn the_counter_of_a_bucket_is_read() {
    let mut file = file();
    let bucket_list = file.len() / PAGE - 1;
    // The counter follows the element (16 bytes), the name `b` (1 byte), and the id of the root page (8 bytes).
    write_at(&mut file, bucket_list * PAGE + element_at(0) + 16 + 1 + 8, &7_u64.to_le_bytes());
    let reader = Reader::open(file).unwrap();
    assert_eq!(reader.bucket(b"b").unwrap().unwrap().sequence(), 7);
}

#[test]
fn the_layout_has_the_number_of_items_and_bytes() {
    let layout = measure(&mut Items(1000), PageBytes::new(1024).unwrap()).unwrap();
    assert_eq!((layout.items(), layout.file_bytes()), (1000, file().len() as u64));
}

#[test]
fn a_cursor_starts_at_the_requested_key() {
    let file = file();
    let reader = Reader::open(&file).unwrap();
    let first_and_count = |from: &[u8]| {
        let mut cursor = reader.bucket(b"b").unwrap().unwrap().cursor_from(from).unwrap();
        let mut count = 0;
        let mut first = None;
        while let Some((key, _)) = cursor.next_item().unwrap() {
            first.get_or_insert_with(|| u32::from_be_bytes(key.try_into().unwrap()));
            count += 1;
        }
        (first, count)
    };
    for n in 0..1000_u32 {
        assert_eq!(first_and_count(&n.to_be_bytes()), (Some(n), 1000 - n));
        // A key between n and n + 1, which can also be between two leaves.
        let between = [&n.to_be_bytes()[..], &[0]].concat();
        assert_eq!(first_and_count(&between), ((n < 999).then_some(n + 1), 999 - n));
    }
    assert_eq!(first_and_count(b""), (Some(0), 1000));
    // Both the reader's `visit_from` and the default one, which `Items` uses, skip the items before the key.
    for source in [&mut Reader::open(&file).unwrap() as &mut dyn Source, &mut Items(1000)] {
        let mut found = Vec::new();
        let mut emit = |key: &[u8], _: &[u8]| {
            found.push(key.to_vec());
            Ok(())
        };
        source.visit_from(b"b", &700_u32.to_be_bytes(), &mut emit).unwrap();
        assert!(found.into_iter().eq((700..1000_u32).map(|n| n.to_be_bytes().to_vec())));
    }
    // The lookup of a bucket needs the exact name, and does not continue at the next one.
    for absent in [&b""[..], b"a", b"b\0", b"c"] {
        assert!(reader.bucket(absent).unwrap().is_none());
    }
}

#[test]
fn cycles_of_pages_are_reported() {
    let mut file = file();
    let branches = pages(&file, 0x01);
    let (branch, root) = (branches[0], *branches.last().unwrap());
    // Make the first element of a lower branch refer to the bucket's root page. The order of keys stays valid.
    let child = branch * PAGE + element_at(0) + 8;
    write_at(&mut file, child, &(root as u64).to_le_bytes());
    let message = error_of(file);
    assert!(
        message.contains(&format!("a page with only one reference, found page {root}")),
        "{message}"
    );
}

#[test]
fn two_references_to_one_page_are_reported() {
    let mut file = file();
    let branch = pages(&file, 0x01)[0];
    // The second element now also refers to page 2, the child of the first element.
    write_at(&mut file, branch * PAGE + element_at(1) + 8, &2_u64.to_le_bytes());
    let message = error_of(file);
    assert!(message.contains("a page with only one reference, found page 2"), "{message}");
}

#[test]
fn invalid_page_ids_are_reported() {
    let page_count = file().len() / PAGE;
    for id in [0, 1, page_count as u64, u64::MAX] {
        let mut file = file();
        let branch = pages(&file, 0x01)[0];
        write_at(&mut file, branch * PAGE + element_at(1) + 8, &id.to_le_bytes());
        let message = error_of(file);
        assert!(message.contains(&format!("and below {page_count}, found {id}")), "{message}");
    }
}

#[test]
fn keys_outside_their_branch_are_reported() {
    let check = |damage: &dyn Fn(&mut Vec<u8>, usize), wanted: &str| {
        let mut file = file();
        let branch = pages(&file, 0x01)[0];
        damage(&mut file, branch);
        let message = error_of(file);
        assert!(message.contains(wanted), "{message}");
    };
    let child = |file: &[u8], branch: usize, i: usize| {
        let at = branch * PAGE + element_at(i) + 8;
        u64::from_le_bytes(*file[at..].first_chunk().unwrap())
    };
    let swap = |file: &mut Vec<u8>, branch: usize, i: usize, j: usize| {
        let (a, b) = (child(file, branch, i), child(file, branch, j));
        write_at(file, branch * PAGE + element_at(i) + 8, &b.to_le_bytes());
        write_at(file, branch * PAGE + element_at(j) + 8, &a.to_le_bytes());
    };
    check(&|file, branch| swap(file, branch, 1, 2), "expected keys below");
    // Swap the last two children. The last key of the branch is the exclusive upper bound for the second to last
    // position. The child with the highest keys is now in that position, and violates the bound.
    check(
        &|file, branch| {
            let count = usize::from(file[branch * PAGE + 10]);
            swap(file, branch, count - 2, count - 1);
        },
        "expected keys below",
    );
    // Make the last key of the branch higher than the first key of its child. The keys have 4 bytes each, and follow
    // the elements.
    check(
        &|file, branch| {
            let count = usize::from(file[branch * PAGE + 10]);
            let last = branch * PAGE + element_at(count) + 4 * count - 1;
            file[last] += 1;
        },
        "expected a first key at or after",
    );
}

#[test]
fn an_overflow_beyond_the_file_or_the_limit_is_reported() {
    let mut file = file();
    write_at(&mut file, 2 * PAGE + 12, &u32::MAX.to_le_bytes());
    let message = error_of(file.clone());
    assert!(message.contains("page slots, found 4294967296"), "{message}");
    write_at(&mut file, 2 * PAGE + 12, &1_u32.to_le_bytes());
    let reader = Reader::open_with(&file, Limits { page_bytes_max: 1024 }).unwrap();
    let error = reader.check().unwrap_err();
    assert!(matches!(error, Error::PageTooLarge { page: 2, bytes: 2048, limit: 1024 }), "{error}");
}

/// The list of buckets must contain only valid buckets, and a bucket only items. The cases are an item in that list, a
/// bucket with a truncated value, an inline bucket without its page, and a nested bucket.
#[test]
fn malformed_and_nested_buckets_are_reported() {
    let intact = file();
    let bucket_list = intact.len() / PAGE - 1;
    let mut plain = intact.clone();
    write_at(&mut plain, bucket_list * PAGE + element_at(0), &0_u32.to_le_bytes());
    assert!(error_of(plain).contains("expected a bucket, found the value of b"));
    let mut short = intact.clone();
    write_at(&mut short, bucket_list * PAGE + element_at(0) + 12, &15_u32.to_le_bytes());
    assert!(error_of(short).contains("expected a bucket's 16 bytes, found 15"));
    let mut inline = intact.clone();
    write_at(&mut inline, bucket_list * PAGE + element_at(0) + 16 + 1, &0_u64.to_le_bytes());
    let message = error_of(inline);
    // The inline page would follow the page header, the element, the name `b`, and the bucket's value.
    let wanted = format!("page {bucket_list} at offset {}", bucket_list * PAGE + 16 + 16 + 1 + 16);
    assert!(message.contains(&wanted), "{message}");
    assert!(message.contains("expected a page header, found 0 bytes"), "{message}");
    let mut nested = intact;
    write_at(&mut nested, 2 * PAGE + element_at(0), &1_u32.to_le_bytes());
    let reader = Reader::open(nested).unwrap();
    let mut cursor = reader.bucket(b"b").unwrap().unwrap().cursor().unwrap();
    let error = cursor.next_item().unwrap_err();
    assert!(matches!(&error, Error::Nested { bucket, key } if bucket == b"b" && key == &[0; 4]));
    assert_eq!(error.to_string(), "key \\x00\\x00\\x00\\x00 of bucket b is a bucket");
    assert!(cursor.next_item().unwrap().is_none(), "the cursor is exhausted after an error");
}

#[test]
fn the_default_limit_permits_the_largest_valid_page() {
    // The last element starts at an offset of 32 bits, and has the longest key and value.
    let item_bytes = (page::KEY_BYTES_MAX + page::VALUE_BYTES_MAX) as u64;
    let page_bytes = element_at(usize::from(u16::MAX)) as u64 + u64::from(u32::MAX) + item_bytes;
    assert!(DATABASE_PAGE_BYTES_MAX.in_release() > page_bytes);
}

#[test]
fn a_page_may_be_as_large_as_the_limit() {
    let _limit = DATABASE_PAGE_BYTES_MAX.set(2048);
    // `bytes` is the size of the value. Its page has 33 bytes more, and is padded to a multiple of 1024.
    for (bytes, expected) in [
        (2000, None),
        (2040, Some("page 2 has 3072 bytes, the limit is 2048")),
        (4000, Some("page 2 has 4096 bytes, the limit is 2048")),
    ] {
        struct Item(usize);
        impl Source for Item {
            fn buckets(&mut self) -> Result<Vec<Vec<u8>>> {
                Ok(vec![b"b".to_vec()])
            }

            fn visit(&mut self, _: &[u8], emit: &mut ItemCallback<'_>) -> Result<()> {
                emit(b"k", &vec![7; self.0])
            }
        }
        let mut file = Vec::new();
        write_image(&mut Item(bytes), PageBytes::new(1024).unwrap(), &mut file).unwrap();
        let checked = Reader::open(file).unwrap().check();
        assert_eq!(checked.err().map(|error| error.to_string()).as_deref(), expected, "{bytes}");
    }
}

/// Returns a file in which the list of buckets is a chain of `branches` branch pages with one child each, and a leaf
/// below them. The leaf contains one inline bucket, whose page `inline` is stored inside the bucket's value.
///
/// Each page has one element at byte 16, and the key `k` at byte 32.
fn chain(branches: u64, inline: &[u8]) -> Vec<u8> {
    let leaf = 2 + branches;
    // `mark` (the high-water mark) is the number of pages in the file.
    let meta = |txid| Meta { page_bytes: 1024, root: 2, mark: leaf + 1, txid }.encode(txid);
    let mut file = [meta(0), meta(1)].concat();
    for id in 2..leaf {
        let mut page = vec![0; PAGE];
        write_at(&mut page, 0, &page::header(id, PageKind::Branch, 1, 0).encode());
        write_at(&mut page, 16, &page::BranchElement { pos: 16, ksize: 1, child: id + 1 }.encode());
        page[32] = b'k';
        file.extend(page);
    }
    let mut page = vec![0; PAGE];
    write_at(&mut page, 0, &page::header(leaf, PageKind::Leaf, 1, 0).encode());
    let flags = page::LeafElement::BUCKET;
    let vsize = u32::try_from(BUCKET_BYTES + inline.len()).unwrap();
    write_at(&mut page, 16, &page::LeafElement { flags, pos: 16, ksize: 1, vsize }.encode());
    page[32] = b'k';
    write_at(&mut page, 33 + BUCKET_BYTES, inline);
    file.extend(page);
    file
}

#[test]
fn an_inline_branch_page_is_rejected() {
    let mut branch = page::header(0, PageKind::Branch, 1, 0).encode().to_vec();
    branch.extend(page::BranchElement { pos: 16, ksize: 1, child: 2 }.encode());
    branch.push(b'k');
    let message = error_of(chain(0, &branch));
    assert!(message.ends_with("expected an inline leaf, found a branch"), "{message}");
}

#[test]
fn a_tree_may_be_as_deep_as_the_limit() {
    let _limit = DATABASE_DEPTH_MAX.set(3);
    let empty_leaf = page::header(0, PageKind::Leaf, 0, 0).encode();
    for branches in 0..=3 {
        let checked = Reader::open(chain(branches, &empty_leaf)).unwrap().check().unwrap();
        assert_eq!((checked.buckets, checked.pages), (1, branches + 1));
    }
    let message = error_of(chain(4, &empty_leaf));
    assert!(message.contains("expected at most 3 branches above a leaf, found more"), "{message}");
}

#[test]
fn a_chain_of_branches_beyond_the_default_depth_limit_is_reported() {
    // Each branch has one child, which is the next branch. The last one refers to itself, but is never read.
    let count = 60_u64;
    let mut file = Meta { page_bytes: 1024, root: 2, mark: 2 + count, txid: 0 }.encode(0);
    file.extend(Meta { page_bytes: 1024, root: 2, mark: 2 + count, txid: 1 }.encode(1));
    for id in 2..2 + count {
        let mut page = vec![0; PAGE];
        write_at(&mut page, 0, &page::header(id, PageKind::Branch, 1, 0).encode());
        let child = (id + 1).min(1 + count);
        write_at(&mut page, 16, &page::BranchElement { pos: 16, ksize: 1, child }.encode());
        page[32] = b'k';
        file.extend(page);
    }
    let message = error_of(file);
    assert!(message.contains("expected at most 40 branches above a leaf, found more"), "{message}");
}

/// A file (the first field) whose bytes after an offset (the second field) cannot be read.
struct FailingFile(Vec<u8>, u64);

impl ReadAt for FailingFile {
    fn byte_len(&self) -> std::io::Result<u64> {
        self.0.byte_len()
    }

    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> std::io::Result<()> {
        if offset + buffer.len() as u64 > self.1 {
            return Err(std::io::Error::other("bad sector"));
        }
        self.0.read_exact_at(buffer, offset)
    }
}

#[test]
fn disk_errors_are_not_reported_as_damage() {
    let file = file();
    for readable_bytes in (0..file.len() as u64).step_by(512) {
        let error = Reader::open(FailingFile(file.clone(), readable_bytes))
            .and_then(|reader| reader.check());
        let error = error.unwrap_err();
        assert!(matches!(error, Error::Read { .. }), "{readable_bytes}: {error}");
    }
    let error = Reader::open(FailingFile(file, 5000)).unwrap().check().unwrap_err().to_string();
    assert!(error.ends_with(": bad sector"), "{error}");
}

/// Returns a file with the buckets `a` and `b`. The only item of each has its own page: 2 for `a`, and 3 for `b`.
fn two_buckets() -> Vec<u8> {
    struct Buckets;
    impl Source for Buckets {
        fn buckets(&mut self) -> Result<Vec<Vec<u8>>> {
            Ok(vec![b"a".to_vec(), b"b".to_vec()])
        }

        fn visit(&mut self, bucket: &[u8], emit: &mut ItemCallback<'_>) -> Result<()> {
            emit(bucket, &[7; 500])
        }
    }
    let mut file = Vec::new();
    write_image(&mut Buckets, PageBytes::new(1024).unwrap(), &mut file).unwrap();
    assert_eq!(file.len(), 5 * PAGE);
    file
}

#[test]
fn two_buckets_with_the_same_page_are_reported() {
    let mut file = two_buckets();
    // Page 4 is the list of buckets. The id of the root page of `b` follows the two elements, the name and the value of
    // `a`, and the name `b`.
    let root = 4 * PAGE + element_at(2) + 1 + BUCKET_BYTES + 1;
    write_at(&mut file, root, &2_u64.to_le_bytes());
    assert!(error_of(file.clone()).contains("a page with only one reference, found page 2"));
    // A cursor does not detect the shared page: each bucket is valid on its own, and contains the item of `a`.
    let reader = Reader::open(file).unwrap();
    for bucket in reader.buckets().unwrap() {
        let mut cursor = bucket.unwrap().cursor().unwrap();
        assert_eq!(cursor.next_item().unwrap().unwrap().0, b"a");
    }
}

#[test]
fn free_pages_are_not_read() {
    // bbolt extends a file in advance, and keeps pages that are no longer used.
    let mut file = two_buckets();
    file.resize(9 * PAGE + 100, 0xff);
    let reader = Reader::open(&file).unwrap();
    assert_eq!((reader.used_bytes(), reader.check().unwrap().pages), (5 * 1024, 3));
    // Reduce the list of buckets to one element. This removes `b`, so its page is free and may contain garbage.
    write_at(&mut file, 4 * PAGE + 10, &1_u16.to_le_bytes());
    file[3 * PAGE..4 * PAGE].fill(0xff);
    let checked = Reader::open(file).unwrap().check().unwrap();
    assert_eq!(checked, CheckSummary { buckets: 1, items: 1, pages: 2 });
}

#[test]
fn the_bucket_iterator_ends_after_an_error() {
    let mut file = two_buckets();
    // The bucket `a` becomes an item.
    write_at(&mut file, 4 * PAGE + element_at(0), &0_u32.to_le_bytes());
    let reader = Reader::open(file).unwrap();
    let mut buckets = reader.buckets().unwrap();
    assert!(buckets.next().unwrap().is_err());
    assert!(buckets.next().is_none());
    let other = reader.bucket(b"b").unwrap().unwrap();
    assert_eq!(other.cursor().unwrap().next_item().unwrap().unwrap().0, b"b");
}
