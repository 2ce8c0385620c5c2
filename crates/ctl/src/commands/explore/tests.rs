//! Tests of the requests that `ls`, `search` and `undo` send, and of their output. These commands use a service that
//! only Quorate has.
//!
//! The last argument of `succeed` and `run` is the standard input of the command.

use super::{at_any_member, undo};
use crate::testing::{TestServer, call};
use api::Code;
use api::etcdserverpb::ResponseHeader;
use api::quoratepb::{
    KeyEntry, ListRequest, ListResponse, SearchRequest, SearchResponse, UndoRequest, UndoResponse,
};
use bytes::Bytes;
use client::{Client, Config, Error};
use fake_server::{FakeServer, Outcome};
use prost::Message as _;
use std::net::TcpListener;
use std::time::Duration;
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};

/// Returns the entry of a folder: a prefix that `keys` keys have in common.
fn folder(key: &'static [u8], keys: i64) -> KeyEntry {
    KeyEntry { key: key.into(), folder: true, keys, ..KeyEntry::default() }
}

fn key(key: &'static [u8], mod_revision: i64, bytes: i64) -> KeyEntry {
    KeyEntry { key: key.into(), mod_revision, bytes, version: 1, ..KeyEntry::default() }
}

fn deleted(key: &'static [u8], mod_revision: i64) -> KeyEntry {
    KeyEntry { key: key.into(), mod_revision, deleted: true, ..KeyEntry::default() }
}

#[test]
fn folders_and_keys_are_listed_in_pages() {
    let test_server = TestServer::start();
    let pages = [
        (vec![folder(b"/a/", 20_000), key(b"/b", 7, 1200)], true),
        (vec![deleted(b"/c\n", 1234)], false),
    ];
    for (entries, more) in pages {
        let page = ListResponse { entries, more, ..ListResponse::default() };
        test_server.server.queue_outcome("List", Outcome::message(&page));
    }
    let output = test_server.succeed(&["ls", "/", "--limit", "9", "--deleted", "--rev", "5"], "");
    let want = [
        " KEYS     SIZE  REVISION  NAME\n",
        "20000                     /a/\n",
        "        1.2 kB         7  /b\n",
        "       deleted      1234  \"/c\\n\"\n",
    ];
    assert_eq!(output, want.concat());
    let first = ListRequest {
        prefix: "/".into(),
        limit: 9,
        revision: 5,
        deleted: true,
        ..ListRequest::default()
    };
    // The second request continues after the first page, whose two entries count towards the limit of 9.
    let second = ListRequest { after: "/b".into(), limit: 7, ..first.clone() };
    let sent: Vec<ListRequest> = test_server.server.requests("List");
    assert_eq!(sent, [first, second]);
}

#[test]
fn later_pages_have_the_revision_of_the_first() {
    let test_server = TestServer::start();
    for (entry, revision, more) in
        [(key(b"a", 2, 1), 7, true), (key(b"b", 2, 1), 8, true), (key(b"c", 2, 1), 9, false)]
    {
        let header = Some(ResponseHeader { revision, ..ResponseHeader::default() });
        let page = ListResponse { header, entries: vec![entry], more };
        test_server.server.queue_outcome("List", Outcome::message(&page));
    }
    test_server.succeed(&["ls"], "");
    let sent: Vec<ListRequest> = test_server.server.requests("List");
    assert_eq!(sent.iter().map(|sent| sent.revision).collect::<Vec<_>>(), [0, 7, 7]);
}

#[test]
fn a_note_reports_that_the_limit_has_truncated_the_list() {
    let test_server = TestServer::start();
    let page = ListResponse { entries: vec![key(b"a", 2, 1)], more: true, ..<_>::default() };
    for format in ["simple", "json"] {
        test_server.server.queue_outcome("List", Outcome::message(&page));
        let result = test_server.run(&["ls", "--limit", "1", "-w", format], "");
        let note = "Note: there are more than 1 results; see --limit\n";
        assert_eq!((result.code, &*result.errors), (0, note));
        let json = "{\"entries\":[{\"key\":\"YQ==\",\"mod_revision\":2,\"version\":1,\"bytes\":1}],\"more\":true}\n";
        assert!(format == "simple" || result.output == json, "{}", result.output);
    }
}

#[test]
fn a_key_is_shown_as_a_row_of_the_table_format() {
    let test_server = TestServer::start();
    let page = ListResponse { entries: vec![key(b"a", 2, 1)], ..ListResponse::default() };
    test_server.server.queue_outcome("List", Outcome::message(&page));
    let table = test_server.succeed(&["ls", "-w", "table"], "");
    // The top border, the headings and a separator are above the row.
    let row = table.lines().nth(3).expect("the table has a row");
    let cells: Vec<&str> = row.split('\u{2502}').map(str::trim).collect();
    // The columns are KEYS (empty for a key), SIZE, REVISION and NAME. The outer borders add two empty items.
    assert_eq!(cells, ["", "", "1 B", "2", "a", ""]);
}

#[test]
fn an_empty_list_has_no_headings() {
    let test_server = TestServer::start();
    test_server.server.queue_outcome("List", Outcome::message(&ListResponse::default()));
    assert_eq!(test_server.succeed(&["ls"], ""), "");
}

#[test]
fn a_search_joins_its_arguments_and_sends_its_flags() {
    let test_server = TestServer::start();
    let found = SearchResponse {
        entries: vec![key(b"/x/y", 3, 4)],
        searched: 9,
        more: false,
        ..<_>::default()
    };
    test_server.server.queue_outcome("Search", Outcome::message(&found));
    let words = &["search", "X", "y z", "--prefix", "/", "--match-case", "--limit", "0"];
    assert_eq!(
        test_server.succeed(words, ""),
        "KEYS  SIZE  REVISION  NAME\n       4 B         3  /x/y\n"
    );
    let sent: Vec<SearchRequest> = test_server.server.requests("Search");
    // `--limit 0` means no limit, and is sent as `i64::MAX`.
    let want = SearchRequest {
        prefix: "/".into(),
        text: "X y z".into(),
        limit: i64::MAX,
        match_case: true,
        ..SearchRequest::default()
    };
    assert_eq!(sent, [want]);
}

#[test]
fn the_changes_of_an_undo_are_printed() {
    let test_server = TestServer::start();
    // The command reads the restored values at revision 7.
    (0..6).for_each(|_| _ = test_server.server.put("other", ""));
    let changes = vec![key(b"/a", 3, 1), deleted(b"/\xff", 0)];
    // The response counts three changes, but lists only two.
    let undone = UndoResponse { changes, puts: 2, deletes: 1, ..UndoResponse::default() };
    let list = "PUT     /a\nDELETE  \"/\\xff\"\n... and 1 more keys\n";
    for (flag, last) in [
        ("--dry-run=true", "Would put 2 and delete 1 keys\n"),
        ("--dry-run=false", "Restored revision 7: 2 keys put, 1 deleted\n"),
    ] {
        test_server.server.queue_outcome("Undo", Outcome::message(&undone));
        let output = test_server.succeed(&["undo", "/", "--prefix", "--revision", "7", flag], "");
        assert_eq!(output, format!("{list}{last}"));
    }
    test_server.server.queue_outcome("Undo", Outcome::message(&UndoResponse::default()));
    let output = test_server.succeed(&["undo", "/a", "--revision", "7"], "");
    assert_eq!(output, "The keys are the same as at revision 7\n");
    let sent: Vec<UndoRequest> = test_server.server.requests("Undo");
    let ranges = sent.iter().map(|sent| (&sent.key[..], &sent.range_end[..], sent.dry_run));
    // The range of the prefix `/` ends at `0`, the next ASCII character.
    let want = [(&b"/"[..], &b"0"[..], true), (b"/", b"0", false), (b"/a", b"", false)];
    assert_eq!(ranges.collect::<Vec<_>>(), want);
}

#[test]
fn the_response_of_an_undo_is_printed_as_json() {
    let test_server = TestServer::start();
    (0..6).for_each(|_| _ = test_server.server.put("other", ""));
    let undone = UndoResponse { puts: 2, ..UndoResponse::default() };
    test_server.server.queue_outcome("Undo", Outcome::message(&undone));
    let output = test_server.succeed(&["undo", "a", "--revision", "7", "-w", "json"], "");
    assert_eq!(output, "{\"puts\":2}\n");
}

/// An empty prefix must be sent as the range from `\0` to `\0`, which selects all keys, and not as an empty key.
#[test]
fn an_undo_with_an_empty_prefix_selects_all_keys() {
    let test_server = TestServer::start();
    test_server.server.queue_outcome("Undo", Outcome::message(&UndoResponse::default()));
    test_server.succeed(&["undo", "", "--prefix", "--revision", "7"], "");
    let sent: Vec<UndoRequest> = test_server.server.requests("Undo");
    assert_eq!((&sent[0].key, &sent[0].range_end), (&Bytes::from("\0"), &Bytes::from("\0")));
}

/// The `Undo` request times out only if `--command-timeout` is set. An undo is not atomic, so a timeout would leave
/// only some keys restored. The flag's default of five seconds applies only to the checks that a member responds.
#[tokio::test(start_paused = true)]
async fn an_undo_times_out_only_with_an_explicit_command_timeout() {
    for (flag, is_limited) in [("", false), (" --command-timeout 7s", true)] {
        let server = FakeServer::default();
        let address = server.listen().await;
        server.queue_outcome("Undo", Outcome::Ignore);
        let line = format!("undo / --prefix --revision 7 --endpoints {address}{flag}");
        let (mut call, _) = call(&line);
        let disconnecting = async {
            // Yielding keeps the runtime busy, so tokio does not advance the paused clock before the request arrives.
            while server.requests::<UndoRequest>("Undo").is_empty() {
                yield_now().await;
            }
            // Wait longer than both timeouts (5 s and 7 s). The disconnection then ends a request without a timeout.
            sleep(Duration::from_secs(9)).await;
            server.disconnect();
        };
        let (undone, ()) = tokio::join!(undo(&mut call), disconnecting);
        let error = undone.expect_err("the server does not respond").text;
        assert_eq!(error.contains("deadline exceeded"), is_limited, "{line}: {error}");
    }
}

#[test]
fn an_unsupported_request_is_retried_before_an_alternative_is_recommended() {
    let test_server = TestServer::start();
    let unsupported = || Outcome::FailWith(Code::Unimplemented, "unknown service");
    let found = ListResponse { entries: vec![key(b"a", 2, 1)], ..ListResponse::default() };
    test_server.server.queue_outcome("List", unsupported());
    test_server.server.queue_outcome("List", Outcome::message(&found));
    assert!(test_server.succeed(&["ls"], "").contains('a'));
    for (words, method, alternative) in [
        (&["ls"][..], "List", "use `tree` instead"),
        (&["search", "a"], "Search", "`get --prefix --keys-only` prints all keys"),
        (&["undo", "a", "--revision", "1"], "Undo", "`revert` restores a single key"),
    ] {
        // The command first lets the client select an endpoint, and then tries each one. With one endpoint, that makes
        // two requests.
        (0..2).for_each(|_| test_server.server.queue_outcome(method, unsupported()));
        let result = test_server.run(words, "");
        assert!(result.code == 1 && result.errors.contains(alternative), "{result:?}");
    }
}

#[tokio::test]
async fn members_that_do_not_respond_are_skipped() {
    let silent = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let server = FakeServer::default();
    let addresses =
        [silent.local_addr().expect("the listener has an address"), server.listen().await];
    let endpoints = addresses.map(|address| address.to_string());
    let client = Config::new(endpoints.to_vec()).connect().expect("the settings are valid");
    // `at_any_member` calls `send` for each attempt. The first attempt has a client with all endpoints, and fails as if
    // it had reached a member that runs etcd. Later attempts have one endpoint each, and return its URL.
    let send = async |client: &Client| match &client.endpoints()[..] {
        [only] => Ok(only.to_string()),
        _ => Err(Error::Other { code: Code::Unimplemented, message: String::new() }),
    };
    // The empty string is the alternative that the error would recommend if no member supported the request.
    let chosen = at_any_member(&client, Duration::from_secs(2), "", send).await;
    assert!(chosen.is_ok_and(|url| url.ends_with(endpoints[1].as_str())));
}

#[tokio::test(start_paused = true)]
async fn an_undo_fails_if_no_member_responds() {
    let silent = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let address = silent.local_addr().expect("the listener has an address");
    let (mut call, _) = call(&format!("undo a --revision 7 --endpoints {address}"));
    let undone = timeout(Duration::from_secs(9), undo(&mut call)).await.expect("the command ends");
    assert_eq!(undone.expect_err("no member responds").text, "context deadline exceeded");
}

#[test]
fn server_errors_and_invalid_arguments_are_reported() {
    let test_server = TestServer::start();
    let text = "another client has changed \"a\" at the same time: repeat the request";
    test_server.server.queue_outcome("Undo", Outcome::FailWith(Code::Aborted, text));
    let result = test_server.run(&["undo", "a", "--revision", "1"], "");
    assert_eq!((result.code, result.errors), (1, format!("Error: {text}\n")));
    test_server.server.queue_outcome("Undo", Outcome::FailWith(Code::Internal, "a fault"));
    let result = test_server.run(&["undo", "a", "--revision", "1"], "");
    let error = "Error: rpc error: code = Internal desc = a fault\n";
    assert_eq!((result.code, &*result.errors), (1, error));
    for (words, code, text) in [
        (&["ls", "a", "b"][..], 128, "ls accepts at most one prefix"),
        (&["ls", "--limit", "-1"], 4, "--limit must not be negative"),
        (&["search"], 128, "search requires a search term"),
        (&["undo", "a", "--revision", "0"], 4, "--revision must be at least 1"),
        (
            &["undo", "a", "--rev=1", "--diff"],
            128,
            "--diff requires --dry-run and `--write-out=simple`",
        ),
        (&["undo", "--revision", "1"], 128, "undo requires one key"),
    ] {
        let result = test_server.run(words, "");
        assert_eq!((result.code, result.errors), (code, format!("Error: {text}\n")), "{words:?}");
    }
}

#[test]
fn the_results_of_all_responses_to_a_search_are_printed() {
    let test_server = TestServer::start();
    let responses = [key(b"/a", 2, 1), key(b"/b", 3, 4)]
        .map(|entry| SearchResponse { entries: vec![entry], ..<_>::default() }.encode_to_vec());
    test_server.server.queue_outcome("Search", Outcome::Respond(responses.to_vec()));
    let want = [
        "KEYS  SIZE  REVISION  NAME\n",
        "       1 B         2  /a\n",
        "       4 B         3  /b\n",
    ];
    assert_eq!(test_server.succeed(&["search", "x"], ""), want.concat());
}
