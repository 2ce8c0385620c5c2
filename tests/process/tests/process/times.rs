//! Revisions have a time, also at a member that was down when they were written.

use crate::rejoin::client;
use api::quoratepb::TimesRequest;
use quorate_process::{Cluster, Options, Server, subject};
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use tokio::task::block_in_place;

/// Returns the standard output and the standard error of `quoratectl`.
fn ctl(server: &Server, args: &[&str]) -> [String; 2] {
    let mut command = Command::new(subject().path);
    command
        .arg0("quoratectl")
        .env("TZ", "XYZ-2")
        .arg(format!("--endpoints={}", server.client_address()));
    let output = block_in_place(|| command.arg("--command-timeout=1m").args(args).output())
        .expect("the program starts");
    [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
}

/// Writes other keys until the time of the revisions has advanced by 300 ms.
async fn write_for_a_while(members: &[Server]) {
    let (client, mut first) = (client(members), None);
    loop {
        let header =
            client.put("other", "").await.expect("a quorum runs").header.unwrap_or_default();
        let request = TimesRequest { revisions: vec![header.revision], time: 0 };
        let time = client.admin().times(&request).await.expect("a quorum runs").times[0];
        assert_ne!(time, 0, "a new revision has a time");
        if time > *first.get_or_insert(time) + 300 {
            return;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_time_selects_the_same_state_after_an_absence_and_after_restarts() {
    if !quorate_process::require_quorate() {
        return;
    }
    let options = Options::without_sync().with_rare_elections();
    let mut cluster = block_in_place(|| Cluster::start(&vec![subject(); 3], &options));
    cluster.transfer_leadership(0).await;
    let members = &mut cluster.members;
    members[2].kill();
    for (key, value) in [("app/a", "good"), ("marker", ""), ("app/a", "bad")] {
        client(&members[..2]).put(key, value).await.unwrap();
        write_for_a_while(&members[..2]).await;
    }
    let [marker, _] = ctl(&members[0], &["history", "marker", "--times"]);
    let at = format!("--at={}", marker.split_once("  ").unwrap().0);
    assert!(at.ends_with("+02:00"), "{at}");

    block_in_place(|| members[2].restart());
    let [value, note] = ctl(&members[2], &["get", "app/a", &at]);
    assert!(value == "app/a\ngood\n" && note.contains("+02:00"), "{value}{note}");

    block_in_place(|| {
        for member in members.iter_mut().rev() {
            member.terminate();
            member.wait_for_exit();
        }
        // Only the member that was absent has notes now.
        std::fs::write(members[1].data_dir().join("member/times"), [7; 100]).unwrap();
        members[1..].iter_mut().for_each(Server::spawn);
        members[1..].iter().for_each(Server::wait_ready);
    });
    let member = &members[1];
    assert_eq!(ctl(member, &["history", "app/a", &at])[0], "2        PUT     \"good\"\n");
    assert_eq!(
        ctl(member, &["diff", "--prefix=app/", &at])[0],
        "- \"app/a\" \"good\"\n+ \"app/a\" \"bad\"\n"
    );
    for (mistake, error) in
        [("--at=1d ago", "a later time"), ("--at=", "not a time"), ("--dry-run", "or --at")]
    {
        assert!(
            ctl(member, &["undo", "--prefix", "app/", mistake])[1].contains(error),
            "{mistake}"
        );
    }
    assert!(ctl(member, &["undo", "--prefix", "app/", &at])[0].contains("1 keys put, 0 deleted"));
    assert_eq!(ctl(member, &["get", "app/a"])[0], "app/a\ngood\n");
}
