//! The [`Pin`], which keeps the store readable in its state at one moment, for hashes, exports and images. An image is
//! a database file in etcd's format, which backups and snapshots contain.
//!
//! The store writes its records in *frames*, usually one frame for each commit. A pin keeps the store's files open, and
//! keeps the frames that were only in memory (the overlay). The compactor continues to rewrite files: those that it
//! replaces are removed from the directory, but stay readable until the pin is dropped.

use crate::footer::Footer;
use crate::frame::FrameScan;
use crate::segment::{HEAD_BYTES, StoreFile};
use crate::shared::{Shared, Slot, UnwrittenFrame};
use crate::{KeyValue, Liveness, Location, RevisionKey, record};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The content of the store at one moment.
#[derive(Debug)]
pub struct Pin {
    shared: Arc<Shared>,
    slots: Arc<BTreeMap<u32, Slot>>,
    /// The files, each with the end of its frames at that moment.
    files: Vec<(Arc<StoreFile>, u64)>,
    /// The frames that were not yet written to a file at that moment.
    overlay: Vec<Arc<UnwrittenFrame>>,
}

impl Pin {
    pub(crate) fn new(shared: &Arc<Shared>) -> Self {
        // Read both lists under a single lock. Otherwise, a frame that is written in between could be in both lists or
        // in neither.
        let state = shared.read();
        let files = state.files().map(|file| (Arc::clone(file), file.frames_end())).collect();
        Self {
            shared: Arc::clone(shared),
            slots: Arc::clone(&state.slots),
            files,
            overlay: state.overlay.iter().cloned().collect(),
        }
    }

    /// Passes the record of each revision to `visit`, in ascending order, after checking its CRC: the encoded revision
    /// as the key, and the encoded `KeyValue` as the value. This includes compacted revisions whose records are still
    /// in the files.
    ///
    /// # Errors
    /// Errors of `visit`, [`crate::Error::Corrupt`], and disk errors.
    pub fn for_each<E: From<crate::Error>>(
        &self,
        visit: impl FnMut(&[u8], &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        self.scan(&mut PinScan::default(), u64::MAX, visit).map(drop)
    }

    /// Like [`Pin::for_each`], but continues at the position `scan`, and reads only about `bytes` bytes, at least one
    /// frame. A call never stops within a frame. Returns false if the scan has reached the end, and true if the caller
    /// must call again.
    ///
    /// # Errors
    /// The same as [`Pin::for_each`]. The scan cannot be continued after an error.
    pub fn scan<E: From<crate::Error>>(
        &self,
        scan: &mut PinScan,
        bytes: u64,
        visit: impl FnMut(&[u8], &[u8]) -> Result<(), E>,
    ) -> Result<bool, E> {
        self.scan_with_index(scan, bytes, None, visit)
    }

    /// Like [`Pin::scan`], but with `liveness`, only damage in a live record that is not repaired in time is an error.
    /// After a damaged frame, the call visits all remaining live records of that file, regardless of `bytes`.
    ///
    /// # Errors
    /// The same as [`Pin::scan`].
    pub fn scan_with_index<E: From<crate::Error>>(
        &self,
        scan: &mut PinScan,
        bytes: u64,
        liveness: Option<&dyn Liveness>,
        mut visit: impl FnMut(&[u8], &[u8]) -> Result<(), E>,
    ) -> Result<bool, E> {
        let mut remaining = bytes.max(1);
        while let Some((segment, end)) = self.files.get(scan.file) {
            // A record's `Location` includes a segment number. A rewritten file can contain several segments. A scan
            // uses the number of the file's first segment for all its records.
            let (first_segment, from) = (segment.name.first, scan.offset.max(HEAD_BYTES as u64));
            let mut frames =
                FrameScan::new(&*segment.file, first_segment, from, *end).for_step_of(remaining);
            loop {
                let offset = frames.offset();
                if remaining == 0 {
                    scan.offset = offset;
                    return Ok(true);
                }
                // All frames before `end` are completely written, so `next_written` reports a damaged or missing frame
                // as corruption. It needs `segment` only for that error.
                let frame = match frames.next_written(segment) {
                    Ok(Some(frame)) => frame,
                    Ok(None) => break,
                    Err(error) => {
                        self.visit_after_damage(
                            segment,
                            offset..*end,
                            error,
                            liveness,
                            &mut visit,
                        )?;
                        break;
                    }
                };
                for (_, record) in frame.revisions(first_segment) {
                    visit(record.key, record.value)?;
                }
                remaining = remaining.saturating_sub(frames.offset() - offset);
            }
            (scan.file, scan.offset) = (scan.file + 1, 0);
        }
        while let Some(frame) = self.overlay.get(scan.overlay_index) {
            if remaining == 0 {
                return Ok(true);
            }
            for (_, record) in frame.frame_ref().revisions(frame.segment) {
                visit(record.key, record.value)?;
            }
            scan.overlay_index += 1;
            remaining = remaining.saturating_sub(frame.bytes.len() as u64);
        }
        Ok(false)
    }

    /// Returns a scan that omits the files before the one with `location`.
    #[must_use]
    pub fn scan_from_file_of(&self, location: Location) -> PinScan {
        let file = self.files.partition_point(|(file, _)| file.name.last < location.segment);
        PinScan { file, ..PinScan::default() }
    }

    /// Passes the key and the length of the value of each live revision to `visit`, in ascending order. Reads only the
    /// footer of a file, if it has an intact one.
    ///
    /// # Errors
    /// The same as [`Pin::scan_with_index`].
    pub fn for_each_length<E: From<crate::Error>>(
        &self,
        liveness: &dyn Liveness,
        mut visit: impl FnMut(&[u8], usize) -> Result<(), E>,
    ) -> Result<(), E> {
        for file in &self.files {
            let lengths = match lengths_in_footer(file, liveness)? {
                Some(lengths) => lengths,
                None => self.lengths_in_frames(vec![file.clone()], Vec::new(), liveness)?,
            };
            lengths.iter().try_for_each(|(key, length)| visit(key.as_bytes(), *length))?;
        }
        let lengths = self.lengths_in_frames(Vec::new(), self.overlay.clone(), liveness)?;
        lengths.iter().try_for_each(|(key, length)| visit(key.as_bytes(), *length))
    }

    fn lengths_in_frames(
        &self,
        files: Vec<(Arc<StoreFile>, u64)>,
        overlay: Vec<Arc<UnwrittenFrame>>,
        liveness: &dyn Liveness,
    ) -> crate::Result<Lengths> {
        let part = Self {
            shared: Arc::clone(&self.shared),
            slots: Arc::clone(&self.slots),
            files,
            overlay,
        };
        let mut lengths = Lengths::new();
        part.scan_with_index(&mut PinScan::default(), u64::MAX, Some(liveness), |key, value| {
            let (revision, tombstone) = RevisionKey::parse(key).expect("the store checks its keys");
            // The reader of the values reports an invalid one.
            if KeyValue::parse(value).is_none_or(|record| liveness.is_live(record.key, revision)) {
                lengths.push((RevisionKey::new(revision, tombstone), value.len()));
            }
            crate::Result::Ok(())
        })?;
        Ok(lengths)
    }

    /// Reports the error of the frame at the start of `range`, and visits the live records in that range of the file.
    #[cold]
    fn visit_after_damage<E: From<crate::Error>>(
        &self,
        file: &StoreFile,
        range: std::ops::Range<u64>,
        error: crate::Error,
        liveness: Option<&dyn Liveness>,
        visit: &mut impl FnMut(&[u8], &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        self.shared.report(file, range.start, &error);
        let liveness = liveness.filter(|_| error.is_damage());
        let records = liveness.and_then(|liveness| file.live_records(&self.slots, liveness));
        for (offset, indexed) in records.ok_or(error)? {
            if range.contains(&offset.into()) {
                let bytes = file.read_indexed(offset, &indexed);
                let bytes = bytes.or_else(|error| self.shared.recover(file, offset, error))?;
                let record = record::checked(&bytes);
                visit(record.key, record.value)?;
            }
        }
        Ok(())
    }
}

/// Revisions in ascending order, each with the length of its value.
type Lengths = Vec<(RevisionKey, usize)>;

/// Returns `None` if the file has no footer for exactly the frames up to `end`.
fn lengths_in_footer(
    (file, end): &(Arc<StoreFile>, u64),
    liveness: &dyn Liveness,
) -> crate::Result<Option<Lengths>> {
    let footer = Footer::read(&*file.file, file.name.first, file.file.len()?)?;
    let Some(footer) = footer.filter(|footer| footer.frames_end == *end) else { return Ok(None) };
    let (mut cursor, mut lengths) = (footer.cursor(file.name.first), Lengths::new());
    while cursor.advance(&file.path)? {
        if liveness.is_live(&cursor.key, cursor.revision) {
            let key = RevisionKey::new(cursor.revision, cursor.tombstone);
            lengths.push((
                key,
                (cursor.location.len as usize)
                    .saturating_sub(record::HEAD_BYTES + key.as_bytes().len()),
            ));
        }
    }
    lengths.sort_unstable_by(|(a, _), (b, _)| a.as_bytes().cmp(b.as_bytes()));
    Ok(Some(lengths))
}

/// Position of a scan in a pin. The default is the start.
#[derive(Clone, Copy, Debug, Default)]
pub struct PinScan {
    /// Index of the current file in `Pin::files`.
    file: usize,
    /// Offset of the next frame in the file, or 0 for the first one.
    offset: u64,
    /// Index of the next frame in the overlay.
    overlay_index: usize,
}
