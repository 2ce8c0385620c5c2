//! Repeats the writes that have failed only because users or roles have changed.
//!
//! Any such change makes the state machine reject the entries in progress, of all users. A rejected entry has no effect.
//! So the member repeats its request as a new one, unless the client needs a new token for that.

use crate::call::caller::Caller;
use crate::call::gate::Call;
use crate::call::resources::Resources;
use crate::call::write_record::Write;
use crate::grpc::large_message::Delivered;
use api::etcdserverpb::InternalRaftRequest;
use bytes::Bytes;
use grpc::Status;
use net::boxed;
use prost::Message as _;
use server::{Cancellation, Error, Identity, Outcome};
use std::sync::atomic::Ordering;
use tokio::time::Instant;

/// A write with its function in `kv.rs`.
pub(super) trait Repeatable: Write {
    fn execute(
        self,
        call: Call<'_>,
        cancellation: Option<Cancellation>,
        done: impl FnOnce(Result<Delivered<Self::Response>, Status>) + Send + 'static,
    );
}

/// The context that the member needs to repeat a write.
pub(super) struct Repetition {
    resources: Resources,
    caller: Caller,
    cancellation: Option<Cancellation>,
}

impl Repetition {
    /// Returns `None` if another attempt would have the same auth revision.
    #[inline]
    pub(super) fn prepare(
        resources: &Resources,
        caller: &Caller,
        identity: &Identity,
        cancellation: Option<&Cancellation>,
    ) -> Option<Self> {
        identity.follows_auth_revision().then(|| Self {
            resources: resources.clone(),
            caller: caller.clone(),
            cancellation: cancellation.cloned(),
        })
    }

    /// Returns true if the write has failed because of its auth revision, and its client still waits.
    #[inline]
    pub(super) fn is_due(&mut self, outcome: &Outcome) -> bool {
        if !matches!(outcome.answer, Err(Error::Api(api::Error::AuthOldRevision))) {
            return false;
        }

        let now = Instant::now();
        let remaining =
            self.resources.server.config().request_timeout().saturating_sub(outcome.took);
        let deadline = *self.caller.repeat_until.get_or_insert(now + remaining);
        let is_set = |flag: &Cancellation| (**flag).as_ref().load(Ordering::Relaxed);
        now < deadline && !self.cancellation.as_ref().is_some_and(is_set)
    }

    /// Passes the request in `entry` through the gate again.
    #[cold]
    pub(super) fn start<W: Repeatable>(
        self,
        entry: Bytes,
        done: impl FnOnce(Result<Delivered<W::Response>, Status>) + Send + 'static,
    ) {
        let Self { resources, caller, cancellation } = self;
        resources.runtime.clone().spawn(boxed(async move {
            let request = InternalRaftRequest::decode(entry).ok().and_then(W::from_raft_request);
            let Some(request) = request else {
                return done(Err(api::Error::AuthOldRevision.into()));
            };
            match Call::repeat(&resources, &caller, W::METHOD, request.as_request()).await {
                Ok(call) => request.execute(call, cancellation, done),
                Err(error) => done(Err(error)),
            }
        }));
    }
}
