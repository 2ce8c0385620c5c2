//! Logs the requests that a member refuses, for all methods and protocols, and delays the responses to a client that
//! repeats them in a loop. [`Cause`] decides which errors count, and `overload/refusal_counts.rs` which ones are repetitions.
//!
//! Invariants:
//! - Only the member that receives a request logs it.
//! - A line has no value, password or token.
//! - Only the error of a refused call is delayed. So a permitted call never waits, and costs nothing here.

mod failure;

pub(crate) use failure::Failure;

use crate::audit;
use crate::call::connection::Origin;
use crate::call::watched_ranges::WatchedRange;
use crate::methods::Method;
use crate::overload::footprint::{Footprint, Touch};
use crate::overload::refusal_counts::{
    CHECK_PERIOD, CommonPrefix, Counted, Refusal, RefusalCounts, Summary,
};
use crate::overload::rule_error;
use crate::status::Cause;
use api::etcdserverpb::RangeRequest;
use bytes::Bytes;
use grpc::Status;
use net::boxed;
use parking_lot::Mutex;
use server::describe;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep};

/// The length at which the description of a request is cut. A key can be as large as a request.
const DESCRIPTION_BYTES_MAX: usize = 2048;

/// The calls that are delayed in one [`CHECK_PERIOD`]. It limits their memory: further ones fail at once.
const DELAYED_CALLS_MAX: u32 = 20_000;

/// The recent refusals of a member.
pub(crate) struct Refusals {
    runtime: Handle,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    counts: RefusalCounts,
    /// Whether [`Refusals::report`] runs. An idle member needs no timer.
    is_reporting: bool,
    /// The delayed calls in the current [`CHECK_PERIOD`].
    delayed_calls: u32,
}

impl Refusals {
    pub(crate) fn new(runtime: Handle) -> Self {
        Self { runtime, state: Mutex::default() }
    }

    /// Logs the failure of a proposed write, if it is a refusal. `entry` is its encoded `InternalRaftRequest`.
    #[cold]
    pub(super) fn log_entry(
        self: &Arc<Self>,
        origin: Origin,
        method: Method,
        entry: &Bytes,
        error: &Status,
    ) -> Delay {
        if Cause::of(error).is_none() {
            return Delay::default();
        }
        let (user, prefix) = audit::user_and_prefix_of_entry(entry);
        self.add(origin, &user, method, &prefix, error, || describe::entry(entry))
    }

    /// Logs a watch that ends because its user has lost the permission. The user's token may no longer be valid.
    #[cold]
    pub(crate) fn log_ended_watch(self: &Arc<Self>, origin: Origin, watched: &WatchedRange) {
        let WatchedRange { identity, key, range_end } = watched.clone();
        let range = RangeRequest { key, range_end, ..RangeRequest::default() };
        let user = identity.info().username;
        let error = Status::from(api::Error::PermissionDenied);
        let description = || format!("range:<{}>", describe::range(&range));
        self.add(origin, user, Method::Watch, &prefix_of(&range), &error, description);
    }

    /// Logs the remaining counts, when the member stops.
    pub(crate) fn flush(&self) {
        let summaries = self.state.lock().counts.take_all();
        summaries.iter().for_each(write_summary);
    }

    /// Logs or counts a refusal.
    fn add(
        self: &Arc<Self>,
        origin: Origin,
        user: &str,
        method: Method,
        prefix: &CommonPrefix,
        error: &Status,
        description: impl FnOnce() -> String,
    ) -> Delay {
        let address = match origin {
            Origin::Address(address) => Some(address.ip()),
            Origin::Unknown | Origin::Local => None,
        };
        let refusal = Refusal { user, address, method, prefix: prefix.as_bytes(), error };

        let mut state = self.state.lock();
        if let Counted::Repeated { delay } = state.counts.add(refusal, Instant::now().into_std()) {
            if delay.is_zero() || !is_lasting(error) || state.delayed_calls >= DELAYED_CALLS_MAX {
                return Delay::default();
            }
            state.delayed_calls += 1;
            return Delay(Some(Box::new((delay, self.runtime.clone()))));
        }
        let was_reporting = std::mem::replace(&mut state.is_reporting, true);
        drop(state);

        if !was_reporting {
            self.runtime.spawn(boxed(Arc::clone(self).report()));
        }
        write_line(origin, refusal, description());
        Delay::default()
    }

    /// Logs the summaries until the table is empty.
    async fn report(self: Arc<Self>) {
        loop {
            sleep(CHECK_PERIOD).await;
            let (summaries, continues) = {
                let mut state = self.state.lock();
                let summaries = state.counts.take_due(Instant::now().into_std());
                state.delayed_calls = 0;
                state.is_reporting = !state.counts.is_empty();
                (summaries, state.is_reporting)
            };

            summaries.iter().for_each(write_summary);
            if !continues {
                return;
            }
        }
    }
}

/// The time for which the error of a refused call must wait. The default is none.
#[derive(Default)]
pub(crate) struct Delay(Option<Box<(Duration, Handle)>>);

impl Delay {
    pub(crate) fn duration(&self) -> Option<Duration> {
        self.0.as_ref().map(|delay| delay.0)
    }

    pub(crate) async fn wait(self) {
        if let Some(duration) = self.duration() {
            // Boxed, so that the futures of all calls need no memory for the timer.
            boxed(sleep(duration)).await;
        }
    }

    /// Calls `respond` after the delay. Works on any thread, and never blocks.
    pub(crate) fn then(self, respond: impl FnOnce() + Send + 'static) {
        let Some(delay) = self.0 else { return respond() };
        let (duration, runtime) = *delay;
        runtime.spawn(boxed(async move {
            sleep(duration).await;
            respond();
        }));
    }
}

/// Returns true for the read of `etcdctl endpoint health`.
pub(super) fn is_health_check(range: &RangeRequest) -> bool {
    range.key == "health" && range.range_end.is_empty()
}

/// Returns true if the next attempt will probably fail too. An overloaded member needs the memory of its refused calls
/// back at once, and a request that is too large may not have been read completely.
fn is_lasting(error: &Status) -> bool {
    match Cause::of(error) {
        Some(Cause::Permission) => error.message != api::Error::AuthOldRevision.text(),
        Some(Cause::Limit) => {
            rule_error::limit_of(error).is_some() || error.message == api::Error::NoSpace.text()
        }
        Some(Cause::Lease) => true,
        Some(Cause::Size) | None => false,
    }
}

fn prefix_of(request: &impl Footprint) -> CommonPrefix {
    let mut prefix = CommonPrefix::default();
    request.visit(&mut |touch| {
        if !matches!(touch, Touch::Leases | Touch::Lease(..)) {
            let (key, range_end) = touch.range();
            prefix.add(key, range_end);
        }
    });
    prefix
}

fn write_line(origin: Origin, refusal: Refusal<'_>, description: String) {
    let Refusal { user, method, error, .. } = refusal;
    // Compat: the message, `request` and `error` are etcd's, which logs this line only for entries of the raft log.
    // Manual (clients): The member has refused a request of the client `remote`.
    // Remedy: See [Find out why a request was refused](troubleshooting.md#find-out-why-a-request-was-refused).
    tracing::warn!(
        remote = origin.text(),
        user = shortened(user.to_owned()),
        method = method.short_name(),
        request = shortened(description),
        cause = Cause::of(error).map(Cause::name),
        limit = rule_error::limit_of(error),
        error = &*error.message,
        "failed to apply request"
    );
}

fn write_summary(summary: &Summary) {
    let prefix = summary.prefix.as_deref().map(String::from_utf8_lossy);
    // Manual (clients): The member has refused `count` further requests like one that it has logged.
    // Remedy: See [Find out why a request was refused](troubleshooting.md#find-out-why-a-request-was-refused).
    tracing::warn!(
        remote = summary.address.map(|address| address.to_string()),
        user = summary.user.as_deref(),
        method = summary.method,
        prefix = prefix.as_deref(),
        error = summary.error.as_deref(),
        count = summary.count,
        "refused further requests"
    );
}

fn shortened(mut text: String) -> String {
    if text.len() > DESCRIPTION_BYTES_MAX {
        text.truncate(text.floor_char_boundary(DESCRIPTION_BYTES_MAX));
        text.push_str("...");
    }
    text
}

#[cfg(test)]
mod tests;
