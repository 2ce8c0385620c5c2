//! Tests of the completion of commands, flags and keys.

use crate::table::ROOT;
use crate::testing::{TestServer, millis};
use api::etcdserverpb::RangeRequest;
use cli::command::Word;
use cli::completion::{COMPLETION_KEYS_MAX, COMPLETION_TIMEOUT, command_with_key, complete};
use fake_server::Outcome;
use std::time::{Duration, Instant};

#[test]
fn commands_flags_and_values_are_completed() {
    let check = |line: &str, want: &[&str]| {
        let words: Vec<Word> = line.split(' ').map(|word| word.as_bytes().to_vec()).collect();
        let found = complete("etcdctl", &ROOT, &words);
        let names: Vec<&str> =
            found.iter().map(|line| line.split('\t').next().unwrap_or_default()).collect();
        assert_eq!(names, want, "{line}");
    };
    check("en", &["endpoint"]);
    check("endpoint h", &["health", "hashkv"]);
    check("get a --keys", &["--keys-only"]);
    check("get a --order D", &["DESCEND"]);
    check("-w j", &["json"]);
    check("get a --write-out=t", &["--write-out=table"]);
    check("completion z", &["zsh"]);
    check("get a", &[]);
    check("--hex en", &["endpoint"]);
    check("nothing a", &[]);
}

#[test]
fn a_shell_without_words_gets_no_completions() {
    assert_eq!(complete("etcdctl", &ROOT, &[]), Vec::<String>::new());
}

#[test]
fn only_key_arguments_are_completed_with_keys() {
    let wants = |line: &str| {
        let words: Vec<Word> = line.split(' ').map(|word| word.as_bytes().to_vec()).collect();
        command_with_key("etcdctl", &ROOT, &words).is_some()
    };
    assert!(wants("get a") && wants("--hex del --prefix a") && wants("watch a"));
    assert!(!wants("get --li") && !wants("lock a") && !wants("get a b c"));
    assert!(wants("put k") && wants("get a b") && wants("del a b") && wants("watch a b"));
    assert!(!wants("put k x") && !wants("edit k x"));
}

#[test]
fn unsafe_keys_are_not_suggested() {
    let _timeout = COMPLETION_TIMEOUT.set(testkit::TIMEOUT);
    let test_server = TestServer::start();
    for key in ["--prefix", "a\u{1b}[2J", "b\u{7f}", "c\u{9b}", "d e", "f"] {
        test_server.server.put(key, "");
    }
    assert_eq!(test_server.succeed(&["__complete", "get", ""], ""), "f\n");
}

#[test]
fn a_large_folder_does_not_hide_later_keys() {
    let _limit = COMPLETION_KEYS_MAX.set(3);
    let _timeout = COMPLETION_TIMEOUT.set(Duration::from_secs(60));
    let test_server = TestServer::start();
    for key in ["d/a/1", "d/a/2", "d/a/3", "d/a/4", "d/a/5", "d/a/6", "d/b/1", "e"] {
        test_server.server.put(key, "");
    }
    assert_eq!(test_server.succeed(&["__complete", "get", "d/"], ""), "d/a/\nd/b/\n");
    assert_eq!(test_server.server.requests::<RangeRequest>("Range").len(), 2);
}

/// A completion ignores a longer `--command-timeout`, because the shell is blocked until the completion ends.
#[test]
fn a_completion_times_out_early_if_the_cluster_does_not_respond() {
    let _timeout = COMPLETION_TIMEOUT.set(testkit::TIMEOUT);
    let test_server = TestServer::start();
    test_server.server.put("key", "");
    let words = ["__complete", "--command-timeout", "60s", "get", "k"];
    assert_eq!(test_server.succeed(&words, ""), "key\n");
    let sent: Vec<RangeRequest> = test_server.server.requests("Range");
    assert!(sent[0].serializable, "any member can respond, even without a quorum");
    test_server.server.queue_outcome("Range", Outcome::Ignore);
    let _limit = COMPLETION_TIMEOUT.set(millis(100));
    let start = Instant::now();
    assert_eq!(test_server.run(&words, "").output, "");
    assert!(start.elapsed() < Duration::from_secs(30), "{:?}", start.elapsed());
}

#[test]
fn prefixes_are_completed_as_arguments_and_as_flags() {
    let test_server = TestServer::start();
    test_server.server.put("/registry/a", "1");
    for line in [
        "ls",
        "tree",
        "usage",
        "export --prefix",
        "diff 1 --prefix",
        "search a --prefix",
        "import --dest-prefix",
    ] {
        let line = format!("__complete {line} /reg");
        assert!(
            test_server.succeed(&Vec::from_iter(line.split(' ')), "").contains("/registry/"),
            "{line}"
        );
    }
}

/// Bash 3.2 of macOS has no `compopt`.
#[test]
fn a_bash_without_compopt_completes_a_prefix_without_an_error_or_a_space() {
    let script = TestServer::start().succeed(&["completion", "bash"], "");
    let function = script.split_once("() {").unwrap().0.lines().last().unwrap();
    let session = format!(
        "enable -n compopt 2>/dev/null\n{script}\nprogram() {{ echo folder/; }}\n\
         COMP_LINE='program get f' COMP_POINT=13\n{function} program f\necho \"${{COMPREPLY[0]}}\"\ncomplete -p"
    );
    let output = std::process::Command::new("bash").args(["-c", &session]).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stderr), "");
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(printed.starts_with("folder/\n") && printed.contains("-o nospace"), "{printed}");
}
