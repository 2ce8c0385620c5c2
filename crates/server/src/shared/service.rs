//! Publishes whether this member can serve requests that need a leader. The driver decides that
//! (`stages/driver/service.rs`), unless the log is deleted.

use crate::queues::driver::RaftState;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::watch;

/// The state of a member's service. `others_may_serve` is false if the peers have shown that no majority serves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs, reason = "the fields are explained above")]
pub enum Service {
    /// The member has a leader, and is not cut off.
    Serving,
    /// The member has no leader, but not for longer than in an ordinary election.
    Electing { others_may_serve: bool },
    /// Clients should use another member. For three election timeouts, this one has had no leader that hears it, has
    /// applied none of the committed entries, or has written nothing while its memory has nearly filled.
    CutOff { others_may_serve: bool },
    /// The member is cut off, although the leader is known to serve.
    Behind,
    /// The member takes no part in its cluster any more (`repair/deleted_log.rs`). No other state follows.
    LogDeleted { others_may_serve: bool },
}

impl Service {
    /// The state of a member whose log is deleted, and whose open files may be the last copy of the data.
    pub const LAST_COPY: Self = Self::LogDeleted { others_may_serve: false };

    fn of(state: RaftState) -> Self {
        let others_may_serve = !state.knows_no_majority;
        if state.is_behind {
            Self::Behind
        } else if state.is_cut_off {
            Self::CutOff { others_may_serve }
        } else if state.lead == raft::NONE {
            Self::Electing { others_may_serve }
        } else {
            Self::Serving
        }
    }

    /// Returns true if clients should use another member.
    #[must_use]
    pub fn is_cut_off(self) -> bool {
        matches!(self, Self::CutOff { .. } | Self::Behind | Self::LogDeleted { .. })
    }

    /// Returns true for [`Service::LogDeleted`].
    #[must_use]
    pub fn is_log_deleted(self) -> bool {
        matches!(self, Self::LogDeleted { .. })
    }

    /// Returns false if no other member can serve a client that leaves this one.
    #[must_use]
    pub fn others_may_serve(self) -> bool {
        match self {
            Self::Serving | Self::Behind => true,
            Self::Electing { others_may_serve }
            | Self::CutOff { others_may_serve }
            | Self::LogDeleted { others_may_serve } => others_may_serve,
        }
    }
}

/// The current [`Service`] of a member.
#[derive(Debug)]
pub(crate) struct PublishedService {
    state: watch::Sender<Service>,
    /// Whether `state` is `Serving`. It spares each call the lock, and changes only under that lock.
    is_serving: AtomicBool,
}

impl Default for PublishedService {
    fn default() -> Self {
        let state = watch::Sender::new(Service::Electing { others_may_serve: true });
        Self { state, is_serving: AtomicBool::new(false) }
    }
}

impl PublishedService {
    pub(crate) fn get(&self) -> Service {
        if self.is_serving.load(Ordering::Acquire) {
            Service::Serving
        } else {
            *self.state.borrow()
        }
    }

    /// Waits until the state fulfils a condition.
    pub(crate) async fn wait_for(&self, condition: impl Fn(Service) -> bool) {
        let mut states = self.state.subscribe();
        states.wait_for(|state| condition(*state)).await.expect("`self` keeps the sender");
    }

    /// Publishes the view of the driver.
    pub(crate) fn update(&self, state: RaftState) {
        let service = Service::of(state);
        if service != self.get() {
            self.set(service);
        }
    }

    /// Publishes a state, unless it would replace `LogDeleted` by another kind.
    pub(crate) fn set(&self, new: Service) {
        self.state.send_if_modified(|state| {
            let changes = *state != new && (new.is_log_deleted() || !state.is_log_deleted());
            if changes {
                *state = new;
                self.is_serving.store(new == Service::Serving, Ordering::Release);
            }
            changes
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_driver_decides_until_the_log_is_deleted() {
        let service = PublishedService::default();
        let led = RaftState { lead: 1, ..RaftState::default() };
        let cut_off = RaftState { is_cut_off: true, ..led };
        for (state, expected) in [
            (led, Service::Serving),
            (RaftState::default(), Service::Electing { others_may_serve: true }),
            (cut_off, Service::CutOff { others_may_serve: true }),
            (
                RaftState { knows_no_majority: true, ..cut_off },
                Service::CutOff { others_may_serve: false },
            ),
            (RaftState { is_behind: true, ..cut_off }, Service::Behind),
            (led, Service::Serving),
        ] {
            service.update(state);
            assert_eq!(service.get(), expected);
        }
        service.set(Service::LAST_COPY);
        service.update(led);
        assert_eq!(service.get(), Service::LAST_COPY);
    }
}
