//! Tracks the pages that a [`Cursor`](crate::Cursor) has read, so that reading stops if the pages of a damaged file
//! form a cycle.

/// A set of page ids, with one bit for each page of the file. So its memory is bounded by the length of the file.
#[derive(Debug, Default)]
pub(crate) struct PageSet {
    words: Vec<u64>,
    count: u64,
}

impl PageSet {
    /// Adds `pages` consecutive pages, starting with the id `first`. Stops and returns false at a page that is already
    /// in the set. `mark` is bbolt's high-water mark: all valid page ids are below it. It determines the size of the
    /// set, and `meta.rs` has checked it against the length of the file.
    pub(crate) fn insert(&mut self, first: u64, pages: u64, mark: u64) -> bool {
        assert!(first + pages <= mark, "page ids must be below the high-water mark");
        let words = usize::try_from(mark.div_ceil(64)).expect("the set fits in memory");
        self.words.resize(words, 0);
        for page in first..first + pages {
            let word = &mut self.words[usize::try_from(page / 64).expect("below the mark")];
            let bit = 1 << (page % 64);
            if *word & bit != 0 {
                return false;
            }
            *word |= bit;
            self.count += 1;
        }
        true
    }

    /// Returns the number of pages in the set.
    pub(crate) fn count(&self) -> u64 {
        self.count
    }
}
