//! The service Watch. [`Watch`] checks the requests of a stream, and passes them to the member. The thread of the
//! watches (`server::watches`) produces *items* ([`WatchItem`]), which [`Outbox`] sends as responses.
//!
//! The number of bytes that wait for a client is limited. At the limit, the outbox rejects further responses. No event
//! is lost: the client's watchers fall behind (etcd: "unsynced"), and read their events from the store later.
//! Responses to requests, such as `Created`, wait in memory instead. Their number is limited too, because a client that
//! does not read cannot keep sending requests.

mod delayed_refusal;

use crate::call::caller::Caller;
use crate::call::encode::{CallResponse, EventsResponse, events_bytes, field_len};
use crate::call::gate::Call;
use crate::call::refusals::Failure;
use crate::call::request::Request;
use crate::call::resources::Resources;
use crate::call::session::{ResponseSink, StreamMethod};
use crate::call::watch_counter::WatchCounter;
use crate::call::watched_ranges::{RecheckedRanges, WatchedRange};
use crate::grpc::OVERHEAD_BYTES;
use crate::methods::Method;
use crate::overload::account::Sender;
use crate::overload::effects::{Action, MEMORY_BUDGET};
use crate::overload::watch_memory::StreamMemory;
use crate::status::status;
use api::etcdserverpb::watch_create_request::FilterType;
use api::etcdserverpb::watch_request::RequestUnion;
use api::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use api::mvccpb::{Event, event::EventType};
use bytes::Bytes;
use delayed_refusal::DelayedRefusal;
use grpc::Status;
use parking_lot::Mutex;
use prost::Message as _;
use server::metrics::{Counter, StreamEvents};
use server::{
    Error, Headers, Identity, Server, WatchEvent, WatchHandle, WatchItem, WatchOptions, WatchOutbox,
};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The watch id in responses that belong to no watcher.
const NO_WATCHER: i64 = -1;

/// Progress requests are frequent if they are less than this time apart.
const FREQUENT_PROGRESS_REQUESTS: Duration = Duration::from_secs(1);

limits::limit! {
    /// Number of queued bytes at which the outbox of a watch stream rejects further responses. The last accepted
    /// response can exceed this limit.
    const UNREAD_WATCH_BYTES_MAX: usize = 1 << 20, random_min 1;
}

/// A stream with any number of watchers.
pub(crate) struct Watch {
    resources: Resources,
    caller: Caller,
    /// Removes the watchers when it is dropped.
    stream: WatchHandle,
    /// The watched ranges, whose permissions are checked again. `None` unless `recheck_watches` is set.
    ranges: Option<RecheckedRanges>,
    /// Counts watchers and events for the usage statistics.
    counter: WatchCounter,
    metrics: Arc<StreamEvents>,
    memory: Arc<StreamMemory>,
    delayed_refusal: DelayedRefusal,
    /// The time of the client's last progress request.
    progress_requested_at: Mutex<Option<Instant>>,
}

impl StreamMethod for Watch {
    type Request = WatchRequest;

    /// Compat: a watch continues after the client has closed its side of the stream.
    const ENDS_WITH_REQUESTS: bool = false;

    fn open(call: Call<'_>, sink: &impl ResponseSink) -> Self {
        let outbox = Outbox::new(call, sink.clone());
        if !outbox.memory.is_admitted {
            let sender = Sender { account: &call.caller().connection.account, user: "" };
            call.resources().effects.record(MEMORY_BUDGET, sender, Action::Rejected);
            sink.end(api::Error::TooManyRequests.into());
        } else if let Err(error) = check_stream(call, &outbox.memory) {
            sink.end(error);
        }
        Self {
            resources: call.resources().clone(),
            caller: call.caller().clone(),
            ranges: outbox.ranges.clone(),
            counter: outbox.counter.clone(),
            metrics: Arc::clone(&outbox.metrics),
            memory: Arc::clone(&outbox.memory),
            delayed_refusal: DelayedRefusal::default(),
            progress_requested_at: Mutex::default(),
            stream: call.server().open_watch_stream(Box::new(outbox)),
        }
    }

    /// A request waits only if another member has just issued the client's token, and this member has not applied the
    /// entry of that login yet.
    fn try_handle(&self, request: WatchRequest, _: &impl ResponseSink) -> Option<WatchRequest> {
        match &request.request_union {
            Some(RequestUnion::CreateRequest(create)) => {
                match self.resources.server.identify_now(&self.caller.credentials) {
                    Some(identity) => self.create(options(create), identity),
                    None => return Some(request),
                }
            }
            Some(RequestUnion::CancelRequest(cancel)) => {
                self.stream.commands().cancel(cancel.watch_id)
            }
            Some(RequestUnion::ProgressRequest(_)) => self.request_progress(),
            // Compat: unknown requests are ignored.
            None => {}
        }
        None
    }

    async fn handle(
        &self,
        requests: Vec<WatchRequest>,
        sink: &impl ResponseSink,
    ) -> Result<(), Status> {
        for request in requests {
            let waiting = self.try_handle(request, sink).and_then(|request| request.request_union);
            if let Some(RequestUnion::CreateRequest(create)) = waiting {
                self.create(
                    options(&create),
                    self.resources.server.identify(&self.caller.credentials).await,
                );
            }
        }
        Ok(())
    }

    async fn run(&self) -> api::Error {
        let period = progress_period(&self.resources.server, &self.stream);
        let mut revoked = std::pin::pin!(async {
            let revoked = async {
                match self.ranges.clone() {
                    Some(ranges) => ranges.wait_until_revoked(self.resources.server.clone()).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                range = revoked => range,
                never = self.delayed_refusal.run(&self.stream) => match never {},
            }
        });
        let range = loop {
            match tokio::time::timeout(period, &mut revoked).await {
                Ok(range) => break range,
                // Sends progress notifications to the idle watchers that have requested them.
                Err(_) => self.stream.commands().tick(),
            }
        };
        self.resources.refusals.log_ended_watch(self.caller.connection.origin(), &range);
        let options = WatchOptions { key: range.key, range_end: range.range_end, ..<_>::default() };
        self.caller.audit_watch(&options, Some(&api::Error::PermissionDenied.into()));
        api::Error::PermissionDenied
    }

    fn sent(&self, response: &CallResponse) {
        self.metrics.sent(response.events());
    }

    fn receive_failures(&self) -> &Counter {
        &self.metrics.watches().receive_failures
    }
}

impl Watch {
    /// Handles a progress request. The client waits for revisions, so the member also sends them without a request from
    /// now on (`server::watches`, file `hub/progress.rs`).
    fn request_progress(&self) {
        let commands = self.stream.commands();
        let previous = self.progress_requested_at.lock().replace(Instant::now());
        if previous.is_none() {
            commands.follow(&self.caller.connection.revision_reads);
        }
        commands.progress();
        // The API server also reads each resource about once a minute, which needs no repetitions. Neither does the
        // only member of a cluster, because it receives all reads.
        let is_frequent = previous.is_some_and(|at| at.elapsed() < FREQUENT_PROGRESS_REQUESTS);
        if is_frequent && !self.resources.server.has_local_reads() {
            commands.repeat_progress();
        }
    }

    fn create(&self, options: WatchOptions, identity: Result<Identity, Error>) {
        let checked = self.check(&options, identity);
        self.caller.audit_watch(&options, checked.as_ref().err());
        if let Ok(Some(range)) = &checked {
            self.counter.created(range);
        }
        if let Some(ranges) = &self.ranges {
            // `ranges` matches responses to create requests by their order. So it needs an entry for a rejected
            // request too, which is `None`.
            ranges.record_request(checked.as_ref().ok().cloned().flatten());
        }
        self.delayed_refusal.send_now(&self.stream);
        match checked {
            Ok(_) => self.stream.commands().create(options),
            Err(error) => self.refuse(&options, error),
        }
    }

    /// The member sends the rejection, so that the responses keep the order of the requests.
    #[cold]
    fn refuse(&self, options: &WatchOptions, error: Error) {
        let Self { resources, caller, .. } = self;
        let reason = rejection_reason(&error);
        let failure = Failure { resources, caller, method: Method::Watch, error: &status(error) };
        match failure.log_watcher(options).duration() {
            Some(delay) => self.delayed_refusal.add(reason, delay),
            None => self.stream.commands().refuse(reason),
        }
    }

    /// Checks that the caller may read the watched keys, and returns their range. Returns `None` without a check if the
    /// start revision is negative, because the member then rejects the request.
    fn check(
        &self,
        options: &WatchOptions,
        identity: Result<Identity, Error>,
    ) -> Result<Option<WatchedRange>, Error> {
        // The outbox subtracts the watcher when it sends a refusal or a cancellation.
        let has_memory = self.memory.add_watcher(options.key.len() + options.range_end.len());
        if options.start_revision < 0 {
            // Compat: the error for an invalid revision takes precedence over the error for a missing permission.
            return Ok(None);
        }
        let identity = identity?;
        // Compat: an empty key means the lowest possible key, `\0`.
        let key =
            if options.key.is_empty() { Bytes::from_static(&[0]) } else { options.key.clone() };
        self.resources.server.auth().check_read(identity.info(), &key, &options.range_end)?;
        let sender = self.caller.connection.sender(&identity);
        if !has_memory {
            self.resources.effects.record(MEMORY_BUDGET, sender, Action::Rejected);
        }
        if !has_memory
            || (self.resources.rules.may_limit_clients()
                && self.resources.rules.check_watcher(sender, &self.memory).is_err())
        {
            return Err(api::Error::TooManyRequests.into());
        }
        Ok(Some(WatchedRange { identity, key, range_end: options.range_end.clone() }))
    }
}

/// Applies the limit of a tenant to a new stream, which needs memory even without a watcher.
fn check_stream(call: Call<'_>, memory: &StreamMemory) -> Result<(), Status> {
    let rules = &call.resources().rules;
    if rules.may_limit_clients()
        && let Some(Ok(identity)) = call.server().identify_now(&call.caller().credentials)
    {
        let checked = rules.check_watch_stream(call.caller().connection.sender(&identity), memory);
        return checked.inspect_err(|error| {
            call.resources().effects.count_call(Method::Watch, error);
            call.refused(Method::Watch, Request::Stream, error);
        });
    }
    Ok(())
}

/// Sends the items of a watch stream to its client. It belongs to the thread of the watches.
struct Outbox<S: ResponseSink> {
    headers: Headers,
    sink: S,
    /// The watched ranges whose permissions are checked again; `None` unless `recheck_watches` is set.
    ranges: Option<RecheckedRanges>,
    /// Counts events for the usage statistics by client, key prefix and user. They count as soon as they are queued.
    counter: WatchCounter,
    metrics: Arc<StreamEvents>,
    memory: Arc<StreamMemory>,
    /// Larger responses are split into fragments, for clients that request this.
    fragment_bytes: usize,
    watch_thread: std::task::Waker,
}

impl<S: ResponseSink> WatchOutbox for Outbox<S> {
    fn has_room(&self) -> bool {
        let queued = self.sink.queued_bytes();
        self.memory.may_queue_more(queued) && queued < UNREAD_WATCH_BYTES_MAX.get()
    }

    fn try_send(&mut self, item: WatchItem) -> Result<(), WatchItem> {
        if self.sink.is_closed() {
            // Drop the item: the stream has ended, and its watchers are removed soon.
            return Ok(());
        }
        if !self.has_room() {
            return Err(item);
        }
        failpoint::hit("beforeSendWatchResponse");
        let (began, event_count) = (Instant::now(), item.events());
        if let Some(ranges) = &self.ranges {
            // The creation or cancellation of a watcher changes the ranges to check.
            ranges.record_response(&item);
        }
        // A watcher that the member has canceled, with revision 0, stays until its client cancels it too.
        if matches!(item, WatchItem::Refused { .. } | WatchItem::Canceled { revision: 1.., .. }) {
            self.memory.remove_watchers(1);
        }
        self.counter.sent(&item);
        self.send_item(&item);
        if self.sink.queued_bytes() >= UNREAD_WATCH_BYTES_MAX.get() {
            self.sink.wake_when_drained(UNREAD_WATCH_BYTES_MAX.get() / 2, &self.watch_thread);
        }
        self.metrics.queued(event_count);
        let progress = matches!(item, WatchItem::Progress { .. });
        self.metrics.watches().record_response(began.elapsed(), event_count, progress);
        Ok(())
    }

    fn accepts_parts(&self) -> bool {
        true
    }
}

impl<S: ResponseSink> Outbox<S> {
    fn new(call: Call<'_>, sink: S) -> Self {
        let server = call.server();
        Self {
            headers: server.headers(),
            sink,
            ranges: RecheckedRanges::new(server),
            counter: WatchCounter::new(&call.resources().usage, call.caller()),
            metrics: server.stream_events(),
            watch_thread: server.watch_waker(),
            memory: call.resources().budget().watches().open(&call.caller().connection.account),
            fragment_bytes: server.config().requests.max_request_bytes + OVERHEAD_BYTES,
        }
    }

    fn send_item(&self, item: &WatchItem) {
        let sink = &self.sink;
        let WatchItem::Events { watch_id, revision, events, fragment } = item else {
            return sink.send(CallResponse::Watch(response(&self.headers, item)));
        };
        // `events.bytes()` does not include the tags and lengths in the message, so a response of half the
        // limit may already be too large. `fragments` computes the exact length.
        if events.is_continued() || (*fragment && events.bytes() >= self.fragment_bytes / 2) {
            let complete = response(&self.headers, item);
            for fragment_response in fragments(complete, self.fragment_bytes) {
                sink.send(CallResponse::Watch(fragment_response));
            }
            return;
        }
        let (header, count) = (self.headers.at(*revision), events.list().len());
        let events = events_bytes(events);
        sink.send(CallResponse::Events(EventsResponse {
            header,
            watch_id: *watch_id,
            events,
            count,
        }));
    }
}

impl<S: ResponseSink> Drop for Outbox<S> {
    fn drop(&mut self) {
        // The outbox of an open stream is dropped only when the member stops. For a closed stream, this has no effect.
        self.sink.end(api::Error::Stopped.into());
    }
}

/// Returns the interval of progress notifications. Compat: it is up to a tenth longer than
/// configured, so that not all streams are notified at the same time.
fn progress_period(server: &Server, stream: &WatchHandle) -> Duration {
    let period = server.config().requests.watch_progress_interval;
    // The sequence number of the stream selects the jitter: 0 to 99 thousandths of the interval.
    let period = period + period / 1000 * (stream.number() % 100);
    period.max(Duration::from_millis(1))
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
        Error::Api(api::Error::TooManyRequests) => {
            "rpc error: code = ResourceExhausted desc = etcdserver: too many requests"
        }
        _ => "rpc error: code = PermissionDenied desc = etcdserver: permission denied",
    }
}

/// Converts a create request.
fn options(create: &WatchCreateRequest) -> WatchOptions {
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
fn response(headers: &Headers, item: &WatchItem) -> WatchResponse {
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
            fragment: events.is_continued(),
            ..WatchResponse::default()
        },
        WatchItem::Canceled { watch_id, revision, compact_revision } => WatchResponse {
            header: header(*revision),
            watch_id: *watch_id,
            canceled: true,
            compact_revision: *compact_revision,
            cancel_reason: match (revision, compact_revision) {
                (0, 0) => "the store of this member is damaged: watch on another member".to_owned(),
                _ => String::new(),
            },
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
fn fragments(mut response: WatchResponse, limit: usize) -> Vec<WatchResponse> {
    if response.encoded_len() < limit || response.events.len() < 2 {
        return vec![response];
    }
    let (events, is_continued) = (std::mem::take(&mut response.events), response.fragment);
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
    fragments.last_mut().expect("the list starts with a fragment").fragment = is_continued;
    fragments
}

#[cfg(test)]
mod revision_reads;

#[cfg(test)]
mod slow_client;

#[cfg(test)]
mod tests;
