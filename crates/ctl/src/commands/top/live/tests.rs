//! Tests the live view: its handling of key presses, and the lines that it shows on a terminal.

use super::*;
use crate::commands::top::figures::SortColumn;
use api::quoratepb::{Activity, ActivityResponse};

const SIZE: Size = Size { columns: 80, rows: 24 };

/// Returns a view of two members, grouped by client and sorted by the first column, which is the load.
fn view() -> View {
    let options = Options {
        group: Group::Client,
        sort: SortColumn(0),
        interval: Duration::from_secs(2),
        limit: 100,
    };
    View::new(options, 2)
}

/// Returns a reply for a period of one second, with a row for each of `clients` clients.
fn reply(clients: u32) -> Reply {
    let row = |nth| Activity { client: format!("c{nth}"), load: 1.0, ..Activity::default() };
    let rows = (0..clients).map(row).collect();
    let response = ActivityResponse { period: 1000, rows, ..ActivityResponse::default() };
    Reply { effects: Vec::new(), endpoint: "m0".to_owned(), result: Ok(response) }
}

#[test]
fn a_view_shows_the_load_the_errors_of_members_and_the_help_line() {
    let mut view = view();
    assert_eq!(view.lines(SIZE)[0], "Measuring the load...");
    view.replies[0] = Some(reply(1));
    let result = Err("no \u{1b}reply".to_owned());
    view.replies[1] = Some(Reply { effects: Vec::new(), endpoint: "m1".to_owned(), result });
    let want = [
        "Load of 1 member per second, by client, sorted by load",
        "",
        "    LOAD  CLIENT  PREFIX",
        "1.0 100%  c0      -",
        "",
        "m1: no \\u{1b}reply",
        HELP,
    ];
    assert_eq!(view.lines(SIZE), want);
}

#[test]
fn a_long_table_fills_the_terminal_exactly() {
    let mut view = view();
    view.replies[0] = Some(reply(100));
    for rows in 1..40 {
        let lines = view.lines(Size { rows, ..SIZE });
        assert_eq!(lines.len(), rows.max(1));
        // Only a very small terminal can lack space for the help line.
        assert!(rows < 8 || lines.last().is_some_and(|line| line == HELP), "{lines:?}");
    }
}

#[test]
fn key_presses_change_the_sorting_and_the_grouping() {
    let mut view = view();
    view.replies[0] = Some(reply(1));
    for key in [Key::Right, Key::Character('>'), Key::Left, Key::Character('x')] {
        view.press(key);
    }
    assert_eq!((view.options.sort, view.replies[0].is_some()), (SortColumn(1), true));
    view.press(Key::Character('p'));
    // The view discards the replies, because their statistics are grouped by client and not by prefix.
    assert_eq!((view.options.group, view.replies[0].is_some()), (Group::Prefix, false));
    view.replies[0] = Some(reply(1));
    // The grouping does not change this time, so the view keeps the replies.
    view.press(Key::Character('p'));
    assert!(view.replies[0].is_some(), "the figures are still valid");
}

#[test]
fn a_view_without_rows_has_an_explanation() {
    let mut view = view();
    let no_users = "no requests by users; without authentication, requests have no user";
    for (key, text) in [('u', no_users), ('c', "no requests")] {
        view.press(Key::Character(key));
        view.replies[0] = Some(reply(0));
        assert_eq!(view.lines(SIZE)[2], text);
    }
}
