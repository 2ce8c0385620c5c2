//! Keys from files: an import that makes a prefix equal its input, and snapshots.

use super::{check_output, command, run_command};
use client::Client;
use client::pb::KeyValue;
use process::{Options, Program, Server, subject};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use testkit::Rng;

const PRUNE: [&str; 4] = ["import", "--prefix=old/", "--dest-prefix=app/", "--prune"];

fn connect(server: &Server) -> Client {
    Client::connect([server.client_address().to_string()]).expect("the address is valid")
}

async fn all_keys(client: &Client) -> Vec<KeyValue> {
    client.get("").prefix().await.expect("the server responds").kvs
}

#[tokio::test]
async fn an_import_with_pruning_makes_the_prefix_equal_its_input() {
    let server = Server::start(&subject(), Options::without_sync().flag("--max-txn-ops=8"));
    let client = connect(&server);
    let lease = client.grant(600).await.unwrap().id;
    for seed in 0..20 {
        let rng = &mut Rng::new(seed);
        let value = |rng: &mut Rng| rng.pick(&["", "1", "a\r\nb", "\u{fc}"]);
        for _ in 0..15 {
            let key =
                format!("{}{}", rng.pick(&["app/", "app/", "app", "app0", "old/"]), rng.below(30));
            client.put(key, value(rng)).lease(rng.pick(&[0, 0, 0, lease])).await.unwrap();
        }
        let file = BTreeMap::from_iter((0..=rng.below(25)).map(|_| (rng.below(30), value(rng))));
        let mut lines =
            Vec::from_iter(file.iter().map(|(key, value)| {
                json!({"key": format!("old/{key}"), "value": value}).to_string()
            }));
        let input =
            if rng.one_in(2) { lines.join("\r\n") } else { format!("[{}]", lines.join(",\n")) };
        let before = all_keys(&client).await;

        let position = rng.pick(&Vec::from_iter(1..=lines.len()));
        let large = json!({"key": "old/large", "value": "x".repeat(1_700_000)}).to_string();
        let invalid = [
            "{\"key\":\"old/a\"",
            "7",
            r#"{"key":"old/a"}"#,
            r#"{"key":"app/a","value":""}"#,
            &lines[0],
            &large,
        ];
        lines.insert(position, rng.pick(&invalid).to_owned());
        let (error, code) = run_command(&server, &PRUNE, &lines.join("\n"));
        assert!(
            code == Some(3) && error.contains(&format!("line {}:", position + 1)),
            "seed {seed}: {error}"
        );
        assert!(
            run_command(&server, &PRUNE, rng.pick(&["", "\n", "[]"])).0.contains("--allow-empty")
        );
        assert_eq!(run_command(&server, &[&PRUNE[..], &["--dry-run"]].concat(), &input).1, Some(0));
        assert_eq!(all_keys(&client).await, before, "seed {seed}");

        assert_eq!(run_command(&server, &PRUNE, &input).1, Some(0));
        let after = all_keys(&client).await;
        let is_in_file = |kv: &&KeyValue| file.keys().any(|key| kv.key == format!("app/{key}"));
        let kept = before
            .iter()
            .filter(|kv| !is_in_file(kv) && (kv.lease != 0 || !kv.key.starts_with(b"app/")));
        assert!(kept.eq(after.iter().filter(|kv| !is_in_file(kv))), "seed {seed}");
        for (key, value) in &file {
            let find =
                |all: &[KeyValue]| all.iter().find(|kv| kv.key == format!("app/{key}")).cloned();
            let found = find(&after).unwrap();
            assert_eq!(
                (&found.value[..], found.lease),
                (value.as_bytes(), find(&before).unwrap_or_default().lease)
            );
        }
        assert!(run_command(&server, &PRUNE, &input).0.starts_with("0 keys set, 0 deleted"));
        assert_eq!(all_keys(&client).await, after, "seed {seed}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_leaves_a_key_that_changes_after_the_comparison() {
    static IS_DONE: AtomicBool = AtomicBool::new(false);
    let server = Server::start(&subject(), Options::default());
    for client in std::iter::repeat_n(connect(&server), 4) {
        tokio::spawn(async move {
            while !IS_DONE.load(Relaxed) {
                drop(client.put("app/busy", "theirs").await);
            }
        });
    }
    for input in [r#"{"key":"old/busy","value":"ours"}"#, r#"{"key":"old/other","value":""}"#] {
        testkit::until("the import meets the other client", || {
            let (text, code) = run_command(&server, &PRUNE, input);
            code == Some(1) && text.contains("at the same time:\n  app/busy")
        });
    }
    IS_DONE.store(true, Relaxed);
}

#[test]
fn the_values_of_consul_are_decoded() {
    let server = Server::start(&subject(), Options::without_sync());
    for (key, arguments) in [("a", &["import"][..]), ("b", &["import", "--skip-equal"])] {
        let input = json!([{"key": key, "flags": 0, "value": "ZGIx"}]).to_string();
        assert!(run_command(&server, arguments, &input).0.contains("consul kv export"));
        check_output(&server, &format!("get {key}"), &format!("{key}\ndb1\n"));
    }
}

#[test]
fn keys_come_back_from_a_snapshot_file() {
    for program in [Some(subject()), Program::current_etcd()].into_iter().flatten() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("snapshot.db").display().to_string();
        let mut source = Server::start(&program, Options::without_sync());
        for line in [
            "put a 1",
            "put a 2",
            "put b 3",
            "put c 4",
            "del b",
            "compaction 3",
            &format!("snapshot save {file}"),
        ] {
            assert!(
                command(&source, &Vec::from_iter(line.split(' ')))
                    .output()
                    .unwrap()
                    .status
                    .success()
            );
        }
        let expected = ["0", "4"]
            .map(|revision| (revision, run_command(&source, &["export", "--rev", revision], "")));
        source.kill();
        for (revision, output) in expected {
            assert_eq!(
                run_command(&source, &["export", "--rev", revision, "--from", &file], ""),
                output
            );
        }
        assert!(
            run_command(&source, &["export", "--rev=2", "--from", &file], "")
                .0
                .contains("revisions 3 to 6")
        );

        let server = Server::start(&subject(), Options::without_sync());
        let (text, code) = run_command(&server, &["undo", "a", "--from", &file], "");
        assert!(code == Some(1) && text.contains("add --other-cluster"), "{text}");
        check_output(&server, "get a --from-key", "");
        let undo =
            |key| run_command(&server, &["undo", key, "--from", &file, "--other-cluster"], "");
        assert_eq!(undo("a").1, Some(0));
        check_output(&server, "get a --from-key", "a\n2\n");
        assert!(undo("b").0.contains("no such key"));

        let mut bytes = std::fs::read(&file).unwrap();
        std::fs::write(&file, &bytes[..bytes.len() - 32]).unwrap();
        assert!(undo("a").0.contains("add --skip-hash-check"));
        let export = ["export", "--from", &file, "--skip-hash-check"];
        assert_eq!(run_command(&server, &export, "").1, Some(0));
        bytes[9000] ^= 1;
        for length in [bytes.len(), 10_000, 8192, 0] {
            std::fs::write(&file, &bytes[..length]).unwrap();
            assert!(undo("a").0.contains("as a snapshot"), "{length}");
        }
    }
}

#[tokio::test]
async fn an_undo_from_a_file_shows_differences_and_names_encryption_keys() {
    let server = Server::start(&subject(), Options::without_sync());
    let (client, file) = (connect(&server), server.folder().join("old.db").display().to_string());
    let encrypted = "k8s:enc:aescbc:v1:retired:data";
    for (key, value) in [("a/text", "1\n2"), ("s/1", encrypted), ("s/2", encrypted)] {
        client.put(key, value).await.unwrap();
    }
    assert_eq!(run_command(&server, &["snapshot", "save", &file], "").1, Some(0));
    client.delete("s/").prefix().await.unwrap();
    client.put("a/text", "1\n3").await.unwrap();
    client.put("a/new", "4").await.unwrap();
    client.put("a/lock", "").lease(client.grant(600).await.unwrap().id).await.unwrap();
    let differences = "DELETE  a/new\n    @@ -1 +0,0 @@\n    -4\n\
        CHANGE  a/text\n    @@ -1,2 +1,2 @@\n     1\n    -3\n    +2\nWould put 1 and delete 1 keys\n";
    for source in [&format!("--from={file}"), "--revision=4"] {
        let preview =
            command(&server, &["undo", "a/", "--prefix", source, "--dry-run", "--diff"]).output();
        assert_eq!(String::from_utf8(preview.unwrap().stdout).unwrap(), differences);
    }
    for flag in ["--dry-run=true", "--dry-run=false"] {
        let (text, code) =
            run_command(&server, &["undo", "s/", "--prefix", "--from", &file, flag], "");
        assert_eq!((text.matches("\"retired\"").count(), code), (1, Some(0)), "{text}");
    }
}

#[tokio::test]
async fn the_end_of_a_long_history_is_read_alone() {
    let server = Server::start(&subject(), Options::without_sync());
    let client = connect(&server);
    for number in 0..200 {
        client.put("k", number.to_string()).await.unwrap();
    }
    client.delete("k").await.unwrap();
    check_output(&server, "history k --limit=2", "201      PUT     \"199\"\n202      DELETE\n");
    check_output(&server, "revert k", "Restored the value of revision 201\n");
    assert_eq!(client.get("k").await.unwrap().kvs[0].value, "199");
    let metrics = ureq::get(format!("http://{}/metrics", server.client_address())).call();
    let metrics = metrics.unwrap().into_body().read_to_string().unwrap();
    let events =
        metrics.lines().find_map(|line| line.strip_prefix("etcd_debugging_mvcc_events_total "));
    assert!(events.unwrap().parse::<u32>().unwrap() < 30, "{events:?} events were sent");
}
