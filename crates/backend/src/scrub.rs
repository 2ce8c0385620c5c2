//! Checks every byte of a segment file while the store is in use, for the server's scrubber.

use crate::footer::Footer;
use crate::frame::{FrameScan, ScanResult};
use crate::segment::{HEAD_BYTES, StoreFile};
use crate::{Error, Reader};
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use vfs::File;

/// The part of a segment file that was completely written at some moment, and does not change anymore.
#[derive(Debug)]
pub struct WrittenSegment {
    /// The file.
    pub path: PathBuf,
    /// The end of the written frames.
    pub frames_end: u64,
    /// Whether a footer follows.
    pub is_sealed: bool,
    file: Weak<StoreFile>,
}

impl Reader {
    /// Returns the files of the store.
    #[must_use]
    pub fn written_segments(&self) -> Vec<WrittenSegment> {
        let state = self.shared.snapshot();
        let last = state.files().last().map(|file| file.name);
        let written = |file: &Arc<StoreFile>| WrittenSegment {
            // This is read first, because `frames_end` is final only in a sealed file.
            is_sealed: Some(file.name) != last || file.has_sealed_revisions(),
            frames_end: file.frames_end(),
            path: file.path.clone(),
            file: Arc::downgrade(file),
        };
        state.files().map(written).collect()
    }
}

impl WrittenSegment {
    /// Returns true if both are the same file of the same store. The store of a snapshot reuses the names.
    #[must_use]
    pub fn is_same_file(&self, other: &Self) -> bool {
        self.file.ptr_eq(&other.file)
    }

    /// Returns the offset of the first damage. `pace` receives the size of each checked frame, and can end the check.
    ///
    /// # Errors
    /// Disk errors, except for unreadable sectors.
    pub fn find_damage(
        &self,
        file: &dyn File,
        pace: &mut dyn FnMut(u64) -> ControlFlow<()>,
    ) -> vfs::Result<Option<u64>> {
        let Some(name) = self.file.upgrade().map(|file| file.name) else { return Ok(None) };
        let mut at = 0;
        let mut is_intact = || {
            let mut head = [0; HEAD_BYTES];
            if file.read_at(&mut head, 0)? < HEAD_BYTES || head != name.head_in(head[7]) {
                return Ok(false);
            }
            at = HEAD_BYTES as u64;
            let mut scan = FrameScan::new(file, name.first, at, self.frames_end);
            while let ScanResult::Frame(_) = scan.next()? {
                if pace(scan.offset() - at).is_break() {
                    return Ok(true);
                }
                at = scan.offset();
            }
            if at < self.frames_end || !self.is_sealed {
                return Ok(at == self.frames_end);
            }
            let footer = Footer::read(file, name.first, file.len()?)?;
            Ok(footer.is_some_and(|footer| footer.frames_end == at))
        };
        match is_intact() {
            Ok(true) => Ok(None),
            Err(Error::Disk(error)) if !error.is_unreadable() => Err(error),
            Ok(false) | Err(_) => Ok(Some(at)),
        }
    }
}
