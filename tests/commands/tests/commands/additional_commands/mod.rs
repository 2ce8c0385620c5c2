//! Commands that only `quoratectl` has, and a continuous mirror.

mod busy;
mod files;
mod remedies;
mod routes;
mod secrets;

use process::{Options, Program, Run, Server, subject};
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Command, Stdio};

/// Returns the command line with a server as its endpoint.
fn command(server: &Server, arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-commands"));
    command.args(arguments).env("ETCDCTL_ENDPOINTS", server.client_address().to_string());
    command
}

/// Runs a command, and returns its output and exit code.
fn run_command(server: &Server, arguments: &[&str], input: &str) -> (String, Option<i32>) {
    let mut command = command(server, arguments);
    command.env("VISUAL", "sed -i s/good/bad/");
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("the command starts");
    // Writing fails if the command exits without reading its input.
    drop(child.stdin.take().expect("stdin is a pipe").write_all(input.as_bytes()));
    let output = child.wait_with_output().expect("the command exits");
    let text = [output.stdout, output.stderr].concat();
    (String::from_utf8(text).expect("the output is UTF-8"), output.status.code())
}

/// Checks that a command succeeds with this output.
fn check_output(server: &Server, line: &str, expected: &str) {
    let arguments: Vec<&str> = line.split(' ').collect();
    assert_eq!(run_command(server, &arguments, ""), (expected.to_owned(), Some(0)), "{line}");
}

#[test]
fn keys_have_a_history_and_can_be_reverted() {
    let server = Server::start(&subject(), Options::without_sync());
    let unknown = ("Error: no earlier value of the key is available\n".to_owned(), Some(1));
    assert_eq!(run_command(&server, &["revert", "a"], ""), unknown);
    check_output(&server, "put a good", "OK\n");
    check_output(&server, "put a better", "OK\n");
    check_output(&server, "history a", "2        PUT     \"good\"\n3        PUT     \"better\"\n");
    check_output(&server, "revert a", "Restored the value of revision 2\n");
    check_output(&server, "get a", "a\ngood\n");
    check_output(&server, "revert a 3", "Restored the value of revision 3\n");
    check_output(&server, "del a", "1\n");
    check_output(&server, "revert a", "Restored the value of revision 5\n");
    check_output(&server, "get a", "a\nbetter\n");
    // Earlier values are not available after the compaction, but the value at the compacted revision is.
    check_output(&server, "compaction 5", "compacted revision 5\n");
    let history = "5        PUT     \"better\"\n6        DELETE\n7        PUT     \"better\"\n";
    let note = "Note: the cluster is compacted at revision 5, so earlier changes can be missing\n";
    check_output(&server, "history a", &[history, note].concat());
    check_output(&server, "put b 1", "OK\n");
    check_output(&server, "revert b", "Deleted the key, because it did not exist before\n");
    check_output(&server, "get b", "");
}

#[test]
fn keys_are_listed_found_and_restored() {
    let server = Server::start(&subject(), Options::without_sync());
    for line in ["put /app/a good", "put /app/b/c 1", "put /app/b/d 2", "put /Apple x"] {
        check_output(&server, line, "OK\n");
    }
    check_output(&server, "del /app/b/ --prefix", "2\n");
    check_output(&server, "put /app/a bad", "OK\n");
    let folder =
        "KEYS  SIZE  REVISION  NAME\n       1 B         5  /Apple\n   1                  /app/\n";
    check_output(&server, "ls /", folder);
    let deleted = "KEYS     SIZE  REVISION  NAME\n      deleted         6  /app/b/c\n";
    check_output(&server, "search APP C --deleted", deleted);
    let changes = "PUT     /app/a\nPUT     /app/b/c\nPUT     /app/b/d\n";
    let preview = format!("{changes}Would put 3 and delete 0 keys\n");
    check_output(&server, "undo /app/ --prefix --revision 5 --dry-run", &preview);
    let restored = format!("{changes}Restored revision 5: 3 keys put, 0 deleted\n");
    check_output(&server, "undo /app/ --prefix --revision 5", &restored);
    check_output(&server, "get /app/ --prefix --print-value-only", "good\n1\n2\n");
    let unchanged = "The keys are the same as at revision 5\n";
    check_output(&server, "undo /app/ --prefix --revision 5", unchanged);
}

#[test]
fn keys_are_exported_edited_and_imported() {
    let server = Server::start(&subject(), Options::without_sync());
    for line in ["put app/a good", "put app/b/c 1", "put other x"] {
        check_output(&server, line, "OK\n");
    }
    check_output(&server, "tree", "app/\n  a  4 B\n  b/\n    c  1 B\nother  1 B\n");
    let exported =
        "{\"key\":\"app/a\",\"value\":\"good\"}\n{\"key\":\"app/b/c\",\"value\":\"1\"}\n";
    check_output(&server, "export --prefix app/", exported);
    check_output(&server, "edit app/a", "Saved\n");
    check_output(&server, "get app/a", "app/a\nbad\n");
    check_output(&server, "edit app/a", "The value has not changed\n");
    let difference = ("- \"app/a\" \"good\"\n+ \"app/a\" \"bad\"\n".to_owned(), Some(1));
    assert_eq!(run_command(&server, &["diff", "4"], ""), difference);
    assert_eq!(run_command(&server, &["import"], exported), ("2 keys set\n".to_owned(), Some(0)));
    check_output(&server, "diff 4", "");
    let (output, code) = run_command(&server, &["import"], "{\"key\":\"a\"}\n");
    assert_eq!(
        (output.contains("line 1: the object needs one string field, value"), code),
        (true, Some(3)),
        "{output}"
    );
}

#[test]
fn a_grant_fails_if_the_wider_permission_remains_and_prints_the_steps() {
    let server = Server::start(&subject(), Options::without_sync());
    for (role, key) in [("r", "a"), ("-it's $HOME", "-a b;*")] {
        assert_eq!(run_command(&server, &["role", "add", "--", role], "").1, Some(0));
        let grant = |flag, kind| {
            run_command(&server, &["role", "grant-permission", flag, "--", role, kind, key], "")
        };
        for (flag, kind) in
            [("--prefix=false", "readwrite"), ("--prefix=false", "read"), ("--prefix", "readwrite")]
        {
            assert_eq!(grant(flag, kind), (format!("Role {role} updated\n"), Some(0)));
        }
        let (output, code) = grant("--prefix", "read");
        assert_eq!(code, Some(1), "{output}");
        let (error, steps) = output.split_once('\n').unwrap();
        assert!(error.starts_with("Error: the role still has its earlier permission readwrite"));
        let script = format!("quoratectl() {{ \"$0\" \"$@\"; }}\n{steps}");
        let pasted = Command::new("bash")
            .args(["-ec", &script, env!("CARGO_BIN_EXE_quorate-commands")])
            .env("ETCDCTL_ENDPOINTS", server.client_address().to_string())
            .output()
            .unwrap();
        assert!(pasted.status.success(), "{steps}: {pasted:?}");
        let permissions = run_command(&server, &["role", "get", "--", role], "").0;
        assert!(permissions.contains(&format!("(prefix {key})")), "{permissions}");
        assert!(permissions.ends_with("KV Write:\n"), "{permissions}");
    }
}

#[test]
fn printed_commands_quote_their_arguments() {
    let server = Server::start(&subject(), Options::without_sync());
    assert_eq!(run_command(&server, &["put", "--", "-a b", "v"], "").1, Some(0));
    let (output, _) = run_command(&server, &["check", "perf", "--prefix=-a b"], "");
    assert!(output.contains("del --prefix -- '-a b'"), "{output}");
    let add = ["member", "add", "$(id)", "--learner", "--peer-urls=http://127.0.0.1:1"];
    let (output, _) = run_command(&server, &add, "");
    assert!(output.contains("ETCD_NAME='$(id)'\nETCD_INITIAL_CLUSTER='"), "{output}");
}

#[test]
fn a_snapshot_is_readable_by_its_owner_only() {
    let server = Server::start(&subject(), Options::without_sync());
    let image = server.folder().join("image");
    let path = image.to_str().expect("the path is UTF-8");
    assert_eq!(run_command(&server, &["snapshot", "save", path], "").1, Some(0));
    let mode = image.metadata().expect("the file exists").permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
}

/// Starts a command without waiting for its end.
fn start(server: &Server, arguments: &[&str]) -> Run {
    let path = env!("CARGO_BIN_EXE_quorate-commands").into();
    let program = Program { path, name: "quoratectl".to_owned() };
    let arguments: Vec<String> = arguments.iter().map(|word| (*word).to_owned()).collect();
    let address = server.client_address().to_string();
    Run::start(&program, server.folder(), &arguments, &[("ETCDCTL_ENDPOINTS", &address)])
}

#[test]
fn a_mirror_copies_changes() {
    let [from, to] = [(), ()].map(|()| Server::start(&subject(), Options::without_sync()));
    check_output(&from, "put app/a 1", "OK\n");
    check_output(&from, "put other 1", "OK\n");
    let address = to.client_address().to_string();
    let arguments = ["make-mirror", &address, "--prefix", "app/", "--dest-prefix", "copy/"];
    let _mirror = start(&from, &arguments);
    let mut watch = start(&to, &["watch", "", "--prefix", "--rev", "1"]);
    watch.wait_for("copy/a").expect("existing keys are copied");
    check_output(&from, "put app/b 2", "OK\n");
    check_output(&from, "del app/a", "1\n");
    watch.wait_for("DELETE").expect("deletions are copied");
    assert_eq!(watch.output, ["PUT", "copy/a", "1", "PUT", "copy/b", "2", "DELETE"]);
    check_output(&to, "tree", "copy/\n  b  1 B\n");
}
