//! `quoratectl doctor` finds troubles of three members under load, and its remedies work.

mod remedies;

use crate::rejoin::client;
use client::Compare;
use quorate_process::{Cluster, MemberFault, Options, Program, Server, TIMEOUT, subject, users};
use serde_json::Value;
use std::os::unix::fs::FileExt as _;
use std::process::Command;
use std::time::{Duration, Instant, SystemTime};
use tempfile::TempDir;
use testkit::certificates::{Authority, params};
use tokio::task::{JoinSet, block_in_place};
use tokio::time::sleep;

struct Patient {
    cluster: Cluster,
    folder: TempDir,
    load: JoinSet<()>,
    /// The other tests make the machine slow, and restarts cause elections.
    thresholds: String,
}

impl Patient {
    async fn start(programs: &[Program], options: Options) -> Self {
        let folder = tempfile::tempdir().expect("the directory can be created");
        std::os::unix::fs::symlink(subject().path, folder.path().join("quoratectl"))
            .expect("the link can be created");
        let cluster = Cluster::start_with_proxies(programs, &options).await;
        let mut patient =
            Self { cluster, folder, load: JoinSet::new(), thresholds: "elections=99".into() };
        patient.add_writer(Duration::from_millis(20), 100);
        patient
    }

    async fn of_quorate(options: Options) -> Self {
        Self::start(&vec![subject(); 3], Options { with_failpoints: true, ..options }).await
    }

    fn add_writer(&mut self, pause: Duration, bytes: usize) {
        let client = client(&self.cluster.members);
        self.load.spawn(async move {
            loop {
                drop(tokio::join!(client.put("load", vec![0; bytes]), sleep(pause)));
            }
        });
    }

    fn shell(&self, script: &str) -> (bool, String) {
        let mut shell = Command::new("sh");
        shell
            .args(["-c", script])
            .current_dir(&self.folder)
            .env("PATH", format!("{}:/usr/bin:/bin", self.folder.path().display()));
        let ended = block_in_place(|| shell.output()).expect("the shell starts");
        (
            ended.status.success(),
            String::from_utf8_lossy(&[ended.stdout, ended.stderr].concat()).into_owned(),
        )
    }

    fn doctor(&self, flags: &str) -> (bool, String) {
        self.shell(&format!(
            "quoratectl doctor --endpoints {} --threshold {} {flags}",
            self.cluster.members[0].client_address(),
            self.thresholds
        ))
    }

    /// Waits until this check has the first problem. An empty name stands for no problem.
    fn expect(&self, check: &str, text: &str) -> Value {
        let started = Instant::now();
        loop {
            let (run_started, (is_well, output)) = (Instant::now(), self.doctor("-w json"));
            let first =
                serde_json::from_str::<Value>(&output).expect(&output)["findings"][0].clone();
            assert_eq!(is_well, first["severity"] != "problem");
            if is_well && check.is_empty() {
                return first;
            } else if !is_well && first["check"] == check && first.to_string().contains(text) {
                testkit::figures::note(
                    &format!("doctor-{check}"),
                    format!(
                        "found after {:.1?}, in a run of {:.1?}",
                        started.elapsed(),
                        run_started.elapsed()
                    ),
                );
                return first;
            }
            assert!(started.elapsed() < TIMEOUT, "expected {check:?}: {output}");
        }
    }

    /// Waits until the doctor prints a text, and returns its success and its output.
    fn expect_text(&self, flags: &str, text: &str) -> (bool, String) {
        let started = Instant::now();
        loop {
            let (has_succeeded, output) = self.doctor(flags);
            if output.contains(text) {
                return (has_succeeded, output);
            }
            assert!(started.elapsed() < TIMEOUT, "expected {text:?}: {output}");
        }
    }

    fn apply_remedy(&self, check: &str, text: &str) {
        let (has_worked, output) =
            self.shell(self.expect(check, text)["command"].as_str().expect("there is a command"));
        assert!(has_worked, "{output}");
    }

    fn restart(&mut self, index: usize, change: impl FnOnce(&mut Server)) {
        let member = &mut self.cluster.members[index];
        member.terminate();
        block_in_place(|| member.wait_for_exit());
        change(member);
        block_in_place(|| member.restart());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_reason_for_a_new_leader_is_named() {
    let patient = Patient::of_quorate(Options::default().with_rare_elections()).await;
    let leader = &patient.cluster.members[patient.cluster.leader().await];
    if !leader.require_failpoints() {
        return;
    }
    leader.set_failpoint("diskSync", "sleep(6000)").unwrap();
    patient.expect_text("", "its disk did not respond");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_disk_a_slow_link_and_a_wrong_clock() {
    let mut patient = Patient::of_quorate(Options::default().with_rare_elections()).await;
    patient.cluster.transfer_leadership(1).await;
    patient.cluster.set_fault(1, Some(MemberFault::Delayed(Duration::from_millis(150))));
    patient.apply_remedy("slow-link", "between m1");
    patient.cluster.clear_faults();
    assert_ne!(patient.cluster.leader().await, 1);

    let member = &patient.cluster.members[2];
    if !member.require_failpoints() {
        return;
    }
    for (point, terms, check) in
        [("diskSync", "sleep(120)", "slow-disk"), ("wallClock", "return(\"-5000\")", "clock")]
    {
        member.set_failpoint(point, terms).unwrap();
        patient.expect(check, "of m2");
        member.clear_failpoint(point).unwrap();
        patient.expect("", "");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_frozen_member_a_lost_quorum_and_differing_quotas() {
    let mut patient = Patient::of_quorate(Options::without_sync()).await;
    patient.cluster.members[2].pause();
    patient.expect("member-down", "m2");
    let (can_stop, reason) = patient.doctor("--before-stop m1");
    assert!(!can_stop && reason.contains("m2"), "{reason}");
    assert!((0..10).any(|_| patient.doctor("--before-stop m2").0));

    patient.cluster.members[1].kill();
    patient.expect("quorum", "m1");
    assert!(
        patient.doctor("--user root:unchecked").1.contains("no quorum"),
        "a login needs the quorum"
    );
    assert!(patient.cluster.members[0].log().contains(r#"-name":"m1""#));

    patient.cluster.members[2].resume();
    patient.cluster.members[1].add_flag("--quota-backend-bytes=1GB");
    block_in_place(|| patient.cluster.members[1].restart());
    patient.expect("settings", "m1 has 1000000000");
    patient.restart(1, |member| member.add_flag("--quota-backend-bytes=2GiB"));
    patient.expect("", "");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_nearly_full_store_no_compaction_and_a_noisy_client() {
    let mut patient =
        Patient::of_quorate(Options::without_sync().flag("--quota-backend-bytes=40MB")).await;
    let client = client(&patient.cluster.members);
    while client.status().await.unwrap().db_size < 38_300_000 {
        drop(client.put("large", vec![0; 200_000]).await);
    }
    patient.apply_remedy("quota", "running out");
    patient.expect("", "");

    patient.thresholds += ",old-revisions=100,compaction-seconds=6";
    patient.apply_remedy("compaction", "old revisions");
    patient.load.abort_all();
    patient.expect("", "");

    patient.thresholds = "elections=99,client-load=200".into();
    (0..50).for_each(|_| patient.add_writer(Duration::from_millis(50), 1));
    patient.apply_remedy("noisy-client", "127.0.0.1");
    patient.expect("", "");

    client.put("__quorate/limits/address/127.0.0.1", "request-rate=0").await.unwrap();
    patient.apply_remedy("limit", "rejects all requests");
    patient.load.abort_all();
    patient.expect("", "");
    client.put("quiet", "").await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stalled_backup_an_expiring_certificate_and_a_damaged_record() {
    let folder = tempfile::tempdir().unwrap();
    let location = folder.path().join("backup");
    std::fs::write(&location, "").unwrap();
    let mut patient = Patient::of_quorate(
        Options::without_sync()
            .flag(&format!("--backup-to={}", location.display()))
            .flag("--wait-for-restore=false"),
    )
    .await;
    patient.thresholds += ",backup-seconds=4";
    patient.expect("backup", "directory");
    std::fs::remove_file(&location).unwrap();
    patient.expect("", "");

    let issue = |days: u64| {
        let mut params = params("m2", &["127.0.0.1"]);
        params.not_after = (SystemTime::now() + Duration::from_secs(days * 86_400)).into();
        Authority::new("ca")
            .sign_with(params, &rcgen::PKCS_ECDSA_P256_SHA256)
            .write(folder.path(), "m2")
    };
    let ((cert, key), address) = (issue(7), quorate_process::free_address());
    let flags = [
        format!("--cert-file={}", cert.display()),
        format!("--key-file={}", key.display()),
        format!("--listen-metrics-urls=https://{address}"),
    ];
    patient.restart(2, |member| flags.iter().for_each(|flag| member.add_flag(flag)));
    patient.expect("certificate", "m2 expires in 7 days");
    for plain in ["curl -s", "quoratectl get k --command-timeout=2s --endpoints"] {
        let (_, output) = patient.shell(&format!("{plain} http://{address}"));
        assert!(output.contains("try https"), "{output}");
    }
    issue(90);
    patient.expect("", "");

    let own = client(&patient.cluster.members[1..2]);
    own.put("key", "the marked value").await.unwrap();
    patient.restart(1, |member| member.add_flag("--repair=off"));
    for file in std::fs::read_dir(patient.cluster.members[1].data_dir().join("member/store"))
        .unwrap()
        .flatten()
    {
        if let Some(offset) =
            std::fs::read(file.path()).unwrap().windows(6).position(|bytes| bytes == b"marked")
        {
            std::fs::File::options()
                .write(true)
                .open(file.path())
                .unwrap()
                .write_all_at(b"x", offset as u64)
                .unwrap();
        }
    }
    patient.load.spawn(async move { drop(own.get("key").await) });
    patient.expect("damage", "without --repair=off");
    patient.restart(1, |member| member.add_flag("--repair=all"));
    patient.expect("", "");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_of_etcd_are_judged_by_their_metrics() {
    let Some(etcd) = Program::current_etcd() else { return };
    let mut patient =
        Patient::start(&[etcd.clone(), etcd, subject()], Options::without_sync()).await;
    patient.expect("", "");
    patient.expect_text("", "partly examined");
    patient.expect_text("--before-stop m2", "can be stopped");
    patient.restart(1, |member| member.add_flag("--quota-backend-bytes=1000000000"));
    patient.expect("settings", "m1 has 1000000000");
    assert!(patient.doctor("").1.contains("different releases"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bundle_has_no_secrets() {
    let flags = [
        "--warning-apply-duration=1ns",
        "--warning-unary-request-duration=1ns",
        "--initial-cluster-token=MARKED",
        "--bcrypt-cost=4",
        "--enable-pprof",
    ];
    let mut patient = Patient::of_quorate(
        flags
            .into_iter()
            .fold(Options::without_sync().env("AWS_SECRET_ACCESS_KEY", "MARKED"), Options::flag),
    )
    .await;
    patient.load.abort_all();
    let (member, client) = (&patient.cluster.members[0], client(&patient.cluster.members));
    client.put("__quorate/limits/prefix//NAMED/full/", "keys=0").await.unwrap();
    let put = client::Put::new("/NAMED/key", "MARKED");
    client.txn().when(Compare::value("/NAMED/key").equal("MARKED")).or_else(put).await.unwrap();
    client.get("/NAMED/").prefix().await.unwrap();
    client.user_add("ann", "MARKED").await.unwrap();
    let bundle = |flags: &str| {
        assert!(patient.doctor(&format!("--bundle b.tgz {flags}")).1.contains("Bundle saved"));
        let (_, content) = patient.shell("tar -tf b.tgz; tar -xOf b.tgz; rm b.tgz");
        for expected in [
            "findings.json",
            "processor.pprof",
            "--bcrypt-cost=4",
            "took too long",
            "etcd_server_has_leader",
        ] {
            assert!(content.contains(expected), "{expected}");
        }
        content
    };
    for flags in ["--bundle=c.tgz >&2; cat c.tgz", "--bundle -"] {
        assert!(
            patient.doctor(&format!("{flags} | tar -tz")).1.contains("findings.txt"),
            "{flags}"
        );
    }
    let plain = bundle("");
    assert!(!plain.contains("MARKED") && !plain.contains("NAMED"));

    let token = users::enable(member).await;
    users::log_in(member, "ann", "MARKED-WRONG").await.unwrap_err();
    patient.doctor("--auth-jwt-token MARKED.1");
    assert!(patient.doctor("--user ann:MARKED").1.contains("need the user root"));
    let named = bundle(&format!("--include-key-names --user root:{}", users::ROOT_PASSWORD));
    assert!(named.contains("NAMED"));
    for secret in ["MARKED", "$2", "root:", token.split('.').next().unwrap()] {
        assert_eq!(
            named.lines().find(|line| line.is_ascii() && line.len() > 20 && line.contains(secret)),
            None
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_endpoint_shows_an_idle_member_whose_disk_hangs() {
    let hidden = format!("--advertise-client-urls=http://{}", quorate_process::free_address());
    let mut patient =
        Patient::of_quorate(Options::default().with_rare_elections().flag(&hidden)).await;
    patient.load.abort_all();
    patient.thresholds += ",sync-seconds=9";
    patient.cluster.transfer_leadership(0).await;
    patient.expect_text("", "The cluster is well");
    assert!(patient.expect_text("--before-stop m1", "can be stopped").0);

    let member = &patient.cluster.members[2];
    if !member.require_failpoints() {
        return;
    }
    member.set_failpoint("diskSync", "sleep(600000)").unwrap();
    let (can_stop, reason) = patient.doctor("--before-stop m1");
    assert!(!can_stop && reason.contains("m2 is not ready"), "{reason}");
    assert!(!patient.expect_text("", "tolerated: 0").0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_audit_log_and_a_lost_quorum_with_a_password() {
    let mut patient = Patient::of_quorate(Options::without_sync().flag("--bcrypt-cost=4")).await;
    patient.restart(1, |member| {
        member.add_flag("--audit-log=/dev/full");
        member.add_flag("--audit-log-on-error=reject");
    });
    patient.expect("audit-log", "m1 rejects all writes");

    users::enable(&patient.cluster.members[0]).await;
    patient.cluster.members[1..].iter_mut().for_each(Server::kill);
    let flags =
        format!("--user root:{} --bundle=b.tgz; tar -xOf b.tgz; rm b.tgz", users::ROOT_PASSWORD);
    let (_, output) = patient.expect_text(&flags, "no connection to the members");
    let ids = [1, 2].map(|index| format!("{:x}", patient.cluster.id(index)));
    let evidence = output.lines().find(|line| line.contains("Evidence")).unwrap();
    assert!(
        ids.iter().all(|id| evidence.contains(id)) && output.contains("etcd_server_has_leader 0"),
        "{output}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_remedies_for_a_full_store_of_etcd_end_the_alarm() {
    let Some(etcd) = Program::current_etcd() else { return };
    let mut patient =
        Patient::start(&[etcd], Options::without_sync().flag("--quota-backend-bytes=8000000"))
            .await;
    patient.load.abort_all();
    let client = client(&patient.cluster.members);
    while client.put("large", vec![0; 100_000]).await.is_ok() {}
    for command in ["compaction --physical", "defrag", "alarm disarm"] {
        patient.apply_remedy("quota", command);
    }
    patient.expect("", "");
    client.put("quiet", "").await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_member_gets_facts_at_the_peer_port() {
    let patient = Patient::of_quorate(Options::without_sync()).await;
    let sender = [&[9][..], &patient.cluster.id(1).to_le_bytes()].concat();
    std::fs::write(patient.folder.path().join("request"), sender).unwrap();
    for name in ["facts", "held-rules"] {
        let url =
            format!("http://{}/quorate/relay/{name}", patient.cluster.members[0].peer_address());
        let (_, output) = patient.shell(&format!("curl -s --data-binary @request {url}"));
        assert!(output.contains("has not confirmed"), "{output}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_ambiguous_question_permits_no_stop() {
    let patient = Patient::of_quorate(Options::without_sync()).await;
    let other = block_in_place(|| Server::start(&subject(), Options::without_sync()));
    for (flags, error) in [
        (format!("--endpoints {}", other.client_address()), "different clusters"),
        ("--before-stop m2".into(), "one of these names"),
    ] {
        assert!(!patient.expect_text(&format!("--before-stop m1 {flags}"), error).0);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_is_cut_off_is_one_problem() {
    let mut patient = Patient::of_quorate(Options::without_sync()).await;
    patient.thresholds += ",round-trip-seconds=9";
    patient.cluster.transfer_leadership(0).await;
    patient.restart(2, |_| {});
    let first_term = quorate_process::wait_for_status(&patient.cluster.members[2]).await.raft_term;
    patient.cluster.set_fault(2, Some(MemberFault::Blocked));
    let (is_well, output) =
        patient.expect_text("", "1 problem. 2 of 3 voting members run and are connected");
    assert!(!is_well && output.matches("PROBLEM").count() == 1, "{output}");
    assert!(
        output.contains("PROBLEM  m2 runs, but is cut off") && output.contains("- m2 runs, but"),
        "{output}"
    );
    patient.expect_text("-w json", r#""check":"peer-connection""#);

    patient.cluster.clear_faults();
    patient.expect("", "");

    // A return to the same leader is no election.
    let term =
        async || quorate_process::wait_for_status(&patient.cluster.members[2]).await.raft_term;
    let (request, own) =
        (api::quoratepb::FactsRequest::default(), client(&patient.cluster.members[2..]));
    let facts: api::quoratepb::FactsResponse =
        own.call("/quoratepb.Doctor/Facts", &request).await.unwrap();
    assert!(facts.elections <= (term().await - first_term) as f64, "{}", facts.elections);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_twin_at_the_advertised_url_is_not_examined() {
    let patient = Patient::start(&[subject()], Options::without_sync()).await;
    let (local, local_url) = (&patient.cluster.members[0], patient.cluster.members[0].peer_url());
    let options = Options { name: local.name().into(), ..Options::without_sync() }
        .flag(&format!("--advertise-client-urls=http://{}", local.client_address()))
        .flag("--audit-log=/dev/full")
        .flag("--audit-log-on-error=reject");
    let mut twin = Server::prepare(&subject(), options);
    twin.set_advertised_peer_url(local_url);
    block_in_place(|| twin.restart());
    drop(client(std::slice::from_ref(&twin)).put("key", "").await);

    // The advertised URL sorts before this one.
    let doctor =
        format!("quoratectl doctor --endpoints localhost:{}", twin.client_address().port());
    testkit::until("the doctor examines the twin", || {
        patient.shell(&doctor).1.contains("rejects all writes")
    });
    let metrics = crate::http::client::get(local.client_address(), "/metrics");
    let is_examined = |line: &str| line.contains("quoratepb.Doctor") && !line.ends_with(" 0");
    assert_eq!(metrics.lines().find(|line| is_examined(line)), None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_generated_peer_certificate_needs_no_operator() {
    let options =
        Options { peer_scheme: "https", ..Options::without_sync() }.flag("--peer-auto-tls");
    let mut member = Server::prepare(&subject(), options);
    let (folder, mut params) =
        (member.data_dir().join("fixtures/peer"), params("etcd", &["127.0.0.1"]));
    params.not_after = (SystemTime::now() + Duration::from_hours(24)).into();
    std::fs::create_dir_all(&folder).unwrap();
    let (cert, key) = Authority::new("ca")
        .sign_with(params, &rcgen::PKCS_ECDSA_P256_SHA256)
        .write(&folder, "old");
    std::fs::copy(cert, folder.join("cert.pem")).unwrap();
    std::fs::copy(key, folder.join("key.pem")).unwrap();
    block_in_place(|| member.restart());

    let request = api::quoratepb::FactsRequest::default();
    let client = client(std::slice::from_ref(&member));
    let facts: api::quoratepb::FactsResponse =
        client.call("/quoratepb.Doctor/Facts", &request).await.unwrap();
    assert_eq!(facts.certificates, []);
    let metrics = crate::http::client::get(member.client_address(), "/metrics");
    assert!(metrics.contains(r#"timestamp_seconds{holder="member"} +Inf"#), "{metrics}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_user_a_member_that_is_cut_off_is_no_lost_quorum() {
    // A member that does not know of the authentication responds to everyone, and is then the only one that does.
    for knows_of_authentication in [false, true] {
        let options = Options::without_sync().flag("--bcrypt-cost=4");
        let mut patient = Patient::of_quorate(options).await;
        patient.cluster.transfer_leadership(0).await;
        let members = patient.cluster.members.iter();
        let addresses = Vec::from_iter(members.map(|member| member.client_address().to_string()));
        if !knows_of_authentication {
            patient.cluster.set_fault(2, Some(MemberFault::Blocked));
        }
        // The member that enables it has applied the change when it responds.
        let init = format!(
            "quoratectl auth init --user root:pw --command-timeout=60s --endpoints {}",
            addresses[if knows_of_authentication { 2 } else { 0 }]
        );
        assert!(patient.shell(&init).0);
        let cut = patient.cluster.members[2].client_address();
        let metrics = || crate::http::client::get(cut, "/metrics");
        patient.cluster.set_fault(2, Some(MemberFault::Blocked));
        block_in_place(|| {
            testkit::until("m2 has no leader", || metrics().contains("\netcd_server_has_leader 0"))
        });
        for endpoints in [addresses.join(","), addresses[1..].join(",")] {
            let (_, output) =
                patient.shell(&format!("quoratectl doctor --endpoints {endpoints} 2>&1"));
            assert!(!output.contains("no quorum") && output.contains("--user"), "{output}");
        }
    }
}
