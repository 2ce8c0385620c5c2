//! Tests of the HPACK tables: eviction of fields, memory use over a long time, and the identifiers of names.
//!
//! `Table::rows` returns the fields in the dynamic table, newest first. RFC 7541 calls them entries.

use super::*;

/// The table keeps all names and values in one buffer, and moves them to its start when it frees the bytes of evicted
/// fields. After each random insertion or resize, the table must still equal `model`, a plain list of the fields.
#[test]
fn the_table_matches_a_model_after_random_insertions_and_resizes() {
    let (mut rng, mut table) = (testkit::Rng::new(1), Table::new());
    let (mut model, mut size_max) = (Vec::<(String, String)>::new(), 4096);
    let size = |field: &(String, String)| field.0.len() + field.1.len() + FIELD_OVERHEAD;
    for number in 0..3000 {
        if rng.one_in(50) {
            size_max = rng.pick(&[0, 200, 1000, 4095, 4096]);
            table.resize(size_max).expect("the size is within the announced maximum");
        } else {
            // Some fields are larger than the table, and empty it.
            let len = if rng.one_in(30) { 5000 } else { rng.below(900) };
            let field = (format!("name-{number}"), "v".repeat(len));
            table.insert(Name::OTHER, field.0.as_bytes(), field.1.as_bytes());
            if size(&field) <= size_max { model.insert(0, field) } else { model.clear() }
        }
        while model.iter().map(size).sum::<usize>() > size_max {
            model.pop();
        }
        assert_eq!(table.rows(), model, "after {number} fields");
        assert_eq!(table.size(), model.iter().map(size).sum::<usize>());
    }
}

#[test]
fn the_memory_of_removed_fields_is_freed() {
    let (mut table, value) = (Table::new(), [b'v'; 1000]);
    for _ in 0..100 {
        table.insert(Name::OTHER, b"name", &value);
        // The buffer contains the current fields, and up to `TABLE_BYTES_MAX` bytes of evicted ones.
        let bytes_max = 2 * TABLE_BYTES_MAX as usize + value.len() + FIELD_OVERHEAD;
        assert!(table.texts.len() <= bytes_max, "{}", table.texts.len());
    }
    // Three of these fields fit into the table's 4096 bytes.
    let field = ("name".to_owned(), "v".repeat(1000));
    assert_eq!(table.rows(), [field.clone(), field.clone(), field]);
}

/// A client can send a name as text, or as an index into the static table. Both must result in the same [`Name`],
/// because the server finds a field by this identifier.
#[test]
fn names_have_the_same_identifier_as_text_and_as_an_index() {
    for (name, text, _) in STATIC {
        assert_eq!(Name::of(text.as_bytes(), &[]), name, "{text}");
    }
}

#[test]
fn a_field_can_have_exactly_the_size_of_the_table() {
    let mut table = Table::new();
    let len_max = TABLE_BYTES_MAX as usize - FIELD_OVERHEAD - b"name".len();
    for (len, field_count) in [(len_max, 1), (len_max + 1, 0)] {
        table.insert(Name::OTHER, b"name", &vec![b'v'; len]);
        assert_eq!(table.rows().len(), field_count, "{len} bytes");
    }
}
