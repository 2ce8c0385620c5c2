//! The state after each of the latest entries, so that members can compare their states at one index of the log while
//! they continue to apply entries.
//!
//! The hashes omit the parts that differ between correct members:
//! - checkpoints of leases, which a member may only have in memory;
//! - short times to live, which each member raises to a minimum that depends on its election timeout;
//! - hashes of passwords, for which each member of etcd 3.4 chose its own salt. The auth revision reveals a missed
//!   change of a password;
//! - the order of permissions, which depends on the version of Go in data from etcd.

use auth::AuthStore;
use lease::Lease;
use prost::Message as _;
use std::collections::VecDeque;
use std::sync::Arc;

limits::limit! {
    /// Maximum number of earlier states that a member keeps for comparisons with other members. Each takes 32 bytes.
    /// Consecutive changes of keys count as one.
    const RECENT_STATES_MAX: usize = 8192, random_min 64;
}

/// The minimum time to live in seconds with the longest election timeout, 50 s.
const HIGHEST_MIN_TTL: i64 = 75;

/// The state after an entry.
#[derive(Debug)]
pub struct RecentState {
    /// The revision after the entry.
    pub revision: i64,
    /// The keys. The view can have later revisions, but has the compact revision after the entry.
    pub keys: mvcc::View,
    /// The hash of all leases.
    pub leases: u32,
    auth: Arc<AuthStore>,
}

impl RecentState {
    /// Returns the hash of all users and roles.
    #[must_use]
    pub fn hash_users(&self) -> u32 {
        let auth = &self.auth;
        let mut sum = hash(&[&auth.revision().to_be_bytes(), &[u8::from(auth.is_enabled())]]);
        let mut add = |parts: &[&[u8]]| sum = sum.wrapping_add(hash(parts));
        for user in auth.users().filter_map(|name| auth.user(name)) {
            add(&[b"user", &user.name]);
            user.roles.iter().for_each(|role| add(&[b"user", &user.name, role.as_bytes()]));
        }
        for role in auth.roles().filter_map(|name| auth.role(name)) {
            add(&[b"role", &role.name]);
            for permission in &role.key_permission {
                add(&[b"role", &role.name, &permission.encode_to_vec()]);
            }
        }
        sum
    }
}

#[derive(Debug, Default)]
pub(crate) struct RecentStates {
    runs: VecDeque<Run>,
    /// The sum of the hashes of the present leases.
    leases: u32,
}

/// The entries `first..=last`, of which each after the first has only added a revision. Later entries have changed
/// nothing, up to the next run.
#[derive(Debug)]
struct Run {
    first: u64,
    last: u64,
    /// The revision after `last`.
    revision: i64,
    leases: u32,
}

impl RecentStates {
    /// Returns the state after the applied entry `index`, unless it is too old.
    pub(crate) fn after(
        &self,
        index: u64,
        keys: mvcc::View,
        auth: Arc<AuthStore>,
    ) -> Option<RecentState> {
        let run = self.runs.iter().rfind(|run| run.first <= index)?;
        let revision = run.revision.saturating_sub_unsigned(run.last.saturating_sub(index));
        Some(RecentState { revision, keys, leases: run.leases, auth })
    }

    pub(crate) fn add_lease(&mut self, lease: Lease) {
        self.leases = self.leases.wrapping_add(hash_lease(lease));
    }

    pub(crate) fn remove_lease(&mut self, lease: Lease) {
        self.leases = self.leases.wrapping_sub(hash_lease(lease));
    }

    /// Forgets the earlier states. Users and the compact revision change rarely, so only their present values are kept.
    pub(crate) fn forget(&mut self) {
        self.runs.clear();
    }

    /// Records the state after the entry `index`.
    pub(crate) fn record(&mut self, index: u64, revision: i64) {
        match self.runs.back_mut().filter(|run| run.leases == self.leases) {
            Some(run) if run.revision == revision => {}
            Some(run) if run.last + 1 == index && run.revision + 1 == revision => {
                (run.last, run.revision) = (index, revision);
            }
            _ => {
                if self.runs.len() >= RECENT_STATES_MAX.get() {
                    self.runs.pop_front();
                }
                self.runs.push_back(Run {
                    first: index,
                    last: index,
                    revision,
                    leases: self.leases,
                });
            }
        }
    }
}

fn hash_lease(lease: Lease) -> u32 {
    hash(&[&lease.id.to_be_bytes(), &lease.ttl.max(HIGHEST_MIN_TTL).to_be_bytes()])
}

fn hash(parts: &[&[u8]]) -> u32 {
    parts.iter().fold(0, |hash, part| {
        crc32c::crc32c_append(crc32c::crc32c_append(hash, &(part.len() as u64).to_be_bytes()), part)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::machine;
    use api::etcdserverpb::{InternalRaftRequest, LeaseGrantRequest};

    #[test]
    fn only_the_latest_states_are_kept() {
        let _limit = RECENT_STATES_MAX.set(2);
        let mut machine = machine();
        for id in 1..=3 {
            let lease_grant = Some(LeaseGrantRequest { id, ttl: 100 });
            machine.apply_request(&InternalRaftRequest { lease_grant, ..<_>::default() });
        }
        let are_kept = [1, 2, 3, 4].map(|index| machine.recent_state(index).is_some());
        assert_eq!(are_kept, [false, true, true, false]);
    }
}
