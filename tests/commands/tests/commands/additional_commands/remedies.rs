//! Pastes the commands and flags that the programs print into bash, with names in several scripts.

use process::{Options, Server, subject};
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Command;
use tempfile::TempDir;

/// Each name combines the difficulties that need the same kind of quotes, because the test takes a while for each.
const NAMES: [&str; 2] = [
    // The syntax of the shell, Thai, Hindi, French with a combining accent, and Japanese.
    "a b'\"$c (d)\\!* \u{e0a}\u{e37}\u{e48}\u{e2d} \u{928}\u{93e}\u{92e} e\u{301} \u{540d}",
    // A tab, and Persian with an invisible character that belongs to its spelling.
    "a\t'\\$b \u{645}\u{6cc}\u{200c}\u{631}\u{648}\u{645}",
];

/// A folder with the programs, in which bash runs with the variable `NAME`.
struct Shell {
    folder: TempDir,
    name: &'static str,
    endpoint: String,
}

impl Shell {
    fn new(server: &Server, name: &'static str) -> Self {
        let folder = tempfile::tempdir().expect("a temporary folder can be created");
        for program in ["quorate", "quoratectl", "quorateutl", "etcdctl"] {
            std::os::unix::fs::symlink(subject().path, folder.path().join(program))
                .expect("the folder is writable");
        }
        Self { folder, name, endpoint: server.client_address().to_string() }
    }

    /// Returns true if the script succeeds, and its output with the errors.
    fn run(&self, script: &str) -> (bool, String) {
        let mut bash = Command::new("bash");
        bash.args(["-ec", &format!("exec 2>&1; PATH=$PWD:$PATH\n{script}")]);
        bash.env("NAME", self.name).env("ETCDCTL_ENDPOINTS", &self.endpoint);
        bash.env("ETCDCTL_USER", "root:secret").current_dir(self.folder.path());
        let ended = bash.output().expect("bash starts");
        (ended.status.success(), String::from_utf8(ended.stdout).expect("the output is UTF-8"))
    }

    fn succeed(&self, script: &str) -> String {
        let (is_success, output) = self.run(script);
        assert!(is_success, "{script}\n{output}");
        output
    }

    /// Returns the part of a script's output that starts with `start`, up to `end`.
    fn remedy(&self, script: &str, start: &str, end: &str) -> String {
        part(&self.run(script).1, start, end)
    }

    /// Checks that bash reads `expected` as one of the words of a remedy.
    fn assert_word(&self, remedy: &str, expected: &str) {
        let words = self.succeed(&format!("printf '%s\\0' {remedy}"));
        assert!(words.split('\0').any(|word| word == expected), "{remedy}: {words:?}");
    }
}

fn part(text: &str, start: &str, end: &str) -> String {
    let rest = &text[text.find(start).unwrap_or_else(|| panic!("{start} is not in {text}"))..];
    rest.split_once(end).map_or(rest, |(part, _)| part).to_owned()
}

#[test]
fn each_printed_remedy_can_be_pasted() {
    let folder = tempfile::tempdir().unwrap();
    let password = folder.path().join("password");
    std::fs::write(&password, "secret").unwrap();
    let options = || {
        let password = format!("--root-password-file={}", password.display());
        Options::without_sync().flag("--bcrypt-cost=4").flag(&password)
    };
    let [mut server, destination] = [(), ()].map(|()| Server::start(&subject(), options()));

    for (number, name) in NAMES.into_iter().enumerate() {
        let shell = Shell::new(&server, name);
        remedies_for_keys(&shell);
        remedies_for_a_move(&shell, &destination, number);
        remedies_for_files(&shell);
        variables_of_a_new_member(&shell);
    }
    flags_for_origins(&mut server);
}

fn remedies_for_keys(shell: &Shell) {
    shell.succeed(r#"quoratectl put "$NAME/a" 1; quoratectl limit set prefix "$NAME" --keys 1"#);
    shell.succeed(&shell.remedy("quoratectl doctor", "ETCDCTL_ENDPOINTS=", "\n"));
    assert!(!shell.succeed("quoratectl limit list").contains("keys=1 "));

    let check = r#"quoratectl check perf --prefix "$NAME""#;
    assert_eq!(shell.succeed(&shell.remedy(check, "etcdctl del", "' first")), "1\n");

    // A permission for the single key keeps the last grant from replacing the one before it.
    let grant = r#"quoratectl role add "$NAME"
        quoratectl role grant-permission "$NAME" read "$NAME"$'\xff'
        for kind in readwrite read; do quoratectl role grant-permission --prefix "$NAME" $kind "$NAME"$'\xff'; done"#;
    shell.succeed(&shell.remedy(grant, "  quoratectl", "\n\n"));
}

fn remedies_for_a_move(shell: &Shell, destination: &Server, number: usize) {
    let address = destination.client_address();
    let at_destination = |remedy| shell.succeed(&format!("ETCDCTL_ENDPOINTS={address} {remedy}"));
    let finish = format!(
        r#"quoratectl move "/$NAME/" --dest-endpoints {address} --dest-user root:secret --finish"#
    );
    shell.succeed(&format!(r#"quoratectl tenant add t{number} --prefix "/$NAME/""#));
    shell.succeed(r#"quoratectl put "/$NAME/a" 1"#);

    let add = shell.remedy(&finish, "quoratectl tenant add", "\n");
    shell.assert_word(&add, &format!("/{}/", shell.name));
    at_destination(add);

    let remove = format!("quoratectl tenant remove t{number} --yes");
    shell.succeed(&shell.remedy(&remove, "quoratectl move", "`"));
    assert_eq!(at_destination(shell.remedy(&finish, "quoratectl del", "`")), "1\n");
}

fn remedies_for_files(shell: &Shell) {
    let name = shell.name;
    shell.succeed("quoratectl snapshot save backup.db");
    let restore = shell.remedy(
        r#"quorate restore backup.db --data-dir "$NAME""#,
        "--data-dir",
        " and the same",
    );
    shell.assert_word(&restore, name);

    let prepare = r#"quorateutl prepare "$NAME-cluster" m1=127.0.0.1"#;
    shell
        .assert_word(&shell.remedy(prepare, "quoratectl deploy", "\n"), &format!("{name}-cluster"));
    shell.succeed(r#"sh -ec '. "./$NAME-cluster/admin/env"; test -f "$ETCDCTL_CACERT"'"#);

    for (command, arguments, flag) in [
        ("client", "ann", "--cacert="),
        ("proxy", "127.0.0.1", "--cacert="),
        ("member", "127.0.0.1", "--trusted-ca-file="),
    ] {
        let issue = format!(
            r#"quorateutl cluster-key {command} "$NAME-cluster/admin/cluster.pem" {arguments} --out "$NAME-{command}""#
        );
        let flags = shell.remedy(&issue, flag, "\n");
        shell.assert_word(&flags, &format!("{flag}{name}-{command}/ca.crt"));
    }
}

fn variables_of_a_new_member(shell: &Shell) {
    let output =
        shell.succeed(r#"quoratectl member add "$NAME" --learner --peer-urls=http://127.0.0.1:1"#);
    let variables = part(&output, "ETCD_NAME=", "\n\n");
    assert_eq!(shell.succeed(&format!("{variables}\nprintf %s \"$ETCD_NAME\"")), shell.name);
    let id = output.split_whitespace().nth(1).expect("the output has the id");
    shell.succeed(&format!("quoratectl member remove {id}"));
}

/// Restarts the member with the origins of the flags that it has printed.
fn flags_for_origins(server: &mut Server) {
    let origins = ["file://", "tauri://localhost:1420", "http://[::1]:3000"];
    let response = |server: &Server, origin: &str| {
        let mut stream = TcpStream::connect(server.client_address()).expect("the member listens");
        write!(stream, "GET /version HTTP/1.0\r\nOrigin: {origin}\r\n\r\n")
            .expect("the member reads");
        let mut response = String::new();
        stream.read_to_string(&mut response).expect("the member responds");
        response
    };
    let shell = Shell::new(server, "");
    let values = origins.map(|origin| {
        let flag = part(&response(server, origin), "member with", "\n");
        let flag = shell.succeed(&flag.replace("member with", "printf %s"));
        flag.strip_prefix("--cors=").expect("the flag is --cors").to_owned()
    });

    server.stop();
    server.add_flag(&format!("--cors={}", values.join(",")));
    server.restart();
    for origin in origins {
        assert!(response(server, origin).contains(" 200 OK"), "{origin}");
    }
}
