//! The memory for the response of a call that the proxy executes itself (`keys.rs`).
//!
//! The size of a response is known only when it starts to arrive. If it does not fit then, it is discarded, because it
//! would block the member's connection for all clients. A read waits for the memory, and is repeated. A write cannot be
//! repeated, so its response may also use the memory for requests.

use super::budget::{Account, SMALL_MESSAGE_BYTES};
use super::memory::{MESSAGE_OVERHEAD_BYTES, Share};
use bytes::Bytes;
use client::internal::admit_responses;
use grpc::{Code, Status};
use net::Boxed;
use parking_lot::Mutex;
use std::sync::Arc;

/// The size up to which the response of a read also uses the memory for requests, instead of waiting for larger ones.
const UNDELAYED_BYTES_MAX: usize = 64 << 10;

/// The memory for the response of one call.
#[derive(Debug)]
pub(super) struct Reservation {
    account: Arc<Account>,
    is_read: bool,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    share: Share,
    /// The size of the response that was discarded in this attempt, or 0.
    discarded_bytes: usize,
}

impl Reservation {
    pub(super) fn new(account: &Arc<Account>, is_read: bool) -> Arc<Reservation> {
        Arc::new(Reservation { account: Arc::clone(account), is_read, state: Mutex::default() })
    }

    /// Runs a call that returns its encoded response. Returns `None` if the caller must repeat it; the memory for the
    /// response is reserved by then.
    pub(super) async fn attempt(
        self: &Arc<Self>,
        call: Boxed<'_, Result<Bytes, Status>>,
    ) -> Result<Option<Bytes>, Status> {
        let reservation = Arc::clone(self);
        let admit = move |bytes: usize| reservation.admit(bytes + MESSAGE_OVERHEAD_BYTES);
        let result = admit_responses(admit, call).await;

        let is_admitted = result.as_ref().is_ok_and(|response| self.admit(response.len()));
        let State { share, discarded_bytes } = std::mem::take(&mut *self.state.lock());
        if is_admitted || discarded_bytes == 0 {
            return result.map(|response| Some(share.attach(response)));
        }
        drop((result, share));

        if !self.is_read {
            let text = "the request may have been applied, but the proxy has no memory for its response: read the \
                        earlier responses first, or raise the proxy's --memory-budget";
            return Err(Status::new(Code::ResourceExhausted, text));
        }

        // The keys may grow until the next attempt.
        let share = self.account.responses.take(discarded_bytes + discarded_bytes / 8).await;
        self.state.lock().share = share;
        Ok(None)
    }

    /// Returns true if there is memory for a response of this size.
    fn admit(&self, bytes: usize) -> bool {
        let mut state = self.state.lock();
        if bytes <= state.share.bytes().max(SMALL_MESSAGE_BYTES) {
            return true;
        }

        state.share = Share::default();
        let mut share = self.account.responses.try_take(bytes);
        if share.is_none() && (!self.is_read || bytes <= UNDELAYED_BYTES_MAX) {
            share = self.account.requests.try_take(bytes);
        }

        let Some(share) = share else {
            state.discarded_bytes = bytes;
            return false;
        };
        state.share = share;
        true
    }
}
