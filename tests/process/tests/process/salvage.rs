//! The commands for stopped members lead the operator from damage to a member that runs.

use quorate_process::{Options, Server, subject};
use std::fs;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

/// Runs a command line in the server's folder, checks whether it succeeds, and returns both outputs.
fn run(server: &Server, line: &str, succeeds: bool) -> String {
    let (name, args) = line.split_once(' ').expect("the line has arguments");
    let mut command = Command::new(subject().path);
    command.arg0(name).args(args.split(' ')).current_dir(server.folder());
    command.env("ETCDCTL_ENDPOINTS", server.client_address().to_string());
    let output = command.output().expect("the program starts");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert_eq!(output.status.success(), succeeds, "{line}: {text}");
    text
}

#[test]
fn a_member_with_the_same_damage_in_store_and_log_is_salvaged() {
    if !quorate_process::require_quorate() {
        return;
    }
    let mut server = Server::start(&subject(), Options::without_sync());
    let (member, dir) = (server.data_dir().join("member"), server.data_dir().display().to_string());
    for put in ["a victim", "b next", "c last"] {
        run(&server, &format!("etcdctl put {put}"), true);
        // A stop syncs the store, so that the damage cannot be taken for an interrupted write.
        server.terminate();
        server.wait_for_exit();
        server.restart();
    }
    assert!(
        run(&server, &format!("quorateutl salvage {dir} new --timeout=1ms"), false)
            .contains("is locked")
    );
    server.terminate();
    server.wait_for_exit();
    fs::create_dir(member.join("store.damaged")).unwrap();
    for name in ["repair", "scrub", "store.damaged/00000000-00000000-00000000.seg"] {
        fs::write(member.join(name), "not read").unwrap();
    }
    run(&server, &format!("quorateutl verify {dir}"), true);
    run(&server, &format!("quorate export {dir} intact"), true);

    for part in ["store", "wal"] {
        for entry in fs::read_dir(member.join(part)).unwrap() {
            let path = entry.unwrap().path();
            let mut bytes = fs::read(&path).unwrap();
            bytes.truncate(64 << 10);
            if let Some(at) = bytes.windows(6).position(|text| text == b"victim") {
                bytes[at] ^= 1;
                fs::write(path, bytes).unwrap();
            }
        }
        for line in [format!("quorateutl verify {dir}"), format!("quorate export {dir} new")] {
            let text = run(&server, &line, false);
            assert!(
                text.contains("repairs itself") && text.contains("`quorateutl salvage`"),
                "{text}"
            );
        }
    }
    assert!(
        run(&server, &format!("quorateutl salvage {dir} {dir}/new"), false)
            .contains("must be outside")
    );
    let text = run(&server, &format!("quorateutl salvage {dir} new"), true);
    assert!(text.contains("\t\"a\"\n") && text.contains("Salvaged 2 keys"), "{text}");
    server.add_flag(&format!("--data-dir={}", server.folder().join("new").display()));
    server.restart();
    assert_eq!(run(&server, "etcdctl get a z --keys-only", true), "b\n\nc\n\n");
}
