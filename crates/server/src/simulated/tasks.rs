//! Work that only some simulations start. Its tasks run in [`super::Stage::Renewals`].

use super::Member;
use crate::requests::catch_up::catch_up;
use crate::requests::no_space::is_active;
use crate::requests::propose::{result_of, waiter};
use crate::tasks::raise;
use api::etcdserverpb::alarm_request::AlarmAction;
use api::etcdserverpb::{AlarmRequest, AlarmType, InternalRaftRequest};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, sync_channel};

impl Member {
    /// Runs one repetition of progress notifications, as the timer of the watch thread does.
    pub fn repeat_progress(&mut self) {
        self.parts.hub.repeat_progress();
    }

    /// Starts the wait of a restarted member. The result is the applied index with which it begins to serve clients.
    pub fn catch_up(&mut self) -> Receiver<u64> {
        let (shared, (sender, result)) = (Arc::clone(self.shared()), sync_channel(1));
        self.renewals.spawn(async move {
            catch_up(&shared).await;
            // The run may be over.
            let _ = sender.send(shared.applied_index());
        });
        result
    }

    /// Returns true if the member was restored, and has applied neither a raise nor a write since.
    #[must_use]
    pub fn is_raise_due(&self) -> bool {
        raise::is_due(self.shared())
    }

    /// Proposes the raise after a restore, if this leader must do so now, and returns true if it has. `confirmed` are the
    /// ids of the connected members.
    pub fn propose_due_raise(&self, confirmed: &[u64], unix_millis: i64) -> bool {
        let Some(raise) = raise::due_entry(self.shared(), confirmed, unix_millis) else {
            return false;
        };
        let request = InternalRaftRequest { revision_raise: Some(raise), ..<_>::default() };
        self.submit_as_leader(request, Box::new(drop));
        true
    }

    /// Raises the NOSPACE alarm whenever a write crosses the quota, and then responds to that write. The task of a server
    /// (`tasks/space.rs`) needs a runtime.
    pub fn raise_space_alarms(&mut self) {
        let shared = Arc::clone(self.shared());
        self.renewals.spawn(async move {
            loop {
                shared.rejected_for_space.added().await;
                if !is_active(&shared) {
                    let (action, alarm) = (AlarmAction::Activate.into(), AlarmType::Nospace.into());
                    let alarm = Some(AlarmRequest { action, member_id: shared.id, alarm });
                    let (waiter, result) = waiter();
                    shared.submit(InternalRaftRequest { alarm, ..<_>::default() }, waiter);
                    // After a failure, the next write tries again.
                    let _ = result_of(result).await;
                }
                shared.rejected_for_space.respond_to_all();
            }
        });
    }
}

/// Lowers the limit of a backlog for the members on this thread, so that a simulation needs little data.
#[cfg(debug_assertions)]
#[must_use]
pub fn limit_backlog(bytes: u64) -> limits::LimitGuard {
    crate::stages::driver::backlog::BACKLOG_BYTES_MAX.set(bytes)
}
