//! Tests of rejected input, and of the layout of the written pages.
//!
//! Pages have 4096 bytes, unless a test sets another size. Pages 0 and 1 are the meta pages, so the first leaf is page
//! 2. The arguments of `header` are the page's id, its kind, its number of elements, and its overflow.
//!
//! A *slot* is a unit of 4096 bytes in the file. A large page occupies several slots, and its *overflow* is the number
//! of slots after the first.

use super::*;
use crate::page::{Header, Page, PageKind, Position, header};
use std::collections::BTreeMap;

type Items = Vec<(Vec<u8>, Vec<u8>)>;

/// A source that returns its buckets and items in the given order, even if they are not sorted.
#[derive(Clone, Default)]
struct List(Vec<(Vec<u8>, Items)>);

impl Source for List {
    fn buckets(&mut self) -> Result<Vec<Vec<u8>>> {
        Ok(self.0.iter().map(|(name, _)| name.clone()).collect())
    }

    fn visit(&mut self, bucket: &[u8], emit: &mut ItemCallback<'_>) -> Result<()> {
        let (_, items) = self.0.iter().find(|(name, _)| name == bucket).unwrap();
        items.iter().try_for_each(|(key, value)| emit(key, value))
    }
}

/// Returns a source with one bucket. Each item is a key and the length of its value.
fn list(items: &[(&str, usize)]) -> List {
    let items = items.iter().map(|(key, bytes)| (key.as_bytes().to_vec(), vec![b'v'; *bytes]));
    List(vec![(b"bucket".to_vec(), items.collect())])
}

fn written(source: &mut List) -> Vec<u8> {
    let mut file = Vec::new();
    let layout = write_image(source, PageBytes::default(), &mut file).unwrap();
    assert_eq!(layout.file_bytes(), file.len() as u64);
    file
}

fn header_of(file: &[u8], page: usize) -> Header {
    Header::decode(file[page * 4096..].first_chunk().unwrap())
}

#[test]
fn small_and_empty_buckets_are_inline() {
    // A bucket is inline up to a quarter of a page, and then needs no page of its own. This is the longest value that
    // fits, after 16 bytes for the page's header, 16 for the element, and 1 for the key.
    let inline_value_max = 1024 - 16 - 16 - 1;
    // Without a page for the bucket, the file has the two meta pages and the list of buckets.
    for (bytes, pages) in [(inline_value_max, 3), (inline_value_max + 1, 4)] {
        let file = written(&mut list(&[("k", bytes)]));
        assert_eq!(file.len(), pages * 4096, "{bytes}");
    }
    let file = written(&mut list(&[]));
    assert_eq!(file.len(), 3 * 4096);
    // The list of buckets has one element (flags 1 for a bucket, position 16, key length 6, value length 32), the key,
    // and the value. The value is a bucket header of zeros, followed by an empty leaf with id 0.
    let mut value = [0; 32];
    value[16..].copy_from_slice(&header(0, PageKind::Leaf, 0, 0).encode());
    let bucket_list = &file[2 * 4096..];
    assert_eq!(bucket_list[..16], header(2, PageKind::Leaf, 1, 0).encode());
    assert_eq!(bucket_list[16..32], *b"\x01\0\0\0\x10\0\0\0\x06\0\0\0\x20\0\0\0");
    assert_eq!(bucket_list[32..38], *b"bucket");
    assert_eq!(bucket_list[38..70], value);
    assert!(bucket_list[70..].iter().all(|byte| *byte == 0));
}

#[test]
fn a_source_without_buckets_produces_an_empty_root_leaf() {
    let file = written(&mut List::default());
    assert_eq!(file.len(), 3 * 4096);
    assert_eq!(header_of(&file, 2), header(2, PageKind::Leaf, 0, 0));
    assert_eq!(Reader::open(file).unwrap().check().unwrap().buckets, 0);
}

#[test]
fn pages_are_filled_to_nine_tenths() {
    // The limit is 4096 * 0.9 = 3686 bytes. The page's header has 16 bytes, and 46 items have 78 bytes each. This
    // leaves 82 bytes for the last item: 16 for its element, 2 for its key, and 64 for its value.
    let names: Vec<String> = (10..57).map(|n| n.to_string()).collect();
    let items = |last| -> Vec<(&str, usize)> {
        names.iter().map(|name| (&name[..], if name == "56" { last } else { 60 })).collect()
    };
    let file = written(&mut list(&items(64)));
    assert_eq!(header_of(&file, 2), header(2, PageKind::Leaf, 47, 0));
    let file = written(&mut list(&items(65)));
    assert_eq!(header_of(&file, 2), header(2, PageKind::Leaf, 46, 0));
    assert_eq!(header_of(&file, 3), header(3, PageKind::Leaf, 1, 0));
    assert_eq!(header_of(&file, 4), header(4, PageKind::Branch, 2, 0));
}

/// Each item alone would occupy two slots. A leaf receives further items until at most an eighth of its bytes is
/// padding, which is the case with 7 items in 8 slots.
#[test]
fn items_that_would_leave_pages_half_empty_share_a_leaf() {
    let names: Vec<String> = (10..24).map(|n| n.to_string()).collect();
    let items: Vec<(&str, usize)> = names.iter().map(|name| (&name[..], 4096)).collect();
    let file = written(&mut list(&items));
    assert_eq!(header_of(&file, 2), header(2, PageKind::Leaf, 7, 7));
    assert_eq!(header_of(&file, 10), header(10, PageKind::Leaf, 7, 7));
}

#[test]
fn a_very_large_item_has_a_leaf_of_its_own() {
    // `b` needs 17 slots, and a shared leaf may have only 16. `c` nearly fills its page, so `d` starts a new leaf.
    let file = written(&mut list(&[("a", 5), ("b", 16 * 4096), ("c", 4000), ("d", 5)]));
    assert_eq!(header_of(&file, 2), header(2, PageKind::Leaf, 1, 0));
    assert_eq!(header_of(&file, 3), header(3, PageKind::Leaf, 1, 16));
    assert_eq!(header_of(&file, 20), header(20, PageKind::Leaf, 1, 0));
    assert_eq!(header_of(&file, 21), header(21, PageKind::Leaf, 1, 0));
}

#[test]
fn every_branch_has_at_least_two_children_and_stores_the_first_key_of_each() {
    let long = |n: usize| format!("{n:04}{}", "k".repeat(1500));
    let longest = |n: usize| format!("{n:04}{}", "k".repeat(30_000));
    for item_count in 1..40 {
        // With mixed keys, the first branch is full with two children, because its first key exceeds a slot. The next
        // branch has short keys, but must not be left with a single child either.
        let mixed = |n: usize| if n.is_multiple_of(7) { longest(n) } else { format!("{n:04}") };
        let short = |n: usize| format!("{n:04}");
        for key in [&long as &dyn Fn(usize) -> String, &longest, &mixed, &short] {
            let items = (0..item_count).map(|n| (key(n).into_bytes(), vec![0; 3000]));
            let mut source = List(vec![(b"b".to_vec(), items.collect())]);
            let file = written(&mut source);
            check_branches(&file);
            assert_eq!(read(&file)[&b"b"[..]], source.0[0].1);
        }
    }
}

/// Checks that each branch has at least two children, and that its key for a child is the child's first key.
fn check_branches(file: &[u8]) {
    let mut page = 2;
    let mut first_keys = BTreeMap::new();
    while page < file.len() / 4096 {
        let header = header_of(file, page);
        let slots = header.overflow as usize + 1;
        let bytes = file[page * 4096..(page + slots) * 4096].to_vec();
        let position = Position { page: page as u64, offset: page as u64 * 4096 };
        let parsed = Page::parse(position, page as u64, bytes).unwrap();
        if parsed.kind() == PageKind::Branch {
            assert!(parsed.count() >= 2);
            for i in 0..parsed.count() {
                assert_eq!(first_keys[&parsed.child(i)], parsed.key(i));
            }
        }
        first_keys.insert(page as u64, parsed.key(0).to_vec());
        page += slots;
    }
}

fn read(file: &Vec<u8>) -> BTreeMap<Vec<u8>, Items> {
    let reader = Reader::open(file).unwrap();
    reader.check().unwrap();
    let mut all = BTreeMap::new();
    for bucket in reader.buckets().unwrap() {
        let bucket = bucket.unwrap();
        let name = bucket.name().to_vec();
        let mut cursor = bucket.cursor().unwrap();
        let mut items = Vec::new();
        while let Some((key, value)) = cursor.next_item().unwrap() {
            items.push((key.to_vec(), value.to_vec()));
        }
        all.insert(name, items);
    }
    all
}

#[test]
fn no_page_has_more_elements_than_bbolt_supports() {
    let items = (0..150_000_u32).map(|n| (n.to_be_bytes().to_vec(), Vec::new()));
    let mut source = List(vec![(b"b".to_vec(), items.collect())]);
    let mut file = Vec::new();
    write_image(&mut source, PageBytes::new(16 << 20).unwrap(), &mut file).unwrap();
    let count = |page: usize| Header::decode(file[page << 24..].first_chunk().unwrap()).count;
    // All items would fit into one page of 16 MiB, but a page has at most 0xFFFE elements.
    assert_eq!((count(2), count(3), count(4)), (0xFFFE, 0xFFFE, 18_932));
    assert_eq!(read(&file)[&b"b"[..]], source.0[0].1);
}

#[test]
fn invalid_input_is_reported() {
    let check = |mut source: List, wanted: &str| {
        let error = measure(&mut source, PageBytes::default()).unwrap_err().to_string();
        assert_eq!(error, wanted);
    };
    check(
        list(&[("b", 1), ("a", 1)]),
        "key a of bucket bucket is not greater than the previous key b",
    );
    check(
        list(&[("b", 1), ("b", 1)]),
        "key b of bucket bucket is not greater than the previous key b",
    );
    check(
        list(&[("", 1)]),
        "in bucket bucket, the key that begins with  has 0 bytes, but must have 1 to 32768",
    );
    let long = "k".repeat(32769);
    let start = &long[..64];
    check(
        list(&[(&long, 1)]),
        &format!(
            "in bucket bucket, the key that begins with {start} has 32769 bytes, but must \
             have 1 to 32768"
        ),
    );
    // A key of 32768 bytes is valid.
    measure(&mut list(&[(&long[1..], 1)]), PageBytes::default()).unwrap();
    let unsorted_buckets = List(vec![(b"b".to_vec(), Vec::new()), (b"a".to_vec(), Vec::new())]);
    check(unsorted_buckets, "key a of bucket  is not greater than the previous key b");
}

#[test]
fn a_value_above_the_size_limit_of_bbolt_is_rejected() {
    /// An item with a value of zeros, which take no memory until they are read.
    struct Large;
    impl Source for Large {
        fn buckets(&mut self) -> Result<Vec<Vec<u8>>> {
            Ok(vec![b"b".to_vec()])
        }
        fn visit(&mut self, _: &[u8], emit: &mut ItemCallback<'_>) -> Result<()> {
            emit(b"k", &vec![0; VALUE_BYTES_MAX + 1])
        }
    }
    let error = measure(&mut Large, PageBytes::default()).unwrap_err().to_string();
    assert_eq!(
        error,
        "the value of key k of bucket b has 2147483647 bytes, the limit is 2147483646"
    );
}

/// The writer reads its source twice: to compute the layout, and to write the pages. If the second pass finds other
/// keys or other sizes, it must fail, and must not write more bytes than the layout has.
#[test]
fn a_changed_source_is_an_error() {
    let before = list(&[("a", 2000), ("b", 2000), ("c", 10)]);
    let layout = measure(&mut before.clone(), PageBytes::default()).unwrap();
    let cases = [
        list(&[("a", 2000), ("b", 2000), ("d", 10)]),
        list(&[("a", 2000), ("b", 2001), ("c", 9)]),
        list(&[("a", 2000), ("b", 2000)]),
        list(&[("a", 2000), ("b", 2000), ("c", 10), ("d", 1 << 20)]),
        List::default(),
    ];
    for mut after in cases {
        let mut file = Vec::new();
        let error = write_measured(&mut after, &layout, &mut file).unwrap_err();
        assert!(matches!(error, Error::SourceChanged));
        assert!(file.len() as u64 <= layout.file_bytes());
    }
}

#[test]
fn a_layout_from_lengths_suits_other_content_of_these_lengths() {
    let mut outline = list(&[("a", 2000), ("b", 10)]);
    let layout = measure_lengths(&mut outline, PageBytes::default()).unwrap();
    assert_eq!(layout, measure(&mut outline, PageBytes::default()).unwrap().for_any_content());
    write_measured(&mut list(&[("c", 2000), ("d", 10)]), &layout, &mut Vec::new()).unwrap();
}

#[test]
fn the_error_for_a_missing_bucket_contains_its_name() {
    let mut reader = Reader::open(written(&mut list(&[("k", 1)]))).unwrap();
    let error = reader.visit(b"other", &mut |_, _| Ok(())).unwrap_err().to_string();
    assert_eq!(error, "the source of the database failed: there is no bucket other");
}

#[test]
fn writer_and_source_errors_differ() {
    struct FullDisk;
    impl Write for FullDisk {
        fn write(&mut self, _: &[u8]) -> std::io::Result<usize> {
            Err(std::io::ErrorKind::StorageFull.into())
        }
        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }
    let error = write_image(&mut list(&[]), PageBytes::default(), &mut FullDisk).unwrap_err();
    assert!(matches!(error, Error::Write(_)), "{error}");

    struct FailingSource;
    impl Source for FailingSource {
        fn buckets(&mut self) -> Result<Vec<Vec<u8>>> {
            Ok(vec![b"b".to_vec()])
        }
        fn visit(&mut self, _: &[u8], _: &mut ItemCallback<'_>) -> Result<()> {
            Err(Error::source("no more"))
        }
    }
    let error = measure(&mut FailingSource, PageBytes::default()).unwrap_err().to_string();
    assert_eq!(error, "the source of the database failed: no more");
}

#[test]
fn items_share_no_more_pages_than_the_limit() {
    let _limit = crate::tree::SHARED_PAGES_MAX.set(2);
    // The page's header and each element have 16 bytes, and each key has 1. So values of 4096 and 4046 bytes fill
    // exactly two pages.
    for (bytes, items) in [(4046, 2), (4047, 1)] {
        let file = written(&mut list(&[("a", 4096), ("b", bytes)]));
        assert_eq!(header_of(&file, 2), header(2, PageKind::Leaf, items, 1), "{bytes}");
    }
}

#[test]
fn only_page_sizes_that_bbolt_supports_are_accepted() {
    for (bytes, is_supported) in
        [(512, false), (1024, true), (3000, false), (16 << 20, true), (32 << 20, false)]
    {
        assert_eq!(PageBytes::new(bytes).is_some(), is_supported, "{bytes}");
    }
}
