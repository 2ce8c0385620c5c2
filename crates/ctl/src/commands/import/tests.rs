//! Tests of `import`: its formats, batches and errors.

use super::*;
use crate::testing::{TestServer, connect};
use api::etcdserverpb::{PutRequest, RangeResponse, ResponseHeader, TxnRequest};
use fake_server::Outcome;
use std::io::{BufReader, Write as _};
use std::time::Duration;

fn read(text: &str) -> Vec<Pair> {
    Parser::default().pairs(serde_json::from_str(text).expect(text), false)
}

fn ok_pair(key: &str, value: &str) -> Pair {
    Ok(Entry { key: key.into(), value: Some(value.into()), lease: 0, is_of_consul: false })
}

#[test]
fn the_json_formats_of_export_and_etcdctl_are_parsed() {
    assert_eq!(read(r#"{"key":"a","value":"1"}"#), [ok_pair("a", "1")]);
    assert_eq!(read(r#"{"key64":"YQ==","value":""}"#), [ok_pair("a", "")]);
    let encoded =
        r#"{"key":"YQ==","create_revision":2,"mod_revision":2,"version":1,"value":"MQ=="}"#;
    assert_eq!(read(encoded), [ok_pair("a", "1")]);
    assert_eq!(read(&format!("[{encoded},{encoded}]")), [ok_pair("a", "1"), ok_pair("a", "1")]);
    assert_eq!(
        read(&format!(r#"{{"header":{{}},"kvs":[{encoded}],"count":1}}"#)),
        [ok_pair("a", "1")]
    );
    assert_eq!(read(r#"{"header":{}}"#), []);
    assert_eq!(
        read(r#"{"key":"YQ==","mod_revision":2}"#),
        [Ok(Entry { key: b"a".to_vec(), value: None, lease: 0, is_of_consul: false })]
    );
    for wrong in
        ["1", r#"{"key":"a"}"#, r#"{"key":"a","value":2}"#, r#"{"key":"a!","mod_revision":2}"#]
    {
        assert!(matches!(&read(wrong)[..], [Err(_)]), "{wrong}");
    }
}

#[test]
fn leases_are_read_in_all_formats() {
    for (text, lease) in [
        (r#"{"key":"a","value":"","lease":"10"}"#, 16),
        (r#"{"key":"a","value":"","lease":"ffffffffffffffff"}"#, -1),
        (r#"{"key":"a","value":"","lease":10}"#, 10),
        (r#"{"key":"YQ==","mod_revision":2,"lease":10}"#, 10),
        (r#"{"key":"YQ==","mod_revision":"2","lease":"10"}"#, 10),
    ] {
        assert_eq!(read(text).remove(0).map(|entry| entry.lease), Ok(lease), "{text}");
    }
    for lease in [r#""0x10""#, "7.5e18", "true"] {
        let text = format!(r#"{{"key":"a","value":"","lease":{lease}}}"#);
        assert!(matches!(&read(&text)[..], [Err(_)]), "{text}");
    }
}

fn line(key: &str, value: &str) -> String {
    format!("{{\"key\":\"{key}\",\"value\":\"{value}\"}}\n")
}

/// Returns a JSON list with the objects in these lines. A list is parsed as one value, so the sizes of the batches
/// do not depend on the timing of the parser's thread.
fn list(lines: &str) -> String {
    format!("[{}]", lines.trim_end().replace('\n', ","))
}

#[test]
fn keys_are_batched_into_transactions_within_the_server_limits() {
    let test_server = TestServer::start();
    let sizes = || {
        let sent: Vec<TxnRequest> = test_server.server.requests("Txn");
        sent.iter().map(|txn| txn.success.len()).collect::<Vec<_>>()
    };
    let many: String = (0..250).map(|nth| line(&nth.to_string(), "1")).collect();
    assert_eq!(test_server.succeed(&["import"], &list(&many)), "250 keys set\n");
    // A batch has at most `KEYS_MAX` keys.
    assert_eq!(sizes(), [100, 100, 50]);

    // Only two values of 200 KiB fit into the 512 KiB of a batch.
    let large = "x".repeat(200 << 10);
    let large: String = ["a", "b", "c", "d"].map(|key| line(key, &large)).concat();
    assert_eq!(test_server.succeed(&["import"], &list(&large)), "4 keys set\n");
    assert_eq!(sizes()[3..], [2, 2]);

    // A transaction must not set a key twice, so the second `a` starts a new batch.
    let repeated = line("a", "1") + &line("b", "1") + &line("a", "2") + &line("c", "1");
    assert_eq!(test_server.succeed(&["import"], &list(&repeated)), "4 keys set\n");
    assert_eq!(sizes()[5..], [2, 2]);
    assert_eq!(test_server.succeed(&["get", "a"], ""), "a\n2\n");
}

#[test]
fn a_key_is_set_without_waiting_for_the_next_line() {
    let test_server = TestServer::start();
    let (reader, mut writer) = std::io::pipe().expect("the pipe is created");
    let server = test_server.server.clone();
    let writing = std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.expect("the runtime starts").block_on(async {
            let mut watcher =
                connect(&server).watch("").prefix().await.expect("the server responds");
            for key in ["a", "b"] {
                writer.write_all(line(key, "1").as_bytes()).expect("the command reads");
                let event = tokio::time::timeout(Duration::from_secs(20), watcher.next()).await;
                event.expect("the key is set").expect("the watch continues");
            }
        });
    });
    let result = test_server.run_with_input(&["import"], Box::new(BufReader::new(reader)));
    writing.join().expect("each key is set before the next line");
    assert_eq!(result.output, "2 keys set\n", "{result:?}");
}

/// When the receiver is dropped, the parser must close the input, or the program that writes it would wait forever.
/// The loop in this test ends only when the pipe is closed.
#[tokio::test]
async fn the_input_is_closed_when_the_receiver_is_dropped() {
    let (reader, mut writer) = std::io::pipe().expect("the pipe is created");
    // The command drops the receiver like this after an error.
    drop(parse(Box::new(BufReader::new(reader)), Parser::default()));
    while writer.write_all(line("a", "1").as_bytes()).is_ok() {}
}

#[test]
fn a_rejected_key_is_reported_with_its_line() {
    let test_server = TestServer::start();
    let server = &test_server.server;
    // The server rejects the transaction, so `import` sends separate puts. The first put succeeds (a delay of 0),
    // and the second one is rejected.
    server.queue_outcome("Txn", Outcome::Fail(EtcdError::TooManyOps));
    server.queue_outcome("Put", Outcome::Delay(Duration::ZERO));
    server.queue_outcome("Put", Outcome::Fail(EtcdError::NoSpace));
    let result = test_server.run(&["import"], &(line("a", "1") + &line("b", "1")));
    let error = "Error: line 2: etcdserver: mvcc: database space exceeded; 1 keys were set before this \
         error\n";
    assert_eq!((result.code, &*result.errors), (1, error));
}

#[test]
fn keys_that_may_have_been_set_are_not_set_again() {
    let test_server = TestServer::start();
    // Without a response, the outcome of the transaction is unknown, so `import` must not fall back to puts.
    test_server.server.queue_outcome("Txn", Outcome::LoseResponse);
    let result = test_server.run(&["import"], &list(&(line("a", "1") + &line("b", "1"))));
    assert!(result.errors.starts_with("Error: line 1: "), "{result:?}");
    assert!(result.errors.ends_with("; 0 keys were set before this error\n"), "{result:?}");
    assert_eq!(test_server.server.requests::<PutRequest>("Put"), []);
}

#[test]
fn the_output_of_keys_only_does_not_erase_values() {
    let test_server = TestServer::start();
    test_server.server.put("a", "1");
    let keys = test_server.succeed(&["get", "a", "--keys-only", "-w", "json"], "");
    let single = r#"{"key":"YQ==","mod_revision":2}"#;
    // The values of one response are no evidence for another response.
    let both = format!("[{},{keys}]", test_server.succeed(&["get", "a", "-w", "json"], ""));
    test_server.server.put("a", "");
    // `both` sets the value again, so the following inputs find it.
    for input in [&*both, &*keys, single, &*list(single)] {
        let result = test_server.run(&["import"], input);
        assert!(result.code == 3 && result.errors.contains("--keys-only"), "{result:?}");
        assert_eq!(test_server.succeed(&["get", "a"], ""), "a\n1\n");
    }
    // If the current value cannot be read, the key is not set.
    test_server.server.queue_outcome("Range", Outcome::Fail(EtcdError::PermissionDenied));
    let result = test_server.run(&["import"], single);
    assert!(result.errors.starts_with("Error: line 1: cannot check"), "{result:?}");
    assert_eq!(test_server.succeed(&["get", "a"], ""), "a\n1\n");
}

#[test]
fn empty_values_are_imported() {
    let test_server = TestServer::start();
    let empty = r#"{"key":"YQ==","mod_revision":2}"#;
    // The key is first missing, and then empty, so no value is lost.
    for _ in 0..2 {
        assert_eq!(test_server.succeed(&["import"], empty), "1 keys set\n");
        assert_eq!(test_server.succeed(&["get", "a"], ""), "a\n\n");
    }
    // These inputs cannot come from `--keys-only`.
    let other = r#"{"key":"Yg==","mod_revision":2,"value":"MQ=="}"#;
    for input in [format!(r#"{{"header":{{}},"kvs":[{empty},{other}]}}"#), line("a", "")] {
        test_server.server.put("a", "1");
        test_server.succeed(&["import"], &input);
        assert_eq!(test_server.succeed(&["get", "a"], ""), "a\n\n");
    }
}

#[test]
fn text_that_is_not_json_is_reported_with_its_line() {
    let test_server = TestServer::start();
    let error = test_server.run(&["import"], "{\"key\":\"a\",\"value\":\"1\"}\nx\n").errors;
    let expected = "Error: line 2: the text is not valid JSON: expected value; 1 keys were set \
                    before this error\n";
    assert_eq!(error, expected);
}

#[test]
fn pruning_keeps_the_keys_that_were_written_after_the_import_began() {
    let test_server = TestServer::start();
    let revision = test_server.server.put("app/old", "1");
    test_server.server.put("app/new", "2");
    // The first read of the import finds the revision before the second put.
    let header = Some(ResponseHeader { revision, ..ResponseHeader::default() });
    let response = RangeResponse { header, ..RangeResponse::default() };
    test_server.server.queue_outcome("Range", Outcome::message(&response));

    let result = test_server.run(&["import", "--prefix=app/", "--prune"], &line("app/set", "3"));
    assert_eq!(test_server.succeed(&["get", "app/", "--prefix"], ""), "app/new\n2\napp/set\n3\n");
    assert!(result.code == 1 && result.errors.contains("app/new"), "{result:?}");
}

/// The command lines of an import that streams, and of one that compares.
const BOTH_KINDS: [&[&str]; 2] = [&["import"], &["import", "--skip-equal"]];

#[test]
fn an_ambiguous_input_changes_nothing() {
    let test_server = TestServer::start();
    for input in [
        // Consul's format without `flags`, in all objects or in one.
        r#"[{"key":"app/port","value":"ODA4MA=="}]"#,
        r#"[{"key":"a","value":"MQ==","flags":0},{"key":"b","value":"MQ=="}]"#,
        r#"{"key":"a","value":"MQ==","Flags":0}"#,
        // etcdctl's format without revisions.
        r#"{"key":"YQ==","value":"MQ=="} {"key":"AAAA","value":""}"#,
        r#"{"header":{},"kvs":[{"key":"YWJj","value":"YWJj"}]}"#,
        // etcdctl's format after decoding.
        r#"{"key":"app/port","value":"8080","mod_revision":2}"#,
        r#"{"key":"YQ==","mod_revision":2,"value":""} {"key":"app/title","value":"","mod_revision":2}"#,
    ] {
        for words in BOTH_KINDS {
            let result = test_server.run(words, input);
            assert!(result.code == 3 && result.errors.contains("--format"), "{input}: {result:?}");
            assert_eq!(test_server.succeed(&["get", "", "--prefix"], ""), "", "{input}");
        }
    }
}

#[test]
fn a_clear_or_chosen_format_is_imported() {
    for (flags, input, expected) in [
        (&[][..], r#"{"key":"a","value":"MQ=="}"#, "a\nMQ==\n"),
        (&[], r#"{"key":"YQ==","value":""} {"key":"b","value":""}"#, "YQ==\n\nb\n\n"),
        (&[], r#"[{"key":"port","value":"8080"}]"#, "port\n8080\n"),
        (&[], r#"[{"key":"a","value":"MQ=="},{"key":"b","value":"1"}]"#, "a\nMQ==\nb\n1\n"),
        (&[], r#"[{"key":"a","value":"MQ==","flags":"0"}]"#, "a\n1\n"),
        (&[], r#"{"key":"YQ==","value":"MQ==","create_revision":2}"#, "a\n1\n"),
        (&["--format=consul"], r#"[{"key":"a","value":"MQ=="}]"#, "a\n1\n"),
        (&["--format=etcdctl"], r#"{"key":"YQ==","value":"MQ=="}"#, "a\n1\n"),
        (&["--format=export"], r#"{"key":"port","value":"8080","mod_revision":2}"#, "port\n8080\n"),
    ] {
        for words in BOTH_KINDS {
            let test_server = TestServer::start();
            let result = test_server.run(&[words, flags].concat(), input);
            assert_eq!(test_server.succeed(&["get", "", "--prefix"], ""), expected, "{result:?}");
        }
    }
}

#[test]
fn keys_whose_lease_does_not_exist_are_left_out_and_counted() {
    let input = r#"{"key":"a","value":"","lease":"1"} {"key":"b","value":"","lease":"2"}"#;
    for words in BOTH_KINDS {
        let test_server = TestServer::start();
        test_server.succeed(&["lease", "grant", "60"], "");
        let result = test_server.run(words, input);
        assert!(result.output.ends_with(", 1 with a lease left out\n"), "{result:?}");
        assert_eq!(test_server.succeed(&["get", "", "--prefix"], ""), "a\n\n");
    }
}

#[test]
fn reserved_keys_change_only_if_the_prefix_names_them_except_for_exported_limits() {
    const RULE: &str = "__quorate/limits/user/ann";
    const FREEZE: &str = "__quorate/frozen/move/a";
    const TENANT: &str = "__quorate/tenants/a";
    for (flags, expected) in [
        (&[][..], &[RULE, TENANT][..]),
        (&["--skip-equal"], &[RULE, TENANT]),
        (&["--prefix", "_", "--prune"], &[RULE, TENANT]),
        (&["--prefix", "__quorate/", "--prune"], &[FREEZE, RULE]),
    ] {
        let test_server = TestServer::start();
        test_server.server.put(TENANT, "1");
        let input = [RULE, FREEZE].map(|key| format!(r#"{{"key":"{key}","value":"watches=1"}}"#));

        let result = test_server.run(&[&["import"][..], flags].concat(), &input.join("\n"));
        assert_eq!(result.code, 0, "{result:?}");
        assert_eq!(result.errors.contains(FREEZE), !expected.contains(&FREEZE), "{result:?}");
        let keys = test_server.succeed(&["get", "", "--prefix", "--keys-only"], "");
        assert_eq!(Vec::from_iter(keys.split_whitespace()), expected, "{flags:?}");
    }
}
