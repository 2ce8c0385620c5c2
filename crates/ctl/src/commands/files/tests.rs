//! Tests of `export`, `import`, `tree`, `diff` and `edit`, and of the completion of keys.

use super::{INCOMPLETE, create_temporary_file};
use crate::commands::pages::{PAGE_BYTES, PAGE_KEYS};
use crate::testing::{CommandResult, TestServer, millis};
use api::etcdserverpb::{RangeRequest, TxnResponse};
use cli::completion::COMPLETION_TIMEOUT;
use client::EtcdError;
use fake_server::Outcome;
use std::fs;
use std::path::Path;

#[test]
fn exported_keys_have_one_revision_and_can_be_imported() {
    let _limit = PAGE_KEYS.set(2);
    // The number of keys, and the number of requests that read them in pages of two.
    for (keys, requests) in [(0, 1), (1, 1), (2, 1), (3, 2), (4, 2), (5, 3)] {
        let test_server = TestServer::start();
        let server = &test_server.server;
        server.put("j", "outside");
        for nth in 0..keys {
            server.put(&format!("k{nth}"), &format!("value {nth}"));
        }
        let text = test_server.succeed(&["export", "--prefix", "k"], "");
        let line = |nth| format!("{{\"key\":\"k{nth}\",\"value\":\"value {nth}\"}}\n");
        assert_eq!(text, (0..keys).map(line).collect::<String>());
        let sent: Vec<RangeRequest> = server.requests("Range");
        // The first request reads the latest revision (0), and the others repeat the revision of its response. An empty
        // store has revision 1, and the put of "j" and of each other key adds one.
        let mut revisions = vec![0];
        revisions
            .resize(requests, i64::try_from(keys).expect("the number of keys fits into i64") + 2);
        assert_eq!(sent.iter().map(|range| range.revision).collect::<Vec<_>>(), revisions);

        let other = TestServer::start();
        assert_eq!(other.succeed(&["import"], &text), format!("{keys} keys set\n"));
        assert_eq!(other.succeed(&["export"], ""), text);
        let tree = other.succeed(&["tree"], "");
        assert_eq!(tree.lines().count(), keys);
    }
}

#[test]
fn pages_of_large_values_have_few_keys() {
    let _limits = (PAGE_KEYS.set(1000), PAGE_BYTES.set(5500));
    let test_server = TestServer::start();
    for nth in 0..30 {
        test_server.server.put(&format!("k{nth}"), &"v".repeat(1000));
    }
    assert_eq!(test_server.succeed(&["export"], "").lines().count(), 30);
    let sent: Vec<RangeRequest> = test_server.server.requests("Range");
    assert_eq!(sent[1..].iter().map(|range| range.limit).collect::<Vec<_>>(), [5, 5, 5]);
}

#[test]
fn differences_between_revisions_are_found_on_all_pages() {
    let _limit = PAGE_KEYS.set(2);
    let test_server = TestServer::start();
    for key in ["a", "b", "c", "d", "e"] {
        test_server.server.put(key, "1");
    }
    // The five puts have the revisions 2 to 6. `diff 6` compares revision 6 with the latest one. It exits with
    // code 1 if there are differences.
    assert_eq!(test_server.succeed(&["diff", "6"], ""), "");
    test_server.server.put("c", "2");
    test_server.server.delete("e");
    test_server.server.put("f", "1");
    let result = test_server.run(&["diff", "6"], "");
    let expected = "- \"c\" \"1\"\n+ \"c\" \"2\"\n- \"e\" \"1\"\n+ \"f\" \"1\"\n";
    assert_eq!((result.code, &*result.output), (1, expected));
    let result = test_server.run(&["diff", "7", "8"], "");
    assert_eq!((result.code, &*result.output), (1, "- \"e\" \"1\"\n"));
    test_server.server.compact(8);
    let result = test_server.run(&["diff", "7"], "");
    assert_eq!(result.code, 1);
    assert!(result.errors.contains("required revision has been compacted"), "{result:?}");
}

#[test]
fn a_difference_skips_equal_keys_and_misses_no_change() {
    let _limit = PAGE_KEYS.set(2);
    for seed in 0..12 {
        let (test_server, mut rng) = (TestServer::start(), testkit::Rng::new(seed));
        let server = &test_server.server;
        let old = (0..200).map(|number| server.put(&format!("k{number:03}"), "1")).max().unwrap();
        let mut changes = std::collections::BTreeMap::new();
        // With only puts, the search for the next change always succeeds.
        let has_deletions = seed % 2 == 1;
        for _ in 0..3 {
            let key = format!("k{:03}", rng.below(200));
            changes.insert(key, has_deletions && rng.one_in(2));
        }
        let mut expected = String::new();
        for (key, is_deleted) in changes {
            if is_deleted {
                server.delete(&key);
                expected += &format!("- \"{key}\" \"1\"\n");
            } else {
                server.put(&format!("{key}+"), "2");
                expected += &format!("+ \"{key}+\" \"2\"\n");
            }
        }
        assert_eq!(test_server.run(&["diff", &old.to_string()], "").output, expected);
        let at_etcd = server.requests::<RangeRequest>("Range");
        assert!(at_etcd.iter().all(|request| request.min_mod_revision == 0));
        for _ in 0..100 {
            server.queue_outcome("History", Outcome::Respond(vec![Vec::new()]));
        }
        assert_eq!(test_server.run(&["diff", &old.to_string()], "").output, expected);
        let requests = server.requests::<RangeRequest>("Range").len() - at_etcd.len();
        assert!(has_deletions || requests < 100, "{requests} requests with the seed {seed}");
    }
}

#[test]
fn a_tree_counts_the_keys_below_its_depth_without_reading_them() {
    let _limit = PAGE_KEYS.set(2);
    let test_server = TestServer::start();
    for number in 0..100 {
        test_server.server.put(&format!("/a/{}/{number}", number % 2), "");
    }
    for key in ["/a/", "/a/0", "/b"] {
        test_server.server.put(key, "");
    }
    let tree = |args: &[&str]| test_server.succeed(&[&["tree"], args].concat(), "");
    assert_eq!(tree(&["--depth=2"]), "/\n  a/  0 B  102 keys\n  b  0 B\n");
    assert_eq!(tree(&["/a/0", "--depth=1"]), "/  51 keys\n");
    assert_eq!(
        tree(&["/a/", "--depth=3"]),
        "/\n  a/  0 B\n    0  0 B\n    0/  50 keys\n    1/  50 keys\n"
    );
    assert!(test_server.server.requests::<RangeRequest>("Range").len() < 20);
}

#[test]
fn a_completion_shows_keys_up_to_the_limit() {
    let _limit = cli::completion::COMPLETION_KEYS_MAX.set(3);
    let test_server = TestServer::start();
    for key in ["k/1", "k/2", "k/3", "k/4", "x", "x/a", "x/b"] {
        test_server.server.put(key, "");
    }
    let _timeout = COMPLETION_TIMEOUT.set(testkit::TIMEOUT);
    let complete = |typed| test_server.succeed(&["__complete", "get", typed], "");
    assert_eq!(complete("k/"), "k/1\nk/2\nk/3\n");
    assert_eq!(complete("k"), "k/\n", "a completion stops at the next slash");
    assert_eq!(complete("x"), "x\nx/\n");
    assert_eq!(complete("y"), "");
}

#[test]
fn an_edited_key_keeps_its_lease() {
    let mut test_server = TestServer::start();
    test_server.env.push(("EDITOR".to_owned(), "sed -i s/old/new/".to_owned()));
    test_server.succeed(&["lease", "grant", "60"], "");
    test_server.succeed(&["put", "a", "old", "--lease", "1"], "");
    assert_eq!(test_server.succeed(&["edit", "a"], ""), "Saved\n");
    assert_eq!(test_server.succeed(&["get", "a"], ""), "a\nnew\n");
    let lease = test_server.succeed(&["lease", "timetolive", "1", "--keys"], "");
    assert!(lease.ends_with("attached keys([a])\n"), "{lease}");
}

#[test]
fn a_completion_never_prompts_for_a_password() {
    let test_server = TestServer::start();
    test_server.server.put("k", "");
    let _timeout = COMPLETION_TIMEOUT.set(testkit::TIMEOUT);
    let words = ["__complete", "--user", "root", "get", "k"];
    assert_eq!(test_server.run(&words, "secret\n").output, "");
    let words = ["__complete", "--user", "root:secret", "get", "k"];
    test_server.server.require_login("root", "secret");
    assert_eq!(test_server.succeed(&words, ""), "k\n");
}

#[test]
fn a_comparison_of_two_clusters_prompts_once_for_the_password() {
    let (test_server, other) = (TestServer::start(), TestServer::start());
    for server in [&test_server.server, &other.server] {
        server.put("a", "1");
        server.require_login("root", "secret");
    }
    let other = other.address.to_string();
    // Revision 0 means the latest one.
    let words = ["diff", "0", "--with", &other, "--user", "root"];
    assert_eq!(test_server.succeed(&words, "secret\n"), "Password: \n");
}

#[test]
fn keys_of_any_bytes_are_exported_and_shown_as_a_tree() {
    let test_server = TestServer::start();
    let lines = "{\"key\":\"a\\nb\",\"value\":\"1\"}\n{\"key64\":\"/w==\",\"value64\":\"/g==\"}\n";
    assert_eq!(test_server.succeed(&["import"], lines), "2 keys set\n");
    assert_eq!(test_server.succeed(&["export"], ""), lines);
    assert_eq!(test_server.succeed(&["tree"], ""), "\"\\xff\"  1 B\n\"a\\nb\"  1 B\n");
    assert_eq!(test_server.succeed(&["tree", "a"], ""), "\"a\\nb\"  1 B\n");
}

/// Returns the reason for a failed `edit`, and the text in the temporary file that the command has kept for the user
/// (`None` if it is unreadable). Deletes that file.
fn edit_error(result: &CommandResult) -> (String, Option<String>) {
    assert_eq!((result.code, &*result.output), (1, ""), "{result:?}");
    let (reason, file) = result.errors.split_once("; your text is in ").expect("the file is named");
    let file = file.trim_end();
    let text = fs::read_to_string(file).ok();
    fs::remove_file(file).expect("the temporary file exists");
    (reason.to_owned(), text)
}

#[test]
fn a_failed_edit_keeps_the_text() {
    let mut test_server = TestServer::start();
    test_server.server.put("a", "old");
    let folder = tempfile::tempdir().expect("the temporary folder is created");
    let script = folder.path().join("editor");
    // This editor replaces the file by a link to a file that does not exist.
    fs::write(&script, "ln -s /no/such/file $1.new && mv -T $1.new $1")
        .expect("the file is written");
    let mut edit = |editor: &str, outcome: Option<Outcome>| {
        test_server.env = vec![("EDITOR".to_owned(), editor.to_owned())];
        if let Some(outcome) = outcome {
            test_server.server.queue_outcome("Txn", outcome);
        }
        edit_error(&test_server.run(&["edit", "a"], ""))
    };
    // The expected content of the temporary file that `edit` keeps.
    let kept = |text: &str| Some(text.to_owned());
    // The editor is the program `false`, which always fails.
    assert_eq!(edit("false", None), ("Error: false: exit status 1".to_owned(), kept("old")));
    let unreadable = edit(&format!("sh {}", script.display()), None);
    assert_eq!(unreadable, ("Error: no such file or directory".to_owned(), None));
    let replace = "sed -i s/old/new/";
    let full = edit(replace, Some(Outcome::Fail(EtcdError::NoSpace)));
    let error = "Error: etcdserver: mvcc: database space exceeded".to_owned();
    assert_eq!(full, (error, kept("new")));
    // In the default response, `succeeded` is false, as if another client had changed the key.
    let changed = edit(replace, Some(Outcome::message(&TxnResponse::default())));
    let error = "Error: another client has changed the key in the meantime, so nothing was saved"
        .to_owned();
    assert_eq!(changed, (error, kept("new")));
}

#[test]
fn temporary_files_have_different_names() {
    let folder = tempfile::tempdir().expect("the temporary folder is created");
    let file = |nth: u32| folder.path().join(format!("quoratectl-{}-{nth}", std::process::id()));
    for (nth, text) in [(0, "a"), (1, "b")] {
        assert_eq!(create_temporary_file(folder.path(), text.as_bytes()), Ok(file(nth)));
        assert_eq!(fs::read_to_string(file(nth)).expect("the file is readable"), text);
    }
    for nth in 2..100 {
        fs::write(file(nth), "").expect("the file is written");
    }
    let error =
        create_temporary_file(folder.path(), b"").expect_err("all temporary file names are in use");
    assert_eq!(
        error.text,
        format!(
            "could not create a temporary file in {}: all names are in use",
            folder.path().display()
        )
    );
    let missing = folder.path().join("missing");
    let error = create_temporary_file(&missing, b"").expect_err("there is no folder");
    assert!(error.text.ends_with("-0: no such file or directory"), "{error:?}");
}

/// `edit` removes one final newline from the edited text, unless the previous value also ended with a newline. It never
/// adds a newline.
#[test]
fn an_edit_removes_a_final_newline_unless_the_old_value_had_one() {
    let mut test_server = TestServer::start();
    let folder = tempfile::tempdir().expect("the temporary folder is created");
    let path = |name: &str| folder.path().join(name).display().to_string();
    let (script, text, names) = (path("editor"), path("text"), path("names"));
    // The editor copies `text` into the temporary file, and appends that file's name to `names`. `VISUAL` takes
    // precedence over `EDITOR`, which would fail.
    let lines = format!("cat {text} >$1\necho $1 >>{names}\n");
    fs::write(&script, lines).expect("the file is written");
    test_server.env.push(("VISUAL".to_owned(), format!("sh {script}")));
    test_server.env.push(("EDITOR".to_owned(), "false".to_owned()));
    for (before, written, after) in [
        // The old value (`None` for a missing key), the text from the editor, and the new value.
        (Some("old"), "new\n", "new"),
        (Some("old"), "new\n\n", "new\n"),
        (Some("old\n"), "new\n", "new\n"),
        (Some("old\n"), "new", "new"),
        (Some("old"), "old\n", "old"),
        (None, "new\n", "new"),
    ] {
        match before {
            Some(value) => test_server.server.put("a", value),
            None => test_server.server.delete("a"),
        };
        fs::write(&text, written).expect("the file is written");
        let message = if before == Some(after) { "The value has not changed\n" } else { "Saved\n" };
        assert_eq!(test_server.succeed(&["edit", "a"], ""), message, "{before:?} {written:?}");
        let found = test_server.succeed(&["get", "a", "--print-value-only"], "");
        assert_eq!(found, format!("{after}\n"), "{before:?} {written:?}");
    }
    let names = fs::read_to_string(names).expect("the editor was started");
    assert_eq!(names.lines().count(), 6);
    assert!(names.lines().all(|name| !Path::new(name).exists()), "a temporary file is left");
}

/// With `--with`, the first revision refers to the cluster of `--endpoints`, and the second one to the other cluster.
#[test]
fn each_revision_of_a_comparison_belongs_to_its_cluster() {
    let (test_server, other) = (TestServer::start(), TestServer::start());
    for (server, values) in [(&test_server.server, ["1", "2"]), (&other.server, ["3", "4"])] {
        values.iter().for_each(|value| _ = server.put("a", value));
    }
    let other = other.address.to_string();
    let diff = |revisions: [&str; 2]| {
        let words = ["diff", revisions[0], revisions[1], "--with", &other];
        test_server.run(&words, "").output
    };
    // In each cluster, revision 2 has the first value, and revision 0 (the latest) has the second one.
    assert_eq!(diff(["2", "0"]), "- \"a\" \"1\"\n+ \"a\" \"4\"\n");
    assert_eq!(diff(["0", "2"]), "- \"a\" \"2\"\n+ \"a\" \"3\"\n");
}

#[test]
fn nothing_is_pruned_after_a_failed_export() {
    let _limit = PAGE_KEYS.set(2);
    let test_server = TestServer::start();
    for key in ["k/1", "k/2", "k/3"] {
        test_server.server.put(key, "");
    }
    let complete = test_server.succeed(&["export"], "");
    let mut failed = Vec::from(
        ["k/", "--from=/no/such/file"].map(|word| test_server.run(&["export", word], "")),
    );
    for pages in 0..2 {
        (0..pages)
            .for_each(|_| test_server.server.queue_outcome("Range", Outcome::Delay(millis(0))));
        test_server.server.queue_outcome("Range", Outcome::Fail(EtcdError::Compacted));
        let result = test_server.run(&["export"], "");
        let keys = String::from_iter(complete.split_inclusive('\n').take(2 * pages));
        assert_eq!(result.output, format!("{keys}{INCOMPLETE}\n"));
        failed.push(result);
    }
    for export in failed {
        let prune = ["import", "--prefix=k/", "--prune", "--allow-empty"];
        let import = test_server.run(&prune, &export.output);
        assert!(export.code != 0 && import.code == 3, "{export:?} {import:?}");
        assert_eq!(test_server.succeed(&["export"], ""), complete);
    }
}

#[test]
fn the_path_of_an_editor_can_have_quoted_spaces() {
    let mut test_server = TestServer::start();
    let folder = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink("/bin/sh", folder.path().join("my sh")).unwrap();
    let folder = folder.path().display();
    for editor in [
        format!(r#""{folder}/my sh" -c 'echo new >"$0"'"#),
        format!(r"{folder}/my\ sh -c echo\ new\>\$0"),
        r#"sed -i s/"*\(old\)/new/;s/$x//"#.to_owned(),
    ] {
        test_server.server.put("a", "old");
        test_server.env = vec![("EDITOR".to_owned(), editor.clone())];
        assert_eq!(test_server.succeed(&["edit", "a"], ""), "Saved\n", "{editor}");
        assert_eq!(test_server.succeed(&["get", "a"], ""), "a\nnew\n", "{editor}");
    }
}

#[test]
fn the_dry_run_of_an_import_names_equal_values() {
    let test_server = TestServer::start();
    test_server.server.put("same", "1");
    let result = test_server
        .run(&["import", "--dry-run"], r#"{"key":"same","value":"1"} {"key":"b","value":""}"#);
    assert_eq!(result.output, "CREATE  b\nWould set 2 and delete 0 keys, 0 unchanged\n");
    assert!(
        result.errors.contains("equal") && result.errors.ends_with(":\n  same\n"),
        "{result:?}"
    );
}
