//! Runs a storeless Quorate member ([`StorelessMember`]) in a cluster with two etcd members. The member joins with a
//! snapshot and is promoted, its acknowledgements and votes count, it loses its streams and restarts. Then an etcd
//! member runs on its data directory, the Quorate member returns, and is removed.

use quorate_interop::{
    Cluster, Fault, Member, Proxy, RequestKind, Rule, StorelessMember, digest_of, read_log,
    versions,
};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::time::{Duration, Instant};
use testkit::until;

/// Returns the key of a put. The value contains the same number.
fn key(n: u64) -> Vec<u8> {
    format!("key/{n:06}").into_bytes()
}

fn value(n: u64) -> Vec<u8> {
    format!("value of put {n}").into_bytes()
}

/// The state of the test: two etcd members, and the proxy of the Quorate member.
struct Fixture {
    version: &'static str,
    cluster: Cluster,
    proxy: Proxy,
    /// The id of the Quorate member.
    id: u64,
    /// The number of keys written so far.
    puts: u64,
}

const WRITERS: u64 = 16;

impl Fixture {
    /// Starts a cluster with more log entries than a leader keeps for lagging members, and adds a Quorate member as a
    /// learner.
    fn start(version: &'static str) -> Fixture {
        // A leader of etcd 3.5 always keeps 5,000 entries.
        let (flags, puts): (&[&str], _) = match version {
            "3.5.1" => (&["--snapshot-count=50"], 5_400),
            _ => (&["--snapshot-count=50", "--snapshot-catchup-entries=50"], 600),
        };
        // A busy machine must not cause an election.
        let flags = [flags, &["--election-timeout=3000"]].concat();
        let cluster = Cluster::start(version, 2, &flags);
        let proxy = cluster.new_proxy();
        let mut fixture = Fixture { version, cluster, proxy, id: 0, puts: 0 };
        fixture.put_many(puts);
        let url = fixture.proxy.url();
        // Members reject this until they have been connected for five seconds.
        fixture.id = until("the learner is added", || {
            fixture.cluster.gateway(fixture.cluster.leader()).add_learner(&url).ok()
        });
        fixture
    }

    fn put_many(&mut self, count: u64) {
        let (from, to) = (self.puts, self.puts + count);
        let gateway = self.cluster.gateway(self.cluster.leader());
        std::thread::scope(|scope| {
            for writer in 0..WRITERS.min(count) {
                scope.spawn(move || {
                    for n in (from..to).filter(|n| n % WRITERS.min(count) == writer) {
                        gateway.put(&key(n), &value(n)).unwrap();
                    }
                });
            }
        });
        self.puts = to;
    }

    /// Puts `count` keys and reads the last one, which requires a quorum.
    fn check_writes(&mut self, count: u64) {
        self.put_many(count);
        let n = self.puts - 1;
        let gateway = self.cluster.gateway(self.cluster.leader());
        assert_eq!(gateway.get(&key(n)).unwrap(), Some(value(n)), "a linearizable read");
    }

    /// Waits until the Quorate member has applied all entries of the leader.
    fn wait_until_applied(&self, member: &StorelessMember) {
        let index = self.cluster.status(self.cluster.leader()).raft_index;
        until("the Quorate member has applied all entries", || {
            assert!(member.runs(), "the Quorate member has failed: {:?}", member.status());
            (member.status().applied >= index).then_some(())
        });
    }

    fn start_member(&self) -> StorelessMember {
        self.cluster.start_storeless_member(&self.proxy)
    }

    /// Returns the number of requests of this kind with this response status between the Quorate member and an etcd
    /// member, in both directions.
    fn between(&self, i: usize, kind: RequestKind, status: u16) -> (u64, u64) {
        let sent = self.cluster.proxy(i).requests(Some(self.id), kind, status);
        (sent, self.proxy.requests(Some(self.cluster.id(i)), kind, status))
    }
}

#[test]
fn a_storeless_member_joins_votes_and_leaves() {
    for version in versions() {
        run(version);
    }
}

fn run(version: &'static str) {
    let started = Instant::now();
    let log_step =
        |step: &str| println!("{version} {:>5.1} s: {step}", started.elapsed().as_secs_f64());
    let mut fixture = Fixture::start(version);
    log_step("a learner is added");
    let member = join_with_snapshot(&mut fixture);
    log_step("joined");
    compare_invalid_requests(&fixture, &member);
    log_step("invalid requests compared");
    promote(&mut fixture, &member);
    log_step("promoted");
    write_while_the_follower_is_frozen(&mut fixture, &member);
    log_step("acknowledged");
    write_without_streams(&mut fixture, &member);
    log_step("pipelined");
    elect_with_its_vote(&mut fixture, &member);
    log_step("voted");
    let member = restart_on_its_data(&mut fixture, member);
    log_step("restarted");
    let member = replace_with_etcd_and_back(&mut fixture, member);
    log_step("replaced and back");
    let sent = |i| fixture.between(i, RequestKind::Snapshot, 204).1;
    let snapshots = sent(0) + sent(1);
    let (compared, gone_responses) = remove(&mut fixture, member);
    log_step("removed");
    restart_etcd_members(&mut fixture);
    log_step("restarted cleanly");
    testkit::figures::note(
        &format!("interop-live-{version}"),
        format!(
            "{} puts, {snapshots} snapshots sent to the Quorate member; {compared} entries of its log \
             equal to the leader's; {gone_responses} responses with status 410",
            fixture.puts
        ),
    );
}

fn join_with_snapshot(fixture: &mut Fixture) -> StorelessMember {
    let member = fixture.start_member();
    assert_eq!(member.id(), fixture.id);
    let leader = fixture.cluster.leader();
    let (_, snapshots) = until("the leader sends a snapshot", || {
        let counts = fixture.between(leader, RequestKind::Snapshot, 204);
        (counts.1 > 0).then_some(counts)
    });
    fixture.check_writes(50);
    fixture.wait_until_applied(&member);
    let status = member.status();
    assert!(status.snapshots >= 1 && snapshots >= 1, "{status:?}");
    assert!(status.learners.contains(&fixture.id), "{status:?}");
    // etcd's tool reads the received database and checks all pages.
    let db = fixture.cluster.folder("ours").join("member/snap/db");
    let etcdutl = fixture.cluster.members()[leader].program().path.with_file_name("etcdutl");
    let output = Command::new(etcdutl).args(["snapshot", "status", "-w", "json"]).arg(&db).output();
    let output = output.unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let both = [RequestKind::AppendStream, RequestKind::MessageStream];
    for kind in both {
        until("both members have opened a stream of this kind", || {
            let (sent, received) = fixture.between(leader, kind, 200);
            (sent > 0 && received > 0).then_some(())
        });
    }
    until("an etcd member sends a health check", || {
        (fixture.proxy.requests(None, RequestKind::Probing, 200) > 0).then_some(())
    });
    member
}

fn promote(fixture: &mut Fixture, member: &StorelessMember) {
    until("the learner is promoted", || {
        fixture.cluster.gateway(fixture.cluster.leader()).promote(fixture.id).ok()
    });
    until("the Quorate member has applied its promotion", || {
        (member.status().voters.contains(&fixture.id)).then_some(())
    });
    fixture.check_writes(20);
}

/// A quorum needs two of three voters. One is frozen, so the acknowledgements of the Quorate member are necessary.
fn write_while_the_follower_is_frozen(fixture: &mut Fixture, member: &StorelessMember) {
    let leader = fixture.cluster.leader();
    fixture.cluster.pause(1 - leader);
    fixture.check_writes(100);
    fixture.wait_until_applied(member);
    assert_eq!(
        fixture.cluster.status(leader).leader,
        fixture.cluster.id(leader),
        "the leader has changed"
    );
    fixture.cluster.resume(1 - leader);
}

/// Without streams, members send messages in separate POST requests (pipeline).
fn write_without_streams(fixture: &mut Fixture, member: &StorelessMember) {
    let leader = fixture.cluster.leader();
    let cut = |kind| Rule { from: None, request: Some(kind), fault: Fault::Cut };
    let rules = [cut(RequestKind::AppendStream), cut(RequestKind::MessageStream)];
    let before = fixture.between(leader, RequestKind::Pipeline, 204);
    for proxy in [&fixture.proxy, fixture.cluster.proxy(0), fixture.cluster.proxy(1)] {
        proxy.set_rules(&rules);
    }
    fixture.cluster.pause(1 - leader);
    fixture.check_writes(20);
    fixture.wait_until_applied(member);
    fixture.cluster.resume(1 - leader);
    let after = fixture.between(leader, RequestKind::Pipeline, 204);
    assert!(
        after.0 > before.0 && after.1 > before.1,
        "no POST requests in one direction: {before:?} {after:?}"
    );
    for proxy in [&fixture.proxy, fixture.cluster.proxy(0), fixture.cluster.proxy(1)] {
        proxy.clear_faults();
    }
    until("the streams are open again", || {
        member.transport().streams_attached(fixture.cluster.id(leader)).then_some(())
    });
    fixture.check_writes(20);
}

/// After the leader is killed, the other etcd member needs the vote of the Quorate member.
fn elect_with_its_vote(fixture: &mut Fixture, member: &StorelessMember) {
    let leader = fixture.cluster.leader();
    let term = member.status().term;
    // The other member can only win if it has all entries that the Quorate member has.
    until("the other etcd member has caught up", || {
        let index = fixture.cluster.status(leader).raft_index;
        (fixture.cluster.status(1 - leader).raft_index >= index).then_some(())
    });
    fixture.cluster.member(leader).kill();
    assert_eq!(fixture.cluster.leader(), 1 - leader);
    fixture.check_writes(20);
    fixture.wait_until_applied(member);
    assert!(member.status().term > term, "there was no election");
    fixture.cluster.member(leader).spawn();
    fixture.cluster.member(leader).wait_ready();
    fixture.check_writes(20);
}

fn restart_on_its_data(fixture: &mut Fixture, member: StorelessMember) -> StorelessMember {
    fixture.wait_until_applied(&member);
    let before = member.status();
    member.stop().unwrap();
    fixture.check_writes(30);
    let member = fixture.start_member();
    fixture.wait_until_applied(&member);
    let after = member.status();
    assert!(after.applied > before.applied);
    assert!(
        after.snapshots > 0 || after.snapshot == before.snapshot,
        "the member has lost its data"
    );
    member
}

/// Runs an etcd member on the data directory of the Quorate member, and then the Quorate member again.
fn replace_with_etcd_and_back(fixture: &mut Fixture, member: StorelessMember) -> StorelessMember {
    fixture.wait_until_applied(&member);
    member.stop().unwrap();
    let mut server = fixture.cluster.similar_server("ours");
    server.set_advertised_peer_url(fixture.proxy.url());
    fixture.proxy.set_target(&server.peer_address().to_string());
    let replacement = Member::start(server, &fixture.cluster.folder("ours"));
    assert_eq!(replacement.gateway().status().unwrap().id, fixture.id);
    fixture.check_writes(60);
    assert_eq!(replacement.gateway().key_count().unwrap(), fixture.puts, "keys are missing");
    replacement.stop();
    let member = fixture.start_member();
    fixture.check_writes(20);
    fixture.wait_until_applied(&member);
    member
}

/// Removes the Quorate member, which receives the status 410 on its streams. Its log must equal the leader's up to the
/// removal. Returns the number of compared entries, and of responses with status 410.
fn remove(fixture: &mut Fixture, member: StorelessMember) -> (u64, u64) {
    fixture.wait_until_applied(&member);
    let leader = fixture.cluster.leader();
    until("the Quorate member is removed", || {
        fixture.cluster.gateway(leader).remove(fixture.id).ok()
    });
    until("the Quorate member knows that it was removed", || member.status().removed.then_some(()));
    let gone_responses = [RequestKind::AppendStream, RequestKind::MessageStream]
        .map(|kind| fixture.between(0, kind, 410).0 + fixture.between(1, kind, 410).0);
    assert!(gone_responses.iter().sum::<u64>() > 0, "no stream was rejected with status 410");
    let status = member.status();
    member.stop().unwrap();
    fixture.check_writes(20);

    let (tested, reference) = (
        read_log(&fixture.cluster.folder("ours")),
        read_log(&fixture.cluster.members()[leader].data_dir()),
    );
    let compared = tested.assert_agrees(&reference);
    assert!(compared > 0);
    assert_eq!(reference.start, 0, "the leader's log does not start at its first entry");
    let applied: Vec<_> =
        reference.entries.range(status.snapshot + 1..=status.applied).map(|(_, e)| e).collect();
    assert_eq!(applied.len() as u64, status.entries);
    assert_eq!(
        digest_of(applied.iter().copied()),
        status.digest,
        "the member has applied other data"
    );
    (compared, gone_responses.iter().sum())
}

fn restart_etcd_members(fixture: &mut Fixture) {
    fixture.cluster.assert_no_panic();
    for i in 0..2 {
        fixture.cluster.member(i).stop();
    }
    for i in 0..2 {
        fixture.cluster.member(i).spawn();
    }
    for i in 0..2 {
        fixture.cluster.member(i).wait_ready();
        assert_eq!(fixture.cluster.gateway(i).key_count().unwrap(), fixture.puts);
    }
    fixture.check_writes(5);
    for i in 0..2 {
        fixture.cluster.member(i).stop();
    }
    let logs = [0, 1].map(|i| read_log(&fixture.cluster.members()[i].data_dir()));
    assert!(logs[0].assert_agrees(&logs[1]) > fixture.puts, "{}", fixture.version);
}

/// An invalid request and its expected response: method and path (`FROM` is the sender's id), headers, status and body.
type RejectedRequest = (&'static str, &'static [(&'static str, &'static str)], u16, &'static str);

const VERSIONED: &[(&str, &str)] = &[("X-Server-Version", "3.5.0")];

const REJECTED_REQUESTS: [RejectedRequest; 10] = [
    ("GET /raft/stream/message/FROM", &[], 412, "incompatible version\n"),
    (
        "GET /raft/stream/msgapp/FROM",
        &[("X-Server-Version", "3.5.0"), ("X-Etcd-Cluster-ID", "123")],
        412,
        "cluster ID mismatch\n",
    ),
    (
        "GET /raft/stream/msgapp/FROM",
        &[("X-Server-Version", "3.5.0"), ("X-Raft-To", "123")],
        412,
        "to field mismatch\n",
    ),
    ("GET /raft/stream/message/FROM", VERSIONED, 412, "to field mismatch\n"),
    ("GET /raft/stream/message/123", VERSIONED, 404, "error sender not found\n"),
    ("GET /raft/stream/message/xyz", VERSIONED, 404, "invalid from\n"),
    ("GET /raft/stream/other/FROM", VERSIONED, 404, "invalid path\n"),
    ("POST /raft/stream/message/FROM", VERSIONED, 405, "Method Not Allowed\n"),
    (
        "POST /raft",
        &[("X-Server-Version", "3.5.0"), ("X-Etcd-Cluster-ID", "123")],
        412,
        "cluster ID mismatch\n",
    ),
    (
        "POST /raft/snapshot",
        &[("X-Server-Version", "3.5.0"), ("X-Etcd-Cluster-ID", "123")],
        412,
        "cluster ID mismatch\n",
    ),
];

/// Sends the same invalid requests to an etcd member and to the Quorate member, and compares the responses. Also checks
/// that the Quorate member handles the status 412 of an etcd member.
fn compare_invalid_requests(fixture: &Fixture, member: &StorelessMember) {
    let etcd = (fixture.cluster.members()[0].peer_address().to_string(), fixture.id);
    let quorate = (member.address().to_string(), fixture.cluster.id(0));
    for (request, headers, status, text) in REJECTED_REQUESTS {
        for (address, from) in [&etcd, &quorate] {
            let line = request.replace("FROM", &format!("{from:x}"));
            let response = send_request(address, &line, headers, member.cluster_id());
            assert_eq!(response, (status, text.to_owned()), "{line} {headers:?} to {address}");
        }
    }
    for (address, _) in [&etcd, &quorate] {
        let (status, text) = send_request(address, "GET /raft/probing", &[], 0);
        assert!(status == 200 && text.starts_with(r#"{"OK":true,"Now":""#), "{status} {text}");
    }
    // Connect to an etcd member under another id.
    let wrong = 0x123;
    let url = peer::PeerUrl::parse(&fixture.cluster.members()[0].peer_url()).unwrap();
    member.transport().add_peer(wrong, vec![url]);
    until("the etcd member rejects the stream", || {
        (fixture.between(0, RequestKind::MessageStream, 412).0 > 0).then_some(())
    });
    member.transport().remove_peer(wrong);
}

/// Sends a request with an empty body. Returns status and body of the response.
fn send_request(
    address: &str,
    line: &str,
    headers: &[(&str, &str)],
    cluster: u64,
) -> (u16, String) {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
    let mut request = format!("{line} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n");
    request.push_str("Content-Length: 0\r\n");
    if !headers.iter().any(|(name, _)| *name == "X-Etcd-Cluster-ID") {
        request.push_str(&format!("X-Etcd-Cluster-ID: {cluster:x}\r\n"));
    }
    for (name, value) in headers {
        request.push_str(&format!("{name}: {value}\r\n"));
    }
    request.push_str("\r\n");
    stream.write_all(request.as_bytes()).unwrap();
    // Do not read until the connection closes, because etcd may keep it open for seconds.
    let mut response = String::new();
    let mut reader = BufReader::new(stream);
    while !response.ends_with("\r\n\r\n") {
        assert!(reader.read_line(&mut response).unwrap() > 0, "incomplete head: {response}");
    }
    let status = response.split(' ').nth(1).unwrap().parse().unwrap();
    let lower = response.to_ascii_lowercase();
    let length = lower.lines().find_map(|line| line.strip_prefix("content-length: ")).unwrap();
    let mut body = vec![0; length.parse().unwrap()];
    reader.read_exact(&mut body).unwrap();
    (status, String::from_utf8(body).unwrap())
}
