//! Tests the table.

use super::*;
use crate::output::Format;
use bytes::Bytes;

fn row(client: &str, prefix: &'static [u8], load: f64, read_bytes: f64) -> Row {
    let mut rates = Rates::default();
    // In the order of `FIGURES`, rate 1 is `reads` and rate 3 is `read-bytes`. The rate of reads equals the load.
    (rates[LOAD], rates[1], rates[3]) = (load, load, read_bytes);
    let (user, prefix) = (String::new(), Bytes::from_static(prefix));
    Row { rates, client: client.to_owned(), user, prefix }
}

fn snapshot(rows: Vec<Row>) -> Snapshot {
    let mut total = Rates::default();
    for row in &rows {
        total.iter_mut().zip(row.rates).for_each(|(total, rate)| *total += rate);
    }
    Snapshot {
        rows,
        total,
        members: 1,
        limited: <_>::default(),
        missing: vec![("m2".to_owned(), "no reply".to_owned())],
    }
}

fn table(snapshot: &Snapshot, group: Group, width: Option<usize>) -> Table<'_> {
    Table { snapshot, group, sort: SortColumn(LOAD), limit: 10, width }
}

#[test]
fn columns_with_only_zeros_are_omitted() {
    let snapshot =
        snapshot(vec![row("10.0.0.7:4001", b"/a/", 975.0, 2_100_000.0), row("", b"", 25.0, 0.0)]);
    let want = [
        "    LOAD  READS  READ-BYTES  CLIENT         PREFIX",
        "975  98%    975      2.1 MB  10.0.0.7:4001  /a/",
        " 25   2%     25         0 B  (other)        -",
    ];
    assert_eq!(table(&snapshot, Group::Client, None).lines(), want);
    // A width of 60 has space for only two columns with rates, in addition to `CLIENT` and `PREFIX`.
    let narrow = table(&snapshot, Group::Client, Some(60)).lines();
    assert_eq!(narrow[0], "    LOAD  READS  CLIENT         PREFIX");
    let sort = SortColumn::parse("read-bytes").expect("the column exists");
    // The load and the column that determines the order always remain.
    for width in [60, 10] {
        let table = table(&snapshot, Group::Client, Some(width));
        let narrow = Table { sort, limit: 1, ..table }.lines();
        assert_eq!(narrow[0], "    LOAD  READ-BYTES  CLIENT         PREFIX");
        assert_eq!(narrow.len(), 2);
    }
}

#[test]
fn the_share_is_zero_without_load() {
    let snapshot = snapshot(vec![row("a", b"", 0.0, 5.0)]);
    let lines = table(&snapshot, Group::Client, None).lines();
    assert!(lines[1].starts_with("0   0%  "), "{lines:?}");
}

#[test]
fn other_formats_have_all_columns_and_the_missing_members() {
    let snapshot = snapshot(vec![row("a", b"/b/", 1.0, 2.0)]);
    let table = table(&snapshot, Group::Client, None);
    let Rows { head, rows } = table.rows().expect("the format is supported");
    assert_eq!((head.len(), head[0], head[12]), (13, "load", "prefix"));
    let cells = ["1.0", "1.0", "0", "2 B", "0 B", "0", "0", "0 B", "0", "0", "a", "-", "/b/"];
    assert_eq!(rows, [cells]);
    let json = Format::Json.render(&table, TextOutput::default()).expect("the format is supported");
    let json = String::from_utf8(json).expect("the output is text");
    let end = "\"missing\":[{\"endpoint\":\"m2\",\"error\":\"no reply\"}]}\n";
    assert!(json.ends_with(end), "{json}");
}

#[test]
fn names_with_control_characters_or_ambiguous_text_are_quoted() {
    let keys: [&[u8]; 6] = [b"", b"(other)", b"\x1b[2J/", b"a\n", b"\xff", b"\"\""];
    let snapshot = snapshot(keys.map(|key| row("\u{1b}]0;x\u{7}", key, 1.0, 0.0)).into());
    let lines = table(&snapshot, Group::Prefix, None).lines();
    assert_eq!(lines.len(), 7);
    let names: Vec<&str> =
        lines[1..].iter().map(|line| line.rsplit("  ").next().unwrap_or_default()).collect();
    let want = ["\"\"", "\"(other)\"", r#""\x1b[2J/""#, r#""a\n""#, r#""\xff""#, r#""\"\"""#];
    assert_eq!(names, want);
    assert!(lines[1].contains(r#""\x1b]0;x\a""#), "{lines:?}");
}

#[test]
fn users_are_shown_if_there_are_any() {
    let mut with_user = row("a", b"", 1.0, 0.0);
    let without = snapshot(vec![with_user.clone()]);
    assert!(!table(&without, Group::Client, None).lines()[0].contains("USER"));
    assert!(table(&without, Group::User, None).lines()[0].contains("USER"));
    with_user.user = "ann".to_owned();
    let with = snapshot(vec![with_user]);
    assert!(table(&with, Group::Client, None).lines()[1].ends_with("a       ann   -"));
}
