//! The service Usage: which clients, prefixes and users cause the load of this member, and which keys need the space in
//! its store. With authentication, only root may call it. Other users may only measure the keys that they can read.

mod leases;

pub(crate) use leases::leases;

use crate::blocking::block_in_place;
use crate::call::gate::Call;
use crate::call::resources::Resources;
use api::quoratepb::activity_request::Group;
use api::quoratepb::{
    ActivityRequest, ActivityResponse, EffectsRequest, EffectsResponse, LeaseClientsRequest,
    LeaseClientsResponse, Storage, StorageRequest, StorageResponse,
};
use grpc::{Code, Status};
use mvcc::{KeySizes, Read as _, SizeQuery};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The longest measurement period that a client may request. Concurrent requests share a period, so a client
/// that requests a short period can receive the statistics of another client's long one.
const ACTIVITY_PERIOD_MAX: Duration = Duration::from_secs(600);

limits::limit! {

    /// Maximum number of rows in a response. More would need too much memory.
    const USAGE_ROWS_MAX: usize = 10_000, random_min 1;
}

/// The maximum number of rows in a response if the `limit` of the request is 0.
const DEFAULT_ROWS: usize = 100;

/// Returns the clients, prefixes or users with the highest load, one in each row. If the request has a `period`, waits
/// until the load has been measured for at least that long.
pub(crate) async fn activity(
    call: Call<'_>,
    request: ActivityRequest,
) -> Result<ActivityResponse, Status> {
    let Ok(group) = Group::try_from(request.group) else {
        return Err(invalid("group: choose CLIENT, PREFIX or USER"));
    };
    let (limit, duration) = (rows_max(request.limit)?, period_duration(request.period)?);
    Ok(measure_activity(call.resources(), group, duration, limit).await)
}

pub(super) async fn measure_activity(
    resources: &Resources,
    group: Group,
    duration: Duration,
    limit: usize,
) -> ActivityResponse {
    let (usage, service_state) = (&resources.usage, &resources.usage_requests);
    // Without a period, the response has the statistics since the start of the member (`only_recent` is false).
    let (response, period) = if duration.is_zero() {
        (block_in_place(|| usage.activity(group, false, limit)), service_state.start.elapsed())
    } else {
        let read = |period| (usage.activity(group, true, limit), period);
        service_state.periods.wait(usage, duration, read).await
    };
    let header = Some(resources.headers.at(resources.server().revision()));
    let period = i64::try_from(period.as_millis()).unwrap_or(i64::MAX);
    ActivityResponse { header, period, ..response }
}

/// Returns the connections that have granted or renewed the requested leases.
pub(crate) async fn lease_clients(
    call: Call<'_>,
    request: LeaseClientsRequest,
) -> Result<LeaseClientsResponse, Status> {
    let (usage, auth) = (&call.resources().usage, call.server().auth());
    let rows =
        block_in_place(|| usage.lease_clients(&request.leases, auth.users(), USAGE_ROWS_MAX.get()));
    let header = Some(call.server().headers().at(call.server().revision()));
    Ok(LeaseClientsResponse { header, rows })
}

/// Returns the clients that were recently delayed or rejected.
pub(crate) async fn effects(call: Call<'_>, _: EffectsRequest) -> Result<EffectsResponse, Status> {
    let header = Some(call.server().headers().at(call.server().revision()));
    Ok(EffectsResponse { header, rows: call.resources().effects.recent() })
}

/// Returns the prefixes that need the most space in the store.
pub(crate) async fn storage(
    call: Call<'_>,
    request: StorageRequest,
) -> Result<StorageResponse, Status> {
    let depth = usize::try_from(request.depth).map_err(|_| invalid("depth: choose at least 1"))?;
    let identity = call.caller().authenticated_user(call.server()).await?;
    let keys = client::Get::new(request.prefix.clone()).prefix().into_request();
    call.server().auth().check_read(identity.info(), &keys.key, &keys.range_end)?;
    let query =
        SizeQuery { prefix: request.prefix, depth: depth.max(1), rows: rows_max(request.limit)? };
    let resources = call.resources();
    // The mutex `visit` allows only one scan of the keys at a time, because several would slow down the member.
    let scan_guard = Arc::clone(&resources.usage_requests.visit).lock_owned().await;
    let view = resources.server().view();
    let header = Some(resources.server().headers().at(view.revision()));
    // If the client disconnects, this future is dropped, which cancels the scan.
    let cancel_on_drop = CancelOnDrop::default();
    let is_cancelled = Arc::clone(&cancel_on_drop.0);
    let scan = resources.runtime.spawn_blocking(move || {
        let sizes = view.key_sizes(&query, || is_cancelled.load(Ordering::Relaxed));
        drop(scan_guard);
        sizes
    });
    let sizes = scan.await.ok().flatten();
    let (rows, total) = sizes.ok_or(api::Error::Stopped)?;
    let rows = rows.into_iter().map(storage_message).collect();
    Ok(StorageResponse { header, rows, total: Some(storage_message(total)) })
}

/// Cancels the work on another thread when this is dropped.
#[derive(Default)]
struct CancelOnDrop(Arc<AtomicBool>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn storage_message(sizes: KeySizes) -> Storage {
    let signed = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
    Storage {
        prefix: sizes.name.into(),
        keys: signed(sizes.keys),
        bytes: signed(sizes.bytes),
        old_revisions: signed(sizes.old_revisions),
        old_bytes: signed(sizes.old_bytes),
    }
}

/// Returns the maximum number of rows for the `limit` of a request.
fn rows_max(limit: i64) -> Result<usize, Status> {
    match usize::try_from(limit) {
        Ok(0) => Ok(DEFAULT_ROWS),
        Ok(limit) => Ok(limit.min(USAGE_ROWS_MAX.get())),
        Err(_) => Err(invalid("limit: choose at least 1, or 0 for 100 rows")),
    }
}

/// Converts the `period` of a request to a duration. Rejects a negative one, and one above `ACTIVITY_PERIOD_MAX`.
fn period_duration(milliseconds: i64) -> Result<Duration, Status> {
    let time = u64::try_from(milliseconds).ok().map(Duration::from_millis);
    let max = ACTIVITY_PERIOD_MAX;
    time.filter(|time| *time <= max)
        .ok_or_else(|| invalid(format!("period: choose 0 to {} milliseconds", max.as_millis())))
}

fn invalid(text: impl Into<std::borrow::Cow<'static, str>>) -> Status {
    Status::new(Code::InvalidArgument, text)
}

#[cfg(test)]
mod tests;
