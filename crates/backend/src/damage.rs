//! The one place to which all readers of an open store report damage, and the repair of damaged files.
//!
//! 1. A reader reports the file ([`Shared::report`]), and the [`DamageListener`] is notified.
//! 2. [`Reader::missing_records`] reads all live records of the file, and lists the damaged ones. Their positions come
//!    from the index ([`Liveness::records_in`]), so no other byte of the file is needed.
//! 3. [`Reader::patch`] keeps an intact copy of such a record in memory. Readers use this *patch* at once.
//! 4. When no record is missing, the [`Compactor`](crate::Compactor) rewrites the file.

use crate::record;
use crate::sectors::read_sectors;
use crate::segment::StoreFile;
use crate::shared::{Shared, Slot};
use crate::{DamageListener, Error, IndexedRecord, KeyValue, Liveness, Reader, Result};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

impl Shared {
    /// Reports an error of a read from `file`. Ignores errors that are not damage.
    #[cold]
    pub(crate) fn report(&self, file: &StoreFile, offset: u64, error: &Error) {
        let mut damage = file.damage.lock();
        if error.is_damage() && !file.is_discarded() && damage.add(offset, error) {
            // Notify under the lock, so that a second reader of the record finds a repair in progress.
            if let Some(listener) = self.listener.get() {
                listener.found(error);
            }
        }
    }

    /// Reports that the record at `offset` cannot be read, and returns its patch, possibly after a wait.
    #[cold]
    pub(crate) fn recover(&self, file: &StoreFile, offset: u32, error: Error) -> Result<Vec<u8>> {
        self.report(file, offset.into(), &error);
        let is_patched = || file.damage.lock().patches.contains_key(&offset);
        if let Some(listener) = self.listener.get().filter(|_| !is_patched()) {
            listener.wait(&is_patched);
        }
        file.damage.lock().patches.get(&offset).cloned().ok_or(error)
    }
}

impl StoreFile {
    /// Returns the live records of this file by their present offsets, or `None` if `liveness` cannot list them.
    pub(crate) fn live_records(
        &self,
        slots: &BTreeMap<u32, Slot>,
        liveness: &dyn Liveness,
    ) -> Option<BTreeMap<u32, IndexedRecord>> {
        let with_offset = |record: IndexedRecord| {
            Some((slots.get(&record.location.segment)?.offset_of(record.location).ok()?, record))
        };
        let records = liveness.records_in(self.name.first..=self.name.last)?;
        Some(records.into_iter().filter_map(with_offset).collect())
    }

    /// Returns the encoded record at `offset`, from its patch or from the file. Reports nothing.
    pub(crate) fn read_indexed(&self, offset: u32, indexed: &IndexedRecord) -> Result<Vec<u8>> {
        if let Some(patch) = self.damage.lock().patches.get(&offset) {
            return Ok(patch.clone());
        }
        let mut bytes = vec![0; indexed.location.len as usize];
        let read = read_sectors(&*self.file, &mut bytes, offset.into())?;
        let error = match self.check_record(offset, &bytes[..read], bytes.len()) {
            Ok(record) if record.key == indexed.revision_key().as_bytes() => return Ok(bytes),
            Ok(_) => self.corrupt(offset.into(), "a record", "the record of another revision"),
            Err(error) => error,
        };
        if !indexed.tombstone {
            return Err(error);
        }
        // A deletion contains only its key.
        let patch = indexed.encode(&KeyValue { key: &indexed.key, ..KeyValue::default() }.encode());
        if patch.len() != bytes.len() {
            return Err(error);
        }
        self.damage.lock().patches.insert(offset, patch.clone());
        Ok(patch)
    }
}

impl Reader {
    /// Sets the listener, unless there is one, and passes it the damage that is already known.
    pub fn listen(&self, listener: Arc<dyn DamageListener>) {
        let listener = self.shared.listener.get_or_init(|| listener);
        if let Some(error) = self.damage() {
            listener.found(&error);
        }
    }

    /// Reports that the file at `path` has damage at `offset`, which the page cache can hide. Does nothing if a rewrite
    /// has replaced the file.
    pub fn report_damage(&self, path: &Path, offset: u64) {
        for file in self.shared.snapshot().files().filter(|file| file.path == path) {
            // The offset is not recorded, so that a later failed read at the same offset is a new finding.
            self.shared.report(
                file,
                u64::MAX,
                &file.corrupt(offset, "the written bytes", "damage"),
            );
        }
    }

    /// Returns the paths of the store's files.
    #[must_use]
    pub fn paths(&self) -> Vec<PathBuf> {
        self.shared.read().files().map(|file| file.path.clone()).collect()
    }

    /// Returns the first finding in the files that are in use.
    #[must_use]
    pub fn damage(&self) -> Option<Error> {
        self.shared.snapshot().files().find_map(|file| file.damage.lock().error.clone())
    }

    /// See [`DamageListener::is_repairing`].
    #[must_use]
    pub fn is_repairing(&self) -> bool {
        self.shared.listener.get().is_some_and(|listener| listener.is_repairing())
    }

    /// Returns the damaged live records that have no patch, and schedules the rewrite of damaged files without such
    /// records. Reads the files with new findings. `liveness` returns the latest index of this store.
    ///
    /// # Errors
    /// Disk errors that are not damage.
    pub fn missing_records<L: Liveness>(
        &self,
        liveness: impl Fn() -> Option<L>,
    ) -> Result<Vec<IndexedRecord>> {
        let (state, mut missing) = (self.shared.snapshot(), Vec::new());
        for file in state.files().filter(|file| file.damage.lock().error.is_some()) {
            let was_examined = std::mem::replace(&mut file.damage.lock().is_examined, true);
            // Get the index only now, so that it contains the records of all earlier reports.
            let Some(liveness) = liveness() else { break };
            if !was_examined {
                let records = file.live_records(&state.slots, &liveness).unwrap_or_default();
                examine(file, records).inspect_err(|_| file.damage.lock().is_examined = false)?;
            }
            if was_examined && read_missing_again(file) {
                self.shared.repair_progress.fetch_add(1, Ordering::Relaxed);
            }
            let mut damage = file.damage.lock();
            damage.missing.retain(|_, record| liveness.is_live(&record.key, record.revision));
            damage.is_rewrite_due = damage.missing.is_empty();
            missing.extend(damage.missing.values().cloned());
            if damage.is_rewrite_due && !was_examined {
                self.shared.repair_progress.fetch_add(1, Ordering::Relaxed);
            }
        }
        Ok(missing)
    }

    /// Supplies the encoded key-value pair of a missing record. Returns false if it contradicts the index, or if the
    /// record is not missing.
    pub fn patch(&self, record: &IndexedRecord, value: &[u8]) -> bool {
        let Ok((file, offset)) = self.position_of(record) else { return false };
        let matches_index = |kv: KeyValue<'_>| match record.tombstone {
            true => kv.key == record.key,
            false => kv == record.key_value(kv.value, kv.lease),
        };
        let (bytes, mut damage) = (record.encode(value), file.damage.lock());
        let is_valid = bytes.len() == record.location.len as usize
            && KeyValue::parse(value).is_some_and(matches_index)
            && damage.missing.get(&offset) == Some(record);
        if is_valid {
            damage.missing.remove(&offset);
            damage.patches.insert(offset, bytes);
            self.shared.repair_progress.fetch_add(1, Ordering::Relaxed);
        }
        is_valid
    }

    /// Returns true if the remains of a damaged record prove that it contained `value`: either its CRC matches, or
    /// its revision and value do.
    #[must_use]
    pub fn matches_remains(&self, record: &IndexedRecord, value: &[u8]) -> bool {
        let Ok((file, offset)) = self.position_of(record) else { return false };
        let bytes = record.encode(value);
        let mut remains = vec![0; record.location.len as usize];
        let (crc, content) = (..size_of::<u32>(), record::HEAD_BYTES..);
        bytes.len() == remains.len()
            && read_sectors(&*file.file, &mut remains, offset.into()).is_ok()
            && (bytes[crc] == remains[crc]
                // With an intact CRC, damage could have turned the value into that of another put. So the stored CRC
                // may differ in only one byte.
                || (bytes[content.clone()] == remains[content]
                    && bytes[crc].iter().zip(&remains).filter(|(a, b)| a != b).count() == 1))
    }

    /// Returns the value of a record for a peer. Never waits for a repair, because that peer may be needed for it.
    ///
    /// # Errors
    /// The same as [`Reader::get`].
    pub fn value_for_peer(&self, record: &IndexedRecord) -> Result<Vec<u8>> {
        if self.shared.snapshot().find_unwritten(record.location).is_some() {
            return Ok(self.get(record.location)?.value().to_vec());
        }
        let (file, offset) = self.position_of(record)?;
        let bytes = file.read_indexed(offset, record);
        let bytes = bytes.inspect_err(|error| self.shared.report(&file, offset.into(), error))?;
        Ok(record::checked(&bytes).value.to_vec())
    }

    fn position_of(&self, record: &IndexedRecord) -> Result<(Arc<StoreFile>, u32)> {
        let (state, location) = (self.shared.read(), record.location);
        let slot = state.slots.get(&location.segment).ok_or_else(|| Error::compacted(location))?;
        Ok((Arc::clone(&slot.segment), slot.offset_of(location)?))
    }
}

/// Removes the missing records that can be read again, because a read error can pass. Returns true if there was one. Stops
/// at the first failure, because a bad sector can take seconds.
fn read_missing_again(file: &StoreFile) -> bool {
    let first_missing =
        || file.damage.lock().missing.first_key_value().map(|(at, record)| (*at, record.clone()));
    let mut has_read = false;
    while let Some((offset, record)) = first_missing()
        && file.read_indexed(offset, &record).is_ok()
    {
        let mut damage = file.damage.lock();
        damage.missing.remove(&offset);
        // A later failure is a new finding.
        damage.offsets.remove(&offset.into());
        has_read = true;
    }
    has_read
}

/// Reads these records of a file, and adds the damaged ones to its missing records.
fn examine(file: &StoreFile, records: BTreeMap<u32, IndexedRecord>) -> Result<()> {
    let end = file.frames_end();
    for (offset, record) in records.into_iter().take_while(|(at, _)| u64::from(*at) < end) {
        match file.read_indexed(offset, &record) {
            Err(error) if error.is_damage() => {
                let mut damage = file.damage.lock();
                damage.offsets.insert(offset.into());
                damage.missing.insert(offset, record);
            }
            read => drop(read?),
        }
    }
    Ok(())
}
