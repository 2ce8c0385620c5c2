//! The in-flight window of one follower: appends that were sent and not yet acknowledged.
//!
//! The queue contains the last index and size of each append, oldest first. It grows only when needed, so no memory is
//! reserved for the maximum number of appends.

use std::collections::VecDeque;

/// Appends that are in flight, limited by number and by bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Inflights {
    appends: VecDeque<Inflight>,
    bytes: u64,
    count_max: usize,
    /// 0 means no limit.
    bytes_max: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Inflight {
    /// Index of the append's last entry.
    index: u64,
    bytes: u64,
}

impl Inflights {
    /// Creates an empty window for at most `count_max` appends and about `bytes_max` bytes. A `bytes_max` of 0 means no
    /// limit.
    pub fn new(count_max: usize, bytes_max: u64) -> Inflights {
        Inflights { appends: VecDeque::new(), bytes: 0, count_max, bytes_max }
    }

    /// Records a sent append. `index` is the index of its last entry, and `bytes` is the size of its payload.
    ///
    /// # Panics
    /// If the window is full.
    pub fn add(&mut self, index: u64, bytes: u64) {
        assert!(!self.is_full(), "an append was sent although the in-flight window is full");
        self.appends.push_back(Inflight { index, bytes });
        self.bytes += bytes;
    }

    /// Removes the appends whose last entry is at or before the acknowledged `index`.
    pub fn free_to(&mut self, index: u64) {
        while let Some(oldest) = self.appends.front() {
            if oldest.index > index {
                break;
            }
            self.bytes -= oldest.bytes;
            self.appends.pop_front();
        }
    }

    /// Returns true if no more appends can be sent. The last append can exceed the byte limit, so that an entry larger
    /// than the limit can be sent.
    pub fn is_full(&self) -> bool {
        self.appends.len() >= self.count_max
            || (self.bytes_max != 0 && self.bytes >= self.bytes_max)
    }

    /// Returns the number of appends in flight.
    pub fn count(&self) -> usize {
        self.appends.len()
    }

    /// Returns the size of the entries in flight.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) fn reset(&mut self) {
        self.appends.clear();
        self.bytes = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_window_is_full_at_the_message_limit_and_is_freed_up_to_an_index() {
        let mut inflights = Inflights::new(3, 0);
        for index in [2, 4, 6] {
            assert!(!inflights.is_full());
            inflights.add(index, 100);
        }
        assert!(inflights.is_full());
        inflights.free_to(1);
        assert_eq!(inflights.count(), 3);
        inflights.free_to(4);
        assert_eq!(inflights.count(), 1);
        inflights.free_to(100);
        assert_eq!(inflights, Inflights::new(3, 0));
    }

    #[test]
    fn the_window_is_full_after_the_append_that_reaches_the_byte_limit() {
        let mut inflights = Inflights::new(10, 100);
        inflights.add(1, 99);
        assert!(!inflights.is_full());
        inflights.add(2, 500);
        assert!(inflights.is_full());
        inflights.free_to(2);
        assert!(!inflights.is_full());
    }
}
