//! The replicated leases and the keys attached to them. They change only when a committed log entry is applied.
//!
//! Each lease is stored as a record in the bucket `lease`. That record does not list the attached keys. Instead, each
//! key is stored with the id of its lease, and the lists are rebuilt at startup (etcd `server/lease/lessor.go`,
//! `server/storage/schema/lease.go`).

use crate::term_checkpoint::TermCheckpoint;
use backend::{Bucket, Buckets, Store};
use bytes::Bytes;
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroI64;

/// All leases and their keys.
#[derive(Debug, Default)]
pub struct Lessor {
    leases: BTreeMap<i64, LeaseWithKeys>,
    /// The lease of each attached key.
    attached: BTreeMap<Bytes, i64>,
}

/// A lease as it is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    /// Never 0. Can be negative if a client has chosen the id.
    pub id: i64,
    /// The granted time to live in seconds.
    pub ttl: i64,
    /// The last checkpoint: the remaining time that a leader has recorded in the log, so that the next leader does not
    /// give the lease its full time again. The field has the name of etcd's field, and its sign determines its meaning:
    ///
    /// - 0: there is no checkpoint, or a renewal has removed it.
    /// - Positive: the remaining time in seconds.
    /// - Negative: a term checkpoint, which encodes a term and the remaining milliseconds (`term_checkpoint.rs`).
    ///   Members that run etcd ignore it.
    pub remaining_ttl: i64,
}

#[derive(Debug)]
struct LeaseWithKeys {
    lease: Lease,
    owner: Owner,
    keys: BTreeSet<Bytes>,
}

/// The tenant to which a lease belongs (`usage::tenant::id`).
///
/// Invariant: the owner affects no entry's result, because members of etcd do not know it.
pub type Owner = Option<NonZeroI64>;

/// A record in the bucket `lease`: etcd's `leasepb.Lease`, and a field that etcd ignores. Each release deletes the
/// record with its lease, so a later lease with the same id cannot inherit the owner.
#[derive(Message)]
struct Record {
    #[prost(int64, tag = "1")]
    id: i64,
    #[prost(int64, tag = "2")]
    ttl: i64,
    #[prost(int64, tag = "3")]
    remaining_ttl: i64,
    #[prost(int64, tag = "1000")]
    owner: i64,
}

/// The reason why a lease request is rejected, or why the stored leases cannot be loaded. All members reject the
/// same requests, with the same errors.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The lease does not exist. Also returned for a grant with the invalid id 0.
    #[error("lease not found")]
    NotFound,

    /// A lease with this id already exists.
    #[error("lease already exists")]
    Exists,

    /// The requested time to live exceeds [`MAX_TTL`].
    #[error("too large lease TTL")]
    TtlTooLarge,

    /// An entry of the bucket `lease` is invalid. The store is damaged, or was not written by etcd or Quorate.
    #[error("the entry {key:?} in the bucket lease is not a valid lease")]
    Corrupt {
        /// The entry's key.
        key: Bytes,
    },
}

/// Maximum time to live in seconds.
pub const MAX_TTL: i64 = 9_000_000_000;

/// Returns the minimum time to live in seconds: one and a half election timeouts, so that a lease survives a change of
/// leader. `tick` is the heartbeat interval.
///
/// Compat: as in etcd, the number of ticks is rounded down, and the result is rounded up to seconds. Each member
/// applies its own minimum to a grant, so members with different election settings can store different times for a
/// lease.
#[must_use]
pub fn min_ttl(election_ticks: u32, tick: std::time::Duration) -> i64 {
    let nanos = tick.as_nanos() * u128::from(u64::from(election_ticks) * 3 / 2);
    i64::try_from(nanos.div_ceil(1_000_000_000)).unwrap_or(MAX_TTL)
}

impl Lessor {
    /// Loads the leases from a store. `keys` contains all existing keys that have a lease, each with the id of that
    /// lease, in any order.
    ///
    /// Also returns the keys whose lease does not exist. A store written by etcd has no such keys. They are harmless,
    /// but never expire.
    ///
    /// A stored time to live below `min_ttl` is raised to `min_ttl`, as in a grant.
    ///
    /// # Errors
    /// [`Error::Corrupt`].
    pub fn load(
        buckets: &Buckets,
        min_ttl: i64,
        keys: impl IntoIterator<Item = (Bytes, i64)>,
    ) -> Result<(Self, Vec<(Bytes, i64)>), Error> {
        let mut lessor = Self::default();
        for (key, value) in buckets.bucket(Bucket::Lease) {
            let stored =
                Record::decode(value.as_ref()).map_err(|_| Error::Corrupt { key: key.clone() })?;
            if key.as_ref() != stored.id.to_be_bytes() {
                return Err(Error::Corrupt { key: key.clone() });
            }
            let ttl = stored.ttl.max(min_ttl);
            let lease = Lease { id: stored.id, ttl, remaining_ttl: stored.remaining_ttl };
            let owner = NonZeroI64::new(stored.owner);
            lessor.leases.insert(lease.id, LeaseWithKeys { lease, owner, keys: BTreeSet::new() });
        }
        let mut orphans = Vec::new();
        for (key, id) in keys {
            if lessor.contains(id) {
                lessor.attach(&key, id);
            } else {
                orphans.push((key, id));
            }
        }
        Ok((lessor, orphans))
    }

    /// Grants a lease. Returns its time to live in seconds, which is at least `min_ttl`.
    ///
    /// # Errors
    /// [`Error::NotFound`] for id 0, [`Error::TtlTooLarge`], [`Error::Exists`], checked in this order.
    pub fn grant(
        &mut self,
        store: &mut Store,
        id: i64,
        ttl: i64,
        min_ttl: i64,
        owner: Owner,
    ) -> Result<i64, Error> {
        if id == 0 {
            return Err(Error::NotFound);
        }
        if ttl > MAX_TTL {
            return Err(Error::TtlTooLarge);
        }
        if self.contains(id) {
            return Err(Error::Exists);
        }
        let lease = Lease { id, ttl: ttl.max(min_ttl), remaining_ttl: 0 };
        save(store, &lease, owner);
        self.leases.insert(id, LeaseWithKeys { lease, owner, keys: BTreeSet::new() });
        Ok(lease.ttl)
    }

    /// Removes a lease and its record. Returns the attached keys in byte order. The caller must delete them in this
    /// order and in the same commit.
    ///
    /// # Errors
    /// [`Error::NotFound`]; nothing has changed.
    pub fn revoke(&mut self, store: &mut Store, id: i64) -> Result<Vec<Bytes>, Error> {
        let entry = self.leases.remove(&id).ok_or(Error::NotFound)?;
        for key in &entry.keys {
            self.attached.remove(key);
        }
        store.delete(Bucket::Lease, &id.to_be_bytes());
        Ok(entry.keys.into_iter().collect())
    }

    /// Records that a key was put with the given lease; 0 detaches the key.
    ///
    /// # Panics
    /// If the lease does not exist. Puts with an unknown lease must be rejected before they write anything.
    pub fn attach(&mut self, key: &[u8], lease: i64) {
        if self.lease_of(key) == lease {
            return;
        }
        self.detach(key);
        if lease == 0 {
            return;
        }
        // Copy the key, because it can be a slice of a much larger request.
        let key = Bytes::copy_from_slice(key);
        let entry =
            self.leases.get_mut(&lease).expect("the caller has checked that the lease exists");
        entry.keys.insert(key.clone());
        let other = self.attached.insert(key, lease);
        assert!(other.is_none(), "a key is attached to two leases");
    }

    /// Records that a key was deleted.
    pub fn detach(&mut self, key: &[u8]) {
        if let Some(id) = self.attached.remove(key) {
            let entry =
                self.leases.get_mut(&id).expect("keys are only attached to existing leases");
            let was_listed = entry.keys.remove(key);
            assert!(was_listed, "lease {id:x} does not list an attached key");
        }
    }

    /// Sets the checkpoint of a lease (`Lease::remaining_ttl`); 0 removes it. An unknown id is ignored, because the
    /// lease could have been revoked before the checkpoint was applied.
    ///
    /// With `persist`, the checkpoint is also written to the store; otherwise, it is only kept in memory. Compat: etcd
    /// persists checkpoints from cluster version 3.6 on, or if its feature gate `LeaseCheckpointPersist` is enabled.
    pub fn checkpoint(&mut self, store: &mut Store, id: i64, remaining_ttl: i64, persist: bool) {
        let Some(entry) = self.leases.get_mut(&id) else { return };
        entry.lease.remaining_ttl = remaining_ttl;
        if persist {
            save(store, &entry.lease, entry.owner);
        }
    }

    /// Returns true if the lease exists.
    #[must_use]
    pub fn contains(&self, id: i64) -> bool {
        self.leases.contains_key(&id)
    }

    /// Returns a lease.
    #[must_use]
    pub fn get(&self, id: i64) -> Option<Lease> {
        self.leases.get(&id).map(|entry| entry.lease)
    }

    /// Returns all leases, ordered by id.
    pub fn list(&self) -> impl Iterator<Item = Lease> {
        self.leases.values().map(|entry| entry.lease)
    }

    /// Returns the owner of a lease.
    #[must_use]
    pub fn owner(&self, id: i64) -> Owner {
        self.leases.get(&id)?.owner
    }

    /// Returns the keys attached to a lease in byte order, or `None` if it does not exist.
    #[must_use]
    pub fn keys(&self, id: i64) -> Option<impl ExactSizeIterator<Item = &Bytes>> {
        self.leases.get(&id).map(|entry| entry.keys.iter())
    }

    /// Returns the first key of a lease that is not below `start`.
    #[must_use]
    pub fn key_from(&self, id: i64, start: &Bytes) -> Option<&Bytes> {
        self.leases.get(&id)?.keys.range::<Bytes, _>(start..).next()
    }

    /// Returns the lease to which a key is attached, or 0.
    #[must_use]
    pub fn lease_of(&self, key: &[u8]) -> i64 {
        self.attached.get(key).copied().unwrap_or(0)
    }
}

/// Removes the checkpoints that another cluster has written. `store` was imported from a database in etcd's format, and
/// `term` is the term of the last log entry that was applied to that database.
///
/// A backup contains the checkpoints of its original cluster. They could shorten leases in the restored cluster,
/// because they do not reflect later renewals. This includes term checkpoints, which are valid for the next leader
/// after their term: the restored cluster counts its terms from 1 again, and so can reach that term.
///
/// Only leaders write checkpoints, and a restored cluster has no leader in term 1. So if `term` is at most 1, all
/// checkpoints are removed. Otherwise, this cluster may have written checkpoints itself. The function then removes only
/// the term checkpoints from a later term than `term`, which no applied entry of this cluster can have written.
pub fn remove_foreign_checkpoints(store: &mut Store, term: u64) {
    let leases = store.buckets().bucket(Bucket::Lease).values();
    // Invalid entries are reported when the leases are loaded.
    let leases = leases.filter_map(|value| Record::decode(value.as_ref()).ok());
    let is_foreign = |lease: &Record| {
        let checkpoint = TermCheckpoint::decode(lease.remaining_ttl);
        lease.remaining_ttl != 0
            && (term <= 1 || checkpoint.is_some_and(|checkpoint| checkpoint.is_after(term)))
    };
    let foreign: Vec<_> = leases.filter(is_foreign).collect();
    for Record { id, ttl, owner, .. } in foreign {
        save(store, &Lease { id, ttl, remaining_ttl: 0 }, NonZeroI64::new(owner));
    }
}

/// Returns the record that etcd has for the same lease, or `None` if `record` has no owner, and so is that record.
#[must_use]
pub fn without_owner(record: &[u8]) -> Option<Vec<u8>> {
    let record = Record::decode(record).ok().filter(|record| record.owner != 0)?;
    Some(Record { owner: 0, ..record }.encode_to_vec())
}

fn save(store: &mut Store, lease: &Lease, owner: Owner) {
    let Lease { id, ttl, remaining_ttl } = *lease;
    let owner = owner.map_or(0, NonZeroI64::get);
    let value = Record { id, ttl, remaining_ttl, owner }.encode_to_vec();
    store.set(Bucket::Lease, &id.to_be_bytes(), &value);
}

#[cfg(test)]
mod tests;
