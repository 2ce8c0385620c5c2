//! Random requests of clients. They use few keys, so that they affect each other.

use super::clients::Op;
use super::world::World;
use crate::rng::Rng;
use api::authpb::UserAddOptions;
use api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::{
    AuthUserAddRequest, CompactionRequest, Compare, DeleteRangeRequest, InternalRaftRequest,
    LeaseGrantRequest, LeaseRevokeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
};
use bytes::Bytes;

/// The TTL, in seconds, of leases that clients renew only at a former leader. If they also renewed these leases at the
/// new leader, a wrong renewal by the former one would have no visible effect.
const FORMER_LEADER_TTL: i64 = 3;

impl World {
    pub(crate) fn random_op(&mut self, client: usize) -> Op {
        let seq = self.clients[client].seq + 1;
        let write = |request| Op::Write(Box::new(request));
        match self.rng.below(100) {
            0..=33 => {
                let put = self.random_put(client, seq);
                write(InternalRaftRequest { put: Some(put), ..<_>::default() })
            }
            34..=40 => {
                let delete = self.random_delete();
                write(InternalRaftRequest { delete_range: Some(delete), ..<_>::default() })
            }
            41..=53 => {
                let txn = self.random_txn(client, seq);
                write(InternalRaftRequest { txn: Some(txn), ..<_>::default() })
            }
            54..=57 => {
                self.leases.id_count += 1;
                let grant = LeaseGrantRequest {
                    id: 0x1ea5e + self.leases.id_count,
                    ttl: self.random_ttl(),
                };
                write(InternalRaftRequest { lease_grant: Some(grant), ..<_>::default() })
            }
            58..=59 => {
                let Some(id) = self.random_lease().or(seq.is_multiple_of(4).then_some(1)) else {
                    return write(add_user(client, seq));
                };
                let lease_revoke = Some(LeaseRevokeRequest { id });
                write(InternalRaftRequest { lease_revoke, ..<_>::default() })
            }
            60..=61 => {
                let revision = self.random_revision();
                let compaction = CompactionRequest { revision, physical: false };
                write(InternalRaftRequest { compaction: Some(compaction), ..<_>::default() })
            }
            62..=71 => match self.random_renewal(false) {
                Some(id) => Op::Renew(id),
                None => Op::Read(self.random_range(false)),
            },
            72..=85 => Op::Read(self.random_range(false)),
            _ => {
                let past = self.rng.coin();
                let range = self.random_range(past);
                let is_delayed = self.rng.per_mille(300);
                let delay = if is_delayed { self.rng.between(1, 400) } else { 0 };
                Op::Serializable(range, delay)
            }
        }
    }

    fn random_ttl(&mut self) -> i64 {
        self.rng.pick(&[1, 1, 2, FORMER_LEADER_TTL])
    }

    /// Returns a lease to renew: one with [`FORMER_LEADER_TTL`] if `at_former_leader` is set, otherwise one with
    /// another TTL.
    pub(crate) fn random_renewal(&mut self, at_former_leader: bool) -> Option<i64> {
        let leases = self.leases_of_clients();
        let candidates = leases.filter(|(_, ttl)| (**ttl == FORMER_LEADER_TTL) == at_former_leader);
        let candidates: Vec<i64> = candidates.map(|(id, _)| *id).collect();
        (!candidates.is_empty()).then(|| self.rng.pick(&candidates))
    }

    /// Returns a lease that exists according to the model.
    fn random_lease(&mut self) -> Option<i64> {
        let existing: Vec<i64> = self.leases_of_clients().map(|(id, _)| *id).collect();
        (!existing.is_empty()).then(|| self.rng.pick(&existing))
    }

    /// Returns the ids and TTLs of the existing leases, without the longer ones of `progress.rs`.
    fn leases_of_clients(&self) -> impl Iterator<Item = (&i64, &i64)> {
        self.history.model.leases.iter().filter(|(_, ttl)| **ttl <= FORMER_LEADER_TTL)
    }

    fn random_key(&mut self) -> Bytes {
        key_name(self.rng.below(self.plan.keys))
    }

    /// Returns the key and range end of one key, several, or all.
    fn random_keys(&mut self) -> (Bytes, Bytes) {
        random_keys(&mut self.rng, self.plan.keys)
    }

    /// Returns a revision, usually one that exists.
    fn random_revision(&mut self) -> i64 {
        let revision = self.history.model.revision;
        let age = self.rng.pick(&[0, 3, 10, 30]).min(revision.cast_unsigned());
        let past = revision - self.rng.below(age + 1).cast_signed();
        past + i64::from(self.rng.per_mille(30)) * 3
    }

    fn random_put(&mut self, client: usize, seq: u64) -> PutRequest {
        let padding = usize::try_from(self.rng.below(self.plan.padding_max + 1))
            .expect("the padding fits into memory");
        let value = format!("{client}.{seq}{:padding$}", "").into();
        let key = self.random_key();
        let lease = if self.rng.per_mille(250) { self.random_lease() } else { None };
        let prev_kv = self.rng.coin();
        PutRequest { key, value, lease: lease.unwrap_or_default(), prev_kv, ..<_>::default() }
    }

    fn random_delete(&mut self) -> DeleteRangeRequest {
        let (key, range_end) = self.random_keys();
        DeleteRangeRequest { key, range_end, prev_kv: self.rng.coin() }
    }

    fn random_range(&mut self, past: bool) -> RangeRequest {
        let (key, range_end) = self.random_keys();
        let revision = if past { self.random_revision() } else { 0 };
        let limit = if self.rng.per_mille(200) { 2 } else { 0 };
        RangeRequest { key, range_end, revision, limit, ..<_>::default() }
    }

    fn random_txn(&mut self, client: usize, seq: u64) -> TxnRequest {
        let key = self.random_key();
        let current = self.history.model.get(&key).cloned().unwrap_or_default();
        let (target, union) = match self.rng.below(4) {
            0 => (CompareTarget::Version, TargetUnion::Version(current.version)),
            1 => (CompareTarget::Create, TargetUnion::CreateRevision(current.create_revision)),
            2 => (CompareTarget::Mod, TargetUnion::ModRevision(current.mod_revision)),
            _ => (CompareTarget::Value, TargetUnion::Value(current.value)),
        };
        let result = self.rng.pick(&[
            CompareResult::Equal,
            CompareResult::Equal,
            CompareResult::NotEqual,
            CompareResult::Greater,
        ]);
        let compare = Compare {
            result: result as i32,
            target: target as i32,
            key,
            range_end: Bytes::new(),
            target_union: Some(union),
        };
        let success = self.random_branch(client, seq);
        let failure = self.random_branch(client, seq);
        TxnRequest { compare: vec![compare], success, failure }
    }

    /// Returns operations that do not write the same key twice.
    fn random_branch(&mut self, client: usize, seq: u64) -> Vec<RequestOp> {
        let (mut ops, mut keys) = (Vec::new(), Vec::new());
        for _ in 0..self.rng.below(4) {
            let request = match self.rng.below(4) {
                0 | 1 => {
                    let put = self.random_put(client, seq);
                    if keys.contains(&put.key) {
                        continue;
                    }
                    keys.push(put.key.clone());
                    Request::RequestPut(put)
                }
                2 => {
                    let (key, prev_kv) = (self.random_key(), self.rng.coin());
                    if keys.contains(&key) {
                        continue;
                    }
                    keys.push(key.clone());
                    let range_end = Bytes::new();
                    Request::RequestDeleteRange(DeleteRangeRequest { key, range_end, prev_kv })
                }
                _ => {
                    let past = self.rng.per_mille(200);
                    Request::RequestRange(self.random_range(past))
                }
            };
            ops.push(RequestOp { request: Some(request) });
        }
        ops
    }
}

/// Returns a request that adds a user with a unique name.
fn add_user(client: usize, seq: u64) -> InternalRaftRequest {
    let options = Some(UserAddOptions { no_password: true });
    let name = format!("{client}.{seq}");
    let auth_user_add = Some(AuthUserAddRequest { name, options, ..<_>::default() });
    InternalRaftRequest { auth_user_add, ..<_>::default() }
}

fn key_name(number: u64) -> Bytes {
    format!("k{number:02}").into()
}

/// Returns the key and range end of one of the first `keys` keys, several, or all.
pub(crate) fn random_keys(rng: &mut Rng, keys: u64) -> (Bytes, Bytes) {
    let from = rng.below(keys);
    match rng.below(10) {
        0..=4 => (key_name(from), Bytes::new()),
        5..=7 => (key_name(from), key_name(from + rng.between(1, 4))),
        _ => (Bytes::from_static(b"\0"), Bytes::from_static(b"\0")),
    }
}
