//! The state machine with all replicated state of a member, and the methods that apply a batch of entries.

use crate::kv::Failure;
use crate::recent_states::{RecentState, RecentStates};
use crate::v2_requests::apply_v2_request;
use crate::{Alarms, Image, Op, Operations, Reply, entry, image};
use api::etcdserverpb::InternalRaftRequest;
use auth::AuthStore;
use backend::{Buckets, Opened, Reader, Store};
use bytes::Bytes;
use lease::Lessor;
use member::Cluster;
use mvcc::{Changes, Mvcc, Views};
use raftpb::{ConfChange, Entry};
use std::sync::Arc;

/// Settings that are not in the log. As in etcd, all that affect the replicated state must be equal on all members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Settings {
    /// Minimum time to live of a lease in seconds. Must be equal on all members.
    pub min_lease_ttl: i64,
    /// Maximum number of learners. Must be equal on all members.
    pub max_learners: usize,
    /// Whether the remaining times of leases are stored. Must be equal on all members.
    pub persist_checkpoints: bool,
    /// Quota for the size of this member's store in bytes; `None` for no quota. Can differ between members.
    ///
    /// Compat: as in etcd, a write that exceeds the quota is still applied, although its client receives an error. The
    /// member then raises a NOSPACE alarm, which makes all members reject further writes.
    pub quota_bytes: Option<u64>,
}

/// A change of a lease. The apply stage reports it to [`lease::Expiry`], which measures the time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs, reason = "the names describe the events")]
pub enum LeaseEvent {
    Granted(lease::Lease),
    Revoked { id: i64 },
    // `remaining` is the remaining time of the lease, encoded like `lease::Lease::remaining_ttl`. A positive value is
    // in seconds. A negative value packs two numbers: the leader's term and the remaining milliseconds. 0 means that
    // there is no checkpoint.
    Checkpointed { id: i64, remaining: i64 },
}

/// A change of login tokens. Each member keeps its own list of valid tokens, outside of this crate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TokenEvent {
    /// A user logged in to any member, and a log entry records the login. All members must accept the token.
    Assigned {
        /// The user's name.
        username: String,
        /// The token: its random part, a dot, and the index of the log entry minus one.
        token: String,
    },
    /// A user was deleted or has a new password.
    Revoked {
        /// The user's name.
        username: String,
    },
    /// Authentication was disabled.
    AllRevoked,
}

/// The result of an entry that changes the membership.
#[derive(Debug, Clone, PartialEq)]
pub struct ConfChangeResult {
    /// The id of the request.
    pub id: u64,
    /// The reason why the change was rejected, if it was.
    pub rejected: Option<member::Rejected>,
    /// The change that raft must apply, if any.
    pub change: Option<ConfChange>,
}

/// The reason why a member must stop.
#[derive(Debug, thiserror::Error)]
pub enum ApplyError {
    /// The store failed.
    #[error("store")]
    Store(#[from] mvcc::Error),
    /// The entry is invalid; no member writes such an entry.
    #[error("log entry {index}: {reason}")]
    Entry {
        /// The entry's index.
        index: u64,
        /// The reason.
        reason: String,
    },
}

/// The reason why the state cannot be loaded from a store.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The keys are invalid or cannot be read.
    #[error(transparent)]
    Keys(#[from] mvcc::Error),
    /// The leases are invalid.
    #[error(transparent)]
    Leases(#[from] lease::Error),
    /// The members are invalid.
    #[error(transparent)]
    Members(#[from] member::Error),
    /// The users or roles are invalid.
    #[error(transparent)]
    Auth(#[from] auth::Error),
}

/// The result of one request.
#[derive(Debug, Clone, PartialEq)]
pub struct AppliedRequest {
    /// The request's id; 0 if it has none.
    pub id: u64,
    /// The kind of the request.
    pub op: Op,
    /// The reply, or the reason why the request was rejected.
    pub reply: Result<Reply, api::Error>,
}

/// All replicated state of a member.
#[derive(Debug)]
pub struct StateMachine {
    pub(crate) settings: Settings,
    pub(crate) store: Store,
    pub(crate) mvcc: Mvcc,
    pub(crate) lessor: Lessor,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) auth: Arc<AuthStore>,
    pub(crate) alarms: Alarms,
    pub(crate) reader: Reader,
    pub(crate) changes: Vec<Arc<Changes>>,
    pub(crate) lease_events: Vec<LeaseEvent>,
    token_events: Vec<TokenEvent>,
    response_damage: Option<mvcc::Error>,
    /// Whether a reply since the last call of `take_no_space` reported that the quota is exceeded.
    pub(crate) no_space: bool,
    /// Number of operations on keys since the start.
    pub(crate) operations: Operations,
    pub(crate) recent_states: RecentStates,
}

impl StateMachine {
    /// Loads the state from a store.
    ///
    /// # Errors
    /// If the store cannot be read or its contents are invalid.
    pub fn restore(opened: Opened, settings: Settings) -> Result<RestoredMachine, RestoreError> {
        let Opened { store, reader, flusher, compactor, restored } = opened;
        let mvcc::RestoredMvcc { mvcc, views, leases: attached_keys } =
            mvcc::restore(restored, reader.clone(), store.buckets())?;
        let lessor = load_leases(store.buckets(), settings, attached_keys)?;
        let cluster = Arc::new(Cluster::load(store.buckets())?);
        let auth = Arc::new(AuthStore::load(store.buckets())?);
        let alarms = Alarms::load(store.buckets());
        let mut machine = Self {
            settings,
            store,
            mvcc,
            lessor,
            cluster,
            auth,
            alarms,
            reader: reader.clone(),
            changes: Vec::new(),
            lease_events: Vec::new(),
            token_events: Vec::new(),
            response_damage: None,
            no_space: false,
            operations: Operations::default(),
            recent_states: RecentStates::default(),
        };
        machine.reset_recent_states();
        Ok(RestoredMachine { machine, views, reader, flusher, compactor })
    }

    /// Replaces the state with that of another store, after a snapshot from a peer. Existing views show the new state
    /// to readers. All changes and events that were not yet taken are discarded, because they concern the previous
    /// state.
    ///
    /// # Errors
    /// If the new store cannot be read or its contents are invalid. The member must then stop.
    pub fn replace(&mut self, opened: Opened) -> Result<StoreHandles, RestoreError> {
        self.replace_and_publish_auth(opened, |_| {})
    }

    /// Same as [`replace`](Self::replace), but first calls `publish` with the new users and roles, so that they are in
    /// effect before any client can read the new state.
    ///
    /// # Errors
    /// Same as [`replace`](Self::replace).
    pub fn replace_and_publish_auth(
        &mut self,
        opened: Opened,
        publish: impl FnOnce(&Arc<AuthStore>),
    ) -> Result<StoreHandles, RestoreError> {
        let Opened { store, reader, flusher, compactor, restored } = opened;
        self.auth = Arc::new(AuthStore::load(store.buckets())?);
        publish(&self.auth);
        let attached_keys = self.mvcc.replace(restored, reader.clone(), store.buckets())?;
        self.lessor = load_leases(store.buckets(), self.settings, attached_keys)?;
        self.cluster = Arc::new(Cluster::load(store.buckets())?);
        self.alarms = Alarms::load(store.buckets());
        (self.store, self.reader) = (store, reader.clone());
        self.changes.clear();
        self.lease_events.clear();
        self.token_events.clear();
        self.no_space = false;
        self.reset_recent_states();
        Ok(StoreHandles { reader, flusher, compactor })
    }

    /// Returns a point-in-time view of the state, from which a database file can be written, for example for a
    /// snapshot. Must be called between two batches.
    #[must_use]
    pub fn image(&self) -> Image {
        Image {
            live_revisions: self.mvcc.views().live_revisions(),
            pin: self.reader.pin(),
            buckets: self.store.buckets().clone(),
            index: self.store.consistent_index(),
            term: self.store.term(),
            storage_version: self.cluster.storage_version(),
            has_lease_owners: true,
        }
    }

    /// Applies a normal entry, as opposed to a membership change. `has_waiting_client` returns true if a client of this
    /// member waits for the request with the given id.
    ///
    /// Returns `None` if the entry is empty, was applied before, or is a request of etcd's v2 API.
    ///
    /// # Errors
    /// [`ApplyError`]; the member must then stop. After damage in the store, it can instead apply the entry again, if
    /// the revision is unchanged.
    pub fn apply(
        &mut self,
        entry: &Entry,
        has_waiting_client: impl Fn(u64) -> bool,
    ) -> Result<Option<AppliedRequest>, ApplyError> {
        self.apply_or_defer(entry, has_waiting_client, None)
    }

    /// Like [`Self::apply`]. With `deferred`, the reply to a transaction or a deletion is only an outline, and its reads
    /// are added to that list.
    ///
    /// # Errors
    /// The same.
    pub fn apply_or_defer(
        &mut self,
        entry: &Entry,
        has_waiting_client: impl Fn(u64) -> bool,
        deferred: Option<&mut Vec<mvcc::DeferredRange>>,
    ) -> Result<Option<AppliedRequest>, ApplyError> {
        let data = entry.data.clone().unwrap_or_default();
        let was_applied = entry.index() <= self.store.consistent_index();
        if data.is_empty() || was_applied {
            return Ok(None);
        }
        let invalid = |reason: String| ApplyError::Entry { index: entry.index(), reason };
        let request = match entry::decode(&data) {
            Ok(request) => request,
            Err(error) => {
                let is_v2_request =
                    apply_v2_request(Arc::make_mut(&mut self.cluster), &mut self.store, &data);
                return if is_v2_request { Ok(None) } else { Err(invalid(error.to_string())) };
            }
        };
        let id = match &request.header {
            Some(header) => header.id,
            None => request.id,
        };
        let reply = match self.dispatch(&request, || has_waiting_client(id), deferred) {
            Ok(reply) => {
                self.token_events.extend(token_event(&request, entry.index()));
                Ok(reply)
            }
            Err(Failure::Rejected(error)) => Err(error),
            Err(Failure::Response(error)) => {
                self.response_damage = Some(error);
                // After a timeout, clients expect that the request may be applied.
                Err(api::Error::Timeout)
            }
            Err(Failure::Store(error)) => return Err(error.into()),
            Err(Failure::Cluster(error)) => return Err(invalid(error.to_string())),
            Err(Failure::Unknown) => {
                let reason = "this version does not support the operation".to_owned();
                return Err(invalid(reason));
            }
        };
        self.recent_states.record(entry.index(), self.mvcc.revision());
        Ok(Some(AppliedRequest { id, op: Op::of(&request), reply }))
    }

    /// Reserves memory for the records that a batch of entries will probably write.
    pub fn reserve_for(&mut self, entries: &[Entry]) {
        /// About how much longer the record of a put is than its entry.
        const ADDED_BYTES: usize = 48;
        self.store.reserve(entries.iter().map(|entry| entry.data().len() + ADDED_BYTES).sum());
    }

    /// Ends a batch: commits its changes to the store atomically, and makes them visible to readers. `index` and `term`
    /// are those of the batch's last entry. Does nothing if the store already includes that entry.
    pub fn commit(&mut self, index: u64, term: u64) {
        if index > self.store.consistent_index() {
            self.store.commit(index, term);
            self.mvcc.publish();
        }
    }

    /// Commits changes that this member made without a log entry since the last batch, such as a finished compaction,
    /// and makes them visible. The consistent index and its term do not change.
    ///
    /// Must be called between two batches. Otherwise, it would commit a part of a batch with the previous index.
    pub fn commit_local_changes(&mut self) {
        self.store.commit(self.store.consistent_index(), self.store.term());
        self.mvcc.publish();
    }

    /// Returns and removes the queued changes of keys, in order.
    pub fn take_changes(&mut self) -> Vec<Arc<Changes>> {
        std::mem::take(&mut self.changes)
    }

    /// Returns the state after the entry `index`, or `None` if that entry is too old or not applied yet. Must be called
    /// between two batches.
    #[must_use]
    pub fn recent_state(&self, index: u64) -> Option<RecentState> {
        let state =
            self.recent_states.after(index, self.mvcc.views().latest(), Arc::clone(&self.auth));
        state.filter(|_| index <= self.consistent_index())
    }

    /// Starts the recent states with that of a store that was just loaded.
    fn reset_recent_states(&mut self) {
        self.recent_states = RecentStates::default();
        self.lessor.list().for_each(|lease| self.recent_states.add_lease(lease));
        self.recent_states.record(self.store.consistent_index(), self.mvcc.revision());
    }

    /// Returns the damage that has replaced the last reply by an error, although the request was applied.
    pub fn take_response_damage(&mut self) -> Option<mvcc::Error> {
        self.response_damage.take()
    }

    /// Returns and removes the queued lease events, in order.
    pub fn take_lease_events(&mut self) -> Vec<LeaseEvent> {
        std::mem::take(&mut self.lease_events)
    }

    /// Returns and removes the queued token events, in order.
    pub fn take_token_events(&mut self) -> Vec<TokenEvent> {
        std::mem::take(&mut self.token_events)
    }

    /// Returns true if a reply since the last call reported that the quota is exceeded, so that an alarm must be
    /// raised.
    pub fn take_no_space(&mut self) -> bool {
        std::mem::take(&mut self.no_space)
    }

    /// Returns the number of operations on keys since the start, as [`Operations`] counts them.
    #[must_use]
    pub fn operations(&self) -> Operations {
        self.operations
    }

    /// Returns the index of the last entry that is committed to the store.
    #[must_use]
    pub fn consistent_index(&self) -> u64 {
        self.store.consistent_index()
    }

    /// Returns the term of the last entry that is committed to the store.
    #[must_use]
    pub fn term(&self) -> u64 {
        self.store.term()
    }

    /// Returns the MVCC layer, which contains the keys and their revisions.
    #[must_use]
    pub fn mvcc(&self) -> &Mvcc {
        &self.mvcc
    }

    /// Returns the MVCC layer and the backend store, for the steps of a compaction.
    pub fn mvcc_and_store(&mut self) -> (&mut Mvcc, &mut Store) {
        (&mut self.mvcc, &mut self.store)
    }

    /// Returns the leases.
    #[must_use]
    pub fn lessor(&self) -> &Lessor {
        &self.lessor
    }

    /// Returns the members.
    #[must_use]
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// Like [`Self::cluster`]. While a clone of the `Arc` exists, a change creates a new one.
    #[must_use]
    pub fn shared_cluster(&self) -> &Arc<Cluster> {
        &self.cluster
    }

    /// Returns the current users and roles. A clone of the `Arc` does not change when later entries are applied.
    #[must_use]
    pub fn auth(&self) -> &Arc<AuthStore> {
        &self.auth
    }

    /// Returns true if the keys could differ from those of other members, because the first version of Quorate, which
    /// did not check permissions, may have written to this store while authentication was enabled.
    ///
    /// Returns false if authentication is disabled. The first version cannot apply the entry that disables
    /// authentication. So if that version made unchecked writes, it left the store with authentication enabled.
    #[must_use]
    pub fn may_lack_permission_checks(&self) -> bool {
        self.auth.is_enabled() && !image::were_permissions_checked(self.store.buckets())
    }

    /// Records that the store contains only permitted writes, so that `may_lack_permission_checks` returns false. The
    /// mark is stored with the next commit.
    pub fn mark_permissions_checked(&mut self) {
        image::mark_permissions_checked(&mut self.store);
    }

    /// Returns the alarms.
    #[must_use]
    pub fn alarms(&self) -> &Alarms {
        &self.alarms
    }

    /// Returns the size of the store in bytes.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        self.reader.file_bytes()
    }
}

/// Returns the effect of an applied request on login tokens.
fn token_event(request: &InternalRaftRequest, index: u64) -> Option<TokenEvent> {
    if let Some(login) = &request.authenticate {
        let (username, random) = (login.name.clone(), &login.simple_token);
        // A member that issues signed tokens (JWT) proposes no random part. Such tokens are not kept in a list.
        // Compat: the token ends with the last index that etcd had applied when it applied this entry.
        let token = (!random.is_empty()).then(|| format!("{random}.{}", index - 1));
        return token.map(|token| TokenEvent::Assigned { username, token });
    }
    let deleted = request.auth_user_delete.as_ref().map(|delete| &delete.name);
    let changed = request.auth_user_change_password.as_ref().map(|change| &change.name);
    let revoked = deleted.or(changed).map(|name| TokenEvent::Revoked { username: name.clone() });
    revoked.or_else(|| request.auth_disable.is_some().then_some(TokenEvent::AllRevoked))
}

fn load_leases(
    buckets: &Buckets,
    settings: Settings,
    attached_keys: Vec<(Bytes, i64)>,
) -> Result<Lessor, RestoreError> {
    let (lessor, orphans) = Lessor::load(buckets, settings.min_lease_ttl, attached_keys)?;
    if !orphans.is_empty() {
        // Manual (damage): Some keys have a lease that does not exist, so they never expire.
        // Remedy: Delete the keys that should have expired.
        tracing::warn!(keys = orphans.len(), "keys have leases that do not exist");
    }
    Ok(lessor)
}

/// The handles of a store that has replaced the previous one.
#[derive(Debug)]
pub struct StoreHandles {
    /// Reads records.
    pub reader: Reader,
    /// Writes the store's files, on the store's thread.
    pub flusher: backend::Flusher,
    /// Compacts the store's files, on the store's thread.
    pub compactor: backend::Compactor,
}

/// A restored state machine and the handles of its store.
#[derive(Debug)]
pub struct RestoredMachine {
    /// Applies entries, in the apply stage.
    pub machine: StateMachine,
    /// Reads keys.
    pub views: Views,
    /// Reads records.
    pub reader: Reader,
    /// Writes the store's files, on the store's thread.
    pub flusher: backend::Flusher,
    /// Compacts the store's files, on the store's thread.
    pub compactor: backend::Compactor,
}

#[cfg(test)]
mod tests;
