//! The service Watch. [`RequestHandler`] checks requests and passes them to the member. The member produces *items*
//! ([`WatchItem`]), which [`response`] converts to responses. The fast path for gRPC (`fast_calls/watch.rs`), which
//! needs no task for each call, uses `RequestHandler` and `response` directly. Clients in the same process use
//! `WatchSession`, and all other transports use [`watch`].

use crate::call::caller::Caller;
use crate::call::gate::Call;
use crate::call::resources::Resources;
use crate::call::watch_counter::WatchCounter;
use crate::grpc::OVERHEAD_BYTES;
use crate::grpc::encode::field_len;
use crate::services::watched_ranges::{RecheckedRanges, WatchedRange};
use api::etcdserverpb::watch_create_request::FilterType;
use api::etcdserverpb::watch_request::RequestUnion;
use api::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use api::mvccpb::{Event, event::EventType};
use bytes::Bytes;
use futures_util::future::{self, BoxFuture, FutureExt as _};
use futures_util::stream::{self, BoxStream, StreamExt as _};
use grpc::{Code, Status};
use prost::Message as _;
use server::{
    Error, Headers, Server, WatchCommands, WatchEvent, WatchHandle, WatchItem, WatchOptions,
    WatchStream,
};
use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::{Interval, MissedTickBehavior};

/// The watch id in responses that belong to no watcher.
const NO_WATCHER: i64 = -1;

/// The requests of a client.
pub(crate) type Requests = BoxStream<'static, Result<WatchRequest, Status>>;

/// Opens a watch stream.
pub(crate) fn watch(
    call: Call<'_>,
    requests: Requests,
) -> BoxStream<'static, Result<WatchResponse, Status>> {
    let session = WatchSession::new(call.resources(), call.caller(), requests);
    let responses = stream::unfold(Some(session), |session| async {
        let mut session = session?;
        let response = session.next().await;
        // The stream ends after an error.
        let next = response.is_ok().then_some(session);
        Some((response, next))
    });
    responses.boxed()
}

/// A stream with any number of watchers.
pub(crate) struct WatchSession {
    server: Server,
    handler: RequestHandler,
    /// `None` after the client has closed its side of the stream. Compat: the watch continues.
    requests: Option<Requests>,
    items: WatchStream,
    /// Responses that are sent before the next item is read. One item can become several fragments.
    queued_responses: VecDeque<WatchResponse>,
    /// At each tick, the member sends a progress notification to the idle watchers that have set `progress_notify`.
    progress_ticks: Interval,
    interrupted: BoxFuture<'static, api::Error>,
    /// Completes if a user has lost the permission for a watched range; never completes without `recheck_watches`.
    permission_revoked: BoxFuture<'static, ()>,
}

impl WatchSession {
    pub(crate) fn new(resources: &Resources, caller: &Caller, requests: Requests) -> Self {
        let server = resources.server();
        let items = server.watch_stream();
        let period = progress_period(server, items.handle());
        let mut progress_ticks =
            tokio::time::interval_at(tokio::time::Instant::now() + period, period);
        progress_ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let ranges = RecheckedRanges::new(server);
        let permission_revoked = match ranges.clone() {
            Some(ranges) => ranges.wait_until_revoked(server.clone()).boxed(),
            None => future::pending().boxed(),
        };
        let handler = RequestHandler {
            server: server.clone(),
            caller: caller.clone(),
            commands: items.handle().commands().clone(),
            ranges,
            counter: WatchCounter::new(&resources.usage, caller),
        };
        Self {
            server: server.clone(),
            handler,
            requests: Some(requests),
            items,
            queued_responses: VecDeque::new(),
            progress_ticks,
            interrupted: caller.interrupted(server),
            permission_revoked,
        }
    }

    /// Returns the next response.
    pub(crate) async fn next(&mut self) -> Result<WatchResponse, Status> {
        loop {
            if let Some(response) = self.queued_responses.pop_front() {
                return Ok(response);
            }
            let requests = &mut self.requests;
            let request = async {
                match requests {
                    Some(requests) => requests.next().await,
                    None => future::pending().await,
                }
            };
            tokio::select! {
                request = request => match request {
                    Some(Ok(request)) => self.handler.handle(request).await,
                    Some(Err(error)) => {
                        // Compat: a client that disconnects does not count as a failure to receive.
                        if error.code != Code::Cancelled {
                            self.server.metrics().watches.receive_failures.inc();
                        }
                        return Err(error);
                    }
                    None => self.requests = None,
                },
                item = self.items.next() => match item {
                    Some(item) => self.queue_response(&item),
                    // The items end only when the member stops.
                    None => return Err(api::Error::Stopped.into()),
                },
                _ = self.progress_ticks.tick() => self.items.handle().commands().tick(),
                error = &mut self.interrupted => return Err(error.into()),
                () = &mut self.permission_revoked => return Err(api::Error::PermissionDenied.into()),
            }
        }
    }

    fn queue_response(&mut self, item: &WatchItem) {
        if let Some(ranges) = &self.handler.ranges {
            ranges.record_response(item);
        }
        self.handler.counter.sent(item);
        let response = response(&self.server.headers(), item);
        if matches!(item, WatchItem::Events { fragment: true, .. }) {
            let limit = self.server.config().max_request_bytes + OVERHEAD_BYTES;
            self.queued_responses.extend(fragments(response, limit));
        } else {
            self.queued_responses.push_back(response);
        }
    }
}

/// Returns the interval of progress notifications. Compat: it is up to a tenth longer than
/// configured, so that not all streams are notified at the same time.
pub(crate) fn progress_period(server: &Server, stream: &WatchHandle) -> Duration {
    let period = server.config().watch_progress_interval;
    // The sequence number of the stream selects the jitter: 0 to 99 thousandths of the interval.
    let period = period + period / 1000 * (stream.number() % 100);
    period.max(Duration::from_millis(1))
}

/// Passes the requests of a client to the member, after a permission check.
pub(crate) struct RequestHandler {
    pub server: Server,
    pub caller: Caller,
    pub commands: WatchCommands,
    /// The watched ranges, whose permissions are checked again periodically. `None` unless `recheck_watches` is set.
    pub ranges: Option<RecheckedRanges>,
    /// Counts watchers and events for the usage statistics.
    pub counter: WatchCounter,
}

impl RequestHandler {
    pub(crate) async fn handle(&self, request: WatchRequest) {
        match request.request_union {
            Some(RequestUnion::CreateRequest(create)) => {
                let options = options(create);
                let checked = self.check(&options).await;
                self.caller.audit_watch(&options, checked.as_ref().err());
                if let Ok(Some(range)) = &checked {
                    self.counter.created(range);
                }
                if let Some(ranges) = &self.ranges {
                    // `ranges` matches responses to create requests by their order. So it needs an entry for a rejected
                    // request too, which is `None`.
                    ranges.record_request(checked.as_ref().ok().cloned().flatten());
                }
                match checked {
                    Ok(_) => self.commands.create(options),
                    // The member sends the rejection, so that the responses keep the order of the requests.
                    Err(error) => self.commands.refuse(rejection_reason(&error)),
                }
            }
            Some(RequestUnion::CancelRequest(cancel)) => self.commands.cancel(cancel.watch_id),
            Some(RequestUnion::ProgressRequest(_)) => self.commands.progress(),
            // Compat: unknown requests are ignored.
            None => {}
        }
    }

    /// Checks that the caller may read the watched keys, and returns their range. Returns `None` without a check if the
    /// start revision is negative, because the member then rejects the request.
    async fn check(&self, options: &WatchOptions) -> Result<Option<WatchedRange>, Error> {
        if options.start_revision < 0 {
            // Compat: the error for an invalid revision takes precedence over the error for a missing permission.
            return Ok(None);
        }
        let identity = self.server.identify(&self.caller.credentials).await?;
        // Compat: an empty key means the lowest possible key, `\0`.
        let key =
            if options.key.is_empty() { Bytes::from_static(&[0]) } else { options.key.clone() };
        self.server.auth().check_read(identity.info(), &key, &options.range_end)?;
        Ok(Some(WatchedRange { identity, key, range_end: options.range_end.clone() }))
    }
}

/// Returns the `cancel_reason` for a rejected watcher. Compat: the texts are gRPC statuses as Go formats them. Clients
/// compare the text to decide whether to authenticate again. Errors without their own text here are reported as
/// `PermissionDenied`.
fn rejection_reason(error: &Error) -> &'static str {
    match error {
        Error::Api(api::Error::InvalidAuthToken) => {
            "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token"
        }
        Error::Api(api::Error::AuthOldRevision) => {
            "rpc error: code = InvalidArgument desc = etcdserver: revision of auth store is old"
        }
        Error::Api(api::Error::UserEmpty) => {
            "rpc error: code = InvalidArgument desc = etcdserver: user name is empty"
        }
        _ => "rpc error: code = PermissionDenied desc = etcdserver: permission denied",
    }
}

/// Converts a create request.
fn options(create: WatchCreateRequest) -> WatchOptions {
    let filtered = |filter: FilterType| create.filters.contains(&(filter as i32));
    // The fields of the request are slices of the connection's read buffer of up to 256 KiB. Without a copy, the
    // watcher would keep the whole buffer in memory.
    let copy = |field: &Bytes| Bytes::copy_from_slice(field);
    WatchOptions {
        watch_id: create.watch_id,
        no_put: filtered(FilterType::Noput),
        no_delete: filtered(FilterType::Nodelete),
        key: copy(&create.key),
        range_end: copy(&create.range_end),
        start_revision: create.start_revision,
        prev_kv: create.prev_kv,
        progress_notify: create.progress_notify,
        fragment: create.fragment,
    }
}

/// Converts an item of a watch stream to a response.
pub(crate) fn response(headers: &Headers, item: &WatchItem) -> WatchResponse {
    let header = |revision: i64| Some(headers.at(revision));
    match item {
        WatchItem::Created { watch_id, revision } => WatchResponse {
            header: header(*revision),
            watch_id: *watch_id,
            created: true,
            ..WatchResponse::default()
        },
        WatchItem::Refused { revision, reason } => rejected(headers, *revision, reason),
        WatchItem::Events { watch_id, revision, events, .. } => WatchResponse {
            header: header(*revision),
            watch_id: *watch_id,
            events: events.list().iter().map(event).collect(),
            ..WatchResponse::default()
        },
        WatchItem::Canceled { watch_id, revision, compact_revision } => WatchResponse {
            header: header(*revision),
            watch_id: *watch_id,
            canceled: true,
            compact_revision: *compact_revision,
            ..WatchResponse::default()
        },
        WatchItem::Progress { watch_id, revision } => WatchResponse {
            header: header(*revision),
            watch_id: *watch_id,
            ..WatchResponse::default()
        },
    }
}

/// Returns the response for a watcher that was not created.
fn rejected(headers: &Headers, revision: i64, rejection_reason: &str) -> WatchResponse {
    WatchResponse {
        header: Some(headers.at(revision)),
        watch_id: NO_WATCHER,
        created: true,
        canceled: true,
        cancel_reason: rejection_reason.to_owned(),
        ..WatchResponse::default()
    }
}

fn event(event: &WatchEvent) -> Event {
    let kind = if event.tombstone { EventType::Delete } else { EventType::Put };
    Event {
        r#type: kind as i32,
        kv: Some(apply::decode_record(event.record.clone())),
        prev_kv: event.previous.clone().map(apply::decode_record),
    }
}

/// Splits a response into fragments that are smaller than `limit` bytes (etcd `sendFragments`). An event is never
/// split, so a fragment with only one event can exceed the limit.
pub(crate) fn fragments(mut response: WatchResponse, limit: usize) -> Vec<WatchResponse> {
    if response.encoded_len() < limit || response.events.len() < 2 {
        return vec![response];
    }
    let events = std::mem::take(&mut response.events);
    let empty = WatchResponse { fragment: true, ..response };
    let mut fragments = vec![empty.clone()];
    // `len` is the length of the last fragment. A fragment can have 100,000 events, and computing its length
    // again after each of them would block all watches for minutes.
    let empty_len = empty.encoded_len();
    let mut len = empty_len;
    for event in events {
        let event_len = field_len(event.encoded_len());
        if len > empty_len && len + event_len >= limit {
            fragments.push(empty.clone());
            len = empty_len;
        }
        len += event_len;
        fragments.last_mut().expect("the list starts with a fragment").events.push(event);
    }
    fragments.last_mut().expect("the list starts with a fragment").fragment = false;
    fragments
}

#[cfg(test)]
mod slow_client;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::audit::testing::TestLog;
    use crate::methods::Method;
    use crate::services::kv;
    use crate::testing::Member;
    use api::etcdserverpb::PutRequest;
    use api::mvccpb::KeyValue;
    use server::{Config, WatchEvents};

    #[tokio::test]
    async fn new_watchers_need_a_user_after_authentication_is_enabled() {
        let config = Config { client_cert_auth: true, bcrypt_cost: 4, ..Config::default() };
        let (member, log) = (Member::start_with(config).await, TestLog::open(""));
        let caller = log.caller();
        let (requests, received) = tokio::sync::mpsc::channel(4);
        let received = stream::unfold(received, |mut received| async {
            Some((Ok(received.recv().await?), received))
        });
        let mut session = WatchSession::new(member.resources(), &caller, received.boxed());
        let create = || {
            let create = WatchCreateRequest { key: "a".into(), ..WatchCreateRequest::default() };
            WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
        };
        requests.try_send(create()).expect("the stream is open");
        let created = session.next().await.expect("a response");
        assert!(created.created && !created.canceled, "{created:?}");
        let root = member.enable_auth().await;
        requests.try_send(create()).expect("the stream is open");
        let rejected = session.next().await.expect("a response");
        assert!(rejected.canceled && rejected.watch_id == NO_WATCHER, "{rejected:?}");
        assert!(rejected.cancel_reason.ends_with("user name is empty"), "{rejected:?}");
        // Compat: the first watcher continues.
        let put = PutRequest { key: "a".into(), ..PutRequest::default() };
        let call = member.call(&root, Method::Put).await;
        kv::put_async(call, put).await.expect("root may put");
        let changed = session.next().await.expect("a response");
        assert_eq!((changed.watch_id, changed.events.len()), (created.watch_id, 1));
        let lines = log.lines();
        let audit_line = r#""Watch","keys":[{"op":"read","key":"a"}],"result":"rejected","#;
        assert!(lines.len() == 1 && lines[0].starts_with(audit_line), "{lines:?}");
        member.server.stop().await;
    }

    #[tokio::test]
    async fn a_client_disconnect_is_not_counted_as_a_receive_failure() {
        let (member, caller) = (Member::start().await, Caller::default());
        for (code, count) in [(Code::Cancelled, 0), (Code::Internal, 1)] {
            let requests = stream::iter([Err(Status::new(code, ""))]).boxed();
            let ended = WatchSession::new(member.resources(), &caller, requests).next().await;
            assert_eq!(ended.expect_err("the stream ends").code, code);
            assert_eq!(member.server.metrics().watches.receive_failures.get(), count);
        }
        member.server.stop().await;
    }

    #[tokio::test]
    async fn only_watchers_with_progress_notify_receive_periodic_notifications() {
        let interval = Duration::from_millis(10);
        let config = Config { watch_progress_interval: interval, ..Config::default() };
        let (member, caller) = (Member::start_with(config).await, Caller::default());
        let create = |watch_id, progress_notify| {
            let create = WatchCreateRequest { watch_id, progress_notify, ..<_>::default() };
            Ok(WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) })
        };
        let requests = stream::iter([create(1, false), create(2, true)]);
        let mut session = WatchSession::new(member.resources(), &caller, requests.boxed());
        // The confirmations of watchers 1 and 2, and then two notifications, which only watcher 2 has requested.
        for expected in [1, 2, 2, 2] {
            let response = tokio::time::timeout(Duration::from_secs(20), session.next()).await;
            let response = response.expect("a response").expect("the stream is open");
            assert_eq!(response.watch_id, expected, "{response:?}");
        }
        member.server.stop().await;
    }

    #[tokio::test]
    async fn progress_notification_periods_have_up_to_ten_percent_jitter() {
        let interval = Duration::from_secs(1000);
        let config = Config { watch_progress_interval: interval, ..Config::default() };
        let member = Member::start_with(config).await;
        // There are only 100 different periods, so some of these streams share one.
        let streams = [(); 150].map(|()| member.server.watch_stream());
        let periods =
            streams.each_ref().map(|stream| progress_period(&member.server, stream.handle()));
        assert!(periods.iter().all(|period| (interval..interval * 11 / 10).contains(period)));
        assert_eq!(periods.iter().collect::<std::collections::BTreeSet<_>>().len(), 100);
        member.server.stop().await;
    }

    #[tokio::test]
    async fn a_response_is_fragmented_if_it_exceeds_the_request_size_limit() {
        let (member, caller) = (Member::start().await, Caller::default());
        let mut session = WatchSession::new(member.resources(), &caller, stream::pending().boxed());
        let limit = member.server.config().max_request_bytes + OVERHEAD_BYTES;
        for (value_bytes, fragment_count) in [(limit / 2 - 200, 1), (limit / 2, 2)] {
            let kv = KeyValue { value: vec![0; value_bytes].into(), ..KeyValue::default() };
            let record = kv.encode_to_vec().into();
            let event = WatchEvent { tombstone: false, record, previous: None };
            let events = WatchEvents::new(vec![event.clone(), event]);
            let item = WatchItem::Events { watch_id: 1, revision: 1, events, fragment: true };
            session.queue_response(&item);
            assert_eq!(
                session.queued_responses.drain(..).count(),
                fragment_count,
                "{value_bytes} bytes"
            );
        }
        member.server.stop().await;
    }

    #[test]
    fn a_watcher_does_not_keep_the_read_buffer_of_its_connection() {
        let buffer = Bytes::from(vec![b'a'; 9000]);
        let (key, range_end) = (buffer.slice(..2), buffer.slice(..3));
        let options = options(WatchCreateRequest { key, range_end, ..<_>::default() });
        assert_eq!((&options.key[..], &options.range_end[..]), (&b"aa"[..], &b"aaa"[..]));
        assert!(buffer.is_unique());
    }

    #[test]
    fn responses_are_split_into_fragments() {
        let event = |size: usize| Event {
            kv: Some(KeyValue { value: vec![0; size].into(), ..KeyValue::default() }),
            ..Event::default()
        };
        // `sizes` has the value size of each event, and `want` the number of events in each fragment.
        let check = |sizes: &[usize], want: &[usize]| {
            let events = sizes.iter().map(|size| event(*size)).collect();
            let split = fragments(WatchResponse { events, ..WatchResponse::default() }, 1000);
            let counts: Vec<_> = split.iter().map(|fragment| fragment.events.len()).collect();
            assert_eq!(counts, want, "{sizes:?}");
            let last = split.len() - 1;
            for (index, fragment) in split.iter().enumerate() {
                assert_eq!(fragment.fragment, index < last, "{sizes:?}");
            }
        };
        check(&[10, 10], &[2]);
        check(&[2000], &[1]);
        check(&[400, 400, 400], &[2, 1]);
        check(&[2000, 2000, 10], &[1, 1, 1]);
        check(&[600, 600, 300], &[1, 2]);
    }

    /// Such a response results from a deletion of many small keys. With `fast_calls`, the thread that serves all
    /// watches splits it into fragments. If that were slow, it would delay every watch.
    #[test]
    fn a_response_with_many_events_is_fragmented_quickly() {
        let kv = Some(KeyValue { key: "key".into(), mod_revision: 9, ..KeyValue::default() });
        let events = vec![Event { kv, ..Event::default() }; 100_000];
        let response = WatchResponse { events, ..WatchResponse::default() };
        let (start, limit) = (std::time::Instant::now(), response.encoded_len() * 2 / 3);
        let split = fragments(response, limit);
        assert!(start.elapsed() < Duration::from_secs(10), "{:?}", start.elapsed());
        assert_eq!(split.len(), 2);
        assert_eq!(split.iter().map(|fragment| fragment.events.len()).sum::<usize>(), 100_000);
        // One more event would exceed the limit.
        assert!((limit - 20..limit).contains(&split[0].encoded_len()));
    }
}
