//! A recovery continues at the floor from the clock, so that it passes all earlier recoveries.

use crate::moving::{assert_succeeds, ctl, next_keys, put};
use crate::rejoin::client;
use crate::restore::run;
use crate::revisions::{BILLION, assert_canceled};
use quorate_process::{Cluster, Options, Program, Server, subject};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::slice::from_ref;
use std::time::{SystemTime, UNIX_EPOCH};
use tokio::task::block_in_place;

const NO_RAISE: &str = "was not raised after a recovery";

/// Returns the floor of this moment.
pub(crate) fn floor() -> i64 {
    let millis =
        SystemTime::now().duration_since(UNIX_EPOCH).expect("the clock is set").as_millis();
    (i64::try_from(millis).expect("the clock is right") - 1_767_225_600_000) * 100
}

/// Returns the revision of a member, and checks that it is the floor of a moment after the floor `earliest`.
pub(crate) async fn raised_revision(member: &Server, earliest: i64) -> i64 {
    let revision = revision(member).await;
    assert!((earliest..=floor()).contains(&revision), "{revision} is not from {earliest} on");
    assert_eq!(revision % 100, 0, "the entry goes exactly to the floor");
    revision
}

/// The read is serializable, so it shows the state with which the member has admitted its client.
async fn revision(member: &Server) -> i64 {
    let response = client(from_ref(member)).get("k").serializable().await;
    response.expect("the member serves").header.unwrap_or_default().revision
}

fn start(options: Options) -> Server {
    block_in_place(|| Server::start(&subject(), options))
}

fn save(member: &Server, name: &str) -> PathBuf {
    assert_succeeds(member, &format!("snapshot save {name}"), "saved");
    member.folder().join(name)
}

/// Returns a member whose snapshot has the revision 2, and that file.
async fn member_with_snapshot() -> (Server, PathBuf) {
    let member = start(Options::without_sync());
    put(&client(from_ref(&member)), "k-saved").await;
    let file = save(&member, "saved.db");
    (member, file)
}

fn restore_into(member: &Server, command: &str, file: &Path, all: &[&Server]) {
    let all = all.iter().map(|member| format!("{}={}", member.name(), member.peer_url()));
    let line = format!(
        "{command} {} --data-dir={} --name={} --initial-advertise-peer-urls={} --initial-cluster={}",
        file.display(),
        member.data_dir().display(),
        member.name(),
        member.peer_url(),
        Vec::from_iter(all).join(",")
    );
    run(member, &line);
}

/// Replaces the data of an only member, and starts it again.
fn restore(member: &mut Server, command: &str, file: &Path) {
    member.kill();
    member.delete_data();
    restore_into(member, command, file, &[member]);
    block_in_place(|| member.restart());
}

/// Returns three restored members that have not started.
fn restored_members(programs: [Program; 3], file: &Path) -> Vec<Server> {
    let members = Cluster::prepare(&programs, &Options::without_sync());
    for member in &members {
        restore_into(member, "etcdutl snapshot restore", file, &Vec::from_iter(&members));
    }
    members
}

fn start_together(members: &mut [Server]) {
    members.iter_mut().for_each(Server::spawn);
    block_in_place(|| members.iter().for_each(Server::wait_ready));
}

fn rename(from: &Path, to: &Path) {
    let status = Command::new("mv").args([from, to]).status();
    assert!(status.expect("mv starts").success());
}

fn copy(from: &Path, to: &Path) {
    let status = Command::new("cp").arg("-a").args([from, to]).status();
    assert!(status.expect("cp starts").success());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_restore_passes_the_revisions_of_the_previous_one() {
    let (mut member, older) = member_with_snapshot().await;
    let kv = client(from_ref(&member));
    restore(&mut member, "quorate restore", &older);
    let saved = put(&kv, "k-newer").await;
    let newer = save(&member, "newer.db");
    // The restore of `newer` gives its compaction this revision too.
    let first_lost = put(&kv, "k-lost").await;
    assert_eq!(first_lost, saved + 1);

    for (command, file) in [
        ("quorate restore", &newer),
        ("quorate restore", &newer),
        ("quorateutl snapshot restore", &older),
        ("etcdutl snapshot restore", &newer),
    ] {
        let seen = put(&kv, "k-lost").await;
        let earliest = floor();
        restore(&mut member, command, file);

        let raised = raised_revision(&member, earliest).await;
        assert!(raised > seen, "{command}");
        assert_canceled(&kv, seen + 1, raised).await;
        assert_canceled(&kv, first_lost + 1, raised).await;
    }

    // etcd's name keeps the history, so a client that has seen only the saved state continues.
    put(&kv, "k-last").await;
    let mut watcher = kv.watch("k").prefix().revision(saved + 1).await.unwrap();
    assert_eq!(next_keys(&mut watcher).await, ["k-last"]);
    let before_restart = revision(&member).await;
    member.kill();
    block_in_place(|| member.restart());
    assert_eq!(revision(&member).await, before_restart, "a cluster is raised once");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_revision_stays_on_request_and_without_keys() {
    let mut member = start(Options::without_sync());
    let empty = save(&member, "empty.db");
    put(&client(from_ref(&member)), "k-saved").await;
    let file = save(&member, "saved.db");

    for (command, file, expected) in [
        ("etcdutl snapshot restore", &empty, 1),
        ("quorate restore --bump-revision=0", &file, 2),
        ("etcdutl snapshot restore --bump-revision=0", &file, 2),
    ] {
        restore(&mut member, command, file);
        assert_eq!(revision(&member).await, expected, "{command}");
    }

    member.add_flag("--revision-floor=false");
    restore(&mut member, "quorate restore", &file);
    assert_eq!(revision(&member).await, BILLION + 2);
    member.kill();
    member.add_flag("--force-new-cluster");
    block_in_place(|| member.restart());
    assert_eq!(revision(&member).await, 2 * BILLION + 2);
    assert!(!member.log().contains("the clock gave no floor"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_raise_survives_a_restart_and_waits_for_no_third_member() {
    let (_old, file) = member_with_snapshot().await;
    let mut members = restored_members([(); 3].map(|()| subject()), &file);
    for member in &mut members[..2] {
        member.spawn();
        let history = member.data_dir().join("member/history");
        testkit::eventually("the member has run alone", async || history.exists()).await;
        member.kill();
    }

    let earliest = floor();
    start_together(&mut members[..2]);
    let raised = raised_revision(&members[0], earliest).await;
    assert_eq!(revision(&members[1]).await, raised);

    start_together(&mut members[2..]);
    assert_eq!(revision(&members[2]).await, raised);
    assert!(members[2].log().contains("raised the revision"), "it needs no snapshot");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_of_etcd_prevents_the_raise_unless_it_comes_later() {
    let Some(etcd) = Program::etcd("3.7.5") else { return };
    let (_old, file) = member_with_snapshot().await;

    let mut late = restored_members([subject(), subject(), etcd.clone()], &file);
    let earliest = floor();
    start_together(&mut late[..2]);
    start_together(&mut late[2..]);
    let raised = raised_revision(&late[0], earliest).await;
    assert_eq!(Cluster::with_members(late).equal_hashes().await, raised);

    // Each program leads once.
    for etcd_leads in [false, true] {
        let mut members = restored_members([subject(), etcd.clone(), subject()], &file);
        members[usize::from(!etcd_leads)].add_flag("--election-timeout=30000");
        start_together(&mut members[..2]);
        assert_eq!(revision(&members[0]).await, 2);
        assert_eq!(put(&client(&members[..1]), "k-new").await, 3);

        // The third member arrives after that write, and replaces etcd's.
        start_together(&mut members[2..]);
        let report = ctl(&members[0], "doctor").1;
        assert!(report.contains(NO_RAISE), "{report}");
        let id = quorate_process::wait_for_status(&members[1]).await.header.unwrap().member_id;
        if !etcd_leads {
            members[1].kill();
            testkit::eventually("the revision is raised", async || {
                ctl(&members[0], &format!("member remove {id:x}"));
                ctl(&members[0], "revision raise").0
            })
            .await;
            assert!(!ctl(&members[0], "doctor").1.contains(NO_RAISE));
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_directory_on_which_etcd_has_run_is_not_raised() {
    let Some(etcd) = Program::etcd("3.7.5") else { return };
    let (mut member, file) = member_with_snapshot().await;
    member.set_program(&etcd);
    restore(&mut member, "etcdutl snapshot restore", &file);
    block_in_place(|| member.stop());

    member.set_program(&subject());
    block_in_place(|| member.restart());
    assert_eq!(revision(&member).await, 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_only_member_on_an_old_copy_is_raised_because_of_its_backup() {
    let mut member = start(Options::without_sync().flag("--backup-to=backup"));
    let kv = client(from_ref(&member));
    let common = put(&kv, "k-common").await;
    assert_succeeds(&member, "rehearse", "equals");
    block_in_place(|| member.stop());
    let old_copy = member.folder().join("copy");
    copy(&member.data_dir(), &old_copy);

    block_in_place(|| member.restart());
    assert_eq!(put(&kv, "k-lost").await, common + 1, "an ordinary restart raises nothing");
    assert_succeeds(&member, "rehearse", "equals");
    block_in_place(|| member.stop());
    let right_directory = member.folder().join("right");
    rename(&member.data_dir(), &right_directory);
    copy(&old_copy, &member.data_dir());

    let earliest = floor();
    block_in_place(|| member.restart());
    let raised = raised_revision(&member, earliest).await;
    assert_canceled(&kv, common + 2, raised).await;
    assert_succeeds(&member, "rehearse", "equals");
    assert_succeeds(&member, "doctor", "later writes");

    // The operator corrects the mistake. Clients have seen the revisions of the copy by then.
    member.kill();
    member.delete_data();
    rename(&right_directory, &member.data_dir());
    block_in_place(|| member.restart());
    assert!(revision(&member).await > raised);
    assert_succeeds(&member, "rehearse", "equals");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_doctor_reports_an_old_copy_that_has_served_before_its_backup_was_mounted() {
    let mut member = start(Options::without_sync().flag("--backup-to=backup"));
    let kv = client(from_ref(&member));
    let [old_copy, backup, unmounted] =
        ["copy", "backup", "unmounted"].map(|name| member.folder().join(name));
    assert_succeeds(&member, "rehearse", "equals");
    block_in_place(|| member.stop());
    copy(&member.data_dir(), &old_copy);

    block_in_place(|| member.restart());
    for key in ["k1", "k2", "k3"] {
        put(&kv, key).await;
    }
    assert_succeeds(&member, "rehearse", "equals");
    member.kill();
    member.delete_data();
    copy(&old_copy, &member.data_dir());

    rename(&backup, &unmounted);
    block_in_place(|| member.restart());
    assert_eq!(put(&kv, "k-new").await, 2);
    rename(&unmounted, &backup);
    testkit::eventually("the doctor reports both", async || {
        let report = ctl(&member, "doctor").1;
        report.contains(NO_RAISE) && report.contains("later writes")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_clock_adds_a_billion_and_the_doctor_names_it() {
    const YEAR_MILLIS: i64 = 365 * 86_400_000;
    const FINDING: &str = "The clock gave no floor";
    let (_old, file) = member_with_snapshot().await;

    // The first clock shows a time in 2025.
    for offset in [-floor() / 100 - YEAR_MILLIS / 2, 40 * YEAR_MILLIS] {
        let failpoint = format!("wallClock=return(\"{offset}\")");
        let options = Options::without_sync().env("GOFAIL_FAILPOINTS", &failpoint);
        let mut member = Server::prepare(&subject(), options);
        restore_into(&member, "etcdutl snapshot restore", &file, &[&member]);
        block_in_place(|| member.restart());

        assert_eq!(revision(&member).await, BILLION + 2, "{offset}");
        assert_succeeds(&member, "doctor", FINDING);
        assert_succeeds(&member, "revision raise", "Raised");
        assert!(!assert_succeeds(&member, "doctor", "").contains(FINDING));
    }
}
