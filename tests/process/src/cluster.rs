//! Starts several [`Server`]s as a cluster, injects faults between them with a [`Proxy`] in front of each peer port,
//! and compares their data.

use crate::proxy::{Fault, Proxy, Rule};
use crate::{Options, Program, Server, TIMEOUT};
use api::etcdserverpb::cluster_client::ClusterClient;
use api::etcdserverpb::maintenance_client::MaintenanceClient;
use api::etcdserverpb::{
    HashKvRequest, MemberAddRequest, MemberListRequest, MemberPromoteRequest, MemberRemoveRequest,
    MoveLeaderRequest, StatusRequest, StatusResponse,
};
use std::time::Duration;
use testkit::eventually;
use tokio::time::{Instant, sleep, timeout};
use tonic::transport::Channel;

/// The interval at which members are polled.
const POLL_PERIOD: Duration = Duration::from_millis(20);

/// The time limit for a membership change or a leadership transfer.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);

/// The time limit for a status request.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// The time limit for the hash of all keys.
const HASH_TIMEOUT: Duration = Duration::from_secs(30);

/// The members of a cluster, in the order of their programs. They are killed when this value is dropped.
#[derive(Debug)]
pub struct Cluster {
    /// The members.
    pub members: Vec<Server>,
    /// The proxies in front of the peer ports, or empty.
    proxies: Vec<Proxy>,
    /// The members' ids. Without proxies, they are only known after a replacement.
    ids: Vec<u64>,
    /// The current fault of each member's connections.
    faults: Vec<Option<MemberFault>>,
}

impl Cluster {
    /// Starts a new cluster with a member of each program, and waits until all are ready.
    ///
    /// # Panics
    /// If a member does not become ready. The message contains its log.
    #[must_use]
    pub fn start(programs: &[Program], options: &Options) -> Self {
        Self::start_prepared(Self::prepare(programs, options))
    }

    /// Like [`Cluster::start`], but calls `prepare` for each member before the start, for example to create its data.
    /// `prepare` also receives the list of all members as `name=url,...`.
    ///
    /// # Panics
    /// As [`Cluster::start`].
    #[must_use]
    pub fn start_on(
        programs: &[Program],
        options: &Options,
        mut prepare: impl FnMut(&Server, &str),
    ) -> Self {
        let members = Self::prepare(programs, options);
        let all = initial_cluster(&members);
        members.iter().for_each(|member| prepare(member, &all));
        Self::start_prepared(members)
    }

    /// Combines running members of one cluster, without proxies between them.
    #[must_use]
    pub fn with_members(members: Vec<Server>) -> Self {
        let faults = vec![None; members.len()];
        Self { members, proxies: Vec::new(), ids: Vec::new(), faults }
    }

    /// Like [`Cluster::start`], with a proxy in front of each member's peer port.
    ///
    /// # Panics
    /// As [`Cluster::start`], and [`wait_for_status`].
    pub async fn start_with_proxies(programs: &[Program], options: &Options) -> Self {
        let (mut members, mut proxies) = (Self::prepare(programs, options), Vec::new());
        for member in &mut members {
            let proxy = Proxy::start(&member.peer_address().to_string()).await;
            member.set_advertised_peer_url(proxy.url());
            proxies.push(proxy);
        }
        let mut cluster = tokio::task::block_in_place(|| Self::start_prepared(members));
        cluster.proxies = proxies;
        cluster.learn_ids().await;
        cluster
    }

    async fn learn_ids(&mut self) {
        for member in &self.members[self.ids.len()..] {
            let response = wait_for_status(member).await;
            self.ids.push(response.header.expect("the status has a header").member_id);
        }
    }

    /// Returns a member of each program for [`Cluster::start_prepared`].
    #[must_use]
    pub fn prepare(programs: &[Program], options: &Options) -> Vec<Server> {
        let named = |(index, program)| {
            let options = Options { name: format!("m{index}"), ..options.clone() };
            Server::prepare(program, options)
        };
        programs.iter().enumerate().map(named).collect()
    }

    /// Starts members as a new cluster, and waits until all are ready.
    #[must_use]
    pub fn start_prepared(mut members: Vec<Server>) -> Self {
        let all = initial_cluster(&members);
        for member in &mut members {
            member.set_initial_cluster(&all);
            member.spawn();
        }
        members.iter().for_each(Server::wait_ready);
        Self::with_members(members)
    }

    /// Returns the proxy in front of a member's peer port.
    ///
    /// # Panics
    /// If the cluster has no proxies.
    #[must_use]
    pub fn proxy(&self, index: usize) -> &Proxy {
        &self.proxies[index]
    }

    /// Returns a member's id.
    ///
    /// # Panics
    /// If the cluster has no proxies.
    #[must_use]
    pub fn id(&self, index: usize) -> u64 {
        self.ids[index]
    }

    /// Injects a fault into the connections between a member and all others, or removes it.
    ///
    /// # Panics
    /// If the cluster has no proxies.
    pub fn set_fault(&mut self, index: usize, fault: Option<MemberFault>) {
        self.faults[index] = fault;
        for (other, proxy) in self.proxies.iter().enumerate() {
            // The member's outgoing connections are identified by its id, and its incoming ones pass through its own
            // proxy.
            let mut rules = Vec::new();
            for (index, fault) in self.faults.iter().enumerate() {
                let Some((incoming, outgoing)) = fault.map(MemberFault::on_connections) else {
                    continue;
                };
                if index == other {
                    rules.insert(0, Rule { from: None, request: None, fault: incoming });
                } else {
                    let from = Some(self.ids[index]);
                    rules.push(Rule { from, request: None, fault: outgoing });
                }
            }
            proxy.set_rules(&rules);
        }
    }

    /// Returns the fault of a member's connections.
    #[must_use]
    pub fn fault(&self, index: usize) -> Option<MemberFault> {
        self.faults[index]
    }

    /// Removes all faults.
    pub fn clear_faults(&mut self) {
        self.faults.fill(None);
        self.proxies.iter().for_each(Proxy::clear_faults);
    }

    /// Returns a connection to each member.
    ///
    /// # Panics
    /// If called outside of a runtime.
    #[must_use]
    pub fn channels(&self) -> Vec<Channel> {
        self.members.iter().map(Server::channel).collect()
    }

    /// Waits until one of the members at these positions leads and the others know it. Returns the leader's position.
    ///
    /// # Panics
    /// If this takes longer than [`TIMEOUT`].
    pub async fn wait_for_leader_among(&self, indexes: &[usize]) -> usize {
        let deadline = Instant::now() + TIMEOUT;
        let mut responses = Vec::new();
        while Instant::now() < deadline {
            responses.clear();
            for index in indexes {
                responses.push(status(&self.members[*index]).await);
            }
            let id = |response: &Option<StatusResponse>| {
                Some(response.as_ref()?.header.as_ref()?.member_id)
            };
            let leader = |response: &Option<StatusResponse>| Some(response.as_ref()?.leader);
            let first = responses.first().and_then(leader);
            let agreed = responses.iter().all(|response| leader(response) == first);
            let leader_index =
                responses.iter().position(|response| first.is_some() && id(response) == first);
            if let (true, Some(index)) = (agreed, leader_index) {
                return indexes[index];
            }
            sleep(POLL_PERIOD).await;
        }
        panic!("no leader that all members know: {responses:?}");
    }

    /// Like [`Cluster::wait_for_leader_among`] for all members.
    ///
    /// # Panics
    /// As [`Cluster::wait_for_leader_among`].
    pub async fn leader(&self) -> usize {
        self.wait_for_leader_among(&(0..self.members.len()).collect::<Vec<_>>()).await
    }

    /// Transfers leadership to a member.
    ///
    /// # Panics
    /// If this takes longer than [`TIMEOUT`].
    pub async fn transfer_leadership(&self, target: usize) {
        self.transfer_leadership_among(&Vec::from_iter(0..self.members.len()), target).await;
    }

    /// Like [`Cluster::transfer_leadership`], while only the members at these positions run.
    ///
    /// # Panics
    /// As [`Cluster::transfer_leadership`].
    pub async fn transfer_leadership_among(&self, indexes: &[usize], target: usize) {
        let deadline = Instant::now() + TIMEOUT;
        let mut error = None;
        while Instant::now() < deadline {
            let leader = self.wait_for_leader_among(indexes).await;
            if leader == target {
                return;
            }
            let response = status(&self.members[target]).await.and_then(|response| response.header);
            let Some(target_id) = response.map(|header| header.member_id) else { continue };
            // The request may fail: another member has become the leader, or the target lags.
            let mut client = MaintenanceClient::new(self.members[leader].channel());
            error = client.move_leader(with_timeout(MoveLeaderRequest { target_id })).await.err();
        }
        panic!("member {target} does not become the leader: {error:?}");
    }

    /// Adds a learner at the last position of a cluster with proxies, and waits until it is ready.
    ///
    /// # Panics
    /// If the cluster does not accept the learner, or it does not become ready.
    pub async fn add_learner(&mut self, program: &Program, options: Options) {
        let name = format!("m{}", self.members.len());
        let mut learner = Server::prepare(program, Options { name, ..options });
        let proxy = Proxy::start(&learner.peer_address().to_string()).await;
        learner.set_advertised_peer_url(proxy.url());
        learner.join(&initial_cluster(&self.members));
        let mut client = ClusterClient::new(self.members[self.leader().await].channel());
        let request = MemberAddRequest { peer_urls: vec![proxy.url()], is_learner: true };
        // etcd rejects this until its members have been connected for five seconds.
        let add = async || client.member_add(with_timeout(request.clone())).await;
        let added = eventually("the learner is added", add).await.into_inner();
        tokio::task::block_in_place(|| learner.restart());
        self.ids.push(added.member.expect("the response has the member").id);
        self.members.push(learner);
        self.proxies.push(proxy);
        self.faults.push(None);
    }

    /// Promotes a learner, and waits until it has applied its promotion.
    ///
    /// # Panics
    /// If a step takes longer than [`TIMEOUT`].
    pub async fn promote(&self, index: usize) {
        let mut client = ClusterClient::new(self.members[self.leader().await].channel());
        let request = MemberPromoteRequest { id: self.ids[index] };
        let promote = async || client.member_promote(with_timeout(request)).await;
        eventually("the learner is promoted", promote).await;
        let is_voter = async || !wait_for_status(&self.members[index]).await.is_learner;
        eventually("the member has applied its promotion", is_voter).await;
    }

    /// Replaces a member with a new one without data at the same address, like after the loss of a disk.
    ///
    /// # Panics
    /// If the cluster does not accept the new member.
    pub async fn replace_member(&mut self, index: usize) {
        self.prepare_replacement(index).await;
        tokio::task::block_in_place(|| self.members[index].restart());
    }

    /// Like [`Cluster::replace_member`], but does not start the new member.
    ///
    /// # Panics
    /// As [`Cluster::replace_member`].
    pub async fn prepare_replacement(&mut self, index: usize) {
        self.learn_ids().await;
        if self.members[index].runs() {
            self.members[index].kill();
        }
        self.members[index].release_exited_process();
        self.members[index].delete_data();
        let others: Vec<usize> = (0..self.members.len()).filter(|other| *other != index).collect();
        let (old, url) = (self.ids[index], self.members[index].peer_url());
        let deadline = Instant::now() + TIMEOUT;
        let (mut removed, mut error) = (false, None);
        self.ids[index] = loop {
            assert!(Instant::now() < deadline, "m{index} is not replaced: {error:?}");
            let leader = self.wait_for_leader_among(&others).await;
            let mut client = ClusterClient::new(self.members[leader].channel());
            if !removed {
                let response =
                    client.member_remove(with_timeout(MemberRemoveRequest { id: old })).await;
                // The member may have been removed although the response was lost.
                let is_removed = |why: &tonic::Status| why.code() == tonic::Code::NotFound;
                removed = response.as_ref().map_or_else(is_removed, |_| true);
                error = response.err();
                continue;
            }
            let peer_urls = vec![url.clone()];
            match client
                .member_add(with_timeout(MemberAddRequest { peer_urls, is_learner: false }))
                .await
            {
                Ok(added) => break added.into_inner().member.map_or(0, |member| member.id),
                Err(why) if why.message() == api::Error::PeerUrlExist.text() => {
                    let list = client
                        .member_list(with_timeout(MemberListRequest { linearizable: true }))
                        .await;
                    let members = list.map(|list| list.into_inner().members).unwrap_or_default();
                    let new = members.iter().find(|member| member.peer_urls.contains(&url));
                    if let Some(new) = new {
                        break new.id;
                    }
                }
                Err(why) => error = Some(why),
            }
            sleep(POLL_PERIOD).await;
        };
        let others: Vec<String> = others
            .iter()
            .map(|other| {
                format!("{}={}", self.members[*other].name(), self.members[*other].peer_url())
            })
            .collect();
        self.members[index].join(&others.join(","));
    }

    /// Waits until all members have the same keys at the same revision. Returns the revision.
    ///
    /// # Panics
    /// If the members differ for longer than [`TIMEOUT`].
    pub async fn equal_hashes(&self) -> i64 {
        if self.members.iter().any(|member| !member.program().is_quorate()) {
            let damaged =
                self.members.iter().map(Server::log).find(|log| log.contains("found damage"));
            assert_eq!(damaged, None, "a member of etcd causes no repair");
        }
        equal_hashes(&self.channels()).await
    }
}

/// Returns a request with a time limit. Without one, etcd waits forever for a membership change that was lost with its
/// leader, and for a leadership transfer that raft has aborted.
fn with_timeout<T>(message: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    request.set_timeout(CHANGE_TIMEOUT);
    request
}

/// Returns all members in the format of `--initial-cluster`.
fn initial_cluster(members: &[Server]) -> String {
    let named = |member: &Server| format!("{}={}", member.name(), member.peer_url());
    members.iter().map(named).collect::<Vec<_>>().join(",")
}

/// Waits until all members have reached the latest revision of any of them, and have the same keys at that revision.
/// Returns the revision. Other clients may write concurrently.
///
/// # Panics
/// If they differ for longer than [`TIMEOUT`].
pub async fn equal_hashes(members: &[Channel]) -> i64 {
    loop {
        // If the revision is compacted before all members have responded, try a newer one.
        if let Some(revision) = equal_hashes_at(members, 0).await {
            return revision;
        }
    }
}

/// Like [`equal_hashes`] for the revision `revision`, or for the latest one if it is 0. Returns `None` if a member has
/// compacted the revision.
///
/// # Panics
/// As [`equal_hashes`].
pub async fn equal_hashes_at(members: &[Channel], mut revision: i64) -> Option<i64> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let mut hashes = Vec::new();
        for member in members {
            let mut client = MaintenanceClient::new(member.clone());
            let response = timeout(HASH_TIMEOUT, client.hash_kv(HashKvRequest { revision })).await;
            let response = response.map_err(|_| "no response".to_owned());
            hashes.push(response.and_then(|response| {
                let hash = response.map_err(|error| error.message().to_owned())?.into_inner();
                // Compat: etcd 3.5.1 does not return the revision of the hash.
                let present = hash.header.map_or(0, |header| header.revision);
                let requested = if revision > 0 { revision } else { present };
                let hashed = if hash.hash_revision > 0 { hash.hash_revision } else { requested };
                Ok((hashed, hash.compact_revision, hash.hash))
            }));
        }
        if let Ok((equal, ..)) = hashes[0]
            && hashes.iter().all(|hash| *hash == hashes[0])
        {
            return Some(equal);
        }
        // A member may lag, or may not have finished a compaction yet.
        assert!(Instant::now() < deadline, "members differ at {revision}: {hashes:?}");
        if hashes.contains(&Err(api::Error::Compacted.text().to_owned())) {
            return None;
        }
        let present = hashes.iter().flatten().map(|(revision, ..)| *revision).max();
        revision = revision.max(present.unwrap_or_default());
        sleep(POLL_PERIOD).await;
    }
}

/// A fault of all connections between a member and the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberFault {
    /// Connections are closed.
    Disconnected,
    /// Nothing arrives in either direction, but connections stay open.
    Blocked,
    /// The member receives nothing.
    InboundBlocked,
    /// The other members receive nothing from the member.
    OutboundBlocked,
    /// All data is delayed.
    Delayed(Duration),
    /// Large packets are lost in both directions.
    LargePacketsDropped,
}

impl MemberFault {
    /// Returns the faults of incoming and outgoing connections.
    fn on_connections(self) -> (Fault, Fault) {
        match self {
            Self::Disconnected => (Fault::Cut, Fault::Cut),
            Self::Blocked => (Fault::BlackHole, Fault::BlackHole),
            // The directions of a connection are relative to the side that opened it.
            Self::InboundBlocked => (Fault::BlockInbound, Fault::BlockOutbound),
            Self::OutboundBlocked => (Fault::BlockOutbound, Fault::BlockInbound),
            Self::LargePacketsDropped => (Fault::DropLargePackets, Fault::DropLargePackets),
            Self::Delayed(time) => (Fault::Delay(time), Fault::Delay(time)),
        }
    }
}

/// Returns a member's status, if it responds within two seconds.
pub async fn status(member: &Server) -> Option<StatusResponse> {
    let mut client = MaintenanceClient::new(member.channel());
    let response = timeout(STATUS_TIMEOUT, client.status(StatusRequest::default())).await;
    Some(response.ok()?.ok()?.into_inner())
}

/// Returns a member's status. Repeats the request until the member responds.
///
/// # Panics
/// If it does not respond within [`TIMEOUT`]. The message contains its log.
pub async fn wait_for_status(member: &Server) -> StatusResponse {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        if let Some(response) = status(member).await {
            return response;
        }
        assert!(Instant::now() < deadline, "{} has no status:\n{}", member.name(), member.log());
        sleep(POLL_PERIOD).await;
    }
}
