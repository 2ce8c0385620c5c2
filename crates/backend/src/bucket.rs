//! The nine small buckets, which contain everything that etcd stores except the clients' keys and their history.
//! [`Store`](crate::Store) keeps them in memory.
//!
//! Their names are etcd's (`server/storage/schema`), so their key-value entries need no conversion for a database file
//! of etcd. On disk, each change of an entry is a record that is appended to the store's current file (segment). Each
//! segment starts with a checkpoint, a copy of all entries, so older segments are not needed to restore the buckets.

use bytes::Bytes;
use std::collections::BTreeMap;

/// A small bucket. The numbers are part of the file format, and must never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Bucket {
    /// Active alarms.
    Alarm = 1,
    /// The auth revision, and whether authentication is enabled.
    Auth = 2,
    /// Roles by name.
    AuthRoles = 3,
    /// Users by name.
    AuthUsers = 4,
    /// Cluster version and downgrade.
    Cluster = 5,
    /// Leases by id.
    Lease = 6,
    /// Members by id.
    Members = 7,
    /// IDs of removed members.
    MembersRemoved = 8,
    /// Metadata, such as the compact revision, the raft configuration and the storage version.
    Meta = 9,
}

impl Bucket {
    /// All small buckets, in the order of their names.
    pub const ALL: [Self; 9] = [
        Self::Alarm,
        Self::Auth,
        Self::AuthRoles,
        Self::AuthUsers,
        Self::Cluster,
        Self::Lease,
        Self::Members,
        Self::MembersRemoved,
        Self::Meta,
    ];

    /// Returns etcd's name of the bucket.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Alarm => "alarm",
            Self::Auth => "auth",
            Self::AuthRoles => "authRoles",
            Self::AuthUsers => "authUsers",
            Self::Cluster => "cluster",
            Self::Lease => "lease",
            Self::Members => "members",
            Self::MembersRemoved => "members_removed",
            Self::Meta => "meta",
        }
    }

    pub(crate) fn from_number(number: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|bucket| *bucket as u8 == number)
    }
}

/// The entries of all small buckets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Buckets {
    entries: [BTreeMap<Bytes, Bytes>; Bucket::ALL.len()],
    /// The total size of the keys and values.
    bytes: usize,
}

impl Buckets {
    /// Returns the value of `key`.
    #[must_use]
    pub fn get(&self, bucket: Bucket, key: &[u8]) -> Option<&Bytes> {
        self.bucket(bucket).get(key)
    }

    /// Returns the entries of a bucket, as a map from key to value.
    #[must_use]
    pub fn bucket(&self, bucket: Bucket) -> &BTreeMap<Bytes, Bytes> {
        &self.entries[bucket as usize - 1]
    }

    /// Returns all entries, sorted by bucket and key.
    pub fn iter(&self) -> impl Iterator<Item = (Bucket, &Bytes, &Bytes)> {
        let entries =
            |bucket| self.bucket(bucket).iter().map(move |(key, value)| (bucket, key, value));
        Bucket::ALL.into_iter().flat_map(entries)
    }

    pub(crate) fn set(&mut self, bucket: Bucket, key: &[u8], value: &[u8]) {
        self.bytes += key.len() + value.len();
        let value = Bytes::copy_from_slice(value);
        let entries = &mut self.entries[bucket as usize - 1];
        match entries.get_mut(key) {
            Some(old) => self.bytes -= key.len() + std::mem::replace(old, value).len(),
            None => _ = entries.insert(Bytes::copy_from_slice(key), value),
        }
    }

    pub(crate) fn delete(&mut self, bucket: Bucket, key: &[u8]) {
        self.bytes -=
            self.entries[bucket as usize - 1].remove(key).map_or(0, |old| key.len() + old.len());
    }

    /// Returns the size of all entries, if each has a head of this size.
    pub(crate) fn bytes_with_heads(&self, head_bytes: usize) -> u64 {
        (self.bytes + head_bytes * self.entries.iter().map(BTreeMap::len).sum::<usize>()) as u64
    }

    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_are_sorted_and_numbered() {
        assert!(Bucket::ALL.is_sorted_by_key(|bucket| bucket.name()));
        for (index, bucket) in Bucket::ALL.into_iter().enumerate() {
            assert_eq!(bucket as usize, index + 1);
            assert_eq!(Bucket::from_number(bucket as u8), Some(bucket));
        }
        assert_eq!(Bucket::from_number(0), None);
    }

    #[test]
    fn entries_are_set_and_deleted() {
        let mut buckets = Buckets::default();
        buckets.set(Bucket::Meta, b"k", b"1");
        buckets.set(Bucket::Meta, b"k", b"2");
        buckets.set(Bucket::Lease, b"k", b"3");
        assert_eq!(buckets.get(Bucket::Meta, b"k").unwrap(), "2");
        let all: Vec<_> = buckets.iter().map(|(bucket, ..)| bucket).collect();
        assert_eq!(all, [Bucket::Lease, Bucket::Meta]);
        buckets.delete(Bucket::Meta, b"k");
        assert_eq!(buckets.get(Bucket::Meta, b"k"), None);
    }
}
