//! The checks that detect members with corrupt data. In a cluster of three members, one restarts with a modified key.
//! Each check must detect this member, and must not report members with equal data. The same scenarios run with etcd,
//! and the log lines must be equal.

use api::etcdserverpb as pb;
use api::etcdserverpb::kv_client::KvClient;
use api::etcdserverpb::maintenance_client::MaintenanceClient;
use backend::{KeyValue, RevisionKey};
use bolt::{PageBytes, write_image};
use process::{
    Cluster, ConsistencyLoad, Options, Program, Server, TIMEOUT, subject, wait_for_status,
};
use quorate_interop::store::Database;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use vfs::{Fs as _, OsFs};

const KEYS: usize = 10;
/// The key whose value is changed.
const ALTERED_KEY: &[u8] = b"k3";

fn start_cluster(program: &Program, flags: &[&str]) -> Cluster {
    let options = Options::without_sync().with_rare_elections();
    let options = flags.iter().fold(options, |options, flag| options.flag(flag));
    Cluster::start(&[program.clone(), program.clone(), program.clone()], &options)
}

/// Waits until a running server has logged this text, and returns the line.
async fn wait_for_log(server: &mut Server, text: &str) -> String {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let log = server.log();
        if let Some(line) = log.lines().find(|line| line.contains(text)) {
            return line.to_owned();
        }
        assert!(Instant::now() < deadline && server.runs(), "no {text:?}: {log}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// The log lines of the corruption checks: level and message, with the names of their fields.
type LogFields = BTreeMap<(String, String), BTreeSet<String>>;

fn log_fields(server: &Server) -> LogFields {
    let lines = server.log();
    let lines = lines.lines().map(serde_json::from_str::<BTreeMap<String, Value>>);
    let mut log_fields = LogFields::new();
    for line in lines.map(Result::unwrap) {
        let text = |name: &str| line[name].as_str().unwrap().to_owned();
        let sources = ["etcdserver/corrupt.go", "server/corruption"];
        if sources.iter().any(|prefix| text("caller").starts_with(prefix)) {
            // etcd's log contains the stack trace of errors.
            let fields = line.keys().filter(|name| *name != "stacktrace").cloned();
            log_fields.insert((text("level"), text("msg")), fields.collect());
        }
    }
    log_fields
}

/// Runs a scenario with Quorate and etcd. Both programs must log `lines`. All lines that both log must have the same
/// fields, except that Quorate adds the name to the id of a member.
async fn compare_logs(scenario: impl AsyncFn(&Program) -> LogFields, lines: &[(&str, &str)]) {
    let tested = scenario(&subject()).await;
    let Some(etcd) = Program::current_etcd() else { return };
    let reference = scenario(&etcd).await;
    for (level, text) in lines {
        let line = ((*level).to_owned(), (*text).to_owned());
        assert!(
            tested.contains_key(&line) && reference.contains_key(&line),
            "{line:?}: {tested:#?}"
        );
    }
    for (line, fields) in &tested {
        let expected = reference.get(line).unwrap_or(fields);
        let names = Vec::from_iter(
            expected
                .iter()
                .filter_map(|field| Some(format!("{}-name", field.strip_suffix("-id")?))),
        );
        let mut fields = fields.clone();
        fields.retain(|field| expected.contains(field) || !names.contains(field));
        assert_eq!(&fields, expected, "{line:?}");
    }
}

async fn put(server: &Server, key: &str, value: &str) -> i64 {
    let put = pb::PutRequest {
        key: key.to_owned().into(),
        value: value.to_owned().into(),
        ..Default::default()
    };
    let response = KvClient::new(server.channel()).put(put).await.unwrap().into_inner();
    response.header.unwrap().revision
}

async fn compact(server: &Server, revision: i64) {
    let compaction = pb::CompactionRequest { revision, physical: true };
    KvClient::new(server.channel()).compact(compaction).await.unwrap();
}

/// Returns the member id and type of each active alarm.
async fn alarms(server: &Server) -> Vec<(u64, i32)> {
    let response =
        MaintenanceClient::new(server.channel()).alarm(pb::AlarmRequest::default()).await;
    response
        .unwrap()
        .into_inner()
        .alarms
        .iter()
        .map(|alarm| (alarm.member_id, alarm.alarm))
        .collect()
}

/// Puts some keys, stops a follower and modifies its data. Returns the positions of the leader and the follower, and
/// the follower's id.
async fn alter_follower(cluster: &mut Cluster) -> (usize, usize, u64) {
    let leader = cluster.leader().await;
    let follower = (leader + 1) % 3;
    let member = &mut cluster.members[follower];
    for number in 0..KEYS {
        // The response guarantees that this member has applied the put.
        put(member, &format!("k{number}"), "v").await;
    }
    let id = wait_for_status(member).await.header.unwrap().member_id;
    member.terminate();
    member.wait_for_exit();
    alter(&member.data_dir().join("member"));
    (leader, follower, id)
}

/// Changes the value of [`ALTERED_KEY`]. All checksums are valid, as after a bug in a server.
fn alter(member: &Path) {
    let altered = if member.join("store").exists() {
        alter_store(member)
    } else {
        alter_database(&member.join("snap/db"))
    };
    assert_eq!(altered, 1, "the number of changed records");
}

/// Replaces Quorate's store with a modified copy. Returns the number of changed records.
fn alter_store(member: &Path) -> usize {
    let (store, next) = (member.join("store"), member.join("store.altered"));
    let open = |dir| backend::open(Arc::new(OsFs), dir, backend::Options::default()).unwrap();
    let (old, mut new) = (open(&store), open(&next));
    for (bucket, key, value) in old.store.buckets().iter() {
        // The first version did not write this mark. It only matters with authentication.
        if key[..] != *b"quorate_rights_checked" {
            new.store.set(bucket, key, value);
        }
    }
    let mut altered = 0;
    let copied = old.reader.pin().for_each(|key, value| {
        let (revision, tombstone) = RevisionKey::parse(key).unwrap();
        let changed = alter_record(value);
        altered += usize::from(changed.is_some());
        new.store.put(revision, tombstone, changed.as_deref().unwrap_or(value));
        Ok::<_, backend::Error>(())
    });
    copied.unwrap();
    new.store.commit(old.store.consistent_index(), old.store.term());
    new.flusher.step(Duration::ZERO, u64::MAX).unwrap();
    new.flusher.sync().unwrap();
    drop((old, new));
    std::fs::remove_dir_all(&store).unwrap();
    OsFs.rename(&next, &store).unwrap();
    altered
}

/// Replaces etcd's database with a modified copy. Returns the number of changed records.
fn alter_database(path: &Path) -> usize {
    let mut database = Database::read(path).unwrap();
    let mut altered = 0;
    for value in database.0.get_mut(&b"key"[..]).unwrap().values_mut() {
        if let Some(changed) = alter_record(value) {
            (*value, altered) = (changed, altered + 1);
        }
    }
    write_image(&mut database, PageBytes::default(), &mut File::create(path).unwrap()).unwrap();
    altered
}

/// Returns a record with another value if it is one of [`ALTERED_KEY`].
fn alter_record(record: &[u8]) -> Option<Vec<u8>> {
    let record = KeyValue::parse(record).unwrap();
    (record.key == ALTERED_KEY).then(|| KeyValue { value: b"w", ..record }.encode())
}

/// Waits until an alarm is active. Asserts that only the member `id` has one, and that all members reject writes.
async fn expect_corrupt(cluster: &Cluster, leader: usize, id: u64) {
    let (leader, deadline) = (&cluster.members[leader], Instant::now() + TIMEOUT);
    let mut active = alarms(leader).await;
    while active.is_empty() {
        assert!(Instant::now() < deadline, "no alarm: {}", leader.log());
        tokio::time::sleep(Duration::from_millis(20)).await;
        active = alarms(leader).await;
    }
    assert_eq!(active, [(id, pb::AlarmType::Corrupt as i32)], "{}", leader.log());
    for member in &cluster.members {
        let put = pb::PutRequest { key: "k".into(), ..Default::default() };
        let error = KvClient::new(member.channel()).put(put).await;
        let error = error.expect_err("the cluster is corrupt");
        assert_eq!(error.message(), "etcdserver: corrupt cluster");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_initial_check_detects_different_data() {
    let scenario = async |program: &Program| {
        let mut cluster = start_cluster(program, &["--feature-gates=InitialCorruptCheck=true"]);
        let (leader, follower, id) = alter_follower(&mut cluster).await;
        let altered = &mut cluster.members[follower];
        altered.spawn();
        altered.wait_for_exit();
        let error = format!("{id:x} found data inconsistency with peers");
        assert!(altered.log().contains(&error), "{}", altered.log());
        let mut lines = log_fields(altered);
        // A member with the same data as the others starts.
        let equal = &mut cluster.members[3 - leader - follower];
        equal.terminate();
        equal.wait_for_exit();
        equal.spawn();
        wait_for_log(equal, "initial corruption checking passed; no corruption").await;
        lines.append(&mut log_fields(equal));
        lines
    };
    let lines = [
        ("info", "starting initial corruption check"),
        ("warn", "found different hash values from remote peer"),
        ("info", "initial corruption checking passed; no corruption"),
    ];
    compare_logs(scenario, &lines).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_finds_a_member_whose_keys_differ() {
    let scenario = async |program: &Program| {
        let mut cluster = start_cluster(program, &["--corrupt-check-time=500ms"]);
        let (leader, follower, id) = alter_follower(&mut cluster).await;
        cluster.members[follower].restart();
        expect_corrupt(&cluster, leader, id).await;
        wait_for_log(&mut cluster.members[leader], "finished peer corruption check").await;
        log_fields(&cluster.members[leader])
    };
    let lines = [
        ("warn", "same compact revision then hashes must match"),
        ("info", "finished peer corruption check"),
    ];
    compare_logs(scenario, &lines).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_compaction_check_detects_different_data() {
    let scenario = async |program: &Program| {
        let flags = ["--compact-hash-check-time=500ms", "--feature-gates=CompactHashCheck=true"];
        let mut cluster = start_cluster(program, &flags);
        let (leader, follower, id) = alter_follower(&mut cluster).await;
        cluster.members[follower].restart();
        compact(&cluster.members[leader], 8).await;
        expect_corrupt(&cluster, leader, id).await;
        // etcd raises the alarm before it logs this line.
        wait_for_log(&mut cluster.members[leader], "Detected compaction hash mismatch").await;
        log_fields(&cluster.members[leader])
    };
    let lines =
        [("info", "starting compact hash check"), ("error", "Detected compaction hash mismatch")];
    compare_logs(scenario, &lines).await;
}

/// Returns the status and the body of a page on the client port, or `None` if the port is closed.
fn get(member: &Server, path: &str) -> Option<(u16, String)> {
    let request = ureq::get(format!("http://{}{path}", member.client_address())).config();
    let request = request.http_status_as_error(false).timeout_global(Some(TIMEOUT)).build();
    let mut page = request.call().ok()?;
    Some((page.status().as_u16(), page.body_mut().read_to_string().ok()?))
}

async fn wait_for_page(member: &Server, path: &str, text: &str) {
    // A member that has just confirmed its state with another one compares it again only after a minute.
    let deadline = Instant::now() + Duration::from_secs(60) + TIMEOUT;
    while !get(member, path).is_some_and(|(_, page)| page.contains(text)) {
        assert!(Instant::now() < deadline, "no {text:?}: {}", member.log());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Members of Quorate compare their states without any flags. Without a majority, they only report a difference.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_that_differs_repairs_itself_once_a_majority_contradicts_it() {
    if !process::require_quorate() {
        return;
    }
    let mut cluster = start_cluster(&subject(), &[]);
    let (leader, follower, _) = alter_follower(&mut cluster).await;
    let leader_id = wait_for_status(&cluster.members[leader]).await.leader;
    cluster.members[3 - leader - follower].kill();
    cluster.members[follower].restart();
    let altered = &mut cluster.members[follower];
    let report = wait_for_log(altered, "has applied different changes").await;
    assert!(report.contains(&format!(r#""remote-peer-id":"{leader_id:x}""#)), "{report}");
    wait_for_page(altered, "/metrics", "\nquorate_history_differences_total ").await;
    assert!(!altered.log().contains("found damage"), "{}", altered.log());
    cluster.members[3 - leader - follower].restart();
    expect_repair_during_writes(&cluster, follower).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_doctor_reports_a_difference_until_the_member_is_removed() {
    if !process::require_quorate() {
        return;
    }
    let mut cluster = start_cluster(&subject(), &["--strict-reconfig-check=false"]);
    let (leader, follower, id) = alter_follower(&mut cluster).await;
    // With a majority against it, the follower would repair itself.
    cluster.members[3 - leader - follower].kill();
    cluster.members[follower].restart();
    let endpoint = format!("--endpoints={}", cluster.members[leader].client_address());
    let ctl = |line: &str| {
        let mut command = std::process::Command::new(subject().path);
        let output = command.arg0("quoratectl").arg(&endpoint).args(line.split(' ')).output();
        String::from_utf8(output.expect("the command starts").stdout).expect("it prints text")
    };
    wait_for_page(&cluster.members[leader], "/metrics", "\nquorate_differing_members 1").await;
    testkit::until("the doctor reports it", || ctl("doctor").contains("different data"));

    assert!(ctl(&format!("member remove {id:x} --command-timeout=60s")).contains("removed"));
    cluster.members[3 - leader - follower].restart();
    testkit::until("the finding ends", || {
        let report = ctl("doctor");
        report.contains("2 of 2 voting members") && !report.contains("different data")
    });
    wait_for_page(&cluster.members[leader], "/metrics", "\nquorate_history_differences_total ")
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_differs_repairs_itself() {
    if !process::require_quorate() {
        return;
    }
    let mut cluster = start_cluster(&subject(), &[]);
    let (_, altered, _) = alter_follower(&mut cluster).await;
    cluster.members[altered].restart();
    cluster.transfer_leadership(altered).await;
    expect_repair_during_writes(&cluster, altered).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_different_store_of_the_first_version_is_repaired_before_it_is_served() {
    if !process::require_quorate() {
        return;
    }
    let mut cluster = start_cluster(&subject(), &["--bcrypt-cost=4"]);
    let follower = (cluster.leader().await + 1) % 3;
    let member = &mut cluster.members[follower];
    put(member, "k3", "v").await;
    process::users::enable(member).await;
    member.terminate();
    member.wait_for_exit();
    alter(&member.data_dir().join("member"));
    member.spawn();
    wait_for_log(member, "serving client traffic").await;
    let log = member.log();
    let before = log.split("serving client traffic").next().unwrap();
    assert!(
        before.contains("serves no clients until") && before.contains("repaired the damage"),
        "{log}"
    );
}

async fn expect_repair_during_writes(cluster: &Cluster, altered: usize) {
    let (load, clients) = ConsistencyLoad::start(&cluster.channels());
    let member = &cluster.members[altered];
    wait_for_page(member, "/metrics", "quorate_repairs_total{part=\"state\"} 1").await;
    wait_for_page(member, "/health", r#""health":"true""#).await;
    load.wait_for_progress().await;
    load.end(clients).await;
    cluster.equal_hashes().await;
    assert_eq!(alarms(member).await, []);
    for (index, member) in cluster.members.iter().enumerate() {
        assert_eq!(member.log().contains("found damage"), index == altered, "{}", member.log());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_waits_for_a_repair_is_alive_but_not_ready() {
    if !process::require_quorate() {
        return;
    }
    let mut cluster = start_cluster(&subject(), &[]);
    cluster.members.iter_mut().for_each(Server::kill);
    let member = &mut cluster.members[0];
    member.damage_store_and_log();
    member.spawn();
    wait_for_page(member, "/metrics", "\nquorate_repair_waiting 1").await;
    for (path, status, text) in [
        ("/livez", 200, "ok"),
        ("/health?exclude=NOSPACE&serializable=true", 200, r#""health":"true""#),
        ("/health", 503, r#""reason":"DAMAGE:damage in "#),
        ("/readyz", 503, "; repair waits: "),
        ("/version", 503, "; repair waits: "),
    ] {
        let page = get(member, path).unwrap();
        assert!(page.0 == status && page.1.contains(text), "{path}: {page:?}");
    }
    let status = std::process::Command::new(subject().path)
        .arg0("quoratectl")
        .args(["endpoint", "status", "--command-timeout=500ms"])
        .arg(format!("--endpoints={}", member.client_address()))
        .output();
    let errors = String::from_utf8(status.unwrap().stderr).unwrap();
    assert!(errors.contains("; repair waits: "), "{errors}");
}

/// The checks run as often as possible while keys change and are compacted.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn equal_members_cause_no_alarm() {
    const PERIODIC_CHECK: &str = "finished peer corruption check";
    const COMPACTION_CHECK: &str = "successfully checked hash on whole cluster";
    let flags = [
        "--corrupt-check-time=1ms",
        "--compact-hash-check-time=1ms",
        "--feature-gates=CompactHashCheck=true",
    ];
    let cluster = start_cluster(&subject(), &flags);
    let leader = &cluster.members[cluster.leader().await];
    let deadline = Instant::now() + TIMEOUT;
    for step in 0.. {
        let revision = put(leader, &format!("k{}", step % 7), &step.to_string()).await;
        if step % 50 == 49 {
            compact(leader, revision - 10).await;
            assert_eq!(alarms(leader).await, [], "{}", leader.log());
            let count = |text: &str| leader.log().matches(text).count();
            if count(PERIODIC_CHECK) >= 20 && count(COMPACTION_CHECK) >= 3 {
                break;
            }
            assert!(Instant::now() < deadline, "too few checks: {}", leader.log());
        }
    }
}
