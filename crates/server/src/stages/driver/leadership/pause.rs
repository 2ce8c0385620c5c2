//! The growing pause between handovers. Followers copy it from their leader, so that it also binds the next one.

use crate::stages::driver::hints::PauseHint;
use std::time::Duration;

const FIRST: Duration = Duration::from_secs(60);
const MAX: Duration = Duration::from_secs(3600);

/// The time for which the leadership stays where an operator has moved it, and away from a member that has given way.
pub(super) const HOLD: Duration = Duration::from_secs(600);

#[derive(Debug, Default)]
pub(super) struct Pause {
    until: Duration,
    next: Duration,
}

impl Pause {
    pub(super) fn lasts(&self, now: Duration) -> bool {
        now < self.until
    }

    pub(super) fn start(&mut self, now: Duration) {
        *self = Self { until: self.until.max(now + self.next(now)), next: 2 * self.next(now) };
    }

    pub(super) fn hint(&self, now: Duration) -> PauseHint {
        let seconds = |time: Duration| u16::try_from(time.as_secs()).unwrap_or(u16::MAX);
        PauseHint {
            remaining: seconds(self.until.saturating_sub(now)),
            next: seconds(self.next(now)),
        }
    }

    /// Without a hint, an operator may have requested the transfer.
    pub(super) fn adopt(&mut self, hint: Option<PauseHint>, now: Duration) {
        let time = |seconds: u16| Duration::from_secs(seconds.into()).min(MAX);
        match hint {
            Some(hint) => *self = Self { until: now + time(hint.remaining), next: time(hint.next) },
            None => self.until = self.until.max(now + HOLD),
        }
    }

    fn next(&self, now: Duration) -> Duration {
        if now > self.until + MAX { FIRST } else { self.next.clamp(FIRST, MAX) }
    }
}
