//! A raised revision: clients of another past must list again, and all others notice nothing.

use crate::floor::{floor, raised_revision};
use crate::moving::{assert_fails, assert_succeeds, ctl, next_keys, put};
use crate::rejoin::client;
use client::{Client, Config, Error, EtcdError, Get, Put};
use quorate_process::{
    Cluster, Options, Program, Run, Server, TIMEOUT, free_address, subject, users,
};
use std::slice::from_ref;
use testkit::eventually;
use tokio::task::block_in_place;
use tokio::time::timeout;

pub(crate) const BILLION: i64 = 1_000_000_000;

pub(crate) async fn assert_canceled(client: &Client, start: i64, expected: i64) {
    let mut watcher = client.watch("k").prefix().revision(start).await.expect("the watch starts");
    let response = timeout(TIMEOUT, watcher.next()).await.expect("the watcher is not left waiting");
    assert!(
        matches!(response, Err(Error::Compacted(end)) if end == expected),
        "{start}: {response:?}"
    );
}

fn is_compacted<T>(result: &client::Result<T>) -> bool {
    matches!(result, Err(Error::Refused(EtcdError::Compacted)))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_raise_cancels_only_the_clients_of_another_past() {
    let options = Options::without_sync().with_rare_elections();
    let mut cluster = block_in_place(|| Cluster::start(&vec![subject(); 3], &options));
    let follower = (cluster.leader().await + 1) % 3;
    let kv = client(&cluster.members[follower..=follower]);
    let old = put(&kv, "k1").await;
    let mut running = kv.watch("").prefix().await.unwrap();
    let mut waiting = kv.watch("k").prefix().revision(old + 2).await.unwrap();

    assert_succeeds(&cluster.members[follower], "revision raise", "from 2 to 1000000002");
    let new = old + BILLION;
    assert!(matches!(waiting.next().await, Err(Error::Compacted(end)) if end == new));
    assert_eq!(put(&kv, "k2").await, new + 1);
    assert_eq!(next_keys(&mut running).await, ["k2"]);
    cluster.members[follower].kill();
    block_in_place(|| cluster.members[follower].restart());
    for start in [old + 1, new, new + 1] {
        let mut watcher = kv.watch("k").prefix().revision(start).await.unwrap();
        assert_eq!(next_keys(&mut watcher).await, ["k2"], "{start}");
    }
    for start in [old + 2, new - 1] {
        assert_canceled(&kv, start, new).await;
    }
    for revision in [old, new] {
        assert_eq!(kv.get("").prefix().revision(revision).await.unwrap().count, 1);
    }
    let read = || Get::new("k1").revision(old + 1);
    assert!(is_compacted(&kv.get("k1").revision(new - 1).await));
    assert!(is_compacted(&kv.txn().then(read()).await));
    assert!(is_compacted(&kv.txn().then(Put::new("k3", "")).then(read()).await));
    kv.compact(old + 5).await.unwrap();
    assert_canceled(&kv, 1, new).await;
    assert_succeeds(&cluster.members[follower], "history k1", "PUT");
    assert_eq!(cluster.equal_hashes().await, new + 1);

    assert_fails(
        &cluster.members[0],
        "revision raise --by 9007199254740992",
        "choose lower numbers",
    );
    cluster.members[follower].kill();
    let running = &cluster.members[(follower + 1) % 3];
    assert_fails(running, "revision raise", &format!("\"m{follower}\""));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_root_may_raise() {
    let server = block_in_place(|| {
        Server::start(&subject(), Options::without_sync().flag("--bcrypt-cost=4"))
    });
    let root = users::enable(&server).await;
    users::add_user(&server, &root, "ann", "secret").await;
    assert_fails(&server, "--user ann:secret revision raise", "permission denied");
    assert_succeeds(&server, "--user root:secret revision raise --above 500 --by 7", "to 507");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_of_etcd_join_after_a_raise_and_prevent_the_next() {
    for version in ["3.5.1", "3.7.5"] {
        let Some(etcd) = Program::etcd(version) else { return };
        let options = Options::without_sync().flag("--strict-reconfig-check=false");
        let mut cluster = Cluster::start_with_proxies(&[subject()], &options).await;
        let kv = client(&cluster.members);
        put(&kv, "k1").await;
        if etcd.is_older() {
            for target in ["3.6", "3.5"] {
                eventually("the version falls", async || {
                    ctl(&cluster.members[0], &format!("downgrade enable {target}")).0
                })
                .await;
                crate::way_back::wait_for_version(&cluster, target).await;
            }
        }
        assert_succeeds(&cluster.members[0], "revision raise", "to 1000000002");
        let file = cluster.members[0].folder().join("raised.db");
        assert_succeeds(&cluster.members[0], &format!("snapshot save {}", file.display()), "saved");
        cluster.add_learner(&etcd, options.clone()).await;
        let promotion = format!("member promote {:x}", cluster.id(1));
        eventually("the learner is promoted", async || ctl(&cluster.members[0], &promotion).0)
            .await;
        assert_eq!(cluster.equal_hashes().await, BILLION + 2);
        kv.compact(BILLION + 2).await.unwrap();
        assert_eq!(put(&client(&cluster.members[1..]), "k2").await, BILLION + 3);
        assert_eq!(cluster.equal_hashes().await, BILLION + 3);
        assert_fails(&cluster.members[0], "revision raise", "runs etcd or an earlier Quorate");

        let mut restored = Server::prepare(&etcd, Options::without_sync());
        let args = [
            "snapshot".to_owned(),
            "restore".to_owned(),
            file.display().to_string(),
            format!("--data-dir={}", restored.data_dir().display()),
        ];
        let mut tool =
            Run::start_by_name(&etcd.path.with_file_name("etcdutl"), restored.folder(), &args, &[]);
        assert!(tool.wait().success(), "{:?}", tool.output);
        block_in_place(|| restored.restart());
        let all = client(from_ref(&restored)).get("").prefix().await.unwrap();
        assert_eq!((all.count, all.header.unwrap().revision), (1, BILLION + 2));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forced_member_reports_the_writes_in_its_backup() {
    let backup = tempfile::tempdir().unwrap();
    let flags = ["--unsafe-no-fsync", &format!("--backup-to={}", backup.path().display())];
    let mut cluster =
        block_in_place(|| Cluster::start(&vec![subject(); 3], &Options::default().flag(flags[1])));
    let behind = (cluster.leader().await + 1) % 3;
    let common = put(&client(&cluster.members[behind..=behind]), "k-common").await;
    block_in_place(|| cluster.members[behind].stop());
    let other = &cluster.members[(behind + 1) % 3];
    let lost = put(&client(from_ref(other)), "k-lost").await;
    assert_succeeds(other, "rehearse", "equals");
    for index in (0..3).filter(|index| *index != behind) {
        cluster.members[index].kill();
    }
    let member = &mut cluster.members[behind];
    member.set_flags(&[flags[0], flags[1], "--force-new-cluster"]);
    let earliest = floor();
    block_in_place(|| member.restart());

    let kv = client(from_ref(member));
    let raised = raised_revision(member, earliest).await;
    assert_eq!(put(&kv, "k-new").await, raised + 1);
    assert_canceled(&kv, lost + 1, raised).await;
    let mut watcher = kv.watch("k").prefix().revision(common).await.unwrap();
    assert_eq!(next_keys(&mut watcher).await, ["k-common", "k-new"]);
    let rehearsal = assert_succeeds(member, "rehearse", "equals");
    assert!(!rehearsal.contains("--timeline"), "{rehearsal}");
    assert!(member.log().contains("the backup has writes that this cluster has lost"));
    let report = assert_succeeds(member, "doctor", "later writes").replace('\n', " ");
    let command = report.split('`').find_map(|part| part.strip_prefix("quoratectl undo"));
    assert_succeeds(
        member,
        &format!("undo{}", command.expect("the report has a command")),
        "k-lost",
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_only_member_without_its_log_raises_and_keeps_its_history() {
    let options = Options::without_sync()
        .flag("--auto-compaction-mode=revision")
        .flag("--auto-compaction-retention=5");
    let mut server = block_in_place(|| Server::start(&subject(), options));
    let kv = client(from_ref(&server));
    let old = put(&kv, "k1").await;
    block_in_place(|| server.stop());
    std::fs::remove_dir_all(server.data_dir().join("member/wal")).unwrap();
    let earliest = floor();
    block_in_place(|| server.restart());
    let raised = raised_revision(&server, earliest).await;
    assert_eq!(put(&kv, "k2").await, raised + 1);
    assert_eq!(kv.get("k1").revision(old).await.unwrap().count, 1);
    assert_canceled(&kv, old + 2, raised).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_proxy_lets_a_member_check_the_start_of_each_watcher() {
    let server = block_in_place(|| Server::start(&subject(), Options::without_sync()));
    let address = free_address();
    let args =
        format!("grpc-proxy start --endpoints={} --listen-addr={address}", server.client_address());
    let args = Vec::from_iter(args.split(' ').map(str::to_owned));
    let _proxy = Run::start(&subject(), server.folder(), &args, &[]);
    let kv = Config::new([format!("http://{address}")]).connect().unwrap();
    let old = eventually("the proxy serves", async || kv.put("k1", "").await)
        .await
        .header
        .unwrap()
        .revision;
    let mut shared = kv.watch("k").prefix().await.unwrap();
    let mut waiting = kv.watch("k").prefix().revision(old + 50).await.unwrap();
    assert_succeeds(&server, "revision raise", "Raised");
    put(&kv, "k2").await;
    assert_eq!(next_keys(&mut shared).await, ["k2"]);
    assert!(matches!(waiting.next().await, Err(Error::Compacted(_))));
    assert_canceled(&kv, old + 50, old + BILLION).await;
    for start in [old + 1, old + BILLION] {
        let mut watcher = kv.watch("k").prefix().revision(start).await.unwrap();
        assert_eq!(next_keys(&mut watcher).await, ["k2"], "{start}");
    }
}
