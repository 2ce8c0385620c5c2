//! Determines when the driver (the stage that runs raft) ticks, and when its thread must wake up for this.
//!
//! A follower receives a heartbeat about as often as it ticks. An idle follower would thus wake up twice per period:
//! for the heartbeat, and for the tick. To halve this work, it delays a due tick until the next message wakes its
//! thread.
//!
//! If no message arrives, the thread wakes up one period late, and runs the delayed tick and the next one. Later ticks
//! are on time, so an election starts as early as without the delay. Ticks are also on time while the member has no
//! leader: it then repeats its pre-votes once a tick (`driver/fast_election.rs`).

use std::time::Duration;
use tokio::time::Instant;

/// The time of the next tick.
#[derive(Debug)]
pub(crate) struct TickTimer {
    period: Duration,
    due: Instant,
    /// Whether a message has arrived since the last tick.
    has_received: bool,
    /// Whether a follower may delay the next tick until a message arrives. True if a message arrived between the last
    /// two ticks, so that another one can be expected.
    expects_message: bool,
}

impl TickTimer {
    pub(crate) fn new(period: Duration, now: Instant) -> Self {
        Self { period, due: now + period, has_received: false, expects_message: false }
    }

    /// Records that another member has sent a message.
    pub(crate) fn message_received(&mut self) {
        self.has_received = true;
    }

    /// Returns the number of ticks that are due (0 to 2), and schedules the next tick. A delay of two periods or more
    /// means that the process was paused. The result is then 1: the missed ticks are skipped.
    pub(crate) fn take_due(&mut self, now: Instant) -> u32 {
        if now < self.due {
            return 0;
        }
        self.expects_message = std::mem::take(&mut self.has_received);
        let late = now - self.due;
        if late >= 2 * self.period {
            self.due = now + self.period;
            return 1;
        }
        let ticks = if late >= self.period { 2 } else { 1 };
        self.due += ticks * self.period;
        ticks
    }

    /// Returns the time at which the thread must wake up for the next tick. `is_follower` is true if this member knows
    /// a leader other than itself.
    pub(crate) fn wake_at(&self, is_follower: bool) -> Instant {
        if self.expects_message && is_follower { self.due + self.period } else { self.due }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a timer with a period of 100 ms, and a function that converts milliseconds since its start to instants.
    fn timer() -> (TickTimer, impl Fn(u64) -> Instant) {
        let start = Instant::now();
        let at = move |millis| start + Duration::from_millis(millis);
        (TickTimer::new(Duration::from_millis(100), start), at)
    }

    #[test]
    fn a_follower_that_receives_messages_postpones_its_wakeup_by_one_tick() {
        let (mut timer, at) = timer();
        assert_eq!((timer.take_due(at(99)), timer.take_due(at(100))), (0, 1));
        assert_eq!(timer.wake_at(true), at(200), "no message has arrived");
        timer.message_received();
        assert_eq!(timer.take_due(at(230)), 1);
        assert_eq!(timer.wake_at(true), at(400));
        assert_eq!(timer.wake_at(false), at(300), "the leader is lost");
        // No further message arrives. The delayed tick of 300 ms runs together with the tick of 400 ms.
        assert_eq!(timer.take_due(at(400)), 2);
        assert_eq!(timer.wake_at(true), at(500));
    }

    #[test]
    fn a_leader_does_not_postpone_its_wakeup() {
        let (mut timer, at) = timer();
        timer.message_received();
        assert_eq!(timer.take_due(at(130)), 1);
        assert_eq!(timer.wake_at(false), at(200));
    }

    /// If a member ran all ticks that it missed during a pause of its process, it would start an election at once.
    #[test]
    fn ticks_during_a_pause_are_skipped() {
        let (mut timer, at) = timer();
        assert_eq!(timer.take_due(at(5000)), 1);
        assert_eq!(timer.wake_at(false), at(5100));
    }
}
