//! Tests of the script `cluster`, with stand-ins for the build and the nodes.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

#[test]
fn a_signal_ends_the_script_and_its_nodes() {
    for (signal, exit_code) in [("INT", 130), ("TERM", 143)] {
        let root = tempfile::tempdir().unwrap();
        for (name, text) in [
            ("examples/raftexample/cluster", include_str!("../../cluster")),
            ("scripts/prepare", "#!/bin/sh\n"),
            ("bin/cargo", "#!/bin/sh\n"),
            ("target/release/raftexample", "#!/bin/sh\necho $$ >>../nodes\nexec sleep 100\n"),
        ] {
            let path = root.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(&path, text).unwrap();
            fs::set_permissions(&path, fs::Permissions::from_mode(0o700)).unwrap();
        }
        let path = format!("{}/bin:{}", root.path().display(), std::env::var("PATH").unwrap());
        let mut script = Command::new("sh")
            .arg("examples/raftexample/cluster")
            .current_dir(&root)
            .env("PATH", path)
            .process_group(0)
            .spawn()
            .unwrap();
        let nodes = testkit::until("three nodes run", || {
            let nodes = fs::read_to_string(root.path().join("nodes")).ok();
            nodes.filter(|nodes| nodes.lines().count() == 3)
        });
        let kill = |arguments: String| {
            Command::new("sh").args(["-c", &format!("kill {arguments}")]).output().unwrap().status
        };
        assert!(kill(format!("-{signal} {}", script.id())).success());
        assert_eq!(script.wait().unwrap().code(), Some(exit_code));
        for node in nodes.lines() {
            assert!(!kill(format!("-0 {node}")).success(), "a node still runs after {signal}");
        }
    }
}
