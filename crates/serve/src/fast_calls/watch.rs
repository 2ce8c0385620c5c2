//! A watch stream: the connection's task receives the requests ([`Watch`]), and the thread of the
//! watches (`server::watches`) sends the responses ([`Outbox`]).
//!
//! The number of bytes that wait for a client is limited. At the limit, the outbox rejects further responses. No event
//! is lost: the client's watchers fall behind (etcd: "unsynced"), and read their events from the store later.
//! Responses to requests, such as `Created`, wait in memory instead. Their number is limited too, because a client that
//! does not read cannot keep sending requests: the `http2` crate stops reopening the receive window of its stream.

use super::end_on_event::EndOnEvent;
use crate::call::caller::Caller;
use crate::call::request_queue::RequestQueue;
use crate::call::resources::Resources;
use crate::call::watch_counter::WatchCounter;
use crate::grpc::encode::{CallResponse, EventsResponse, events_bytes};
use crate::grpc::handler::malformed_on_stream;
use crate::services::watch::{RequestHandler, fragments, progress_period, response};
use crate::services::watched_ranges::RecheckedRanges;
use api::etcdserverpb::WatchRequest;
use bytes::Bytes;
use futures_util::FutureExt as _;
use http2::{PauseGuard, Responder};
use net::boxed;
use prost::Message as _;
use server::metrics::StreamEvents;
use server::{Headers, WatchHandle, WatchItem, WatchOutbox};
use std::sync::Arc;
use std::time::Instant;
use tokio::task::AbortHandle;

limits::limit! {
    /// Number of queued bytes at which the outbox of a watch stream rejects further responses. The last accepted
    /// response can exceed this limit.
    const UNREAD_WATCH_BYTES_MAX: usize = 1 << 20, random_min 1;
}

/// A stream with any number of watchers.
pub(crate) struct Watch {
    /// Removes the watchers when the stream is closed.
    _handle: WatchHandle,
    handler: Arc<RequestHandler>,
    /// `None` as long as every request could be handled at once. When a request must wait, a task takes it over. All
    /// later requests then pass through this queue to that task, which keeps them in order. Each request beyond
    /// `WAITING_REQUESTS_MAX` is queued with a `PauseGuard`, which prevents the receive window from being reopened.
    queue: Option<RequestQueue<WatchRequest, PauseGuard<CallResponse>>>,
    responder: Responder<CallResponse>,
    metrics: Arc<StreamEvents>,
    /// Requests progress notifications at intervals.
    progress_task: AbortHandle,
    /// Tasks that end the stream when the leader is lost, or when the permission of a watcher is revoked.
    _end_tasks: [Option<EndOnEvent>; 2],
}

impl Watch {
    pub(crate) fn new(
        resources: &Resources,
        caller: Caller,
        responder: Responder<CallResponse>,
    ) -> Self {
        let server = resources.server();
        let counter = WatchCounter::new(&resources.usage, &caller);
        let (config, metrics) = (server.config(), server.stream_events());
        let ranges = RecheckedRanges::new(server);
        let outbox = Outbox {
            ranges: ranges.clone(),
            counter: counter.clone(),
            metrics: Arc::clone(&metrics),
            headers: server.headers(),
            responder: responder.clone(),
            fragment_bytes: config.max_request_bytes + crate::grpc::OVERHEAD_BYTES,
        };
        let handle = server.open_watch_stream(Box::new(outbox));
        let period = progress_period(server, &handle);
        let commands = handle.commands().clone();
        let progress_task = tokio::spawn(boxed(async move {
            loop {
                tokio::time::sleep(period).await;
                // Sends progress notifications to the idle watchers that have requested them.
                commands.tick();
            }
        }));
        let (server, progress_task) = (server.clone(), progress_task.abort_handle());
        let interruption = Some(EndOnEvent::new(caller.interrupted(&server), &responder));
        let permission_revoked = ranges.clone().map(|ranges| {
            EndOnEvent::new(
                ranges.wait_until_revoked(server.clone()).map(|()| api::Error::PermissionDenied),
                &responder,
            )
        });
        let commands = handle.commands().clone();
        let handler = Arc::new(RequestHandler { server, caller, commands, ranges, counter });
        Self {
            _handle: handle,
            handler,
            queue: None,
            responder,
            metrics,
            progress_task,
            _end_tasks: [interruption, permission_revoked],
        }
    }

    pub(crate) fn message(&mut self, message: Bytes) {
        let bytes = message.len();
        let Ok(request) = WatchRequest::decode(message) else {
            self.metrics.watches().receive_failures.inc();
            return self.responder.clone().finish(malformed_on_stream());
        };
        if let Some(queue) = &self.queue {
            return queue.push(request, bytes, || self.responder.pause());
        }
        let handler = Arc::clone(&self.handler);
        let mut handling = Box::pin(async move { handler.handle(request).await });
        // A request waits only if another member has just issued the client's token, and this
        // member has not applied the entry of that login yet.
        if handling.as_mut().now_or_never().is_none() {
            self.queue = Some(self.start_task(handling));
        }
    }

    /// Starts a task that completes `first`, and then handles the requests from the returned queue.
    fn start_task(
        &self,
        first: impl Future<Output = ()> + Send + 'static,
    ) -> RequestQueue<WatchRequest, PauseGuard<CallResponse>> {
        let (queue, mut requests) = RequestQueue::new();
        let (handler, responder) = (Arc::clone(&self.handler), self.responder.clone());
        tokio::spawn(boxed(async move {
            first.await;
            while let Some(request) = requests.next().await {
                if responder.is_closed() {
                    return;
                }
                handler.handle(request).await;
            }
        }));
        queue
    }

    /// Counts `events` events as sent in the metrics. The connection calls this when it sends a response that the
    /// outbox has queued earlier.
    pub(crate) fn sent(&self, events: usize) {
        self.metrics.sent(events);
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.progress_task.abort();
    }
}

/// Sends the items of a watch stream to its client. It belongs to the thread of the watches.
struct Outbox {
    headers: Headers,
    responder: Responder<CallResponse>,
    /// The watched ranges whose permissions are checked periodically; `None` unless `recheck_watches` is set.
    ranges: Option<RecheckedRanges>,
    /// Counts events for the usage statistics by client, key prefix and user. They count as soon as they are queued.
    counter: WatchCounter,
    metrics: Arc<StreamEvents>,
    /// Larger responses are split into fragments, for clients that request this.
    fragment_bytes: usize,
}

impl WatchOutbox for Outbox {
    fn has_room(&self) -> bool {
        self.responder.queued_bytes() < UNREAD_WATCH_BYTES_MAX.get()
    }

    fn try_send(&mut self, item: WatchItem) -> Result<(), WatchItem> {
        if self.responder.is_closed() {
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
        self.counter.sent(&item);
        self.send_item(&item);
        self.metrics.queued(event_count);
        let progress = matches!(item, WatchItem::Progress { .. });
        self.metrics.watches().record_response(began.elapsed(), event_count, progress);
        Ok(())
    }
}

impl Outbox {
    fn send_item(&self, item: &WatchItem) {
        let responder = &self.responder;
        let WatchItem::Events { watch_id, revision, events, fragment } = item else {
            return responder.send(CallResponse::Watch(response(&self.headers, item)));
        };
        // `events.bytes()` does not include the tags and lengths in the message, so a response of half the
        // limit may already be too large. `fragments` computes the exact length.
        if *fragment && events.bytes() >= self.fragment_bytes / 2 {
            let complete = response(&self.headers, item);
            for fragment_response in fragments(complete, self.fragment_bytes) {
                responder.send(CallResponse::Watch(fragment_response));
            }
            return;
        }
        let (header, count) = (self.headers.at(*revision), events.list().len());
        let events = events_bytes(events);
        responder.send(CallResponse::Events(EventsResponse {
            header,
            watch_id: *watch_id,
            events,
            count,
        }));
    }
}

impl Drop for Outbox {
    fn drop(&mut self) {
        // The outbox of an open stream is dropped only when the member stops. For a closed stream, this has no effect.
        self.responder.clone().finish(api::Error::Stopped.into());
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::call::request_queue::WAITING_REQUESTS_MAX;
    use crate::fast_calls::keep_alive::KeepAlive;
    use crate::methods::Method;
    use crate::services::auth;
    use crate::testing::Member;
    use api::etcdserverpb::watch_request::RequestUnion;
    use api::etcdserverpb::{AuthRoleAddRequest, WatchCreateRequest};
    use api::mvccpb::KeyValue;
    use http2::{Head, Options, Route};
    use server::{Config, WatchEvent, WatchEvents};
    use std::future::pending;
    use std::time::Duration;
    use tokio::io::{AsyncWriteExt as _, DuplexStream, duplex};
    use tokio::sync::oneshot;
    use tokio::time::{sleep, timeout};

    /// A handler that passes the `Responder` of the first call to the test.
    struct ResponderCatcher(Option<oneshot::Sender<Responder<CallResponse>>>);

    impl http2::Handler for ResponderCatcher {
        type Response = CallResponse;
        type Call = ();

        fn open(&mut self, _: &Head<'_>, responder: &Responder<CallResponse>) -> Route<()> {
            let sender = self.0.take().expect("there is one call");
            assert!(sender.send(responder.clone()).is_ok(), "the test holds the receiver");
            Route::Streaming(())
        }

        fn message(&mut self, (): &mut (), _: Bytes) {}

        fn half_closed(&mut self, (): &mut ()) {}

        fn closed(&mut self, (): (), _: grpc::Code) {}
    }

    /// Starts a call whose responses stay queued, because the client's flow-control window is 0. Returns the client's
    /// end of the connection, and the server's responder.
    pub(in crate::fast_calls) async fn unread_call() -> (DuplexStream, Responder<CallResponse>) {
        let (mut client, server_end) = duplex(1000);
        let (sender, receiver) = oneshot::channel();
        let service = |_| async { http::Response::new(crate::body::Body::empty()) };
        let options = Arc::new(Options::default());
        tokio::spawn(async move {
            http2::serve(
                server_end,
                Bytes::new(),
                options,
                ResponderCatcher(Some(sender)),
                service,
                pending(),
            )
            .await
        });
        let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
        // SETTINGS with an initial window of 0 bytes. Then HEADERS on stream 1, whose HPACK block is a gRPC call of
        // `/a/b`.
        let settings = b"\0\0\x06\x04\0\0\0\0\0\0\x04\0\0\0\0";
        let block = b"\x83\x86\x04\x04/a/b\x0f\x10\x10application/grpc";
        let length = u8::try_from(block.len()).expect("the block length fits in one byte");
        // The frame header: 3 bytes of length, the type HEADERS (1), the flag END_HEADERS (4), and the stream id 1.
        let headers = [&[0, 0, length, 1, 4, 0, 0, 0, 1], &block[..]].concat();
        let bytes = [&preface[..], settings, &headers].concat();
        client.write_all(&bytes).await.expect("the pipe has space");
        (client, receiver.await.expect("the call arrives"))
    }

    /// A request waits if its token is unknown, because another member may have issued the token a moment ago. Further
    /// requests that the client sends during this wait must be queued, and each must get a response.
    #[tokio::test]
    async fn requests_are_queued_while_the_token_is_unknown() {
        let _limit = WAITING_REQUESTS_MAX.set(1);
        let config = Config { client_cert_auth: true, bcrypt_cost: 4, ..Config::default() };
        let member = Member::start_with(config).await;
        let root = member.enable_auth().await;
        let (client, responder) = unread_call().await;
        // A token ends with the index of the log entry that created it. The member waits until it has applied this one.
        let token = format!("unknown.{}", member.server.status().applied + 3);
        let caller = Caller::default().with_token(token.as_bytes());
        let mut watch = Watch::new(member.resources(), caller, responder.clone());
        let create = WatchCreateRequest { key: "a".into(), ..WatchCreateRequest::default() };
        let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        for _ in 0..3 {
            watch.message(create.encode_to_vec().into());
            assert!(watch.queue.is_some(), "the request waits for the token's index");
        }
        // The first request is being handled, and the second is within `WAITING_REQUESTS_MAX`. So only the third is
        // queued with a `PauseGuard`.
        assert_eq!(watch.queue.as_ref().map(RequestQueue::guards), Some(1));
        let responses = || member.server.metrics().watches.control_sends.read().count;
        assert_eq!(responses(), 0);
        let call = member.call(&root, Method::RoleAdd).await;
        // These entries advance the applied index beyond the index in the token.
        for name in ["a", "b", "c", "d", "e"] {
            auth::role_add(call, AuthRoleAddRequest { name: name.into() })
                .await
                .expect("root may add a role");
        }
        // All three watchers are rejected, because the entry at that index has not created the token.
        let all_responses = async {
            while responses() < 3 {
                sleep(Duration::from_millis(1)).await;
            }
        };
        timeout(Duration::from_secs(20), all_responses)
            .await
            .expect("all three requests get a response");

        // Two tasks must end: the connection's task when the client disconnects, and the task from `start_task` when it
        // takes the next request.
        let tasks = || tokio::runtime::Handle::current().metrics().num_alive_tasks();
        let before = tasks();
        drop(client);
        let both_ended = async {
            while !responder.is_closed() {
                sleep(Duration::from_millis(1)).await;
            }
            watch.message(create.encode_to_vec().into());
            while tasks() + 2 > before {
                sleep(Duration::from_millis(1)).await;
            }
        };
        timeout(Duration::from_secs(20), both_ended).await.expect("the tasks end");
        member.server.stop().await;
    }

    /// Dropping a `Watch` or a `KeepAlive` must stop its tasks. Otherwise, each closed stream would use memory until
    /// the member stops.
    #[tokio::test]
    async fn a_closed_stream_leaves_no_task() {
        let config = Config { recheck_watches: true, ..Config::default() };
        let member = Member::start_with(config).await;
        let tasks = || tokio::runtime::Handle::current().metrics().num_alive_tasks();
        let (_client, responder) = unread_call().await;
        let before = tasks();
        let caller = Caller { needs_leader: true, ..Caller::default() };
        let keep_alive = KeepAlive::new(&member.server, caller.clone(), responder.clone());
        let watch = Watch::new(member.resources(), caller, responder);
        assert!(tasks() > before, "the streams have started tasks");
        drop((keep_alive, watch));
        let all_ended = async {
            while tasks() > before {
                sleep(Duration::from_millis(1)).await;
            }
        };
        timeout(Duration::from_secs(20), all_ended).await.expect("no task remains");
        member.server.stop().await;
    }

    fn outbox(member: &Member, responder: Responder<CallResponse>) -> Outbox {
        Outbox {
            headers: member.server.headers(),
            responder,
            metrics: member.server.stream_events(),
            fragment_bytes: 1000,
            ranges: None,
            counter: WatchCounter::new(&member.resources().usage, &Caller::default()),
        }
    }

    #[tokio::test]
    async fn unread_events_are_limited() {
        let _limit = UNREAD_WATCH_BYTES_MAX.set(30);
        let member = Member::start().await;
        // With the gRPC prefix of five bytes, a message of 25 bytes reaches the limit.
        for (len, has_room) in [(24, true), (25, false)] {
            let (_client, responder) = unread_call().await;
            responder.send(CallResponse::Encoded(vec![0; len].into()));
            let mut outbox = outbox(&member, responder);
            assert_eq!(outbox.has_room(), has_room, "after {len} bytes");
            let sent = outbox.try_send(WatchItem::Progress { watch_id: 1, revision: 1 });
            assert_eq!(sent.is_ok(), has_room, "after {len} bytes");
        }
        member.server.stop().await;
    }

    /// The records have 900 bytes, which is below `fragment_bytes`. With the tags and lengths of the events, the
    /// response exceeds that limit, so it must be split.
    #[tokio::test]
    async fn a_response_with_many_small_events_is_fragmented() {
        let member = Member::start().await;
        let kv = KeyValue { key: "12345678".into(), ..KeyValue::default() };
        let event =
            WatchEvent { tombstone: false, record: kv.encode_to_vec().into(), previous: None };
        let events = WatchEvents::new(vec![event; 90]);
        assert_eq!(events.bytes(), 900);
        let mut queued = Vec::new();
        for fragment in [false, true] {
            let (_client, responder) = unread_call().await;
            let mut outbox = outbox(&member, responder);
            let events = Arc::clone(&events);
            let item = WatchItem::Events { watch_id: 1, revision: 1, events, fragment };
            assert!(outbox.try_send(item).is_ok());
            queued.push(outbox.responder.queued_bytes());
        }
        assert!(queued[1] > queued[0], "each fragment has a header: {queued:?}");
        member.server.stop().await;
    }
}
