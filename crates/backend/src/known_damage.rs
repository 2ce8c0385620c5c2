//! The damage that is known in a file, and the records that its repair needs. `damage.rs` has the repair.

use crate::record::{self, Kind};
use crate::{Error, KeyValue, Location, Revision, RevisionKey};
use std::collections::{BTreeMap, BTreeSet};

/// Receives the damage of a store.
pub trait DamageListener: Send + Sync + std::fmt::Debug {
    /// Receives damage at a new offset. Must not use the store.
    fn found(&self, error: &Error);

    /// Returns true while the first attempt to repair some damage is in progress.
    fn is_repairing(&self) -> bool;

    /// Waits until `is_patched` returns true or the attempt has ended, if the present thread may wait.
    fn wait(&self, is_patched: &dyn Fn() -> bool);
}

/// The data that the index has about a record.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "named as in `RestoredRevision`")]
pub struct IndexedRecord {
    pub key: Vec<u8>,
    pub revision: Revision,
    pub tombstone: bool,
    pub create_revision: i64,
    pub version: i64,
    pub location: Location,
}

impl IndexedRecord {
    /// Returns the key-value pair that this put has with `value` and `lease`.
    #[must_use]
    pub fn key_value<'a>(&'a self, value: &'a [u8], lease: i64) -> KeyValue<'a> {
        let Self { key, create_revision, version, .. } = self;
        let (create_revision, version) = (*create_revision, *version);
        KeyValue { key, create_revision, mod_revision: self.revision.main, version, value, lease }
    }

    pub(crate) fn revision_key(&self) -> RevisionKey {
        RevisionKey::new(self.revision, self.tombstone)
    }

    pub(crate) fn encode(&self, value: &[u8]) -> Vec<u8> {
        let mut bytes = Vec::new();
        record::encode(&mut bytes, Kind::Revision, self.revision_key().as_bytes(), value);
        bytes
    }
}

/// The known damage of a file. Offsets are those in the file.
#[derive(Debug, Default)]
pub(crate) struct FileDamage {
    /// The first finding.
    pub error: Option<Error>,
    pub offsets: BTreeSet<u64>,
    /// Whether `missing` includes all damage that readers have reported.
    pub is_examined: bool,
    /// The damaged live records without a patch.
    pub missing: BTreeMap<u32, IndexedRecord>,
    pub patches: BTreeMap<u32, Vec<u8>>,
    /// Whether the file must be rewritten.
    pub is_rewrite_due: bool,
}

impl FileDamage {
    /// Adds a finding. Returns true if its offset is new.
    pub(crate) fn add(&mut self, offset: u64, error: &Error) -> bool {
        let is_new = self.offsets.insert(offset);
        self.error.get_or_insert_with(|| error.clone());
        self.is_examined &= !is_new;
        is_new
    }
}
