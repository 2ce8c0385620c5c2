//! Changes of keys and leases. The model computes the response to each request.

use crate::{Member, PREFIX};
use api::etcdserverpb as pb;
use api::etcdserverpb::InternalRaftRequest as Entry;
use api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use api::etcdserverpb::kv_client::KvClient;
use api::etcdserverpb::lease_client::LeaseClient;
use api::etcdserverpb::request_op::Request as Op;
use apply::Reply;
use bytes::Bytes;
use process::TIMEOUT;
use std::time::{Duration, Instant};
use tokio::time::sleep;
use tonic::Status;

/// The number of keys that random writes choose from.
const KEYS: u32 = 8;

/// The granted time of leases that do not expire, in seconds.
const LONG_TTL: i64 = 100_000;

impl Member {
    /// Sends a request for keys or leases, and applies it to the model.
    ///
    /// # Panics
    /// If the response differs from the model's.
    pub async fn apply(&mut self, request: Entry) {
        let reply = self.send(request.clone()).await;
        self.compare_with_model(&request, reply);
    }

    /// Applies a request to the model, and asserts that the server has sent the same response.
    fn compare_with_model(&mut self, request: &Entry, reply: Result<Reply, Status>) {
        let expected = self.expected.model.apply(request).expect("the request is valid");
        let reply = reply.unwrap_or_else(|error| panic!("{error}; log:\n{}", self.server.log()));
        assert_eq!(reply, expected, "the response differs from the model's");
    }

    /// Puts a key of the test.
    ///
    /// # Panics
    /// If the server rejects the request.
    pub async fn put(&mut self, key: &str, value: &str) {
        let (key, value) = (Bytes::from(key.to_owned()), Bytes::from(value.to_owned()));
        let put = pb::PutRequest { key, value, ..Default::default() };
        self.apply(Entry { put: Some(put), ..Default::default() }).await;
    }

    async fn send(&self, entry: Entry) -> Result<Reply, Status> {
        let kv = KvClient::new(self.channel.clone()).max_decoding_message_size(usize::MAX);
        let (mut kv, mut leases) = (kv, LeaseClient::new(self.channel.clone()));
        let mut reply = if let Some(put) = entry.put {
            Reply::Put(kv.put(self.request(put)).await?.into_inner())
        } else if let Some(delete) = entry.delete_range {
            Reply::DeleteRange(kv.delete_range(self.request(delete)).await?.into_inner())
        } else if let Some(txn) = entry.txn {
            Reply::Txn(kv.txn(self.request(txn)).await?.into_inner())
        } else if let Some(compaction) = entry.compaction {
            Reply::Compaction(kv.compact(self.request(compaction)).await?.into_inner())
        } else if let Some(grant) = entry.lease_grant {
            Reply::LeaseGrant(leases.lease_grant(self.request(grant)).await?.into_inner())
        } else if let Some(revoke) = entry.lease_revoke {
            Reply::LeaseRevoke(leases.lease_revoke(self.request(revoke)).await?.into_inner())
        } else {
            panic!("the model has no such request: {entry:?}");
        };
        // The headers of the model have only the revision.
        if let Some(header) = header(&mut reply) {
            *header = pb::ResponseHeader { revision: header.revision, ..Default::default() };
        }
        Ok(reply)
    }

    /// Sends a few random requests.
    pub(crate) async fn write(&mut self) {
        for _ in 0..self.random.between(2, 5) {
            match self.random.below(8) {
                0 => self.delete_random().await,
                1 => self.change_several().await,
                2 if self.expected.model.leases.len() < 3 => drop(self.grant(LONG_TTL).await),
                _ => self.put_random().await,
            }
        }
    }

    pub(crate) async fn put_random(&mut self) {
        let put = self.random_put();
        self.apply(Entry { put: Some(put), ..Default::default() }).await;
    }

    fn random_key(&mut self) -> Bytes {
        key(self.random.below(KEYS))
    }

    /// Returns a put with a value of any size: empty, short, or longer than a page of the database.
    fn random_put(&mut self) -> pb::PutRequest {
        let number = self.random.next_u64();
        let value = match self.random.below(12) {
            0 => Bytes::new(),
            1 => number.to_le_bytes().repeat(8000).into(),
            2 => number.to_le_bytes().repeat(500).into(),
            _ => format!("{number:x}").into(),
        };
        let leases: Vec<i64> = self.expected.model.leases.keys().copied().collect();
        let with_lease = !leases.is_empty() && self.random.one_in(4);
        let lease = if with_lease { self.random.pick(&leases) } else { 0 };
        let (key, prev_kv) = (self.random_key(), self.random.one_in(3));
        pb::PutRequest { key, value, lease, prev_kv, ..Default::default() }
    }

    /// Deletes one or several keys, which may not exist.
    async fn delete_random(&mut self) {
        let first = self.random.below(KEYS);
        let last = first + self.random.below(3);
        let range_end = if last == first { Bytes::new() } else { key(last) };
        let delete = pb::DeleteRangeRequest { key: key(first), range_end, prev_kv: true };
        self.apply(Entry { delete_range: Some(delete), ..Default::default() }).await;
    }

    /// Sends a transaction with several changes at one revision.
    async fn change_several(&mut self) {
        let [compared_key, deleted_key] = [self.random_key(), key(KEYS)];
        let compare = pb::Compare {
            result: CompareResult::Greater.into(),
            target: CompareTarget::Create.into(),
            key: compared_key,
            target_union: Some(TargetUnion::CreateRevision(0)),
            ..Default::default()
        };
        let put = self.random_put();
        let range = pb::RangeRequest { key: put.key.clone(), ..Default::default() };
        let other = pb::PutRequest { key: deleted_key.clone(), ..Default::default() };
        let delete = pb::DeleteRangeRequest { key: deleted_key, ..Default::default() };
        let op = |request| pb::RequestOp { request: Some(request) };
        let success = [Op::RequestPut(put.clone()), Op::RequestDeleteRange(delete)];
        let failure = [Op::RequestPut(other), Op::RequestPut(put), Op::RequestRange(range)];
        let txn = pb::TxnRequest {
            compare: vec![compare],
            success: success.map(op).into(),
            failure: failure.map(op).into(),
        };
        self.apply(Entry { txn: Some(txn), ..Default::default() }).await;
    }

    pub(crate) async fn recreate_keys(&mut self) {
        let [first, end] = [0, KEYS / 2].map(key);
        let delete = pb::DeleteRangeRequest { key: first.clone(), range_end: end, prev_kv: false };
        self.apply(Entry { delete_range: Some(delete), ..Default::default() }).await;
        let put = pb::PutRequest { key: first, value: "again".into(), ..Default::default() };
        self.apply(Entry { put: Some(put), ..Default::default() }).await;
    }

    /// Compacts at a random revision after the last compaction, up to the latest revision.
    pub(crate) async fn compact(&mut self) {
        self.put_random().await;
        let model = &self.expected.model;
        let revision = self.random.between(model.compacted.max(1) + 1, model.revision);
        let compaction = pb::CompactionRequest { revision, physical: self.random.one_in(2) };
        self.apply(Entry { compaction: Some(compaction), ..Default::default() }).await;
    }

    /// Grants a lease, and returns its id.
    async fn grant(&mut self, ttl: i64) -> i64 {
        let id = self.random.between(1, i64::MAX - 1);
        let grant = pb::LeaseGrantRequest { ttl, id };
        self.apply(Entry { lease_grant: Some(grant), ..Default::default() }).await;
        id
    }

    /// Attaches keys to a lease. Returns false if the lease has expired.
    async fn try_attach(&mut self, lease: i64, keys: u32) -> bool {
        for number in 0..keys {
            let put = pb::PutRequest { key: key(number), lease, ..Default::default() };
            let request = Entry { put: Some(put), ..Default::default() };
            let reply = self.send(request.clone()).await;
            if matches!(&reply, Err(error) if error.message() == api::Error::LeaseNotFound.text()) {
                return false;
            }
            self.compare_with_model(&request, reply);
        }
        true
    }

    pub(crate) async fn revoke_leases(&mut self) {
        for keys in [0, 2] {
            let id = self.grant(LONG_TTL).await;
            assert!(self.try_attach(id, keys).await, "the lease has expired early");
            let revoke = pb::LeaseRevokeRequest { id };
            self.apply(Entry { lease_revoke: Some(revoke), ..Default::default() }).await;
        }
    }

    pub(crate) async fn expire_lease(&mut self) {
        let deadline = Instant::now() + TIMEOUT;
        // On a busy machine, a lease may expire before its keys are attached.
        loop {
            let id = self.grant(1).await;
            let keys = self.random.below(3);
            let is_attached = self.try_attach(id, keys).await;
            self.wait_for_expiry(id).await;
            if is_attached {
                return;
            }
            assert!(Instant::now() < deadline, "each lease expires before its keys are attached");
        }
    }

    async fn wait_for_expiry(&mut self, id: i64) {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let request = self.request(pb::LeaseTimeToLiveRequest { id, keys: false });
            let response = LeaseClient::new(self.channel.clone()).lease_time_to_live(request).await;
            // Compat: the response for an expired lease has a time of -1.
            if response.is_ok_and(|response| response.into_inner().ttl == -1) {
                break;
            }
            assert!(Instant::now() < deadline, "the lease does not expire");
            sleep(Duration::from_millis(20)).await;
        }
        let lease_revoke = Some(pb::LeaseRevokeRequest { id });
        let result = self.expected.model.apply(&Entry { lease_revoke, ..Default::default() });
        result.expect("the model has the lease");
    }

    /// Raises an alarm, which stops writes, and disarms it.
    pub(crate) async fn raise_alarm(&mut self) {
        let change = |action: pb::alarm_request::AlarmAction| pb::AlarmRequest {
            action: action.into(),
            member_id: self.expected.id,
            alarm: pb::AlarmType::Nospace.into(),
        };
        let raise = self.request(change(pb::alarm_request::AlarmAction::Activate));
        let disarm = self.request(change(pb::alarm_request::AlarmAction::Deactivate));
        self.maintenance().alarm(raise).await.expect("an alarm can be raised");
        let put = Some(pb::PutRequest { key: key(0), ..Default::default() });
        let result = self.send(Entry { put, ..Default::default() }).await;
        let error = result.expect_err("writes are rejected during the alarm");
        assert_eq!(error.message(), api::Error::NoSpace.text());
        self.maintenance().alarm(disarm).await.expect("the alarm can be disarmed");
    }
}

fn key(number: u32) -> Bytes {
    format!("{PREFIX}{number}").into()
}

fn header(reply: &mut Reply) -> Option<&mut pb::ResponseHeader> {
    match reply {
        Reply::Range(reply) => reply.header.as_mut(),
        Reply::Put(reply) => reply.header.as_mut(),
        Reply::DeleteRange(reply) => reply.header.as_mut(),
        Reply::Txn(reply) => reply.header.as_mut(),
        Reply::Compaction(reply) => reply.header.as_mut(),
        Reply::LeaseGrant(reply) => reply.header.as_mut(),
        Reply::LeaseRevoke(reply) => reply.header.as_mut(),
        Reply::Alarm(reply) => reply.header.as_mut(),
        Reply::Done | Reply::Raised { .. } => None,
    }
}
