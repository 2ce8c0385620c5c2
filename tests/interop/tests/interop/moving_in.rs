//! The checks around a migration that `pasts` does not reach.

use api::etcdserverpb as pb;
use api::etcdserverpb::cluster_client::ClusterClient;
use backend::Bucket;
use process::{Cluster, Options, Program, Server, subject};
use serde_json::Value;
use std::collections::BTreeMap;
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::sync::Arc;
use testkit::{Rng, until};

const CONSENT: &str = "--v2-deprecation=write-only-drop-data";

fn run(command: &mut Command) -> (bool, String) {
    let output = command.output().unwrap();
    (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

fn check(member: &Server, flags: &[&str]) -> (bool, String) {
    run(Command::new(subject().path).arg("check").args(member.command().get_args()).args(flags))
}

/// Returns the names, sizes and times of a member's files.
fn files(member: &Server) -> String {
    run(Command::new("ls").args(["-lR", "--full-time"]).arg(member.data_dir())).1
}

fn v2(member: &Server, method: &str, path: &str) -> Value {
    let agent = ureq::Agent::config_builder().http_status_as_error(false).build().new_agent();
    let url = format!("http://{}/v2/keys{path}", member.client_address());
    let request = ureq::http::Request::builder().method(method).uri(url);
    agent.run(request.body(()).unwrap()).unwrap().body_mut().read_json().unwrap()
}

fn leaves(node: &Value) -> BTreeMap<String, Value> {
    let own = node.get("value").map(|value| (node["key"].as_str().unwrap().into(), value.clone()));
    node["nodes"].as_array().into_iter().flatten().flat_map(leaves).chain(own).collect()
}

fn write_randomly(member: &Server, rng: &mut Rng) {
    let path =
        rng.pick(&["/a", "/b", "/c", "/d"]).to_owned() + rng.pick(&["", "/a", "/b", "/a/a", "/a0"]);
    let modified = v2(member, "GET", &path)["node"]["modifiedIndex"].as_u64().unwrap_or(1);
    let index = format!("prevIndex={}", modified + u64::from(rng.one_in(3)));
    let condition =
        rng.pick(&["", "", "", "prevExist=true", "prevExist=false", "prevValue=x", &index]);
    let content = rng.pick(&[
        "value=x",
        "value=y",
        "value=%C3%A4",
        "dir=true",
        "refresh=true&ttl=9000",
        "recursive=true",
    ]);
    let method = rng.pick(&["PUT", "PUT", "PUT", "POST", "DELETE"]);
    v2(member, method, &format!("{path}?{content}&{condition}"));
}

#[test]
fn the_saved_v2_keys_are_those_that_etcd_serves_after_random_requests() {
    for seed in 0..testkit::scale::size(2, 8, 200) {
        let rng = &mut Rng::new(seed);
        let Some(etcd) = Program::etcd(["3.4.23", "3.5.1"][usize::from(seed % 2 == 1)]) else {
            return;
        };
        let snapshots = rng.pick(&["--snapshot-count=90", "--snapshot-count=9000"]);
        let mut member =
            Server::start(&etcd, Options::without_sync().flag("--enable-v2").flag(snapshots));
        (0..120).for_each(|_| write_randomly(&member, rng));
        member.kill();
        member.restart();
        (0..40).for_each(|_| write_randomly(&member, rng));
        let expected = leaves(&v2(&member, "GET", "/?recursive=true")["node"]);
        member.stop();

        let before = files(&member);
        member.set_program(&subject());
        for (has_succeeded, text) in [check(&member, &[]), run(&mut member.command())] {
            assert!(!has_succeeded && text.contains(CONSENT), "seed {seed}: {text}");
        }
        assert_eq!(files(&member), before);
        member.add_flag(CONSENT);
        member.restart();
        let saved = std::fs::read(member.data_dir().join("member/v2-keys.json")).unwrap();
        let saved: BTreeMap<String, Value> = serde_json::from_slice(&saved).unwrap();
        assert_eq!(saved, expected, "seed {seed}");
    }
}

#[test]
fn the_check_names_each_obstacle_while_etcd_runs() {
    let Some(etcd) = Program::etcd("3.5.1") else { return };
    let mut member = Server::start(&etcd, Options::without_sync());
    let (has_passed, text) = check(&member, &[]);
    assert!(
        has_passed && text.contains("no quorum while") && text.contains("not checked"),
        "{text}"
    );
    let missing = member.folder().join("missing").display().to_string();
    for (flags, expected) in [
        (format!("--data-dir={missing}"), "would create an empty cluster"),
        (format!("--wal-dir={missing}"), "start without --wal-dir"),
        (format!("--data-dir={missing} --initial-cluster-state=existing"), "no other member"),
        (
            format!(
                "--listen-metrics-urls=https://127.0.0.1:1 --cert-file={missing} --key-file={missing}"
            ),
            &missing,
        ),
        ("--heartbeat-interval=40000".to_owned(), "election-timeout"),
        ("--dta-dir=x".to_owned(), "data-dir"),
    ] {
        let (has_passed, text) = check(&member, &Vec::from_iter(flags.split(' ')));
        let is_named = |line: &str| line.starts_with("OBSTACLE") && line.contains(expected);
        assert!(!has_passed && text.lines().any(is_named), "{flags}: {text}");
    }
    assert!(!std::fs::exists(&missing).unwrap());
    member.stop();
    std::fs::remove_dir_all(member.data_dir().join("member/wal")).unwrap();
    let (has_passed, text) = check(&member, &[]);
    assert!(!has_passed && text.contains("--wal-dir"), "{text}");
}

fn enable_authentication(member: &Server) {
    for (path, body) in [
        ("user/add", r#"{"name":"root","password":"secret"}"#),
        ("role/add", r#"{"name":"root"}"#),
        ("user/grant", r#"{"user":"root","role":"root"}"#),
        ("enable", "{}"),
    ] {
        ureq::post(format!("http://{}/v3/auth/{path}", member.client_address()))
            .send(body)
            .unwrap();
    }
}

/// Returns a word from each warning about clients. The check must pass.
fn changes(member: &Server, flags: &[&str]) -> Vec<&'static str> {
    changes_in(check(member, flags))
}

fn changes_in((has_passed, text): (bool, String)) -> Vec<&'static str> {
    assert!(has_passed && text.ends_with("This member can move to Quorate.\n"), "{text}");
    let warnings = text.lines().filter(|line| line.starts_with("warning      clients"));
    let words = [
        "Patroni",
        "/v2/members",
        "keys_only",
        "grpc_code",
        "/health",
        "the log",
        "enable-grpc-gateway",
    ];
    warnings.map(|line| words.into_iter().find(|word| line.contains(word)).unwrap()).collect()
}

/// Starts an etcd, and waits until its database has the cluster's version.
fn start_for_check(version: &str) -> Option<Server> {
    let member =
        Server::start(&Program::etcd(version)?, Options::without_sync().flag("--bcrypt-cost=4"));
    until("the version is saved", || check(&member, &[]).1.contains("the cluster has version"));
    Some(member)
}

#[test]
fn the_check_warns_of_the_changes_for_the_release_the_users_and_the_flags() {
    for (version, without_users, names_patroni) in [
        ("3.4.23", &["keys_only", "grpc_code", "/health"][..], true),
        ("3.5.1", &["keys_only", "grpc_code"], true),
        ("3.6.17", &["keys_only"], false),
    ] {
        let Some(mut member) = start_for_check(version) else { continue };
        assert_eq!(changes(&member, &[]), without_users, "{version}");
        enable_authentication(&member);
        assert_eq!(changes(&member, &[]).contains(&"Patroni"), names_patroni, "{version}");
        // The files do not show the patch release.
        member.stop();
        assert!(changes(&member, &[]).contains(&"Patroni"), "{version}");
    }
    let Some(member) = start_for_check("3.4.23") else { return };
    let flags = ["--logger=zap", "--enable-grpc-gateway=false", "--enable-v2"];
    assert_eq!(changes(&member, &flags), ["/v2/members", "keys_only", "/health"]);
    let file = member.folder().join("etcd.yaml");
    let settings = format!("name: {}\ndata-dir: {}\n", member.name(), member.data_dir().display());
    std::fs::write(&file, settings).unwrap();
    let output = run(Command::new(subject().path).args(["check", "--config-file"]).arg(&file));
    assert_eq!(
        changes_in(output),
        ["keys_only", "grpc_code", "/health", "the log", "enable-grpc-gateway"]
    );
}

#[test]
fn the_check_finds_users_that_are_only_in_the_log() {
    let Some(mut member) = start_for_check("3.5.1") else { return };
    member.stop();
    let path = member.data_dir().join("member/snap/db");
    let earlier = std::fs::read(&path).unwrap();
    member.restart();
    enable_authentication(&member);
    member.stop();
    std::fs::write(&path, earlier).unwrap();
    assert!(changes(&member, &[]).contains(&"Patroni"));
}

/// Marks a voter as a learner in the store of a stopped member, as a snapshot of etcd 3.5.1 did in earlier releases.
fn mislead(member: &Server, voter: u64) {
    let path = member.data_dir().join("member/store");
    let backend::Opened { mut store, mut flusher, .. } =
        backend::open(Arc::new(vfs::OsFs), &path, <_>::default()).unwrap();
    let mut entry = member::Cluster::load(store.buckets()).unwrap().member(voter).unwrap().clone();
    entry.is_learner = true;
    store.set(Bucket::Members, format!("{voter:x}").as_bytes(), entry.to_json().as_bytes());
    store.commit(store.consistent_index(), store.term());
    flusher.step(<_>::default(), u64::MAX).unwrap();
    flusher.sync().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_doctor_finds_misled_members_and_its_command_corrects_them() {
    let mut cluster = Cluster::start(&[subject(), subject(), subject()], &Options::without_sync());
    let voter = process::wait_for_status(&cluster.members[2]).await.header.unwrap().member_id;
    let endpoint = format!("--endpoints={}", cluster.members[0].client_address());
    let ctl = |line: &str| {
        run(Command::new(subject().path).arg0("quoratectl").arg(&endpoint).args(line.split(' ')))
    };
    let before_stop = format!("doctor --before-stop {}", cluster.members[1].name());
    let remedy = format!("member promote {voter:x}");
    for (misled, finding) in [(1..2, "disagree about"), (0..3, "has no vote")] {
        let members = &mut cluster.members[misled];
        members.iter_mut().for_each(Server::stop);
        members.iter().for_each(|member| mislead(member, voter));
        members.iter_mut().for_each(Server::spawn);
        until("the doctor names the remedy", || {
            let (_, text) = ctl("doctor");
            text.contains(finding) && text.contains(&remedy)
        });
        assert!(!ctl(&before_stop).0);
        until("the promotion corrects all lists", || {
            ctl(&remedy);
            ctl(&before_stop).0
        });
        for channel in cluster.channels() {
            let request = pb::MemberListRequest { linearizable: true };
            let list = ClusterClient::new(channel).member_list(request).await.unwrap().into_inner();
            assert!(list.members.iter().all(|member| !member.is_learner), "{list:?}");
        }
        assert!(!ctl("doctor").1.contains(finding));
    }
}
