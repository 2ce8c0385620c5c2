//! Copies the live records of a rewrite's inputs. From its first damaged frame on, an input is read record by record,
//! at the positions in the index. So only damage in a live record without a patch stops a rewrite.
//! An input with few live records is also read record by record, at the positions in its footer.

use super::{Attempt, COPIED_FRAME_BYTES, Failure, Liveness, Rewrite};
use crate::footer::{Cursor, Footer};
use crate::frame::{FrameKind, FrameScan, location};
use crate::known_damage::IndexedRecord;
use crate::record::{self, Kind, RecordRef};
use crate::segment::{HEAD_BYTES, StoreFile};
use crate::shared::Shared;
use crate::{Error, Revision};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The read of a single record takes about as long as a scan of this many further bytes.
const SINGLE_READ_BYTES: u64 = 4 << 10;

fn read_cost(record: &IndexedRecord) -> u64 {
    u64::from(record.location.len) + SINGLE_READ_BYTES
}

fn current_record(cursor: &Cursor) -> IndexedRecord {
    let Cursor { revision, tombstone, create_revision, version, location, .. } = *cursor;
    IndexedRecord {
        key: cursor.key.clone(),
        revision,
        tombstone,
        create_revision,
        version,
        location,
    }
}

impl Rewrite {
    /// Reads about `bytes` of the inputs, and copies their live records.
    pub(super) fn copy(
        &mut self,
        shared: &Shared,
        liveness: &impl Liveness,
        bytes: u64,
    ) -> Attempt<()> {
        let mut remaining = bytes.max(1);
        while self.input < self.inputs.len() && remaining > 0 {
            let input = Arc::clone(&self.inputs[self.input]);
            if let Some((offset, indexed)) = self.single_records.pop_first() {
                remaining = remaining.saturating_sub(read_cost(&indexed));
                self.copy_indexed(shared, offset, &indexed, liveness)?;
                continue;
            }
            let (first, end) = (input.name.first, input.frames_end());
            if self.read_to == HEAD_BYTES as u64
                && self.read_to < end
                && let Some(records) = self.few_needed_records(&input, liveness)
            {
                self.single_records = records;
                self.read_to = end;
                // The footer can have a million entries, so new records are written before the next one is read.
                remaining = remaining.saturating_sub(end);
                continue;
            }
            let mut scan =
                FrameScan::new(&*input.file, first, self.read_to, end).for_step_of(remaining);
            while remaining > 0 {
                let frame = match scan.next_written(&input) {
                    Ok(Some(frame)) => frame,
                    Ok(None) => {
                        (self.input, self.read_to) = (self.input + 1, HEAD_BYTES as u64);
                        break;
                    }
                    Err(error) => {
                        self.single_records =
                            self.remaining_records(shared, &input, liveness, error)?;
                        self.read_to = end;
                        break;
                    }
                };
                for (at, record) in frame.revisions(first) {
                    self.copy_record(at.offset, &record, liveness)
                        .map_err(|found| input.corrupt(frame.offset, "a frame", found))?;
                }
                remaining = remaining.saturating_sub(scan.offset() - self.read_to);
                self.read_to = scan.offset();
                self.write_full_frame()?;
            }
        }
        Ok(())
    }

    /// Returns the records to copy, if reading them one by one is quicker than a scan. Errors are left to the scan.
    fn few_needed_records(
        &self,
        input: &StoreFile,
        liveness: &impl Liveness,
    ) -> Option<BTreeMap<u32, IndexedRecord>> {
        let mut affordable = input.frames_end();
        if input.live_bytes() > affordable / 2 || input.damage.lock().error.is_some() {
            return None;
        }
        let footer =
            Footer::read(&*input.file, input.name.first, input.file.len().ok()?).ok()??;
        let mut cursor = footer.cursor(input.name.first);
        let mut records = BTreeMap::new();
        while cursor.advance(&input.path).ok()? {
            if liveness.is_live(&cursor.key, cursor.revision)
                || self.keeps_unused(cursor.revision, cursor.tombstone)
            {
                let record = current_record(&cursor);
                affordable = affordable.checked_sub(read_cost(&record))?;
                records.insert(record.location.offset, record);
            }
        }
        Some(records)
    }

    /// Reports the error of the frame at `read_to`, and returns the live records and the deletions from there on.
    fn remaining_records(
        &self,
        shared: &Shared,
        input: &StoreFile,
        liveness: &impl Liveness,
        error: Error,
    ) -> Attempt<BTreeMap<u32, IndexedRecord>> {
        shared.report(input, self.read_to, &error);
        let records = input.live_records(&shared.snapshot().slots, liveness);
        let mut records = records.filter(|_| error.is_damage()).ok_or(error)?;
        // Only the footer lists the unused deletions. Without it, they are dropped, which requires clean older files.
        if let Some(footer) = Footer::read(&*input.file, input.name.first, input.file.len()?)? {
            let mut cursor = footer.cursor(input.name.first);
            while cursor.advance(&input.path)? {
                if cursor.tombstone {
                    records.insert(cursor.location.offset, current_record(&cursor));
                }
            }
        } else if liveness.is_compacting() || self.drop_tombstones_to < liveness.compacted_to() {
            return Err(Failure::Blocked { name: input.name, needs_sweep: true });
        }
        records.retain(|offset, _| u64::from(*offset) >= self.read_to);
        Ok(records)
    }

    fn copy_indexed(
        &mut self,
        shared: &Shared,
        offset: u32,
        indexed: &IndexedRecord,
        liveness: &impl Liveness,
    ) -> Attempt<()> {
        let input = Arc::clone(&self.inputs[self.input]);
        let IndexedRecord { key, revision, tombstone, .. } = indexed;
        if !liveness.is_live(key, *revision) && !self.keeps_unused(*revision, *tombstone) {
            return Ok(());
        }
        let bytes = match input.read_indexed(offset, indexed) {
            Err(error) if error.is_damage() => {
                shared.report(&input, offset.into(), &error);
                // The offset may be known from a read error that has passed. An examination unblocks the file then.
                input.damage.lock().is_examined = false;
                return Err(Failure::Blocked { name: input.name, needs_sweep: false });
            }
            bytes => bytes?,
        };
        self.copy_record(offset, &record::checked(&bytes), liveness)
            .map_err(|found| input.corrupt(offset.into(), "a record", found))?;
        self.write_full_frame()
    }

    fn keeps_unused(&self, revision: Revision, tombstone: bool) -> bool {
        tombstone && revision.main > self.drop_tombstones_to
    }

    /// Copies the record at `offset` of the current input if it is live, or an unused deletion that must be kept.
    ///
    /// # Errors
    /// Describes an invalid record.
    fn copy_record(
        &mut self,
        offset: u32,
        record: &RecordRef<'_>,
        liveness: &impl Liveness,
    ) -> Result<(), &'static str> {
        let (revision, tombstone, value) = record.revision()?;
        if !liveness.is_live(value.key, revision) {
            if !self.keeps_unused(revision, tombstone) {
                return Ok(());
            }
            self.kept_tombstone_bytes += record.len as u64;
        }
        let (to, len) = self.frame.push(Kind::Revision, record.key, record.value);
        let to = location(self.name.first, self.written + to as u64, len);
        self.footer.push(to, record)?;
        self.moves[self.input].from.push(offset);
        self.moves[self.input].to.push(to.offset);
        Ok(())
    }

    fn write_full_frame(&mut self) -> Attempt<()> {
        if self.frame.len() >= COPIED_FRAME_BYTES.get() { self.write_frame() } else { Ok(()) }
    }

    /// Writes the copied records as a frame, if there are any.
    pub(super) fn write_frame(&mut self) -> Attempt<()> {
        if self.frame.records() > 0 {
            let at = u32::try_from(self.written).expect("segments stay below 4 GiB");
            // The argument 0 means that the frame declares no bytes of the file as synced.
            let bytes = self.frame.finish(FrameKind::Copied, self.name.first, at, 0, self.position);
            self.frame.reserve(bytes.len() * 9 / 8);
            self.file.write_at(&bytes, self.written).map_err(Failure::NewFile)?;
            self.written += bytes.len() as u64;
            self.periodic_sync.add(&*self.file, bytes.len()).map_err(Failure::NewFile)?;
        }
        Ok(())
    }
}
