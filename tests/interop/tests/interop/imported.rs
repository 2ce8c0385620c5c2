//! Quorate imports the data directories of all etcd releases, with and without snapshots, after a clean stop and after
//! a kill. An exported directory can be imported again. Until an import is complete, and for some time after it, etcd
//! can still continue on the original directory.

use crate::content::{Content, fill, past, put, put_many};
use api::etcdserverpb as pb;
use api::etcdserverpb::cluster_client::ClusterClient;
use api::etcdserverpb::maintenance_client::MaintenanceClient;
use history::Event;
use process::{Options, Program, Rng, Server, subject};
use std::path::Path;
use std::process::Command;
use std::time::Instant;
use testkit::{figures, scale};
use tokio::time::sleep;

const RELEASES: [&str; 4] = ["3.4.23", "3.5.1", "3.6.17", "3.7.5"];

/// The number of killed imports after which etcd is started on the directory.
const KILLS_BEFORE_ETCD: usize = 10;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_of_all_releases_are_imported_and_exported() {
    let sizes: Vec<usize> = match scale::is_long() {
        true => vec![50, scale::size(150, 150, 12_000), scale::size(150, 150, 200_000)],
        false => vec![0, 150],
    };
    // The logs are short by default, so save snapshots more often.
    let options = Options::default().flag("--wal-dir=log-apart");
    let options = if scale::is_long() { options } else { options.flag("--snapshot-count=20") };
    let writes = scale::size(30, 30, 100_000);
    let mut moved = Vec::new();
    for etcd in RELEASES.into_iter().filter_map(Program::etcd) {
        for (killed, entries) in sizes.iter().flat_map(|size| [(false, *size), (true, *size)]) {
            // By default, run only half of the combinations.
            if !scale::is_long() && killed != (entries == 0) {
                continue;
            }
            let case = format!("{}, {entries} entries, killed: {killed}", etcd.name);
            import_and_export(&etcd, options.clone(), (entries, killed), writes, &case).await;
            moved.push(case);
        }
    }
    figures::note("moved", format!("{}; {writes} writes by Quorate", moved.join("; ")));
}

/// Moves a directory from etcd to Quorate, back to etcd, and to Quorate again.
async fn import_and_export(
    etcd: &Program,
    options: Options,
    (entries, killed): (usize, bool),
    writes: usize,
    case: &str,
) {
    let mut member = Server::start(etcd, options);
    fill(&member).await;
    put_many(&member, entries).await;
    let before = Content::read(&member).await;
    if killed {
        member.kill();
    }
    member.migrate_to(&subject());
    before.assert_equal(&member, case).await;
    put_many(&member, writes).await;
    let before = Content::read(&member).await;
    if killed {
        // After a kill, the store's files lag behind the log.
        member.kill();
    }
    member.migrate_to(etcd);
    before.assert_equal(&member, &format!("{case}, exported")).await;
    put(&member, "of-etcd", "v", 0).await;
    let before = Content::read(&member).await;
    member.migrate_to(&subject());
    before.assert_equal(&member, &format!("{case}, imported again")).await;
}

/// Returns the revision, the hash of the keys, and the members. Unlike `Content::read`, it does not download the
/// database, so it works with a member of any size.
async fn state(member: &Server) -> (i64, u32, Vec<pb::Member>) {
    let mut maintenance = MaintenanceClient::new(member.channel());
    let hash = maintenance.hash_kv(pb::HashKvRequest { revision: 0 }).await.unwrap().into_inner();
    let list = pb::MemberListRequest { linearizable: true };
    let members = ClusterClient::new(member.channel()).member_list(list).await.unwrap();
    (hash.header.unwrap().revision, hash.hash, members.into_inner().members)
}

/// The message that Quorate logs when the import is complete.
const IMPORTED: &str = "imported the database of etcd";

/// Restores the name that etcd's database had before the import.
#[allow(clippy::disallowed_methods, reason = "test data need not survive a power failure")]
fn rename_back(member: &Server) {
    let snap = member.data_dir().join("member/snap");
    if !snap.join("db").exists() {
        std::fs::rename(snap.join("db.imported"), snap.join("db")).unwrap();
    }
}

fn copy_directory(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_import_loses_no_data() {
    let Some(etcd) = Program::etcd("3.7.5") else { return };
    let mib: usize = scale::size(24, 24, 2048);
    let kills: usize = scale::size(5, 5, 100);
    let options = Options { store_mib: mib, ..Options::without_sync() }
        .with_drawn_workers(testkit::first_seed());
    let options = options.flag("--quota-backend-bytes=17179869184");
    let mut member = Server::start(&etcd, options);
    process::fill(&member, mib << 8, 4096).await;
    let before = state(&member).await;
    member.terminate();
    member.wait_for_exit();
    let original = member.data_dir().with_extension("original");
    copy_directory(&member.data_dir(), &original);
    member.set_program(&subject());
    let started = Instant::now();
    member.restart();
    let (import_time, peak) = (started.elapsed(), member.memory_peak_mib());
    assert_eq!(state(&member).await, before);
    let (mut rng, mut unfinished) = (Rng::new(1), 0);
    for kill in 1.. {
        member.kill();
        // The last step of an import renames the database.
        let is_unfinished = member.data_dir().join("member/snap/db").exists();
        if is_unfinished {
            unfinished += 1;
        } else {
            // The next start must repeat the import. It is not enough to rename the database back, because Quorate may
            // have saved a later snapshot in the log.
            std::fs::remove_dir_all(member.data_dir()).unwrap();
            copy_directory(&original, &member.data_dir());
        }
        let is_last = is_unfinished && kill >= kills;
        assert!(is_last || kill < 20 * kills, "no kill interrupts the import");
        if is_last || (is_unfinished && unfinished % KILLS_BEFORE_ETCD == 0) {
            member.set_program(&etcd);
            member.restart();
            assert_eq!(state(&member).await, before, "after {kill} kills");
            member.kill();
            member.set_program(&subject());
        }
        member.spawn();
        sleep(import_time * rng.below(100_u32) / 100).await;
        if is_last {
            break;
        }
    }
    member.kill();
    member.restart();
    assert_eq!(state(&member).await, before);
    figures::note(
        "import",
        format!(
            "{mib} MiB imported in {:.1} s, peak memory {peak} MiB; killed {kills} times, {unfinished} of \
             them during the import: no data lost",
            import_time.as_secs_f64()
        ),
    );
}

/// After the import, etcd continues on its own database. When Quorate starts again, it applies the new log entries. If
/// the log no longer contains all of them, it must import the database again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_etcd_that_continued_with_a_shorter_log_is_imported_again() {
    let Some(etcd) = Program::etcd("3.7.5") else { return };
    for events in [
        &[Event::Removal, Event::ShortenedLog][..],
        &[Event::ShortenedLog, Event::UserChanges, Event::Revocation, Event::Compaction],
        // No event: the log still contains all entries.
        &[],
    ] {
        let mut member = past(&etcd).start().await;
        member.stop();
        // With this flag, Quorate saves no snapshot, so that the log keeps all entries for etcd.
        let without_snapshots = ["--snapshot-count=100000"];
        member.continue_as(&subject(), &without_snapshots).await;
        member.verify().await;
        member.put("of-quorate", "v").await;
        member.server.kill();
        rename_back(&member.server);
        // A snapshot of etcd in the log would also require an import.
        let flags = if events.is_empty() { &without_snapshots[..] } else { &[] };
        member.continue_as(&etcd, flags).await;
        member.verify().await;
        member.put("of-etcd", "v").await;
        for event in events {
            member.perform(*event).await;
        }
        member.server.kill();
        member.continue_as(&subject(), &without_snapshots).await;
        member.verify().await;
        let log = member.server.log();
        assert_eq!(log.contains(IMPORTED), !events.is_empty(), "{events:?}: {log}");
        member.perform(Event::Kill).await;
        member.verify().await;
    }
}

/// Directories of members with a history are imported, exported, changed by etcd, and imported again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_with_a_history_are_imported_and_exported() {
    for etcd in ["3.5.1", "3.6.17", "3.7.5"].into_iter().filter_map(Program::etcd) {
        let mut member = past(&etcd).start_as(&subject()).await;
        member.verify().await;
        member.perform(Event::Recreation).await;
        member.migrate_to(&etcd).await;
        member.verify().await;
        for event in [Event::Removal, Event::ShortenedLog] {
            member.perform(event).await;
        }
        member.migrate_to(&subject()).await;
        member.verify().await;
    }
}
