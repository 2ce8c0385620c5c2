//! The peer protocol between a Quorate member and two etcd members. The member joins with a snapshot and is promoted,
//! its acknowledgements and votes count, it loses its streams and restarts. Then an etcd member runs on its data, the
//! Quorate member returns, and is removed.

use api::etcdserverpb::cluster_client::ClusterClient;
use api::etcdserverpb::kv_client::KvClient;
use api::etcdserverpb::{MemberRemoveRequest, PutRequest, RangeRequest};
use futures_util::{StreamExt as _, stream};
use process::proxy::{Fault, RequestKind, Rule};
use process::{
    Cluster, MemberFault, Options, Program, Server, equal_hashes, subject, wait_for_status,
};
use quorate_interop::{read_log, versions};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Duration;
use testkit::{eventually, until};
use tonic::transport::Channel;

/// The positions of the members.
const LEADER: usize = 0;
const FOLLOWER: usize = 1;
const QUORATE: usize = 2;

const STREAMS: [RequestKind; 2] = [RequestKind::AppendStream, RequestKind::MessageStream];
const WRITERS: usize = 16;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_joins_votes_and_leaves() {
    for version in versions() {
        println!("etcd {version}");
        let mut fixture = Fixture::start(version).await;
        fixture.join_with_snapshot().await;
        compare_invalid_requests(&fixture.cluster).await;
        fixture.cluster.promote(QUORATE).await;
        fixture.connect_to_the_wrong_member().await;
        fixture.write_while_the_follower_is_frozen(100).await;
        fixture.write_without_streams().await;
        fixture.elect_with_its_vote().await;
        fixture.replace_with_etcd_and_back().await;
        fixture.remove().await;
        fixture.restart_etcd_members().await;
    }
}

fn cut(kind: RequestKind) -> Rule {
    Rule { from: None, request: Some(kind), fault: Fault::Cut }
}

struct Fixture {
    cluster: Cluster,
    /// The number of keys written so far.
    puts: u64,
}

impl Fixture {
    /// Starts the etcd members, with more log entries than a leader keeps for lagging members.
    async fn start(version: &str) -> Self {
        let options = Options::default().with_rare_elections().flag("--snapshot-count=50");
        let (options, puts) = match version {
            // A leader of etcd 3.5 always keeps 5,000 entries.
            "3.5.1" => (options, 5_400),
            _ => (options.flag("--snapshot-catchup-entries=50"), 600),
        };
        let programs = vec![Program::etcd(version).unwrap(); 2];
        let cluster = Cluster::start_with_proxies(&programs, &options).await;
        cluster.transfer_leadership(LEADER).await;
        let mut fixture = Self { cluster, puts: 0 };
        fixture.check_writes(puts, &[LEADER]).await;
        fixture
    }

    fn channel(&self, index: usize) -> Channel {
        self.cluster.members[index].endpoint().timeout(REQUEST_TIMEOUT).connect_lazy()
    }

    /// Puts keys at the first of these members, and reads there, which requires a quorum. All of them must then have
    /// the same keys.
    async fn check_writes(&mut self, count: u64, members: &[usize]) {
        let channels = Vec::from_iter(members.iter().map(|index| self.channel(*index)));
        let mut client = KvClient::new(channels[0].clone());
        let put = async |n: u64| {
            let key = format!("key/{n:06}").into();
            let put = PutRequest { key, value: n.to_string().into(), ..<_>::default() };
            client.clone().put(put).await.unwrap();
        };
        stream::iter(self.puts..self.puts + count).for_each_concurrent(WRITERS, put).await;
        self.puts += count;
        let all = RangeRequest { key: "key/".into(), range_end: "key0".into(), ..<_>::default() };
        let pairs = client.range(all).await.unwrap().into_inner().kvs;
        let expected = (0..self.puts).map(|n| n.to_string());
        assert!(pairs.into_iter().map(|pair| pair.value).eq(expected), "a put is lost");
        equal_hashes(&channels).await;
    }

    fn requests(&self, from: usize, to: usize, kind: RequestKind, status: u16) -> u64 {
        self.cluster.proxy(to).requests(Some(self.cluster.id(from)), kind, status)
    }

    /// Returns the numbers of requests between the leader and the Quorate member, for each kind and direction.
    fn exchanged(&self, kinds: &[RequestKind], status: u16) -> Vec<u64> {
        let directions = [(LEADER, QUORATE), (QUORATE, LEADER)];
        let count = |kind| directions.map(|(from, to)| self.requests(from, to, kind, status));
        kinds.iter().copied().flat_map(count).collect()
    }

    fn wait_for_more(&self, kinds: &[RequestKind], status: u16, before: &[u64]) {
        until(&format!("both members have responded to {kinds:?} with {status}"), || {
            self.exchanged(kinds, status).iter().zip(before).all(|(now, before)| now > before)
        });
    }

    fn set_rules(&self, rules: &[Rule]) {
        (0..=QUORATE).for_each(|index| self.cluster.proxy(index).set_rules(rules));
    }

    /// Asserts that a member's log equals the leader's. Returns the number of compared entries.
    fn compare_log(&self, index: usize) -> u64 {
        let reference = read_log(&self.cluster.members[LEADER].data_dir());
        assert_eq!(reference.start, 0, "the leader's log does not start at its first entry");
        read_log(&self.cluster.members[index].data_dir()).assert_agrees(&reference)
    }

    async fn join_with_snapshot(&mut self) {
        self.cluster.add_learner(&subject(), Options::default().with_rare_elections()).await;
        let status = wait_for_status(&self.cluster.members[QUORATE]).await;
        assert!(status.is_learner);
        assert_eq!(status.header.unwrap().member_id, self.cluster.id(QUORATE));
        until("the leader has sent a snapshot", || {
            self.requests(LEADER, QUORATE, RequestKind::Snapshot, 204) > 0
        });
        self.wait_for_more(&STREAMS, 200, &[0; 4]);
        until("an etcd member sends a health check", || {
            self.cluster.proxy(QUORATE).requests(None, RequestKind::Probing, 200) > 0
        });
        self.check_writes(50, &[LEADER]).await;
    }

    /// The Quorate member reaches the leader at the follower's URL, and continues after the status 412.
    async fn connect_to_the_wrong_member(&mut self) {
        let proxy = self.cluster.proxy(FOLLOWER);
        let redirect =
            |to: usize| proxy.set_target(&self.cluster.members[to].peer_address().to_string());
        let rejected = || self.requests(QUORATE, FOLLOWER, RequestKind::MessageStream, 412);
        let before = rejected();
        proxy.set_fault(Fault::Cut);
        redirect(LEADER);
        proxy.set_rules(&[cut(RequestKind::Pipeline), cut(RequestKind::Snapshot)]);
        until("the leader rejects the stream", || rejected() > before);
        redirect(FOLLOWER);
        proxy.close_connections();
        self.check_writes(20, &[LEADER, FOLLOWER, QUORATE]).await;
    }

    /// A quorum needs two of three voters. One is frozen, so the acknowledgements of the Quorate member are necessary.
    async fn write_while_the_follower_is_frozen(&mut self, puts: u64) {
        self.cluster.members[FOLLOWER].pause();
        self.check_writes(puts, &[LEADER, QUORATE]).await;
        assert_eq!(self.cluster.wait_for_leader_among(&[LEADER, QUORATE]).await, LEADER);
        self.cluster.members[FOLLOWER].resume();
    }

    /// Without streams, members send messages in separate POST requests (pipeline).
    async fn write_without_streams(&mut self) {
        let posts = self.exchanged(&[RequestKind::Pipeline], 204);
        self.set_rules(&STREAMS.map(cut));
        self.write_while_the_follower_is_frozen(20).await;
        self.wait_for_more(&[RequestKind::Pipeline], 204, &posts);
        let streams = self.exchanged(&STREAMS, 200);
        self.cluster.clear_faults();
        self.wait_for_more(&STREAMS, 200, &streams);
        self.check_writes(20, &[LEADER, FOLLOWER, QUORATE]).await;
    }

    /// The Quorate member restarts after the leader is killed. It lacks entries, so it can only vote for the follower.
    async fn elect_with_its_vote(&mut self) {
        let before = wait_for_status(&self.cluster.members[QUORATE]).await;
        self.cluster.members[QUORATE].stop();
        assert!(self.compare_log(QUORATE) > 0);
        self.check_writes(30, &[LEADER, FOLLOWER]).await;
        self.cluster.members[LEADER].kill();
        self.cluster.members[QUORATE].restart();
        assert_eq!(self.cluster.wait_for_leader_among(&[FOLLOWER, QUORATE]).await, FOLLOWER);
        self.check_writes(5, &[FOLLOWER, QUORATE]).await;
        let after = wait_for_status(&self.cluster.members[QUORATE]).await;
        assert!(after.raft_term > before.raft_term, "there was no election");
        self.cluster.members[LEADER].restart();
        self.cluster.transfer_leadership(LEADER).await;
    }

    async fn replace_with_etcd_and_back(&mut self) {
        for program in [self.cluster.members[LEADER].program().clone(), subject()] {
            self.cluster.members[QUORATE].migrate_to(&program);
            let status = wait_for_status(&self.cluster.members[QUORATE]).await;
            assert_eq!(status.header.unwrap().member_id, self.cluster.id(QUORATE));
            self.check_writes(60, &[LEADER, FOLLOWER, QUORATE]).await;
        }
    }

    /// Removes the Quorate member while it is disconnected, so that it learns this only from the status 410.
    async fn remove(&mut self) {
        self.cluster.set_fault(QUORATE, Some(MemberFault::Disconnected));
        let mut client = ClusterClient::new(self.channel(LEADER));
        let request = MemberRemoveRequest { id: self.cluster.id(QUORATE) };
        eventually("the member is removed", async || client.member_remove(request).await).await;
        self.check_writes(20, &[LEADER, FOLLOWER]).await;
        assert!(self.cluster.members[QUORATE].runs());
        self.set_rules(&[cut(RequestKind::Pipeline)]);
        self.cluster.members[QUORATE].wait_for_exit();
        self.cluster.members[QUORATE].assert_no_panic();
        let log = self.cluster.members[QUORATE].log();
        assert!(log.contains("removed from"), "{log}");
        let gone = |to| STREAMS.map(|kind| self.requests(QUORATE, to, kind, 410));
        assert_ne!([LEADER, FOLLOWER].map(gone), [[0; 2]; 2], "no stream has the status 410");
        assert!(self.compare_log(QUORATE) > 0);
        self.cluster.clear_faults();
    }

    async fn restart_etcd_members(&mut self) {
        let members = &mut self.cluster.members[..QUORATE];
        members.iter_mut().for_each(Server::stop);
        members.iter_mut().for_each(Server::spawn);
        members.iter().for_each(Server::wait_ready);
        self.check_writes(5, &[LEADER, FOLLOWER]).await;
        self.cluster.members[..QUORATE].iter_mut().for_each(Server::stop);
        assert!(self.compare_log(FOLLOWER) > self.puts);
    }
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

/// Sends the same invalid requests to an etcd member and to the Quorate member, and compares the responses.
async fn compare_invalid_requests(cluster: &Cluster) {
    let cluster_id = wait_for_status(&cluster.members[LEADER]).await.header.unwrap().cluster_id;
    let etcd = (cluster.members[LEADER].peer_address().to_string(), cluster.id(QUORATE));
    let quorate = (cluster.members[QUORATE].peer_address().to_string(), cluster.id(LEADER));
    for (request, headers, status, text) in REJECTED_REQUESTS {
        for (address, from) in [&etcd, &quorate] {
            let line = request.replace("FROM", &format!("{from:x}"));
            let response = send_request(address, &line, headers, cluster_id);
            assert_eq!(response, (status, text.to_owned()), "{line} {headers:?} to {address}");
        }
    }
    for (address, _) in [&etcd, &quorate] {
        let (status, text) = send_request(address, "GET /raft/probing", &[], 0);
        assert!(status == 200 && text.starts_with(r#"{"OK":true,"Now":""#), "{status} {text}");
    }
}

/// Sends a request with an empty body. Returns status and body of the response.
fn send_request(
    address: &str,
    line: &str,
    headers: &[(&str, &str)],
    cluster: u64,
) -> (u16, String) {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(REQUEST_TIMEOUT)).unwrap();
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
