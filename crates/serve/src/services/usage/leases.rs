//! Lists leases with their keys, and the queues of locks. A client would need a request for each lease.

use super::rows_max;
use crate::blocking::block_in_place;
use crate::call::gate::Call;
use crate::services::lease::CHECKED_LEASES_MAX;
use crate::status::status;
use api::mvccpb::KeyValue;
use api::quoratepb::{LeaseRow, LeasedKey, LeasesRequest, LeasesResponse};
use bytes::Bytes;
use client::internal::steps::entry_key;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use grpc::Status;
use mvcc::{Read as _, View};
use prost::Message as _;
use std::collections::HashMap;

/// The number of rows in a response. A follower asks the leader for the time of each.
const ROWS_MAX: usize = 1000;
/// The number of these questions at the same time.
const CONCURRENT_READS: usize = 8;
/// The number of keys in a row.
const KEYS_MAX: usize = 5;
/// The size of the longest value of a lock that is sent, and of the longest record that is read for it.
const VALUE_BYTES_MAX: usize = 100;
const RECORD_BYTES_MAX: usize = 4 << 10;

pub(crate) async fn leases(
    call: Call<'_>,
    request: LeasesRequest,
) -> Result<LeasesResponse, Status> {
    let (server, limit) = (call.server(), rows_max(request.limit)?.min(ROWS_MAX));
    server.linearizable().await.map_err(status)?;
    let identity = call.caller().authenticated_user(server).await?;
    let mut ids = server.leases().await.map_err(status)?;
    call.resources().border(&identity)?.keep_visible_leases(&mut ids);
    ids.sort_unstable();
    let mut keys = Vec::new();
    for ids in ids.chunks(CHECKED_LEASES_MAX.get()) {
        keys.extend(server.keys_of_leases(ids).await.map_err(status)?);
    }
    let view = server.view();
    let (found, rows) = block_in_place(|| {
        let auth = server.auth();
        keys.iter()
            .try_for_each(|(_, key)| auth.check_read(identity.info(), key, &Bytes::new()))?;
        Ok::<_, Status>(select(&view, &ids, &keys, &request.text.to_ascii_lowercase(), limit))
    })?;
    let with_times = |row: LeaseRow| async move {
        let times = server.lease_times(row.id, false).await.map_err(status)?;
        // The lease may have ended since it was listed.
        Ok::<_, Status>(times.map(|times| LeaseRow {
            ttl: times.ttl,
            granted_ttl: times.granted_ttl,
            ..row
        }))
    };
    let rows: Vec<_> =
        stream::iter(rows).map(with_times).buffered(CONCURRENT_READS).try_collect().await?;
    server.check_auth_unchanged(&identity)?;
    Ok(LeasesResponse {
        header: Some(server.headers().at(view.revision())),
        rows: rows.into_iter().flatten().collect(),
        total: signed(ids.len()),
        found: signed(found),
    })
}

/// Returns the number of leases with `text`, and the first `limit` of them without their times. `ids` and `keys` are
/// sorted by lease.
fn select(
    view: &View,
    ids: &[i64],
    keys: &[(i64, Bytes)],
    text: &str,
    limit: usize,
) -> (usize, Vec<LeaseRow>) {
    let places = places(view, keys);
    let has_text = |key: &[u8]| String::from_utf8_lossy(key).to_ascii_lowercase().contains(text);
    let keys_of = |id: i64| {
        let start = keys.partition_point(|(lease, _)| *lease < id);
        keys[start..].iter().take_while(move |(lease, _)| *lease == id).map(|(_, key)| &key[..])
    };
    let is_found = |id: &i64| format!("{id:x}").contains(text) || keys_of(*id).any(has_text);
    let mut found = Vec::from_iter(ids.iter().copied().filter(is_found));
    found.sort_by_cached_key(|id| {
        let first_lock = keys_of(*id).filter_map(|key| places.get(key)).min();
        (first_lock.is_none(), first_lock)
    });
    let leased_key = |key: &[u8]| {
        let place = places.get(key).map_or(0, |(_, place)| *place);
        let value = (place > 0).then(|| short_value(view, key)).flatten().unwrap_or_default();
        LeasedKey { key: Bytes::copy_from_slice(key), place, value }
    };
    let row = |id: &i64| {
        let mut keys = Vec::from_iter(keys_of(*id));
        keys.sort_by_cached_key(|key| (!has_text(key), !places.contains_key(key)));
        LeaseRow {
            id: *id,
            key_count: signed(keys.len()),
            keys: keys.into_iter().take(KEYS_MAX).map(leased_key).collect(),
            ..LeaseRow::default()
        }
    };
    (found.len(), found.iter().take(limit).map(row).collect())
}

/// Returns the name of the lock and the place in its queue, for each key that ends with the id of its lease. The oldest
/// key has the place 1.
fn places<'a>(view: &View, keys: &'a [(i64, Bytes)]) -> HashMap<&'a [u8], (&'a [u8], i64)> {
    let mut entries = Vec::from_iter(keys.iter().filter_map(|(lease, key)| {
        let name = key.strip_suffix(&entry_key(b"/", *lease)[..])?;
        Some((name, view.meta(key)?.create_revision, &key[..]))
    }));
    entries.sort_unstable();
    let queues = entries.chunk_by(|one, other| one.0 == other.0);
    let numbered = queues.flat_map(|queue| queue.iter().zip(1..));
    numbered.map(|((name, _, key), place)| (*key, (*name, place))).collect()
}

fn short_value(view: &View, key: &[u8]) -> Option<Bytes> {
    let meta = view.meta(key).filter(|meta| meta.location.value_len() <= RECORD_BYTES_MAX)?;
    let record = view.gather(&[meta.location]).ok()?.pop()?;
    Some(KeyValue::decode(record).ok()?.value).filter(|value| value.len() <= VALUE_BYTES_MAX)
}

fn signed(count: usize) -> i64 {
    i64::try_from(count).unwrap_or(i64::MAX)
}
