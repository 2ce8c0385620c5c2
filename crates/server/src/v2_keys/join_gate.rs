//! [`JoinGate`]: stops a joining learner if the v2 keys of its cluster are in use.
//!
//! A leader promotes a learner that has acknowledged nine tenths of the log, even if it has exited since, and that can
//! cost the quorum. So the gate reads the leader's messages before raft does, and refuses only before that point.

use super::{V2Keys, check_unused};
use crate::config::MigrationConfig;
use crate::error::Fatal;
use member::V2Store;
use parking_lot::Mutex;
use raftpb::{Entry, Message, MessageType};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::Notify;

/// The longest wait for the end of the log. A leader may not send it without an acknowledgement. The member then joins,
/// and saves the keys.
const HOLD_TIME_MAX: Duration = Duration::from_secs(10);

/// The default is open.
#[derive(Default)]
pub(crate) struct JoinGate {
    is_closed: AtomicBool,
    state: Mutex<State>,
    refused: Notify,
}

#[derive(Default)]
struct State {
    id: u64,
    migration: MigrationConfig,
    store: V2Store,
    holds_since: Option<Duration>,
    has_refused: bool,
}

impl JoinGate {
    /// Closes the gate of the member `id`. An earlier start may have received `keys` and `entries`.
    pub(crate) fn close(
        &self,
        id: u64,
        migration: MigrationConfig,
        keys: &V2Keys,
        entries: &[Entry],
    ) {
        let mut store = keys.store.lock().clone();
        for entry in entries {
            store.apply(entry);
        }
        *self.state.lock() = State { id, migration, store, ..State::default() };
        self.is_closed.store(true, Ordering::Release);
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Acquire)
    }

    /// Returns false if raft must not receive the message.
    pub(crate) fn admits(&self, message: &Message, now: impl FnOnce() -> Duration) -> bool {
        if !self.is_closed() {
            return true;
        }
        let state = &mut *self.state.lock();
        let store = &mut state.store;
        if state.has_refused {
            return false;
        } else if let Some(snapshot) = message.snapshot.as_ref().filter(|sent| sent.index() > 0) {
            // The import of the snapshot's members reports invalid data.
            let _ = store.merge(snapshot);
        } else if message.r#type() == MessageType::MsgApp && message.index() <= store.applied {
            for entry in &message.entries {
                store.apply(entry);
            }
        } else {
            return true;
        }
        if store.applied < message.commit() / 10 * 9 {
            return true;
        }
        if check_unused(store, &state.migration).is_err() {
            let now = now();
            let is_complete = store.applied >= message.commit();
            if is_complete && store.is_learner(state.id) {
                state.has_refused = true;
                self.refused.notify_one();
                return false;
            }
            if !is_complete && now < *state.holds_since.get_or_insert(now) + HOLD_TIME_MAX {
                return false;
            }
        }
        *state = State::default();
        self.is_closed.store(false, Ordering::Release);
        true
    }

    /// Returns only if the member refuses to join.
    pub(crate) async fn refusal(&self) -> Result<(), Fatal> {
        self.refused.notified().await;
        let state = self.state.lock();
        check_unused(&state.store, &state.migration)
    }
}
