//! Runs the shell commands of the README and of the pages in `docs`, and checks their output.
//!
//! Each page is one script, which runs in an empty directory. The lines of a `text` block must appear in the output of
//! the preceding `sh` block. Blocks marked `sh no_run` are skipped. Ports are replaced by free ones, so that pages can
//! run concurrently.

use process::subject;
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;
use testkit::figures;
use testkit::ports::free_address;

const PAGES: [&str; 21] = [
    "README.md",
    "docs/audit-log.md",
    "docs/backups.md",
    "docs/concepts.md",
    "docs/console.md",
    "docs/continuous-backup.md",
    "docs/doctor.md",
    "docs/installing.md",
    "docs/json.md",
    "docs/load.md",
    "docs/migrating.md",
    "docs/monitoring.md",
    "docs/moving.md",
    "docs/proxies.md",
    "docs/quorateutl.md",
    "docs/recovery.md",
    "docs/running.md",
    "docs/settings.md",
    "docs/testing-programs.md",
    "docs/tls.md",
    "docs/users.md",
];

/// The time limit of a page, in seconds.
const PAGE_SECONDS: &str = "300";

/// Separates the output of two blocks.
const SEPARATOR: &str = "=== next block ===";

/// Starts `quorate` with the page's ports, even if the page relies on the defaults. Password hashes use a low cost,
/// because other tests run concurrently.
const QUORATE: &str = r#"#!/bin/sh
client=http://127.0.0.1:2379 peer=http://127.0.0.1:2380
case "$*" in
backup*|check*|export*|files*|restore*|gateway*|grpc-proxy*|*--config-file*) exec PROGRAM "$@" ;;
*--listen-client-urls*) ;;
*) set -- "$@" --listen-client-urls $client --advertise-client-urls $client ;;
esac
case "$*" in
*--listen-peer-urls*) ;;
*--initial-advertise-peer-urls*) set -- "$@" --listen-peer-urls $peer ;;
*) set -- "$@" --listen-peer-urls $peer --initial-advertise-peer-urls $peer \
    --initial-cluster default=$peer ;;
esac
exec PROGRAM "$@" --bcrypt-cost 4
"#;

/// Runs `etcdctl`. The default endpoint is the page's first member, on the port used in this test.
const ETCDCTL: &str = r#"#!/bin/sh
case "$*" in
*--endpoints*) ;;
*) export ETCDCTL_ENDPOINTS="${ETCDCTL_ENDPOINTS:-http://127.0.0.1:2379}" ;;
esac
exec PROGRAM "$@"
"#;

/// A block that is run, and the expected lines of its output.
#[derive(Debug, Default)]
struct Block {
    line: usize,
    code: String,
    expected_lines: Vec<String>,
}

fn blocks(page: &str) -> Vec<Block> {
    let mut blocks: Vec<Block> = Vec::new();
    let (mut inside, mut runs) = (None, false);
    for (number, line) in page.lines().enumerate() {
        match (inside, line.strip_prefix("```")) {
            (None, Some(kind)) => {
                inside = Some(kind);
                if kind.starts_with("sh") {
                    runs = kind == "sh";
                }
                if kind == "sh" {
                    blocks.push(Block { line: number + 1, ..Block::default() });
                }
            }
            (Some(_), Some(_)) => inside = None,
            (Some("sh"), None) => {
                let block = blocks.last_mut().expect("its first line has added the block");
                block.code += &format!("{line}\n");
            }
            (Some("text"), None) if runs => {
                let block = blocks.last_mut().expect("a shell block precedes its output");
                block.expected_lines.push(line.trim().to_owned());
            }
            _ => {}
        }
    }
    blocks
}

/// Replaces each number that looks like one of etcd's ports by a free port.
fn replace_ports(text: &str, ports: &mut BTreeMap<String, u16>) -> String {
    let (mut replaced, mut number) = (String::new(), String::new());
    for letter in text.chars().chain(['\n']) {
        if letter.is_ascii_digit() {
            number.push(letter);
            continue;
        }
        let is_port = matches!(number.len(), 4 | 5)
            && ["2379", "2380", "2381"].iter().any(|port| number.ends_with(port));
        if is_port {
            let port = ports.entry(number.clone()).or_insert_with(|| free_address().port());
            replaced += &port.to_string();
        } else {
            replaced += &number;
        }
        number.clear();
        replaced.push(letter);
    }
    replaced.pop();
    replaced
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .ancestors()
        .nth(2)
        .expect("the crate is two directories below the root")
}

/// Creates a script in `folder` that starts a program under a name used by the pages.
fn add_program(folder: &Path, name: &str, script: &str, program: &Path) {
    // A shell writes the script. If this process did, a child of another test could inherit the open file, and
    // starting the script would fail with "Text file busy".
    let mut write = Command::new("sh");
    write.args(["-c", r#"printf %s "$1" >"$0" && chmod 755 "$0""#]).arg(folder.join(name));
    write.arg(script.replace("PROGRAM", &program.display().to_string()));
    assert!(write.status().expect("the shell starts").success(), "cannot write the script {name}");
}

fn check(page: &str) {
    check_page(page, false);
}

/// Runs a page. If `with_quorate_tools` is true, `etcdctl` and `etcdutl` are Quorate's.
fn check_page(page: &str, with_quorate_tools: bool) {
    let suffix = if with_quorate_tools { "-ours" } else { "" };
    let figure = format!("manual-{}{suffix}", page.replace('/', "-"));
    let Some(etcd) = testkit::installed::peer("etcd-3.7.5") else { return };
    let mut ports = BTreeMap::new();
    let text =
        replace_ports(&fs::read_to_string(root().join(page)).expect("the page exists"), &mut ports);
    let folder = tempfile::tempdir().expect("the directory can be created");
    let (programs, work) = (folder.path().join("bin"), folder.path().join("work"));
    fs::create_dir(&programs).expect("the directory can be created");
    fs::create_dir(&work).expect("the directory can be created");
    add_program(&programs, "quorate", &replace_ports(QUORATE, &mut ports), &subject().path);
    // The program chooses its command line by the name under which it is started.
    let names = folder.path().join("names");
    fs::create_dir(&names).expect("the directory can be created");
    for name in ["etcdctl", "etcdutl", "quoratectl", "quorateutl"] {
        symlink(subject().path, names.join(name)).expect("the link can be created");
    }
    let tools = if with_quorate_tools { &names } else { &etcd };
    let plain = "#!/bin/sh\nexec PROGRAM \"$@\"\n";
    let etcdctl_script = replace_ports(ETCDCTL, &mut ports);
    for (name, script, folder) in [
        ("etcdctl", &*etcdctl_script, tools),
        ("quoratectl", &etcdctl_script, &names),
        ("etcdutl", plain, tools),
        ("quorateutl", plain, &names),
        ("etcd", plain, &etcd),
    ] {
        add_program(&programs, name, script, &folder.join(name));
    }
    let blocks = blocks(&text);
    // Stop all background processes when the script exits.
    let mut script = "set -eu\ntrap 'kill $(jobs -p) 2>/dev/null || true; wait' EXIT\n".to_owned();
    for block in &blocks {
        // `./start` runs in the foreground; readers run it in a second terminal.
        script += &block.code.replace("./start\n", "quorate 2>start.log &\n");
        script += &format!("echo '{SEPARATOR}'\n");
    }
    let mut path = programs.into_os_string();
    path.push(":");
    path.push(std::env::var_os("PATH").unwrap_or_default());
    // `timeout` also stops the processes that the script started.
    let mut shell = Command::new("timeout");
    shell.args(["--kill-after=5", PAGE_SECONDS, "bash", "-c", &format!("exec 2>&1\n{script}")]);
    shell.current_dir(work).env("PATH", path);
    shell.env("ETCDCTL_DIAL_TIMEOUT", "60s").env("ETCDCTL_COMMAND_TIMEOUT", "60s");
    let ran = shell.output().expect("the shell starts");
    let output = String::from_utf8_lossy(&ran.stdout);
    assert!(ran.status.success(), "{page}: a command failed, the last one of these:\n{output}");
    for (block, output) in blocks.iter().zip(output.split(SEPARATOR)) {
        for line in &block.expected_lines {
            let location = format!("{page}:{}", block.line);
            assert!(output.contains(line), "{location} does not print\n{line}\nbut\n{output}");
        }
    }
    figures::note(&figure, format!("{} shell blocks work", blocks.len()));
}

#[test]
fn readme() {
    check("README.md");
}

/// The quick start works without any program of etcd.
#[test]
fn readme_with_quoratectl() {
    check_page("README.md", true);
}

#[test]
fn audit_log() {
    check("docs/audit-log.md");
}

#[test]
fn backups() {
    check("docs/backups.md");
}

#[test]
fn backups_with_quorateutl() {
    check_page("docs/backups.md", true);
}

#[test]
fn migrating() {
    check("docs/migrating.md");
}

#[test]
fn migrating_with_quoratectl() {
    check_page("docs/migrating.md", true);
}

#[test]
fn concepts() {
    check("docs/concepts.md");
}

#[test]
fn console() {
    check("docs/console.md");
}

#[test]
fn continuous_backup() {
    check("docs/continuous-backup.md");
}

#[test]
fn doctor() {
    check("docs/doctor.md");
}

#[test]
fn json() {
    check("docs/json.md");
}

#[test]
fn quorateutl() {
    check("docs/quorateutl.md");
}

#[test]
fn installing() {
    check("docs/installing.md");
}

#[test]
fn load() {
    check("docs/load.md");
}

#[test]
fn monitoring() {
    check("docs/monitoring.md");
}

#[test]
fn moving() {
    check("docs/moving.md");
}

#[test]
fn proxies() {
    check("docs/proxies.md");
}

#[test]
fn recovery() {
    check("docs/recovery.md");
}

#[test]
fn recovery_with_quorateutl() {
    check_page("docs/recovery.md", true);
}

#[test]
fn running() {
    check("docs/running.md");
}

#[test]
fn settings() {
    check("docs/settings.md");
}

#[test]
fn testing_programs() {
    check("docs/testing-programs.md");
}

#[test]
fn tls() {
    check("docs/tls.md");
}

#[test]
fn users() {
    check("docs/users.md");
}

#[test]
fn all_pages_with_commands_are_tested() {
    let mut pages = vec!["README.md".to_owned()];
    for file in fs::read_dir(root().join("docs")).unwrap() {
        let name = file.unwrap().file_name().into_string().unwrap();
        if name.ends_with(".md") {
            pages.push(format!("docs/{name}"));
        }
    }
    pages.sort();
    pages.retain(|page| {
        !blocks(&fs::read_to_string(root().join(page)).expect("the page exists")).is_empty()
    });
    assert_eq!(pages, PAGES);
}
