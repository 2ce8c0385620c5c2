//! Applies requests that grant, revoke and checkpoint leases.

use crate::kv::Failure;
use crate::machine::{LeaseEvent, StateMachine};
use crate::op::Operations;
use crate::reply::header;
use api::Error;
use api::etcdserverpb::{
    LeaseCheckpointRequest, LeaseGrantRequest, LeaseGrantResponse, LeaseRevokeRequest,
    LeaseRevokeResponse,
};
use mvcc::Read as _;
use usage::tenant;

const V3_6: member::Version = member::Version { major: 3, minor: 6, patch: 0 };

impl StateMachine {
    pub(crate) fn lease_grant(
        &mut self,
        request: &LeaseGrantRequest,
        user: &str,
    ) -> Result<LeaseGrantResponse, Failure> {
        let min_ttl = self.settings.min_lease_ttl;
        let owner = self.tenant_of(user);
        let ttl = self
            .lessor
            .grant(&mut self.store, request.id, request.ttl, min_ttl, owner)
            .map_err(client_error)?;
        let lease = lease::Lease { id: request.id, ttl, remaining_ttl: 0 };
        self.recent_states.add_lease(lease);
        self.lease_events.push(LeaseEvent::Granted(lease));
        let header = header(self.mvcc.revision());
        Ok(LeaseGrantResponse { header, id: request.id, ttl, error: String::new() })
    }

    /// Returns the first existing tenant to which a user belongs.
    fn tenant_of(&mut self, user: &str) -> lease::Owner {
        tenant::names_in_roles(&self.auth.user(user)?.roles).find_map(|name| {
            // Unlike a view, a transaction has the earlier changes of this batch.
            let txn = self.mvcc.begin(&mut self.store);
            let description = txn.meta(tenant::key(name).as_bytes());
            txn.end();
            tenant::id(name, description?.create_revision)
        })
    }

    /// Deletes a lease and its attached keys, in the order of the keys' bytes. All changes are in one commit of the
    /// store.
    pub(crate) fn lease_revoke(
        &mut self,
        request: &LeaseRevokeRequest,
    ) -> Result<LeaseRevokeResponse, Failure> {
        if let Some(lease) = self.lessor.get(request.id) {
            self.recent_states.remove_lease(lease);
        }
        let keys = self.lessor.revoke(&mut self.store, request.id).map_err(client_error)?;
        let mut txn = self.mvcc.begin(&mut self.store);
        let deletes = keys.len() as u64;
        for key in keys {
            txn.delete_range(&key, b"");
        }
        let changes = txn.end();
        self.operations.add_txn(Operations { deletes, ..Operations::default() });
        self.process_changes(changes);
        self.lease_events.push(LeaseEvent::Revoked { id: request.id });
        Ok(LeaseRevokeResponse { header: header(self.mvcc.revision()) })
    }

    /// Records the remaining time of leases, so that a new leader does not give them their full time again.
    pub(crate) fn lease_checkpoint(&mut self, request: &LeaseCheckpointRequest) {
        // A checkpoint always takes effect in memory. It is also written to the store if `persist_checkpoints` is set,
        // as it always is in the server, and the cluster version is at least 3.6 or not known yet.
        //
        // Compat: below cluster version 3.6, etcd does not store checkpoints by default. If this member did, the hash
        // of its store would differ from that of an etcd member.
        //
        // A remaining time of 0 removes the checkpoint, and is always written, because an earlier checkpoint may be in
        // the store. The record is then the same as after the grant, so it equals that of a member that has stored no
        // checkpoint.
        let stores_checkpoints = self.cluster.version().is_none_or(|version| version >= V3_6);
        let persist = self.settings.persist_checkpoints && stores_checkpoints;
        for checkpoint in &request.checkpoints {
            let (id, remaining) = (checkpoint.id, checkpoint.remaining_ttl);
            // Compat: leases that do not exist are ignored.
            self.lessor.checkpoint(&mut self.store, id, remaining, persist || remaining == 0);
            self.lease_events.push(LeaseEvent::Checkpointed { id, remaining });
        }
    }
}

fn client_error(error: lease::Error) -> Error {
    match error {
        // `Corrupt` cannot occur here: only loading the leases from the store returns it.
        lease::Error::NotFound | lease::Error::Corrupt { .. } => Error::LeaseNotFound,
        lease::Error::Exists => Error::LeaseExist,
        lease::Error::TtlTooLarge => Error::LeaseTtlTooLarge,
    }
}
