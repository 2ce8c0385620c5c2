//! A pool of the states of ended calls. New calls of the same connection reuse them, and so usually need no allocation.
//! "Idle" means unused here; it is not the stream state "idle" of HTTP/2.

use crate::responder::{CallState, Outbox};
use crate::streams::Key;
use std::sync::Arc;

limits::limit! {
    /// Maximum number of states of ended calls that a connection keeps for new calls. Few clients have more than 64
    /// concurrent calls, so a higher limit would mostly keep unused memory.
    pub(super) const IDLE_CALL_STATES_MAX: usize = 64, random_min 1;
}

/// The states of ended calls of a connection.
pub(super) struct IdleStates<M>(pub(super) Vec<Arc<CallState<M>>>);

impl<M> IdleStates<M> {
    /// Returns the state for a new stream. Reuses the state of a closed stream, unless a
    /// `Responder` of that stream still exists.
    pub(super) fn state_for(&mut self, key: Key, outbox: &Arc<Outbox<M>>) -> Arc<CallState<M>> {
        if let Some(mut state) = self.0.pop()
            && let Some(reused) = Arc::get_mut(&mut state)
        {
            reused.reset(key);
            return state;
        }
        Arc::new(CallState::new(Arc::clone(outbox), key))
    }

    /// Stores the state of a closed stream, or drops it if enough states are stored.
    pub(super) fn add(&mut self, state: Arc<CallState<M>>) {
        if self.0.len() < IDLE_CALL_STATES_MAX.get() {
            self.0.push(state);
        }
    }
}
