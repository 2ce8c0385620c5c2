//! `quorate demo` measures its writes, and leaves nothing behind.

use quorate_process::{Demo, Options, Server, subject};
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use std::fs::{self, File};
use std::io::Write as _;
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

#[tokio::test]
async fn typed_commands_reach_only_the_demo_and_its_load_holds_a_lock() {
    let other = Server::start(&subject(), Options::without_sync());
    let address = other.client_address().to_string();
    let mut demo = Demo::start_with(&[
        ("ETCDCTL_ENDPOINTS", &address),
        ("ETCDCTL_USER", "without-password"),
        ("ETCDCTL_WRITE_OUT", "json"),
        ("QUORATE_FOLDER", other.folder().to_str().unwrap()),
    ]);
    let client = client::Client::connect([demo.after("ETCDCTL_ENDPOINTS=")]).unwrap();
    for (command, output) in [
        ("put Key 'Two words' --command-timeout=60s", "OK"),
        ("quoratectl get Key --command-timeout=60s", "Two words"),
        (&format!("put Key other --endpoints {address}"), "only the demo's members"),
        ("watch Key", "in another terminal"),
    ] {
        demo.send(command);
        demo.after(output);
    }
    assert_eq!(client.get("Key").await.unwrap().kvs[0].value, "Two words");
    let other_client = client::Client::connect([address]).unwrap();
    assert_eq!(other_client.get("Key").await.unwrap().count, 0);

    let mut locks = client.watch("/demo/locks/").prefix().revision(1).no_delete().await.unwrap();
    for _ in 0..2 {
        let put = tokio::time::timeout(testkit::TIMEOUT, locks.next()).await.unwrap().unwrap();
        let lock = put.events[0].kv.clone().unwrap();
        assert_ne!(lock.lease, 0);
        client.delete(lock.key).await.unwrap();
    }
}

#[test]
fn a_background_job_serves_and_reads_commands_after_fg() {
    if Command::new("setsid").args(["--ctty", "--version"]).output().is_err() {
        return testkit::installed::report_missing("setsid");
    }
    let controller = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).unwrap();
    grantpt(&controller).and_then(|()| unlockpt(&controller)).unwrap();
    let name = ptsname(&controller, Vec::new()).unwrap().into_string().unwrap();
    let flags = rustix::fs::OFlags::RDWR | rustix::fs::OFlags::NOCTTY;
    let terminal = File::from(rustix::fs::open(name, flags, rustix::fs::Mode::empty()).unwrap());
    let folder = tempfile::tempdir().unwrap();
    // If the test fails, the terminal closes, and the shell ends the job.
    let script =
        r#"set -m; trap 'kill -9 $!' HUP; "$0" demo --no-sync --members 1 >output & read line; fg"#;
    let mut shell = Command::new("setsid")
        .args(["--ctty", "bash", "-c", script])
        .arg(subject().path.canonicalize().unwrap())
        .current_dir(&folder)
        .env("TMPDIR", folder.path())
        .stdin(terminal.try_clone().unwrap())
        .stdout(terminal.try_clone().unwrap())
        .stderr(terminal)
        .spawn()
        .unwrap();
    let mut keyboard = File::from(controller);
    let output = || fs::read_to_string(folder.path().join("output")).unwrap_or_default();
    testkit::until("the job still runs after its first read", || {
        output().matches("writes:").count() >= 2
    });
    keyboard.write_all(b"\nget /shop/welcome --command-timeout=60s\nquit\n").unwrap();
    testkit::until("the demo quits", || shell.try_wait().unwrap().is_some());
    assert!(shell.wait().unwrap().success() && output().contains("Change me"), "{}", output());
}
