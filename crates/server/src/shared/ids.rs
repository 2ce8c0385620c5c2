//! Generates the ids of requests, and of leases for which the client specifies no id (etcd `pkg/idutil`).
//!
//! ```text
//! | member id, low 16 bits | milliseconds at start, 40 bits | zero at start, 8 bits |
//! ```
//! Members are distinguished by the highest 16 bits. The lower 48 bits are a counter, which increases by one with each
//! id. Its start value increases by 256 per millisecond, so the ids of a member after a restart differ from those
//! before, unless the member used more than 256 ids per millisecond.

use std::sync::atomic::{AtomicU64, Ordering};

/// Generates ids on any thread.
#[derive(Debug)]
pub(crate) struct IdGenerator {
    prefix: u64,
    counter: AtomicU64,
}

impl IdGenerator {
    pub(crate) fn new(member_id: u64, unix_millis: u64) -> Self {
        let start = (unix_millis & ((1 << 40) - 1)) << 8;
        Self { prefix: member_id << 48, counter: AtomicU64::new(start) }
    }

    pub(crate) fn next(&self) -> u64 {
        let count = self.counter.fetch_add(1, Ordering::Relaxed) + 1;
        self.prefix | (count & ((1 << 48) - 1))
    }
}

#[cfg(test)]
mod tests {
    use super::IdGenerator;

    #[test]
    fn ids_have_the_format_of_etcd() {
        let ids = IdGenerator::new(0x1234_5678_9abc_def0, 0x0123_4567_89ab_cdef);
        assert_eq!(ids.next(), 0xdef0_6789_abcd_ef01);
        assert_eq!(ids.next(), 0xdef0_6789_abcd_ef02);
    }
}
