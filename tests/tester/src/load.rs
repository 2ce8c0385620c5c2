//! The clients, which send random requests to one member after another, and record the responses.

use crate::Settings;
use crate::history::{ClientRequest, ClientResponse, Operation};
use api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::{
    CompactionRequest, Compare, DeleteRangeRequest, InternalRaftRequest, LeaseGrantRequest,
    LeaseRevokeRequest, PutRequest, RangeRequest, RequestOp, ResponseHeader, TxnRequest,
};
use api::mvccpb::KeyValue;
use apply::Reply;
use bytes::Bytes;
use client::{Client, Kv as _};
use prost::Message;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use testkit::Rng;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// The first key of the tester, and the end of the range of its keys.
pub(crate) const FIRST: &str = "tester/";
pub(crate) const END: &str = "tester0";

/// The timeout of a client's request.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// The time within which all clients must succeed again, and watchers must receive the last events.
pub(super) const PROGRESS_TIMEOUT: Duration = Duration::from_secs(60);

/// If compactions keep at most this number of revisions, they are more frequent.
const FREQUENT_COMPACTIONS_MAX: i64 = 1000;

/// The TTLs of leases in seconds.
const TTLS: [i64; 3] = [3, 4, 6];

/// The state that clients and watchers share.
#[derive(Debug)]
pub(crate) struct Load {
    started_at: Instant,
    pub(super) stop: AtomicBool,
    /// Whether the last revision is known, so that watchers can stop after it.
    pub(super) is_last_known: AtomicBool,
    /// The highest revision in any response.
    pub(super) revision: AtomicI64,
    /// The number of revisions that compactions keep.
    kept_revisions: i64,
    /// The revision of the last compaction.
    pub(super) compacted: AtomicI64,
    operations: Mutex<Vec<Operation>>,
    /// The number of requests that must succeed.
    succeeded_min: usize,
    /// The granted leases, with their TTL in seconds and their client.
    leases: Mutex<BTreeMap<i64, (i64, usize)>>,
    /// The time of the last acknowledged write, and the longest time without one since the last call of
    /// [`Load::longest_write_gap`].
    acknowledged: Mutex<(Instant, Duration)>,
    /// The number of acknowledged writes of each client.
    write_counts: Vec<AtomicU64>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Load {
    /// Starts the clients.
    pub(crate) fn start(settings: &Settings, members: &[Client]) -> (Arc<Self>, JoinSet<()>) {
        let load = Arc::new(Self {
            started_at: Instant::now(),
            stop: AtomicBool::new(false),
            is_last_known: AtomicBool::new(false),
            revision: AtomicI64::new(0),
            kept_revisions: settings.keep.into(),
            compacted: AtomicI64::new(0),
            operations: Mutex::default(),
            succeeded_min: settings.succeeded_min,
            leases: Mutex::default(),
            acknowledged: Mutex::new((Instant::now(), Duration::ZERO)),
            write_counts: (0..settings.clients).map(|_| AtomicU64::new(0)).collect(),
        });
        let mut clients = JoinSet::new();
        for client in 0..settings.clients {
            let rng = Rng::new(settings.seed << 16 | client as u64);
            let last_read = BTreeMap::new();
            let client_task = LoadClient {
                load: Arc::clone(&load),
                client,
                rng,
                keys: settings.keys,
                last_read,
                seq: 0,
            };
            let pause = Duration::from_secs(settings.clients as u64)
                / u32::try_from(settings.rate).unwrap_or(u32::MAX);
            clients.spawn(client_task.run(members.to_vec(), pause));
        }
        (load, clients)
    }

    /// Returns the time since the start of the run.
    pub(crate) fn now(&self) -> Duration {
        self.started_at.elapsed()
    }

    /// Returns true if too few requests have succeeded so far.
    pub(crate) fn needs_more(&self) -> bool {
        let operations = lock(&self.operations);
        operations.iter().filter(|operation| operation.has_succeeded()).count() < self.succeeded_min
    }

    /// Stops the clients, and returns their operations.
    pub(crate) async fn end(&self, mut clients: JoinSet<()>) -> Vec<Operation> {
        self.stop.store(true, Ordering::SeqCst);
        while let Some(result) = clients.join_next().await {
            result.expect("a client does not panic");
        }
        std::mem::take(&mut *lock(&self.operations))
    }

    /// Lets watchers stop once they have received this revision.
    pub(crate) fn set_last_revision(&self, revision: i64) {
        self.revision.fetch_max(revision, Ordering::SeqCst);
        self.is_last_known.store(true, Ordering::SeqCst);
    }

    /// Returns the longest time without an acknowledged write since the last call.
    pub(crate) fn longest_write_gap(&self) -> Duration {
        self.acknowledge();
        std::mem::take(&mut lock(&self.acknowledged).1)
    }

    /// Waits until another write of each client has been acknowledged.
    ///
    /// # Panics
    /// If this takes too long, because the cluster has not recovered.
    pub(crate) async fn wait_for_progress(&self) {
        let counts = || self.write_counts.iter().map(|count| count.load(Ordering::SeqCst));
        let first_counts: Vec<u64> = counts().collect();
        let deadline = Instant::now() + PROGRESS_TIMEOUT;
        while counts().zip(&first_counts).any(|(count, first)| count <= *first) {
            assert!(Instant::now() < deadline, "no write is acknowledged for {PROGRESS_TIMEOUT:?}");
            sleep(Duration::from_millis(2)).await;
        }
    }

    /// Records the time of an acknowledged write.
    fn acknowledge(&self) {
        let mut acknowledged = lock(&self.acknowledged);
        let (last_write, longest_gap) = *acknowledged;
        *acknowledged = (Instant::now(), longest_gap.max(last_write.elapsed()));
    }
}

/// A client.
struct LoadClient {
    load: Arc<Load>,
    client: usize,
    rng: Rng,
    keys: usize,
    /// The keys in the client's most recent reads.
    last_read: BTreeMap<Bytes, KeyValue>,
    /// The number of the latest request.
    seq: u64,
}

impl LoadClient {
    async fn run(mut self, members: Vec<Client>, pause: Duration) {
        let mut member = self.client % members.len();
        while !self.load.stop.load(Ordering::Relaxed) {
            self.seq += 1;
            let (request, from) = (self.random_request(), self.load.now());
            let sending = send(&members[member], &request);
            let response = timeout(2 * REQUEST_TIMEOUT, sending)
                .await
                .unwrap_or_else(|_| ClientResponse::Unknown("no response".to_owned()));
            let to = self.load.now();
            self.process_response(&request, &response);
            let client = self.client;
            lock(&self.load.operations).push(Operation {
                client,
                member,
                request,
                from,
                to,
                response: response.clone(),
            });
            if matches!(response, ClientResponse::Unknown(_) | ClientResponse::Rejected(_))
                || self.rng.one_in(50)
            {
                member = (member + 1) % members.len();
            }
            sleep(pause.saturating_sub(self.load.now() - from)).await;
        }
    }

    fn process_response(&mut self, request: &ClientRequest, response: &ClientResponse) {
        let load = &self.load;
        match response {
            ClientResponse::Write(reply, revision) => {
                load.revision.fetch_max(*revision, Ordering::Relaxed);
                load.acknowledge();
                load.write_counts[self.client].fetch_add(1, Ordering::SeqCst);
                if let ClientRequest::Write(request) = request
                    && let Some(compaction) = &request.compaction
                {
                    load.compacted.fetch_max(compaction.revision, Ordering::Relaxed);
                }
                if let Reply::LeaseGrant(grant) = reply {
                    lock(&load.leases).insert(grant.id, (grant.ttl, self.client));
                }
            }
            ClientResponse::Read(response, revision) => {
                load.revision.fetch_max(*revision, Ordering::Relaxed);
                self.last_read.extend(response.kvs.iter().map(|kv| (kv.key.clone(), kv.clone())));
            }
            // A renewal is rejected if the lease does not exist any more.
            ClientResponse::Rejected(_) => {
                if let ClientRequest::Renew(id, _) = request {
                    lock(&load.leases).remove(id);
                }
            }
            ClientResponse::Renewed | ClientResponse::Unknown(_) => {}
        }
    }

    fn random_request(&mut self) -> ClientRequest {
        let write = |request| ClientRequest::Write(Box::new(request));
        match self.rng.below(100u32) {
            0..=41 => {
                let put = Some(self.random_put());
                write(InternalRaftRequest { put, ..<_>::default() })
            }
            42..=49 => {
                let (key, range_end) = self.random_keys();
                let delete_range =
                    Some(DeleteRangeRequest { key, range_end, prev_kv: self.rng.one_in(2) });
                write(InternalRaftRequest { delete_range, ..<_>::default() })
            }
            50..=67 => {
                let txn = Some(self.random_txn());
                write(InternalRaftRequest { txn, ..<_>::default() })
            }
            68..=86 => ClientRequest::Read(self.random_range()),
            87..=91 => ClientRequest::Serializable(self.random_range()),
            92..=93 => {
                let id = (self.client as i64 + 1) << 32 | self.seq.cast_signed();
                let lease_grant = Some(LeaseGrantRequest { id, ttl: self.rng.pick(&TTLS) });
                write(InternalRaftRequest { lease_grant, ..<_>::default() })
            }
            94 => match self.random_lease() {
                Some((id, _)) => {
                    lock(&self.load.leases).remove(&id);
                    let lease_revoke = Some(LeaseRevokeRequest { id });
                    write(InternalRaftRequest { lease_revoke, ..<_>::default() })
                }
                None => ClientRequest::Read(self.random_range()),
            },
            95 => {
                let revision =
                    self.load.revision.load(Ordering::Relaxed) - self.load.kept_revisions;
                if revision <= 0
                    || (self.load.kept_revisions > FREQUENT_COMPACTIONS_MAX && !self.rng.one_in(4))
                {
                    return ClientRequest::Read(self.random_range());
                }
                let compaction = Some(CompactionRequest { revision, physical: false });
                write(InternalRaftRequest { compaction, ..<_>::default() })
            }
            // Some leases are renewed, and others expire.
            _ => match self.random_lease() {
                Some((id, ttl)) if id % 2 == 0 => ClientRequest::Renew(id, ttl),
                _ => ClientRequest::Read(self.random_range()),
            },
        }
    }

    /// Returns a lease of this client, with its TTL in seconds.
    fn random_lease(&mut self) -> Option<(i64, i64)> {
        let leases = lock(&self.load.leases);
        let leases_of_client = leases.iter().filter(|(_, (_, client))| *client == self.client);
        let leases_of_client: Vec<(i64, i64)> =
            leases_of_client.map(|(id, (ttl, _))| (*id, *ttl)).collect();
        drop(leases);
        (!leases_of_client.is_empty()).then(|| self.rng.pick(&leases_of_client))
    }

    fn random_key(&mut self) -> Bytes {
        format!("{FIRST}{:03}", self.rng.below(self.keys)).into()
    }

    /// Returns the key and range end of one key, several, or all.
    fn random_keys(&mut self) -> (Bytes, Bytes) {
        match self.rng.below(10u32) {
            0..=5 => (self.random_key(), Bytes::new()),
            6..=8 => {
                let from = self.rng.below(self.keys);
                let name = |number: usize| format!("{FIRST}{number:03}").into();
                (name(from), name(from + 1 + self.rng.below(4usize)))
            }
            _ => (FIRST.into(), END.into()),
        }
    }

    /// Each value is written only once, so it identifies the request.
    fn random_put(&mut self) -> PutRequest {
        let value = format!("{}.{}", self.client, self.seq).into();
        let with_lease = self.rng.one_in(6);
        let lease = if with_lease { self.random_lease() } else { None };
        let (key, prev_kv) = (self.random_key(), self.rng.one_in(2));
        PutRequest { key, value, lease: lease.map_or(0, |(id, _)| id), prev_kv, ..<_>::default() }
    }

    fn random_range(&mut self) -> RangeRequest {
        let (key, range_end) = self.random_keys();
        let limit = if self.rng.one_in(5) { 2 } else { 0 };
        RangeRequest { key, range_end, limit, ..<_>::default() }
    }

    fn random_txn(&mut self) -> TxnRequest {
        let key = self.random_key();
        let last_read = self.last_read.get(&key).cloned().unwrap_or_default();
        let (target, union) = match self.rng.below(3u32) {
            0 => (CompareTarget::Version, TargetUnion::Version(last_read.version)),
            1 => (CompareTarget::Mod, TargetUnion::ModRevision(last_read.mod_revision)),
            _ => (CompareTarget::Create, TargetUnion::CreateRevision(last_read.create_revision)),
        };
        let result =
            self.rng.pick(&[CompareResult::Equal, CompareResult::Equal, CompareResult::NotEqual]);
        let compare = Compare {
            result: result as i32,
            target: target as i32,
            key,
            range_end: Bytes::new(),
            target_union: Some(union),
        };
        let success = self.random_branch();
        let failure = if self.rng.one_in(2) { self.random_branch() } else { Vec::new() };
        TxnRequest { compare: vec![compare], success, failure }
    }

    /// Returns operations that do not write the same key twice.
    fn random_branch(&mut self) -> Vec<RequestOp> {
        let (mut ops, mut keys) = (Vec::new(), Vec::new());
        for _ in 0..self.rng.below(4u32) {
            let request = match self.rng.below(4u32) {
                0 | 1 => Request::RequestPut(PutRequest { lease: 0, ..self.random_put() }),
                2 => {
                    let (key, prev_kv) = (self.random_key(), self.rng.one_in(2));
                    let range_end = Bytes::new();
                    Request::RequestDeleteRange(DeleteRangeRequest { key, range_end, prev_kv })
                }
                _ => Request::RequestRange(self.random_range()),
            };
            let written_key = match &request {
                Request::RequestPut(put) => Some(put.key.clone()),
                Request::RequestDeleteRange(delete) => Some(delete.key.clone()),
                _ => None,
            };
            if written_key.as_ref().is_none_or(|key| !keys.contains(key)) {
                keys.extend(written_key);
                ops.push(RequestOp { request: Some(request) });
            }
        }
        ops
    }
}

/// Sends a request to a member, and returns the response.
async fn send(member: &Client, request: &ClientRequest) -> ClientResponse {
    let result = match request {
        ClientRequest::Read(range) | ClientRequest::Serializable(range) => {
            let serializable = matches!(request, ClientRequest::Serializable(_));
            return match member.range(RangeRequest { serializable, ..range.clone() }).await {
                Ok(response) => {
                    let response = detached(response);
                    let revision = revision(response.header.as_ref());
                    ClientResponse::Read(response, revision)
                }
                Err(error) => ClientResponse::Rejected(error.to_string()),
            };
        }
        ClientRequest::Renew(id, _) => {
            return match member.keep_alive_once(*id).await {
                Ok(renewed) if renewed.ttl > 0 => ClientResponse::Renewed,
                Ok(_) => ClientResponse::Rejected("the lease does not exist".to_owned()),
                Err(error) => ClientResponse::Unknown(error.to_string()),
            };
        }
        ClientRequest::Write(request) => write(member, request).await,
    };
    match result {
        Ok((reply, header)) => ClientResponse::Write(reply, revision(header.as_ref())),
        Err(error) if error.is_uncertain() => ClientResponse::Unknown(error.to_string()),
        Err(error) => ClientResponse::Rejected(error.to_string()),
    }
}

/// Copies a message to its own memory. Otherwise, the message would keep the whole buffer in which it arrived.
pub(super) fn detached<M: Message + Default>(message: M) -> M {
    M::decode(Bytes::from(message.encode_to_vec())).expect("an encoded message can be decoded")
}

pub(super) fn revision(header: Option<&ResponseHeader>) -> i64 {
    header.map_or(0, |header| header.revision)
}

async fn write(
    member: &Client,
    request: &InternalRaftRequest,
) -> client::Result<(Reply, Option<ResponseHeader>)> {
    macro_rules! send {
        ($reply:ident, $response:expr) => {{
            let response = detached($response.await?);
            let header = response.header.clone();
            Ok((Reply::$reply(response), header))
        }};
    }
    let InternalRaftRequest {
        put, delete_range, txn, compaction, lease_grant, lease_revoke, ..
    } = request.clone();
    if let Some(put) = put {
        return send!(Put, member.put_request(put));
    }
    if let Some(delete) = delete_range {
        return send!(DeleteRange, member.delete_range(delete));
    }
    if let Some(txn) = txn {
        return send!(Txn, member.txn_request(txn));
    }
    if let Some(compaction) = compaction {
        return send!(Compaction, member.compact(compaction.revision));
    }
    if let Some(grant) = lease_grant {
        // The client may have sent the request twice, so the error does not show whether the first attempt succeeded.
        return match member.grant_request(grant).await {
            Err(client::Error::Refused(api::Error::LeaseExist)) => Err(api::Error::Timeout.into()),
            other => send!(LeaseGrant, std::future::ready(other)),
        };
    }
    let revoke = lease_revoke.expect("the tester sends no other requests");
    match member.revoke(revoke.id).await {
        Err(client::Error::Refused(api::Error::LeaseNotFound)) => Err(api::Error::Timeout.into()),
        other => send!(LeaseRevoke, std::future::ready(other)),
    }
}
