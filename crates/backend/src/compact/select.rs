//! Selects the files of the next rewrite.
//!
//! Repairs and sweeps come first, because a sweep erases secrets. But they can copy much and free little. So while space is
//! short, the files with the most waste come first, and a rewrite that frees little does not start unless its copy fits on the
//! disk. Otherwise, it would fill the disk, and the next write of the store would fail.

use super::{Compactor, SWEEP_PERCENT};
use crate::segment::StoreFile;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The size of a rewrite's inputs, in segments. It frees none of them before its end.
const INPUT_SEGMENTS_MAX: u64 = 4;

/// The share of the free space that a copy may take. The rest is for its footer, and for the writes during the rewrite.
const FREE_SPACE_PERCENT: u64 = 80;

impl Compactor {
    /// Returns one file, and its neighbors that fit into the same new file. Returns `None` if no file needs a rewrite, or
    /// if the remaining ones wait for space.
    pub(super) fn pick(&mut self, compacted_to: i64) -> Option<Vec<Arc<StoreFile>>> {
        // A file may be rewritten only if all its segments precede the segment with the last synced checkpoint.
        let checkpoint_segment = self.shared.last_checkpoint_segment();
        let state = self.shared.snapshot();
        let files: Vec<_> =
            state.files().filter(|file| file.name.last < checkpoint_segment).collect();
        let progress = (compacted_to, self.shared.repair_progress.load(Ordering::Relaxed));
        if std::mem::replace(&mut self.blocked_at, progress) != progress {
            self.blocked.clear();
            self.insufficient_bytes = None;
        }
        self.lacks_space = false;
        if let Some(file) = files.iter().find(|file| self.is_repair_due(file)) {
            let repair = vec![Arc::clone(file)];
            if self.fits(&repair) {
                return Some(repair);
            }
            return self.most_wasteful(&files).or(Some(repair));
        }
        let Some(index) = self.next_of_sweep(&files, compacted_to) else {
            return self.most_wasteful(&files);
        };
        let sweep = self.with_neighbors(&files, index);
        let fits = self.fits(&sweep);
        if fits && !self.is_space_short {
            return Some(sweep);
        }
        let inputs = self.most_wasteful(&files).or(fits.then_some(sweep));
        self.lacks_space = inputs.is_none();
        inputs
    }

    /// Returns the file with the highest percentage of waste, if that reaches `rewrite_percent`, and its neighbors.
    fn most_wasteful(&mut self, files: &[&Arc<StoreFile>]) -> Option<Vec<Arc<StoreFile>>> {
        // Compute the percentages only once, because other threads can change them during the sorting.
        let waste = files.iter().map(|file| file.waste_percent()).enumerate();
        let mut candidates: Vec<(usize, u64)> =
            waste.filter(|(_, waste)| *waste >= self.rewrite_percent()).collect();
        candidates.retain(|(index, _)| !self.blocked.contains(&files[*index].name));
        candidates.sort_by_key(|(_, waste)| std::cmp::Reverse(*waste));
        for (index, waste) in candidates {
            let inputs = self.with_neighbors(files, index);
            // Do not rewrite a single file that is itself the result of a rewrite (its generation is above 0) and has no
            // unused records. The result would be the same. Such a file can pass the filter above if it is small, because
            // its headers count as waste.
            if matches!(&*inputs, [only] if only.unused_bytes() == 0 && only.name.generation > 0) {
                continue;
            }
            // A file with the usual waste is always tried, because a disk can have more space than it reports, as for root.
            self.lacks_space = waste < self.options.rewrite_percent && !self.fits(&inputs);
            if !self.lacks_space {
                return Some(inputs);
            }
        }
        None
    }

    fn fits(&self, inputs: &[Arc<StoreFile>]) -> bool {
        inputs.iter().map(|file| file.live_bytes()).sum::<u64>() <= self.copyable_bytes()
    }

    /// Returns the size of the live records for whose copy the disk has space.
    fn copyable_bytes(&self) -> u64 {
        let bytes = self.free_bytes() / 100 * FREE_SPACE_PERCENT;
        if self.insufficient_bytes.is_some_and(|insufficient| bytes <= insufficient) {
            0
        } else {
            bytes
        }
    }

    pub(super) fn free_bytes(&self) -> u64 {
        self.fs.free_bytes(&self.dir).unwrap_or(u64::MAX)
    }

    /// Returns the file at `index`, and the consecutive neighbors that are small or have much waste. Neighbors are
    /// added only while the live records of all returned files fit into `segment_bytes` and on the disk, up to
    /// `INPUT_SEGMENTS_MAX`.
    fn with_neighbors(&self, files: &[&Arc<StoreFile>], index: usize) -> Vec<Arc<StoreFile>> {
        let segment_bytes = u64::from(self.options.segment_bytes);
        let live_bytes_max = segment_bytes.min(self.copyable_bytes());
        let mut live_bytes = files[index].live_bytes();
        let mut input_bytes = files[index].frames_end();
        let mut try_include = |file: &StoreFile| {
            let has_much_waste = file.waste_percent() >= self.rewrite_percent() / 2;
            let is_small = file.live_bytes() < segment_bytes / 4;
            let is_included = (has_much_waste || is_small)
                && live_bytes + file.live_bytes() <= live_bytes_max
                && input_bytes < INPUT_SEGMENTS_MAX * segment_bytes
                && !self.blocked.contains(&file.name);
            if is_included {
                live_bytes += file.live_bytes();
                input_bytes += file.frames_end();
            }
            is_included
        };
        let (mut from, mut to) = (index, index + 1);
        while to < files.len() && try_include(files[to]) {
            to += 1;
        }
        while from > 0 && try_include(files[from - 1]) {
            from -= 1;
        }
        files[from..to].iter().map(|file| Arc::clone(file)).collect()
    }

    /// Starts a sweep if one is due. Returns the index of the oldest file that the current sweep must still rewrite. If
    /// there is no such file, ends the sweep and returns `None`.
    pub(super) fn next_of_sweep(
        &mut self,
        files: &[&Arc<StoreFile>],
        compacted_to: i64,
    ) -> Option<usize> {
        if self.sweep.is_none() && compacted_to > self.swept_to {
            let kept_tombstone_bytes: u64 =
                files.iter().map(|file| file.kept_tombstone_bytes()).sum();
            let total_bytes: u64 = files.iter().map(|file| file.frames_end()).sum();
            self.sweep = (kept_tombstone_bytes > 0
                && kept_tombstone_bytes * 100 >= total_bytes * SWEEP_PERCENT.get())
            .then_some(compacted_to);
        }
        let target = self.sweep?;
        let next = files
            .iter()
            .position(|file| file.needs_sweep(target) && !self.blocked.contains(&file.name));
        if next.is_none() {
            (self.sweep, self.swept_to) = (None, target);
        }
        next
    }
}
