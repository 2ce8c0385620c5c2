//! Limits the lines of a message that is repeated quickly, by the same rule as etcd.
//!
//! A line costs more than a request. Without a limit, a client in a loop would fill the disk, and the lines for slow requests
//! would keep a member slow after a single stall.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::time::{Duration, Instant};
use tracing::callsite::Identifier;

/// The lines of one message that are all kept in each second.
const UNSAMPLED_LINES: u64 = 100;
/// One in this many further lines is kept.
const SAMPLING_INTERVAL: u64 = 100;

/// Counts the lines of each place in the source, which stands for its message. So a dropped line needs no text.
#[derive(Default)]
pub(super) struct Sampler(Mutex<HashMap<Identifier, Second>>);

struct Second {
    start: Instant,
    lines: u64,
}

impl Sampler {
    /// Counts a line, and returns true if it must be written.
    pub(super) fn keeps(&self, call_site: Identifier, now: Instant) -> bool {
        let mut seconds = self.0.lock();
        let second = seconds.entry(call_site).or_insert(Second { start: now, lines: 0 });
        if now.saturating_duration_since(second.start) >= Duration::from_secs(1) {
            *second = Second { start: now, lines: 0 };
        }
        second.lines += 1;
        second.lines <= UNSAMPLED_LINES || second.lines.is_multiple_of(SAMPLING_INTERVAL)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tracing::callsite::Callsite as _;
    use tracing::metadata::Kind;

    #[test]
    fn each_message_has_its_own_lines_in_each_second() {
        let flood = tracing::callsite!(name: "flood", kind: Kind::EVENT, fields:).metadata();
        let rare = tracing::callsite!(name: "rare", kind: Kind::EVENT, fields:).metadata();
        let sampler = Sampler::default();
        let start = Instant::now();
        let kept = |message: &tracing::Metadata<'_>, millis, lines| {
            let now = start + Duration::from_millis(millis);
            (0..lines).filter(|_| sampler.keeps(message.callsite(), now)).count()
        };
        assert_eq!(kept(flood, 0, 20_100), 300);
        assert_eq!([kept(flood, 999, 50), kept(rare, 999, 50)], [0, 50]);
        assert_eq!(kept(flood, 1000, 50), 50);
    }
}
