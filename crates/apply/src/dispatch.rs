//! Applies a decoded request: checks alarms, permissions and the quota, and passes the request to the part of the state
//! that it concerns (keys, leases, alarms, members or users).

use crate::deferred::Reads;
use crate::image;
use crate::kv::{self, Failure};
use crate::machine::StateMachine;
use crate::op::Operations;
use crate::permission::{self, Permissions};
use crate::quota;
use crate::reply::{Reply, header};
use crate::txn;
use api::Error;
use api::etcdserverpb::alarm_request::AlarmAction;
use api::etcdserverpb::{
    AlarmRequest, AlarmResponse, AlarmType, CompactionRequest, CompactionResponse,
    InternalRaftRequest,
};
use mvcc::{Changes, DeferredRange};
use std::sync::Arc;

impl StateMachine {
    /// Applies one request. `has_waiting_client` returns true if a client of this member waits for the reply.
    pub(crate) fn dispatch(
        &mut self,
        request: &InternalRaftRequest,
        has_waiting_client: impl FnOnce() -> bool,
        deferred: Option<&mut Vec<DeferredRange>>,
    ) -> Result<Reply, Failure> {
        let auth_info = permission::auth_info_of(request);
        if auth_info.revision > self.auth.revision() {
            self.accept_empty_ranges(auth_info.revision);
        }
        Permissions::new(&self.auth, &self.lessor, auth_info)
            .check_entry(request, |alarm| self.alarms.is_active(alarm))?;
        let is_over_quota = quota::needs_space(request) && !self.has_space(request);
        let reply = self.route(request, has_waiting_client, deferred)?;
        if is_over_quota {
            // Compat: as in etcd, the change remains applied, although the client receives an error. The quota and the
            // store size differ between members, so this check must not affect the replicated state. `no_space` makes
            // this member raise a NOSPACE alarm, after which all members reject such requests.
            self.no_space = true;
            return Err(Error::NoSpace.into());
        }
        Ok(reply)
    }

    /// Passes a request to the part of the state that it concerns. Only a waiting client needs the results of reads.
    /// `has_waiting_client` costs a lookup, so a put or a deletion calls it only if `prev_kv` is set.
    fn route(
        &mut self,
        request: &InternalRaftRequest,
        has_waiting_client: impl FnOnce() -> bool,
        deferred: Option<&mut Vec<DeferredRange>>,
    ) -> Result<Reply, Failure> {
        if let Some(put) = &request.put {
            let has_waiting_client = put.prev_kv && has_waiting_client();
            return self.write(|txn, lessor, counters| {
                let mut operations = Operations::default();
                let checked = kv::check_put(txn, lessor, put, &mut operations);
                let reply =
                    checked.and_then(|()| kv::put(txn, put, has_waiting_client, &mut operations));
                counters.add_txn(operations);
                reply.map(Reply::Put)
            });
        }
        if let Some(request) = &request.txn {
            let mut reads = Reads::new(has_waiting_client(), deferred);
            return self.write(|txn, lessor, counters| {
                txn::apply(txn, lessor, request, &mut reads, counters).map(Reply::Txn)
            });
        }
        if let Some(delete) = &request.delete_range {
            let mut reads = Reads::new(delete.prev_kv && has_waiting_client(), deferred);
            return self.write(|txn, _, counters| {
                let mut operations = Operations::default();
                let reply = reads.delete_range(txn, delete, &mut operations);
                counters.add_txn(operations);
                reply.map(Reply::DeleteRange)
            });
        }
        if let Some(range) = &request.range {
            if !has_waiting_client() {
                return Ok(Reply::Done);
            }
            return self.write(|txn, _, counters| {
                counters.add_txn(Operations { ranges: 1, ..Operations::default() });
                kv::range(txn, range).map(Reply::Range)
            });
        }
        if let Some(compaction) = &request.compaction {
            self.recent_states.forget();
            return self.compact(compaction).map(Reply::Compaction);
        }
        if let Some(grant) = &request.lease_grant {
            let user = permission::auth_info_of(request).username;
            return self.lease_grant(grant, user).map(Reply::LeaseGrant);
        }
        if let Some(revoke) = &request.lease_revoke {
            return self.lease_revoke(revoke).map(Reply::LeaseRevoke);
        }
        if let Some(raise) = &request.revision_raise {
            return self.raise_revision(raise);
        }
        if let Some(checkpoint) = &request.lease_checkpoint {
            self.lease_checkpoint(checkpoint);
        } else if let Some(alarm) = &request.alarm {
            return Ok(Reply::Alarm(self.alarm(alarm)));
        } else if let Some(version) = &request.cluster_version_set {
            self.set_version(version)?;
        } else if let Some(attributes) = &request.cluster_member_attr_set {
            self.set_attributes(attributes)?;
        } else if let Some(downgrade) = &request.downgrade_info_set {
            self.set_downgrade(downgrade)?;
        } else if !self.apply_auth(request)? && request.downgrade_version_test.is_none() {
            // The request is of no known kind. `downgrade_version_test` is known, but changes nothing.
            return Err(Failure::Unknown);
        }
        Ok(Reply::Done)
    }

    /// Applies a login, or a request that reads or changes users, roles or the state of authentication. Returns `false`
    /// for other requests. For a read, the gRPC service builds the response from [`StateMachine::auth`] afterwards.
    fn apply_auth(&mut self, request: &InternalRaftRequest) -> Result<bool, Error> {
        if let Some(login) = &request.authenticate {
            self.auth.check_login(&login.name)?;
        }
        // Neither a read nor a login changes the auth store.
        if permission::is_login_or_auth_read(request) {
            return Ok(true);
        }
        self.recent_states.forget();
        let (auth, store) = (Arc::make_mut(&mut self.auth), &mut self.store);
        if request.auth_enable.is_some() {
            auth.enable(store)?;
            image::mark_permissions_checked(store);
        } else if request.auth_disable.is_some() {
            auth.disable(store);
        } else if let Some(add) = &request.auth_user_add {
            auth.user_add(store, add)?;
        } else if let Some(delete) = &request.auth_user_delete {
            auth.user_delete(store, delete)?;
        } else if let Some(change) = &request.auth_user_change_password {
            auth.user_change_password(store, change)?;
        } else if let Some(grant) = &request.auth_user_grant_role {
            auth.user_grant_role(store, grant)?;
        } else if let Some(revoke) = &request.auth_user_revoke_role {
            auth.user_revoke_role(store, revoke)?;
        } else if let Some(add) = &request.auth_role_add {
            auth.role_add(store, add)?;
        } else if let Some(delete) = &request.auth_role_delete {
            auth.role_delete(store, delete)?;
        } else if let Some(grant) = &request.auth_role_grant_permission {
            auth.role_grant_permission(store, grant)
                .inspect_err(|error| self.keep_if_older_etcd_accepts(request, *error))?;
        } else if let Some(revoke) = &request.auth_role_revoke_permission {
            auth.role_revoke_permission(store, revoke)
                .inspect_err(|error| self.keep_if_older_etcd_accepts(request, *error))?;
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    /// Runs one transaction of the store, and processes its changes. `run` receives the transaction, the leases, and
    /// the counters of operations for the metrics.
    fn write(
        &mut self,
        run: impl FnOnce(&mut mvcc::Txn<'_>, &lease::Lessor, &mut Operations) -> Result<Reply, Failure>,
    ) -> Result<Reply, Failure> {
        let mut txn = self.mvcc.begin(&mut self.store);
        let reply = run(&mut txn, &self.lessor, &mut self.operations);
        let changes = txn.end();
        self.process_changes(changes);
        reply
    }

    /// Updates the keys of leases, and queues the changes for watchers.
    pub(crate) fn process_changes(&mut self, changes: Option<Changes>) {
        let Some(changes) = changes else { return };
        for change in &changes.list {
            if change.tombstone {
                self.lessor.detach(&change.key);
            } else {
                // `change.lease` can be the id of a lease that does not exist. The key is then attached to no lease
                // (id 0).
                let exists = self.lessor.contains(change.lease);
                self.lessor.attach(&change.key, if exists { change.lease } else { 0 });
            }
        }
        self.changes.push(Arc::new(changes));
    }

    fn compact(&mut self, request: &CompactionRequest) -> Result<CompactionResponse, Failure> {
        self.mvcc.compact(&mut self.store, request.revision)?;
        // Compat: etcd executes a range to find the revision for the response, so its metrics count one range.
        self.operations.add_txn(Operations { ranges: 1, ..Operations::default() });
        Ok(CompactionResponse { header: header(self.mvcc.revision()) })
    }

    fn alarm(&mut self, request: &AlarmRequest) -> AlarmResponse {
        let (member, kind) = (request.member_id, request.alarm);
        let alarms = match AlarmAction::try_from(request.action) {
            Ok(AlarmAction::Get) => self.alarms.list(kind),
            Ok(AlarmAction::Activate) if kind != AlarmType::None as i32 => {
                vec![self.alarms.activate(&mut self.store, member, kind)]
            }
            Ok(AlarmAction::Deactivate) => {
                self.alarms.deactivate(&mut self.store, member, kind).into_iter().collect()
            }
            Ok(AlarmAction::Activate) | Err(_) => Vec::new(),
        };
        AlarmResponse { header: None, alarms }
    }

    /// Returns true if the store stays below its quota after `request`, which is a put, a transaction or a lease grant.
    fn has_space(&self, request: &InternalRaftRequest) -> bool {
        let Some(quota) = self.settings.quota_bytes else { return true };
        let cost = if let Some(put) = &request.put {
            quota::put_cost(put)
        } else if let Some(txn) = &request.txn {
            quota::txn_cost(txn)
        } else {
            quota::GRANT_COST
        };
        self.reader.has_space(u64::try_from(cost).unwrap_or_default(), quota)
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::machine;
    use api::etcdserverpb::{InternalRaftRequest, PutRequest};

    #[test]
    fn a_put_can_keep_the_id_of_a_lease_that_does_not_exist() {
        let mut machine = machine();
        // Create a key with the lease 9, which does not exist. A database of another release can contain such a key.
        let mut txn = machine.mvcc.begin(&mut machine.store);
        txn.put("a".into(), b"1", 9);
        let changes = txn.end();
        machine.process_changes(changes);
        let put = PutRequest { key: "a".into(), ignore_lease: true, ..PutRequest::default() };
        let request = InternalRaftRequest { put: Some(put), ..InternalRaftRequest::default() };
        assert!(machine.apply_request(&request).reply.is_ok());
        assert_eq!(machine.lessor().lease_of(b"a"), 0);
    }
}
