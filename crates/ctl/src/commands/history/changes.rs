//! Reads the changes of a key from a watch, and proves that they are complete.
//!
//! A watch does not mark the end of the past, and not every server's progress response is reliable. The proof depends on
//! the key and on the member that serves the watch:
//!
//! | key | member | the history is complete after |
//! |---|---|---|
//! | exists | any | the event with the key's `mod_revision` |
//! | is missing | etcd before 3.4.31 or 3.5.13 | a batch of events that is not full |
//! | is missing | any other | a progress response |
//!
//! Without a proof, the read fails at its timeout. For example, etcd's gRPC proxy drops progress requests.

use crate::commands::pages::PAGE_BYTES;
use crate::exit::Exit;
use api::etcdserverpb::{RangeResponse, WatchResponse};
use api::mvccpb::Event;
use api::mvccpb::event::EventType;
use api::quoratepb::{HistoryRequest, HistoryResponse};
use api::version::has_early_progress;
use client::{Client, Code, Error, EtcdError};
use std::time::Duration;
use tokio::time::{Instant, interval, sleep, timeout};

/// Time between two progress requests. A server ignores them until it has sent all events.
pub(super) const PROGRESS_INTERVAL: Duration = Duration::from_millis(50);

/// The number of past revisions after which etcd ends a response. A shorter one has all events up to its header's revision.
const ETCD_BATCH_REVISIONS: usize = 1000;

const UNCONFIRMED: &str = "the server has not confirmed in time that the history of the key is complete: connect to a \
    current member instead of an old etcd or its gRPC proxy, or raise --command-timeout. `revert <key> <revision>` needs no history";

pub(super) struct Changes<'a> {
    pub client: &'a Client,
    pub key: &'a [u8],
    /// The response to a read of the key. The history ends at its revision.
    pub present: &'a RangeResponse,
    /// The longest time without an event.
    pub time_limit: Duration,
}

impl Changes<'_> {
    /// Returns the revision of the change that is the `count`th last up to revision `last`, so that a read of the latest
    /// changes can start there. Returns 1 if there are no earlier ones, or if the server cannot tell, as etcd.
    pub(super) async fn start_of_last(&self, count: usize, last: i64) -> i64 {
        let before = last.min(self.present.header.unwrap_or_default().revision) + 1;
        let (key, limit) = (self.key.to_vec().into(), i64::try_from(count).unwrap_or(i64::MAX));
        let mut request =
            HistoryRequest { key, before, limit, keys_only: true, serializable: false };
        while let Ok(HistoryResponse { revisions, more: true, .. }) =
            self.client.history(&request).await
            && let Some(oldest) = revisions.last().and_then(|oldest| oldest.kv.as_ref())
        {
            request.before = oldest.mod_revision;
            request.limit -= i64::try_from(revisions.len()).unwrap_or(i64::MAX);
            if request.limit <= 0 {
                return request.before;
            }
        }
        1
    }

    /// Appends the changes from revision `start` on that are not compacted to `events`, oldest first. If the key existed at the last compaction,
    /// the list starts with its value at that time. After an error, the latest changes can be missing.
    /// Returns the first revision that it has read, which is `start` without a compaction.
    ///
    /// Whenever the list has grown by a page, `shorten` can take events from it.
    pub(super) async fn read(
        &self,
        start: i64,
        events: &mut Vec<Event>,
        mut shorten: impl AsyncFnMut(&mut Vec<Event>),
    ) -> Result<i64, Exit> {
        let (mut first, mut can_restart) = (start, true);
        loop {
            let shorten = async |events: &mut Vec<Event>| {
                shorten(events).await;
                can_restart &= !events.is_empty();
            };
            match self.read_from(first, events, shorten).await {
                // The watch started before the compacted revision. Start again at that revision, which is the oldest
                // one that can still be read.
                Err(Error::Compacted(revision)) if revision > first && can_restart => {
                    first = revision
                }
                // The next watch reports the revision of this new compaction.
                Err(Error::Refused(EtcdError::Compacted)) if first > 1 && can_restart => first = 1,
                is_complete => {
                    return is_complete?.then_some(first).ok_or_else(|| Exit::error(UNCONFIRMED));
                }
            }
            events.clear();
        }
    }

    /// Appends the value from before revision `first`, if the key still had it then, and the later changes. Returns false
    /// at the timeout.
    async fn read_from(
        &self,
        first: i64,
        events: &mut Vec<Event>,
        mut shorten: impl AsyncFnMut(&mut Vec<Event>),
    ) -> client::Result<bool> {
        let Self { client, key, present, time_limit } = *self;
        let last = present.header.unwrap_or_default().revision;
        let last_put = present.kvs.first().map(|kv| kv.mod_revision);
        // A useless progress response is also harmful: a proxy can conclude from it that it may skip events.
        let needs_progress =
            last_put.is_none() && timeout(time_limit, is_old_etcd(client, 0)).await != Ok(true);
        if first > 1 {
            let before = client.get(key).revision(first).await?.kvs.into_iter();
            let before = before.filter(|kv| kv.mod_revision < first.min(last + 1));
            events.extend(before.map(|kv| Event { kv: Some(kv), ..Event::default() }));
        }
        let Ok(watcher) = timeout(time_limit, client.watch(key).revision(first)).await else {
            return Ok(false);
        };
        let (mut watcher, mut new_bytes, mut known_as_old) = (watcher?, 0, None);
        let (mut progress, mut last_event_time) = (interval(PROGRESS_INTERVAL), Instant::now());
        // The revision of the latest event so far, if that is a put.
        let mut received_put = events.last().map(revision);
        while last_put.is_none() || received_put != last_put {
            let remaining = time_limit.saturating_sub(last_event_time.elapsed());
            let response = tokio::select! {
                biased;
                response = watcher.next() => response?,
                () = sleep(remaining) => return Ok(false),
                _ = progress.tick(), if needs_progress => {
                    watcher.request_progress();
                    continue;
                }
            };
            new_bytes += prost::Message::encoded_len(&response);
            let WatchResponse { header, events: mut batch, .. } = response;
            let (header, batch_len) = (header.unwrap_or_default(), batch.len());
            batch.retain(|event| revision(event) <= last);
            if let Some(event) = batch.last() {
                received_put = (event.r#type() == EventType::Put).then(|| revision(event));
                events.append(&mut batch);
                if new_bytes >= PAGE_BYTES.get() {
                    new_bytes = 0;
                    shorten(events).await;
                }
                last_event_time = Instant::now();
            }
            if last_put.is_none() && received_put.is_none() && header.revision >= last {
                if known_as_old.is_none() {
                    known_as_old =
                        timeout(time_limit, is_old_etcd(client, header.member_id)).await.ok();
                }
                match (known_as_old, batch_len) {
                    (Some(false), 0) | (Some(true), 1..ETCD_BATCH_REVISIONS) => break,
                    (None, _) => return Ok(false),
                    _ => {}
                }
            }
        }
        Ok(true)
    }
}

pub(super) fn revision(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}

/// Returns true if a member can send a progress response before earlier events. Retries until this member responds. The
/// id 0, which a proxy also reports, accepts any member.
async fn is_old_etcd(client: &Client, member_id: u64) -> bool {
    loop {
        match client.status().await {
            Ok(status) if [0, status.header.unwrap_or_default().member_id].contains(&member_id) => {
                return has_early_progress(&status.version);
            }
            // The old releases report their status to every user.
            Err(
                Error::Refused(EtcdError::PermissionDenied)
                | Error::Other { code: Code::Unimplemented, .. },
            ) => return false,
            _ => sleep(PROGRESS_INTERVAL).await,
        }
    }
}
