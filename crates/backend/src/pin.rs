//! The [`Pin`], which keeps the store readable in its state at one moment, for hashes, exports and images. An image is
//! a database file in etcd's format, which backups and snapshots contain.
//!
//! The store writes its records in *frames*, usually one frame for each commit. A pin keeps the store's files open, and
//! keeps the frames that were only in memory (the overlay). The compactor continues to rewrite files: those that it
//! replaces are removed from the directory, but stay readable until the pin is dropped.

use crate::frame::FrameScan;
use crate::segment::{HEAD_BYTES, StoreFile};
use crate::shared::{Shared, UnwrittenFrame};
use std::sync::Arc;

/// The content of the store at one moment.
#[derive(Debug)]
pub struct Pin {
    /// The files, each with the end of its frames at that moment.
    files: Vec<(Arc<StoreFile>, u64)>,
    /// The frames that were not yet written to a file at that moment.
    overlay: Vec<Arc<UnwrittenFrame>>,
}

impl Pin {
    pub(crate) fn new(shared: &Shared) -> Self {
        // Read both lists under a single lock. Otherwise, a frame that is written in between could be in both lists or
        // in neither.
        let state = shared.read();
        let files = state.files().map(|file| (Arc::clone(file), file.frames_end())).collect();
        Self { files, overlay: state.overlay.iter().cloned().collect() }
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
        mut visit: impl FnMut(&[u8], &[u8]) -> Result<(), E>,
    ) -> Result<bool, E> {
        let mut remaining = bytes.max(1);
        while let Some((segment, end)) = self.files.get(scan.file) {
            // A record's `Location` includes a segment number. A rewritten file can contain several segments. A scan
            // uses the number of the file's first segment for all its records.
            let (first_segment, from) = (segment.name.first, scan.offset.max(HEAD_BYTES as u64));
            let mut frames = FrameScan::new(&*segment.file, first_segment, from, *end);
            loop {
                let offset = frames.offset();
                if remaining == 0 {
                    scan.offset = offset;
                    return Ok(true);
                }
                // All frames before `end` are completely written, so `next_written` reports a damaged or missing frame
                // as corruption. It needs `segment` only for that error.
                let Some(frame) = frames.next_written(segment)? else { break };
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
