//! [`Cluster`]: the replicated members, removed members, cluster version and downgrade. Only the state machine
//! (`apply/src/membership.rs`) changes them (etcd `server/etcdserver/api/membership/cluster.go`,
//! `server/storage/schema/membership.go`).
//!
//! A membership change is applied in two steps: [`Cluster::validate`] decodes and checks it, and [`Cluster::apply`]
//! executes it. Afterwards, the caller passes the change to raft.

use crate::cluster_version::Downgrade;
use crate::error::{Error, Rejected};
use crate::member::{Context, Member, parse_context};
use crate::version::{SERVER_VERSION, Version};
use backend::{Bucket, Buckets, Store};
use bytes::Bytes;
use identity::{format_id, parse_id};
use raftpb::{ConfChange, ConfChangeType, ConfState};
use std::collections::{BTreeMap, BTreeSet};

/// The members and the version of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cluster {
    members: BTreeMap<u64, Member>,
    removed: BTreeSet<u64>,
    version: Option<Version>,
    downgrade: Downgrade,
}

/// A valid membership change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ValidChange {
    /// Adds a voter or learner.
    Add(Member),
    /// Makes a learner a voter.
    Promote(u64),
    /// Removes a member.
    Remove(u64),
    /// Replaces the peer URLs of a member. This change cannot affect any other field.
    Update {
        /// The member's id.
        id: u64,
        /// All new peer URLs.
        peer_urls: Vec<String>,
    },
}

/// The first version of etcd whose databases contain the storage version.
const FIRST_STORAGE_VERSION: Version = Version { major: 3, minor: 6, patch: 0 };

/// The value that is stored for each removed id.
const REMOVED: &[u8] = b"removed";

const VERSION_KEY: &str = "clusterVersion";
const DOWNGRADE_KEY: &str = "downgrade";
const PANIC_MISSING_MEMBER: &str = "the member must exist, because the change was validated";

impl Cluster {
    /// Loads the cluster from a store.
    ///
    /// # Errors
    /// [`Error::Corrupt`], [`Error::ClusterTooNew`].
    pub fn load(buckets: &Buckets) -> Result<Self, Error> {
        let mut cluster = Self::default();
        for (key, value) in buckets.bucket(Bucket::Members) {
            let id = stored_id(Bucket::Members, key)?;
            let mut member = Member::from_json(value)
                .map_err(|error| corrupt(Bucket::Members, key, error.to_string()))?;
            // Compat: like etcd, use the id in the key if the value has none.
            if member.id == 0 {
                member.id = id;
            }
            if member.id != id {
                let reason =
                    format!("the value has a different member id, {}", format_id(member.id));
                return Err(corrupt(Bucket::Members, key, reason));
            }
            cluster.members.insert(id, member);
        }
        for key in buckets.bucket(Bucket::MembersRemoved).keys() {
            cluster.removed.insert(stored_id(Bucket::MembersRemoved, key)?);
        }
        let stored = |name: &'static str| {
            let value = buckets.get(Bucket::Cluster, name.as_bytes());
            value.map(|value| (Bytes::from(name), String::from_utf8_lossy(value)))
        };
        if let Some((key, text)) = stored(VERSION_KEY) {
            let version = Version::parse(&text)
                .map_err(|error| corrupt(Bucket::Cluster, &key, error.to_string()))?;
            cluster.version = Some(check_supported(version)?);
        }
        if let Some((key, text)) = stored(DOWNGRADE_KEY) {
            cluster.downgrade = Downgrade::from_json(&text)
                .map_err(|reason| corrupt(Bucket::Cluster, &key, reason))?;
        }
        Ok(cluster)
    }

    /// Creates a cluster of these members, without storing it.
    #[must_use]
    pub fn with_members(members: Vec<Member>) -> Self {
        Self::from_parts(members, BTreeSet::new(), None)
    }

    pub(crate) fn from_parts(
        members: Vec<Member>,
        removed: BTreeSet<u64>,
        version: Option<Version>,
    ) -> Self {
        let members = members.into_iter().map(|member| (member.id, member)).collect();
        Self { members, removed, version, downgrade: Downgrade::default() }
    }

    /// Replaces the members, the removed ids and the cluster version in `store` with those of `self`. The stored state
    /// of a downgrade does not change.
    ///
    /// # Errors
    /// [`Error::ClusterTooNew`]. The members and the removed ids have then already been replaced.
    pub fn replace_in(&self, store: &mut Store) -> Result<(), Error> {
        for bucket in [Bucket::Members, Bucket::MembersRemoved] {
            let keys: Vec<Bytes> = store.buckets().bucket(bucket).keys().cloned().collect();
            keys.iter().for_each(|key| store.delete(bucket, key));
        }
        self.members.values().for_each(|member| save(store, member));
        for id in &self.removed {
            store.set(Bucket::MembersRemoved, format_id(*id).as_bytes(), REMOVED);
        }
        match self.version.map(check_supported).transpose()? {
            Some(version) => {
                store.set(Bucket::Cluster, VERSION_KEY.as_bytes(), version.to_string().as_bytes());
            }
            None => store.delete(Bucket::Cluster, VERSION_KEY.as_bytes()),
        }
        Ok(())
    }

    /// Returns all members, ordered by id.
    pub fn members(&self) -> impl ExactSizeIterator<Item = &Member> {
        self.members.values()
    }

    /// Returns a member.
    #[must_use]
    pub fn member(&self, id: u64) -> Option<&Member> {
        self.members.get(&id)
    }

    /// Returns the voters, ordered by id.
    pub fn voters(&self) -> impl Iterator<Item = &Member> {
        self.members().filter(|member| !member.is_learner)
    }

    /// Returns the ids of all removed members in ascending order. They are never used again.
    pub fn removed(&self) -> impl Iterator<Item = u64> {
        self.removed.iter().copied()
    }

    /// Returns true if the id belonged to a removed member.
    #[must_use]
    pub fn is_removed(&self, id: u64) -> bool {
        self.removed.contains(&id)
    }

    /// Returns the cluster as it is after the removal of the member `id`.
    #[must_use]
    pub fn without(&self, id: u64) -> Self {
        let mut cluster = self.clone();
        cluster.members.remove(&id);
        cluster.removed.insert(id);
        cluster
    }

    /// Returns the cluster with exactly the voters and learners of `roles`. `other` supplies missing members and names. A
    /// member that neither has still counts, without a URL.
    #[must_use]
    pub fn with_roles(mut self, roles: &ConfState, other: &Self) -> Self {
        let members = roles.voters.iter().chain(&roles.learners).map(|&id| {
            let mut member = self.member(id).or(other.member(id)).cloned().unwrap_or_default();
            if let Some(named) = other.member(id).filter(|_| member.name.is_empty()) {
                member.name.clone_from(&named.name);
            }
            (id, Member { id, is_learner: roles.learners.contains(&id), ..member })
        });
        self.members = members.collect();
        self.removed.retain(|id| !self.members.contains_key(id));
        self
    }

    /// Returns the cluster version, or `None` if no leader has set it yet.
    #[must_use]
    pub fn version(&self) -> Option<Version> {
        self.version
    }

    /// Returns the storage version, or `None` if the cluster version is below 3.6, because older databases have no
    /// storage version (etcd `UpdateStorageVersionIfNeeded`).
    ///
    /// The storage version in a database of etcd determines which servers can use the database. It equals the cluster
    /// version, so that servers of the previous version can use the data after a downgrade. If no cluster version is
    /// set yet, the version of this server is used.
    #[must_use]
    pub fn storage_version(&self) -> Option<Version> {
        let cluster = self.version.unwrap_or(SERVER_VERSION).major_minor();
        (cluster >= FIRST_STORAGE_VERSION).then_some(cluster)
    }

    /// Returns the state of a downgrade.
    #[must_use]
    pub fn downgrade(&self) -> Downgrade {
        self.downgrade
    }

    /// Returns the raft configuration, with which a member starts raft. It follows from the members alone: each change
    /// concerns a single member, so there is never a joint configuration.
    #[must_use]
    pub fn conf_state(&self) -> ConfState {
        let ids = |learner: bool| {
            let of_kind = self.members().filter(|member| member.is_learner == learner);
            of_kind.map(|member| member.id).collect()
        };
        let (voters, learners) = (ids(false), ids(true));
        ConfState { voters, learners, auto_leave: Some(false), ..ConfState::default() }
    }

    /// Decodes and checks a membership change. A new learner is rejected if there are already `max_learners` learners.
    ///
    /// Compat: the limit only applies if the type of the change and its context (the member as JSON) both describe a
    /// learner. If only one of them does, the limit is not checked, and the context decides whether the stored member
    /// is a learner.
    ///
    /// # Errors
    /// [`Error::Rejected`] if the change conflicts with the current membership, and so has no effect. The caller must
    /// then pass a change with node id 0 to raft, which only marks the change as completed. All other errors mean that
    /// the change is malformed, and should never have entered the log ([`check_change`]).
    pub fn validate(&self, change: &ConfChange, max_learners: usize) -> Result<ValidChange, Error> {
        let id = change.node_id();
        let number = change.r#type.unwrap_or_default();
        let kind = ConfChangeType::try_from(number).map_err(|_| Error::UnknownType(number))?;
        if self.is_removed(id) {
            return Err(Rejected::IdRemoved.into());
        }
        let existing = self.member(id);
        match kind {
            ConfChangeType::ConfChangeAddNode | ConfChangeType::ConfChangeAddLearnerNode => {
                let Context { member, is_promote } = decode_context(change)?;
                if is_promote {
                    let existing = existing.ok_or(Rejected::IdNotFound)?;
                    if !existing.is_learner {
                        return Err(Rejected::NotLearner.into());
                    }
                    return check_context_id(id, &member).map(|()| ValidChange::Promote(id));
                }
                if existing.is_some() {
                    return Err(Rejected::IdExists.into());
                }
                self.check_urls_unused(id, &member.peer_urls)?;
                let learner = ConfChangeType::ConfChangeAddLearnerNode;
                if member.is_learner && kind == learner && self.learners() >= max_learners {
                    return Err(Rejected::TooManyLearners.into());
                }
                check_context_id(id, &member).map(|()| ValidChange::Add(member))
            }
            ConfChangeType::ConfChangeRemoveNode => {
                existing.ok_or(Rejected::IdNotFound)?;
                Ok(ValidChange::Remove(id))
            }
            ConfChangeType::ConfChangeUpdateNode => {
                existing.ok_or(Rejected::IdNotFound)?;
                let Context { member, .. } = decode_context(change)?;
                self.check_urls_unused(id, &member.peer_urls)?;
                check_context_id(id, &member)?;
                Ok(ValidChange::Update { id, peer_urls: member.peer_urls })
            }
        }
    }

    /// Applies a change that [`Cluster::validate`] has returned.
    ///
    /// # Panics
    /// If the changed member does not exist, because another change was applied after the validation.
    pub fn apply(&mut self, store: &mut Store, change: ValidChange) {
        match change {
            ValidChange::Add(member) => {
                save(store, &member);
                self.members.insert(member.id, member);
            }
            ValidChange::Promote(id) => {
                let member = self.members.get_mut(&id).expect(PANIC_MISSING_MEMBER);
                member.is_learner = false;
                save(store, member);
            }
            ValidChange::Remove(id) => {
                self.members.remove(&id).expect(PANIC_MISSING_MEMBER);
                self.removed.insert(id);
                let key = format_id(id);
                store.delete(Bucket::Members, key.as_bytes());
                store.set(Bucket::MembersRemoved, key.as_bytes(), REMOVED);
            }
            ValidChange::Update { id, peer_urls } => {
                let member = self.members.get_mut(&id).expect(PANIC_MISSING_MEMBER);
                member.peer_urls = peer_urls;
                save(store, member);
            }
        }
    }

    /// Records the name and the client URLs that a member publishes when it starts. If the member was removed, this has
    /// no effect and returns `false`.
    ///
    /// # Errors
    /// [`Error::UnknownMember`].
    pub fn set_attributes(
        &mut self,
        store: &mut Store,
        id: u64,
        name: String,
        client_urls: Vec<String>,
    ) -> Result<bool, Error> {
        let Some(member) = self.members.get_mut(&id) else {
            let was_removed = self.removed.contains(&id);
            return if was_removed { Ok(false) } else { Err(Error::UnknownMember(id)) };
        };
        member.name = name;
        member.client_urls = client_urls;
        save(store, member);
        Ok(true)
    }

    /// Records the cluster version that the leader has chosen.
    ///
    /// # Errors
    /// [`Error::ClusterTooNew`]; nothing has changed, and this server must stop.
    pub fn set_version(&mut self, store: &mut Store, version: Version) -> Result<(), Error> {
        self.version = Some(check_supported(version)?);
        store.set(Bucket::Cluster, VERSION_KEY.as_bytes(), version.to_string().as_bytes());
        Ok(())
    }

    /// Records the start or the end of a downgrade.
    pub fn set_downgrade(&mut self, store: &mut Store, downgrade: Downgrade) {
        self.downgrade = downgrade;
        store.set(Bucket::Cluster, DOWNGRADE_KEY.as_bytes(), downgrade.to_json().as_bytes());
    }

    /// Returns true if a new voter can be added: the started voters are a quorum of the enlarged cluster, without the
    /// help of the new voter. A member counts as started if it has a name. Checked before the change is proposed.
    ///
    /// Compat: a single started voter can always get a second one, for example after a backup was restored.
    #[must_use]
    pub fn ready_to_add_voter(&self) -> bool {
        let (voters, started) = self.count_voters(None);
        (started, voters) == (1, 1) || started >= quorum(voters + 1)
    }

    /// Returns true if this voter can be removed: the started voters among the remaining ones are a quorum. Checked
    /// before the change is proposed.
    #[must_use]
    pub fn ready_to_remove_voter(&self, id: u64) -> bool {
        let (voters, started) = self.count_voters(Some(id));
        started >= quorum(voters)
    }

    /// Returns true if a learner can be promoted: the started voters are a quorum together with the learner, which
    /// counts as started. Checked before the change is proposed.
    #[must_use]
    pub fn ready_to_promote(&self) -> bool {
        let (voters, started) = self.count_voters(None);
        started + 1 >= quorum(voters + 1)
    }

    /// Returns the number of voters, and how many of them count as started, because they have a name. Such a member
    /// has started at least once, but may be down now. The member with the id `without` is not counted.
    fn count_voters(&self, without: Option<u64>) -> (usize, usize) {
        let counted = self.voters().filter(|member| Some(member.id) != without);
        counted.fold((0, 0), |(voters, started), member| {
            (voters + 1, started + usize::from(member.is_started()))
        })
    }

    fn learners(&self) -> usize {
        self.members().filter(|member| member.is_learner).count()
    }

    /// Checks that no member other than `id` has any of these peer URLs.
    fn check_urls_unused(&self, id: u64, urls: &[String]) -> Result<(), Rejected> {
        let mut others = self.members().filter(|member| member.id != id);
        let taken = others.any(|other| other.peer_urls.iter().any(|url| urls.contains(url)));
        if taken { Err(Rejected::PeerUrlExists) } else { Ok(()) }
    }
}

/// Checks the form of a change before it enters the log. A change that passes cannot cause a fatal error in the members
/// that apply it: depending on the membership at that point of the log, all members accept it, or all reject it. A
/// change that fails this check must not enter the log, because it could stop every member that applies it.
///
/// # Errors
/// [`Error::UnknownType`], [`Error::BadContext`], [`Error::IdMismatch`].
pub fn check_change(change: &ConfChange) -> Result<(), Error> {
    let number = change.r#type.unwrap_or_default();
    match ConfChangeType::try_from(number).map_err(|_| Error::UnknownType(number))? {
        ConfChangeType::ConfChangeRemoveNode => Ok(()),
        _ => check_context_id(change.node_id(), &decode_context(change)?.member),
    }
}

fn decode_context(change: &ConfChange) -> Result<Context, Error> {
    parse_context(change.context.as_deref().unwrap_or_default())
}

fn check_context_id(node_id: u64, member: &Member) -> Result<(), Error> {
    if member.id == node_id {
        return Ok(());
    }
    Err(Error::IdMismatch { node_id, context_id: member.id })
}

/// Returns the cluster version, if this server supports it.
fn check_supported(cluster: Version) -> Result<Version, Error> {
    let server = SERVER_VERSION;
    if cluster > server.major_minor() {
        return Err(Error::ClusterTooNew { cluster, server });
    }
    Ok(cluster)
}

fn quorum(voters: usize) -> usize {
    voters / 2 + 1
}

fn stored_id(bucket: Bucket, key: &Bytes) -> Result<u64, Error> {
    let id = std::str::from_utf8(key).ok().and_then(parse_id);
    id.ok_or_else(|| corrupt(bucket, key, "the key is not a member id".to_owned()))
}

fn corrupt(bucket: Bucket, key: &Bytes, reason: String) -> Error {
    Error::Corrupt { bucket: bucket.name(), key: key.clone(), reason }
}

fn save(store: &mut Store, member: &Member) {
    let key = format_id(member.id);
    store.set(Bucket::Members, key.as_bytes(), member.to_json().as_bytes());
}

#[cfg(test)]
mod tests;
