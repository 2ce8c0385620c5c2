//! Members that join and leave.

use crate::restarts::describe;
use crate::{Expected, Member};
use api::etcdserverpb as pb;
use api::etcdserverpb::cluster_client::ClusterClient;
use api::etcdserverpb::kv_client::KvClient;
use process::{Cluster, Options, Program, Server, TIMEOUT};
use std::io::{self, Write as _};
use std::net::TcpStream;
use std::time::{Duration, Instant};
use testkit::ports::free_address;
use tokio::time::sleep;
use tonic::transport::Channel;
use tonic::{Request, Status};

impl Member {
    fn cluster(&self) -> ClusterClient<Channel> {
        ClusterClient::new(self.channel.clone())
    }

    /// Returns the request for a membership change, once the member is ready for it.
    ///
    /// etcd 3.5.1 responds to a change before raft knows that it is applied. Until then, raft ignores the next change,
    /// which never gets a response (etcd#14040). A linearizable read ends only after raft knows.
    pub(crate) async fn change_request<T>(&self, change: T) -> Request<T> {
        if !self.server.program().is_quorate() {
            let read = self.request(pb::RangeRequest { key: "a".into(), ..Default::default() });
            KvClient::new(self.channel.clone()).range(read).await.expect("the member serves reads");
        }
        self.request(change)
    }

    /// Adds a learner that never starts, changes its URL in some cases, and removes it.
    pub(crate) async fn remove_learner(&mut self) {
        let id = self.add_learner(format!("http://{}", free_address())).await;
        if self.random.one_in(2) {
            let peer_urls = vec![format!("http://{}", free_address())];
            let update = self.change_request(pb::MemberUpdateRequest { id, peer_urls }).await;
            self.cluster().member_update(update).await.expect("the member exists");
        }
        let remove = self.change_request(pb::MemberRemoveRequest { id }).await;
        self.cluster().member_remove(remove).await.expect("the member exists");
    }

    fn versions(&self) -> io::Result<String> {
        let mut stream = TcpStream::connect(self.server.client_address())?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream
            .write_all(b"GET /version HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")?;
        io::read_to_string(stream)
    }

    async fn add_learner(&self, peer_url: String) -> u64 {
        let learner = pb::MemberAddRequest { peer_urls: vec![peer_url], is_learner: true };
        let added = self.cluster().member_add(self.change_request(learner).await).await;
        added
            .expect("a learner can be added")
            .into_inner()
            .member
            .expect("the response has the member")
            .id
    }

    /// Starts another member of the cluster, and promotes it once it has the data. Returns its server and id.
    ///
    /// # Panics
    /// If the new member does not catch up.
    pub async fn add_member(&mut self, program: &Program) -> (Server, u64) {
        let existing_members = self.expected.members.values();
        let existing_cluster: Vec<String> = existing_members
            .map(|member| format!("{}={}", member.name, member.peer_urls[0]))
            .collect();
        self.expected.joined_members += 1;
        let name = format!("m{}", self.expected.joined_members);
        let options =
            Options { existing_cluster: existing_cluster.join(","), name, ..self.options(program) };
        let mut server = Server::prepare(program, options);
        // A member of etcd exits if it joins before the cluster has a version.
        testkit::until("the cluster has a version", || {
            self.versions().is_ok_and(|text| !text.contains("not_decided"))
        });
        let id = self.add_learner(server.peer_url()).await;
        server.spawn();
        let promote = async || {
            let request = self.with_timeout(pb::MemberPromoteRequest { id });
            self.cluster().member_promote(request).await.map(drop)
        };
        repeat(promote, api::Error::MemberNotLearner).await;
        // A member of etcd serves clients once the cluster knows its name. The message with the name may be lost while
        // the member receives the data, and would be repeated only after five seconds. A restart repeats it at once.
        server.kill();
        server.spawn();
        // If etcd 3.5.1 was killed before it had installed a received snapshot, its next start installs it and panics.
        if !server.becomes_ready() && server.log().contains("panic: assertion failed: tx closed") {
            server.wait_for_exit();
            server.spawn();
        }
        server.wait_ready();
        self.expected.members.insert(id, describe(&server, id, false));
        (server, id)
    }

    /// Adds another member, and removes the old one.
    pub(crate) async fn replace(&mut self) {
        let program = self.server.program().clone();
        let (server, id) = self.add_member(&program).await;
        let move_leader = async || {
            let request = self.with_timeout(pb::MoveLeaderRequest { target_id: id });
            self.maintenance().move_leader(request).await.map(drop)
        };
        repeat(move_leader, api::Error::NotLeader).await;
        let old = std::mem::replace(&mut self.server, server);
        let old_id = std::mem::replace(&mut self.expected.id, id);
        self.connect().await;
        self.remove_member(old_id).await;
        drop(old);
        // Only later writes record that the removal is committed. Without them, a member of etcd that is killed waits
        // for the vote of the removed one.
        for _ in 0..3 {
            self.put_random().await;
        }
    }

    /// Removes another member, which may no longer run.
    ///
    /// # Panics
    /// If the cluster rejects the removal.
    pub async fn remove_member(&mut self, id: u64) {
        let remove = async || {
            let request = self.with_timeout(pb::MemberRemoveRequest { id });
            self.cluster().member_remove(request).await.map(drop)
        };
        repeat(remove, api::Error::MemberNotFound).await;
        self.expected.members.remove(&id);
    }

    /// Returns a request with a short time limit: the response is lost if the leader changes.
    fn with_timeout<T>(&self, message: T) -> Request<T> {
        let mut request = self.request(message);
        request.set_timeout(Duration::from_secs(1));
        request
    }

    /// Adds members until the cluster has `size`. Returns the cluster and its expected content.
    ///
    /// # Panics
    /// If a member does not catch up.
    pub async fn grow(mut self, size: usize) -> (Cluster, Expected) {
        let program = self.server.program().clone();
        let mut others = Vec::new();
        for _ in 1..size {
            others.push(self.add_member(&program).await.0);
        }
        others.insert(0, self.server);
        (Cluster::with_members(others), self.expected)
    }
}

/// Repeats a request until it succeeds or returns the error `done`, which means that an earlier attempt without a
/// response has succeeded.
async fn repeat(request: impl AsyncFn() -> Result<(), Status>, done: api::Error) {
    let deadline = Instant::now() + TIMEOUT;
    while let Err(error) = request().await
        && error.message() != done.text()
    {
        assert!(Instant::now() < deadline, "{error}");
        sleep(Duration::from_millis(5)).await;
    }
}
