//! The state of `leader_choice.rs`.

use super::hints::{PauseHint, Standing};
use super::links::Links;
use crate::Config;
use std::collections::BTreeMap;
use std::time::Duration;

const FIRST_PAUSE: Duration = Duration::from_secs(60);
const PAUSE_MAX: Duration = Duration::from_secs(3600);

/// The time for which the leadership stays where an operator has moved it, and away from a member that has given way.
pub(super) const HOLD: Duration = Duration::from_secs(600);

/// The time after its return in which a member is not chosen, because its link may flap.
const STEADY_TIME: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(super) struct Placement {
    pub is_enabled: bool,
    pub election_timeout: Duration,
    pub links: Links,
    /// This member's standing at the last tick.
    pub own: Standing,
    /// Set from outside while the member has damage or stops.
    pub is_impaired: bool,
    pub unfit_until: Duration,
    pub paused_until: Duration,
    next_pause: Duration,
    pub term: Leadership,
}

/// What a leader has learned in its term.
#[derive(Debug, Default)]
pub(super) struct Leadership {
    pub term: u64,
    pub began: Duration,
    pub reports: BTreeMap<u64, Report>,
    /// The member that is better than the leader, and since when.
    pub challenger: Option<(u64, Duration)>,
    /// The commit index of up to an election timeout ago. A member that lacks it is behind.
    pub earlier_commit: u64,
    pub undelivered: Option<Undelivered>,
    /// The other voters, the nearest one first.
    pub followers: Vec<u64>,
}

#[derive(Debug)]
pub(super) struct Report {
    pub standing: Standing,
    pub received: u64,
    at: Duration,
    pub steady_from: Duration,
}

/// Entries that no majority has received.
#[derive(Debug, Clone, Copy)]
pub(super) struct Undelivered {
    pub since: Duration,
    /// The leader's last index at that time.
    pub last_index: u64,
    /// The sum of the commit index and of the followers' last indexes. It changes with any progress.
    pub progress: u64,
}

impl Placement {
    pub(super) fn set_options(&mut self, options: &crate::Options) {
        (self.is_enabled, self.own.priority) = (!options.keeps_leadership, options.leader_priority);
    }

    pub(super) fn new(config: &Config) -> Self {
        Self {
            is_enabled: true,
            election_timeout: config.election_timeout(),
            links: Links::new(config.raft_read_timeout.saturating_sub(Duration::from_secs(1))),
            own: Standing::default(),
            is_impaired: false,
            unfit_until: Duration::ZERO,
            paused_until: Duration::ZERO,
            next_pause: FIRST_PAUSE,
            term: Leadership::default(),
        }
    }

    pub(super) fn report_received(
        &mut self,
        from: u64,
        (standing, received): (Standing, u64),
        now: Duration,
    ) {
        let previous = self.term.reports.get(&from);
        let (heard_at, steady_from) =
            previous.map_or((self.term.began, Duration::ZERO), |old| (old.at, old.steady_from));
        let has_returned = now > heard_at + 2 * self.election_timeout;
        let steady_from = if has_returned { now + STEADY_TIME } else { steady_from };
        self.term.reports.insert(from, Report { standing, received, at: now, steady_from });
    }

    /// Keeps the leadership where an operator moves it.
    pub(super) fn hold(&mut self, now: Duration) {
        self.paused_until = self.paused_until.max(now + HOLD);
    }

    pub(super) fn pause_hint(&self, now: Duration) -> PauseHint {
        let seconds = |time: Duration| u16::try_from(time.as_secs()).unwrap_or(u16::MAX);
        PauseHint {
            remaining: seconds(self.paused_until.saturating_sub(now)),
            next: seconds(self.next_pause(now)),
        }
    }

    /// Adopts the pause of the leader. A transfer without a hint is from etcd or an earlier release, where an operator may have requested it.
    pub(super) fn take_over(&mut self, hint: Option<PauseHint>, now: Duration) {
        let Some(PauseHint { remaining, next }) = hint else { return self.hold(now) };
        self.paused_until = now + Duration::from_secs(remaining.into()).min(PAUSE_MAX);
        self.next_pause = Duration::from_secs(next.into()).clamp(FIRST_PAUSE, PAUSE_MAX);
    }

    fn next_pause(&self, now: Duration) -> Duration {
        if now > self.paused_until + PAUSE_MAX { FIRST_PAUSE } else { self.next_pause }
    }

    pub(super) fn start_pause(&mut self, now: Duration) {
        let pause = self.next_pause(now);
        (self.paused_until, self.next_pause) = (now + pause, PAUSE_MAX.min(2 * pause));
    }

    pub(super) fn position(&self, follower: u64) -> u16 {
        let mut followers = self.term.followers.iter().zip(1..);
        followers.find(|(id, _)| **id == follower).map_or(0, |(_, position)| position)
    }

    pub(super) fn fresh_report(&self, id: u64, now: Duration) -> Option<&Report> {
        self.term.reports.get(&id).filter(|report| now <= report.at + self.election_timeout)
    }
}
