//! `quorate demo` measures its writes, and leaves nothing behind.

use quorate_process::Demo;
use std::fs;
use std::process::Command;

#[tokio::test]
async fn no_fault_loses_a_write_and_a_missing_one_is_counted() {
    let mut demo = Demo::start();
    let endpoints = demo.after("ETCDCTL_ENDPOINTS=");
    demo.assert_progress_without_loss();
    for (command, output) in [
        ("damage m2", "found and repaired"),
        ("cut leader", "cut off"),
        ("heal", "m3"),
        ("kill m1", "stopped"),
        ("start all", "m3"),
    ] {
        demo.send(command);
        demo.after(output);
        demo.assert_progress_without_loss();
    }
    let client = client::Client::connect([endpoints]).unwrap();
    client.delete("/demo/").prefix().await.unwrap();
    testkit::until("the loss is shown", || !demo.after("writes:").contains(" 0 lost"));
}

#[test]
fn no_member_outlives_the_demo() {
    for signal in ["", "INT", "HUP", "KILL"] {
        let mut demo = Demo::start();
        demo.after("writes:");
        let folder = demo.folder.path().canonicalize().unwrap();
        let processes = || {
            let dirs = fs::read_dir("/proc")
                .unwrap()
                .flatten()
                .flat_map(|process| fs::read_link(process.path().join("cwd")));
            dirs.filter(|dir| dir.starts_with(&folder)).count()
        };
        assert!(processes() >= 4);
        match signal {
            "" => drop(demo.process.stdin.take()),
            _ => drop(
                Command::new("sh")
                    .args(["-c", &format!("kill -{signal} {}", demo.process.id())])
                    .status(),
            ),
        }
        testkit::until("all processes have exited", || processes() == 0);
        assert_eq!(
            fs::read_dir(&folder).unwrap().count(),
            usize::from(signal == "KILL"),
            "{signal}"
        );
    }
}
