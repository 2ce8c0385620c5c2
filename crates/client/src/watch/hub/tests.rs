//! Tests of the hub, the background task that serves all watches of a client with one stream. In most tests, the test
//! itself acts as the member and sends each response. The *reader* is the application that receives a watch's events.
//!
//! A progress response with a `watch_id` of -1 applies to all watches of the stream. A rejection also has this
//! `watch_id`, because a rejected watch has no id.

use super::super::queue::UNREAD_EVENTS_BYTES;
use super::*;
use crate::testing::connect;
use crate::{Client, Config};
use api::etcdserverpb::{AuthenticateResponse, ResponseHeader};
use api::mvccpb::{Event, KeyValue};
use bytes::Bytes;
use fake_server::{FakeServer, Outcome};
use h2::server::SendResponse;
use h2::{RecvStream, SendStream};
use tokio::io::DuplexStream;
use tokio::sync::mpsc::{Receiver, channel};
use tokio::task::JoinSet;
use tokio::time::timeout;

/// Bytes that can be in transit on a connection.
const BUFFER: usize = 1 << 16;

/// The member's end of a watch stream.
struct WatchStream {
    requests: RecvStream,
    /// Received bytes that are not yet decoded.
    received: Vec<u8>,
    responses: SendStream<Bytes>,
    /// Runs the connection, which closes when this is dropped.
    _tasks: JoinSet<()>,
}

impl WatchStream {
    /// Accepts the next connection of the client, and its first call.
    async fn accept(connections: &mut Receiver<DuplexStream>) -> WatchStream {
        let io = connections.recv().await.expect("the client dials");
        let mut connection =
            h2::server::handshake(io).await.expect("the HTTP/2 handshake succeeds");
        let accepted = connection.accept().await.expect("the client sends a request");
        let (request, mut respond): (_, SendResponse<Bytes>) =
            accepted.expect("the request is valid");
        let mut tasks = JoinSet::new();
        tasks.spawn(async move {
            // The only further call is for the status.
            while let Some(Ok((_, mut respond))) = connection.accept().await {
                let unimplemented = http::Response::builder().header("grpc-status", "12").body(());
                drop(respond.send_response(unimplemented.unwrap(), true));
            }
        });
        let responses = respond
            .send_response(http::Response::new(()), false)
            .expect("the client keeps the stream open");
        WatchStream {
            requests: request.into_body(),
            received: Vec::new(),
            responses,
            _tasks: tasks,
        }
    }

    /// Returns the next request to create a watch.
    async fn next_create(&mut self) -> WatchCreateRequest {
        loop {
            if let RequestUnion::CreateRequest(create) = self.next_request().await {
                return create;
            }
        }
    }

    /// Returns the id in the next request to cancel a watch.
    async fn next_cancel(&mut self) -> i64 {
        loop {
            if let RequestUnion::CancelRequest(cancel) = self.next_request().await {
                return cancel.watch_id;
            }
        }
    }

    async fn next_request(&mut self) -> RequestUnion {
        loop {
            // A gRPC message starts with a flag byte and a big-endian length of four bytes. The requests here are
            // shorter than 256 bytes, so the last byte of the length is enough.
            let length = self.received.get(1..5).map(|header| usize::from(header[3]) + 5);
            if let Some(length) = length.filter(|length| *length <= self.received.len()) {
                let message: Vec<u8> = self.received.drain(..length).skip(5).collect();
                let request: WatchRequest =
                    decode(message.into()).expect("the message is a request");
                return request.request_union.expect("the watch request is not empty");
            }
            let more = timeout(Duration::from_secs(10), self.requests.data()).await;
            let more = more.expect("the client sends a request").expect("the stream is open");
            let more = more.expect("the connection is open");
            self.received.extend_from_slice(&more);
        }
    }

    /// Sends a response without events: the confirmation of a watch if `created` is true, and a progress response
    /// otherwise.
    fn respond(&mut self, watch_id: i64, created: bool, revision: i64) {
        let header = Some(ResponseHeader { revision, ..ResponseHeader::default() });
        self.send(&WatchResponse { header, watch_id, created, ..WatchResponse::default() });
    }

    fn send(&mut self, response: &WatchResponse) {
        self.responses
            .send_data(encode(response).expect("the message fits its length prefix"), false)
            .expect("the client keeps the stream open");
    }
}

fn revision(response: Result<WatchResponse>) -> i64 {
    response.expect("the watch continues").header.unwrap_or_default().revision
}

/// Returns a client, and the server's ends of its connections.
fn client() -> (Client, Receiver<DuplexStream>) {
    let (dials, connections) = channel(8);
    let config = Config::in_process(move || {
        let (near, far) = tokio::io::duplex(BUFFER);
        dials.try_send(far).expect("the channel of connections has capacity");
        near
    });
    (config.connect().expect("the settings are valid"), connections)
}

/// Returns a response with an event for each key, all at revision 6. `fragment` means that more fragments follow.
fn changed(watch_id: i64, keys: &[&'static str], fragment: bool) -> WatchResponse {
    let changes: Vec<_> = keys.iter().map(|key| (*key, 6)).collect();
    changed_at(watch_id, &changes, fragment)
}

/// Like [`changed`], with a revision for each key.
fn changed_at(watch_id: i64, changes: &[(&'static str, i64)], fragment: bool) -> WatchResponse {
    let revision = changes.last().expect("there is a change").1;
    let header = Some(ResponseHeader { revision, ..ResponseHeader::default() });
    let event = |(key, mod_revision): &(&'static str, i64)| {
        let kv = KeyValue { key: (*key).into(), mod_revision: *mod_revision, ..<_>::default() };
        Event { kv: Some(kv), ..Event::default() }
    };
    let events = changes.iter().map(event).collect();
    WatchResponse { header, watch_id, fragment, events, ..WatchResponse::default() }
}

/// Accepts all logins on a connection, and passes its watch streams to `calls`.
async fn serve_logins(io: DuplexStream, calls: tokio::sync::mpsc::Sender<WatchStream>) {
    let mut connection = h2::server::handshake(io).await.expect("the HTTP/2 handshake succeeds");
    while let Some(Ok((request, mut respond))) = connection.accept().await {
        let mut responses = respond
            .send_response(http::Response::new(()), false)
            .expect("the client keeps the stream open");
        if request.uri().path().ends_with("/Authenticate") {
            let login = AuthenticateResponse { header: None, token: "token".to_owned() };
            responses
                .send_data(encode(&login).expect("the message fits its length prefix"), false)
                .expect("the client keeps the stream open");
            let success = [("grpc-status".parse().expect("the header name is valid"), 0.into())];
            responses
                .send_trailers(success.into_iter().collect())
                .expect("the client keeps the stream open");
        } else {
            let (requests, received) = (request.into_body(), Vec::new());
            let stream = WatchStream { requests, received, responses, _tasks: JoinSet::new() };
            assert!(calls.send(stream).await.is_ok(), "the test waits for the stream");
        }
    }
}

/// When the gRPC proxy rejects an expired token, the header of its response has revision 0. The client must not resume
/// the watch after that revision, because a watch from revision 1 would repeat all old events.
#[tokio::test(start_paused = true)]
async fn a_watch_from_now_on_has_no_start_revision_after_a_rejected_token() {
    let (calls_tx, mut calls) = channel(8);
    let config = Config::in_process(move || {
        let (near, far) = tokio::io::duplex(BUFFER);
        tokio::spawn(serve_logins(far, calls_tx.clone()));
        near
    });
    let client = config.user("ann", "secret").connect().expect("the settings are valid");
    let _watching = tokio::spawn(async move { client.watch("key").await });
    let mut proxy = calls.recv().await.expect("the client watches");
    proxy.next_create().await;
    proxy.send(&WatchResponse {
        header: Some(ResponseHeader::default()),
        watch_id: -1,
        created: true,
        canceled: true,
        cancel_reason: api::Error::InvalidAuthToken.to_string(),
        ..WatchResponse::default()
    });
    let mut proxy = calls.recv().await.expect("the client watches again");
    assert_eq!(proxy.next_create().await.start_revision, 0);
}

#[tokio::test(start_paused = true)]
async fn fragments_of_a_revision_are_joined_after_a_lost_connection() {
    let (client, mut connections) = client();
    let watching = client.clone();
    let watching = tokio::spawn(async move { watching.watch("").prefix().fragment().await });
    let mut member = WatchStream::accept(&mut connections).await;
    let id = member.next_create().await.watch_id;
    member.respond(id, true, 5);
    let mut watcher =
        watching.await.expect("the task does not panic").expect("the watch has started");
    member.send(&changed(id, &["a", "b"], true));
    member.send(&changed(id, &["c"], true));
    sleep(Duration::from_millis(1)).await;
    drop(member);
    let mut member = WatchStream::accept(&mut connections).await;
    let resumed = member.next_create().await;
    assert_eq!(resumed.start_revision, 6, "the reader has no event of this revision yet");
    member.respond(resumed.watch_id, true, 6);
    for (keys, fragment) in [(&["a"][..], true), (&["b", "c"], true), (&["d"], false)] {
        member.send(&changed(resumed.watch_id, keys, fragment));
    }
    member.send(&changed(resumed.watch_id, &["e"], false));
    let mut keys = Vec::new();
    for _ in 0..2 {
        let events = watcher.next().await.expect("the watch continues").events;
        keys.push(events.into_iter().filter_map(|event| Some(event.kv?.key)).collect::<Vec<_>>());
    }
    assert_eq!(keys, [vec!["a", "b", "c", "d"], vec!["e"]]);
}

#[tokio::test(start_paused = true)]
async fn a_watch_that_the_server_ends_reports_the_reason_and_the_others_continue() {
    let (client, mut connections) = client();
    let watch = |key: &'static str| {
        let client = client.clone();
        tokio::spawn(async move { client.watch(key).await })
    };
    let kept = watch("kept");
    let mut member = WatchStream::accept(&mut connections).await;
    let kept_id = member.next_create().await.watch_id;
    member.respond(kept_id, true, 5);
    let mut kept = kept.await.expect("the task does not panic").expect("the watch has started");
    for (reason, expected) in [
        ("", "the server ended the watch"),
        ("etcdserver: permission denied", "etcdserver: permission denied"),
        ("rpc error: code = Unavailable desc = etcdserver: no leader", "etcdserver: no leader"),
        ("another reason", "another reason"),
    ] {
        for has_started in [true, false] {
            let ended = watch("ended");
            let id = member.next_create().await.watch_id;
            let mut response = WatchResponse { watch_id: id, ..WatchResponse::default() };
            if has_started {
                member.respond(id, true, 5);
            } else {
                // A rejected watch has no id.
                (response.created, response.watch_id) = (true, -1);
            }
            (response.canceled, response.cancel_reason) = (true, reason.to_owned());
            member.send(&response);
            let error = match ended.await.expect("the task does not panic") {
                Ok(mut watcher) => {
                    watcher.next().await.expect_err("the server has canceled the watch")
                }
                Err(error) => error,
            };
            assert_eq!(error.to_string(), expected);
        }
    }
    member.send(&changed(kept_id, &["kept"], false));
    assert_eq!(kept.next().await.expect("the watch continues").events.len(), 1);
}

/// A proxy ignores the ids that the client requests, and assigns its own. The client then matches the confirmations to
/// its watches by the order of the requests.
#[tokio::test(start_paused = true)]
async fn watches_use_the_ids_that_the_server_assigns() {
    let (client, mut connections) = client();
    let watch = |key: &'static str| {
        let client = client.clone();
        tokio::spawn(async move { client.watch(key).await })
    };
    let first = watch("a");
    let mut member = WatchStream::accept(&mut connections).await;
    member.next_create().await;
    let second = watch("b");
    let early = timeout(Duration::from_millis(100), member.next_create()).await;
    assert!(early.is_err(), "a proxy could confirm the second watch first");
    member.respond(0, true, 5);
    member.next_create().await;
    member.respond(1, true, 5);
    let mut first = first.await.expect("the task does not panic").expect("the watch has started");
    let mut second = second.await.expect("the task does not panic").expect("the watch has started");
    member.send(&changed(1, &["b"], false));
    member.send(&changed(0, &["a"], false));
    for (watcher, expected) in [(&mut first, "a"), (&mut second, "b")] {
        let event = watcher.next().await.expect("the watch continues").events.remove(0);
        assert_eq!(event.kv.map(|kv| kv.key), Some(expected.into()));
    }
}

#[tokio::test]
async fn progress_responses_reach_only_confirmed_watches_and_advance_their_resume_revision() {
    let (client, mut connections) = client();
    let watch = |key: &'static str| {
        let client = client.clone();
        tokio::spawn(async move { client.watch(key).revision(5).await })
    };

    let first = watch("first");
    let mut member = WatchStream::accept(&mut connections).await;
    let first_id = member.next_create().await.watch_id;
    member.respond(first_id, true, 7);
    let mut first = first.await.expect("the task does not panic").expect("the watch has started");

    let second = watch("second");
    let second_id = member.next_create().await.watch_id;
    // A progress response for the whole stream. It does not apply to the second watch, which is not confirmed yet.
    member.respond(-1, false, 9);
    member.respond(second_id, true, 9);
    member.respond(second_id, false, 12);
    let mut second = second.await.expect("the task does not panic").expect("the watch has started");
    assert_eq!(revision(first.next().await), 9);
    assert_eq!(
        revision(second.next().await),
        12,
        "a watch ignores progress responses before its confirmation"
    );

    // The client requests progress, and then a third watch. As etcd can, the member responds in the opposite order.
    // The third watch must ignore this progress response, and receives only the next one.
    first.request_progress();
    let third = watch("third");
    let third_id = member.next_create().await.watch_id;
    member.respond(third_id, true, 12);
    member.respond(-1, false, 12);
    let mut third = third.await.expect("the task does not panic").expect("the watch has started");
    third.request_progress();
    member.respond(-1, false, 12);
    member.respond(third_id, false, 14);
    assert_eq!([revision(third.next().await), revision(third.next().await)], [12, 14]);
    assert_eq!([revision(first.next().await), revision(first.next().await)], [12, 12]);
    drop(third);

    // After a lost connection, the two remaining watches continue after the last progress response (12), and not at
    // their original revision (5), which the next member may have compacted.
    drop(member);
    let mut member = WatchStream::accept(&mut connections).await;
    for _ in 0..2 {
        let resumed = member.next_create().await;
        assert_eq!(resumed.start_revision, 13);
        member.respond(resumed.watch_id, true, 14);
    }
}

#[tokio::test(start_paused = true)]
async fn a_watch_that_is_dropped_before_its_start_is_canceled_with_the_servers_id() {
    let (client, mut connections) = client();
    let watch = |key: &'static str| {
        let client = client.clone();
        tokio::spawn(async move { client.watch(key).await })
    };
    let kept = watch("kept");
    let mut member = WatchStream::accept(&mut connections).await;
    member.next_create().await;
    member.respond(0, true, 5);
    let _kept = kept.await.expect("the task does not panic").expect("the watch has started");
    let dropped = watch("dropped");
    let id = member.next_create().await.watch_id;
    dropped.abort();
    // The server has not assigned its watch id yet. So the client first cancels the id that it requested, and cancels
    // the assigned id (1) after the confirmation.
    assert_eq!(member.next_cancel().await, id, "the client does not know the server's id yet");
    member.respond(1, true, 5);
    assert_eq!(member.next_cancel().await, 1);
}

/// The server keeps a compacted watch, and sends no progress responses on the stream while it exists. So the client
/// must cancel that watch.
#[tokio::test(start_paused = true)]
async fn a_compacted_watch_does_not_prevent_progress_responses() {
    let server = FakeServer::default();
    let revisions = ["1", "2", "3"].map(|value| server.put("a", value));
    server.compact(revisions[2]);
    let client = connect(&server);
    let mut watcher = client.watch("b").await.expect("the server responds");
    let mut compacted =
        client.watch("a").revision(revisions[0]).await.expect("the watch has started");
    let error = compacted.next().await.expect_err("its first event was compacted");
    assert!(matches!(error, Error::Compacted(at) if at == revisions[2]), "{error}");
    watcher.request_progress();
    let progress =
        timeout(Duration::from_secs(1), watcher.next()).await.expect("a progress response arrives");
    assert_eq!(revision(progress), revisions[2]);
}

/// A fragmented response can have thousands of revisions. The client must deliver the complete ones before the last
/// fragment arrives. Otherwise, a watch would never advance if each connection failed after the first fragments.
#[tokio::test(start_paused = true)]
async fn complete_revisions_are_delivered_even_if_the_last_fragment_never_arrives() {
    let (client, mut connections) = client();
    let watching = client.clone();
    let watching = async move { watching.watch("").prefix().revision(6).fragment().await };
    let watching = tokio::spawn(watching);
    let mut expected = Vec::new();
    for start in [6, 8, 10] {
        let mut member = WatchStream::accept(&mut connections).await;
        let create = member.next_create().await;
        assert_eq!(create.start_revision, start, "the last revision of a fragment is incomplete");
        member.respond(create.watch_id, true, 20);
        let changes = [("a", start), ("b", start), ("a", start + 1), ("a", start + 2)];
        member.send(&changed_at(create.watch_id, &changes[..2], true));
        member.send(&changed_at(create.watch_id, &changes[2..], true));
        expected.extend(&changes[..3]);
        // The client receives both fragments before the connection is lost.
        sleep(Duration::from_millis(1)).await;
    }
    let mut watcher =
        watching.await.expect("the task does not panic").expect("the watch has started");
    let mut received = Vec::new();
    while received.len() < expected.len() {
        let response = timeout(Duration::from_secs(1), watcher.next()).await;
        let events =
            response.expect("there are further events").expect("the watch continues").events;
        received.extend(events.into_iter().filter_map(|event| event.kv));
    }
    let received =
        received.iter().map(|kv| (kv.key_str().expect("the key is UTF-8"), kv.mod_revision));
    assert_eq!(received.collect::<Vec<_>>(), expected);
}

/// The queue of the reader is full, so the client cancels the watch between two fragments. When the watch resumes, the
/// server sends all events of the incomplete revision 7 again.
#[tokio::test(start_paused = true)]
async fn a_slow_reader_receives_the_events_of_an_incomplete_revision_once() {
    let _limit = UNREAD_EVENTS_BYTES.set(1);
    let (client, mut connections) = client();
    let watching = client.clone();
    let watching = tokio::spawn(async move { watching.watch("").prefix().fragment().await });
    let mut member = WatchStream::accept(&mut connections).await;
    let id = member.next_create().await.watch_id;
    member.respond(id, true, 5);
    let mut watcher = watching.await.expect("the task does not panic").expect("the watch starts");
    member.send(&changed_at(id, &[("a", 6), ("a", 7)], true));
    assert_eq!(member.next_cancel().await, id);
    let mut received = watcher.next().await.expect("the watch continues").events;
    let resumed = member.next_create().await;
    assert_eq!(resumed.start_revision, 7);
    member.respond(resumed.watch_id, true, 7);
    member.send(&changed_at(resumed.watch_id, &[("a", 7), ("b", 7)], false));
    received.extend(watcher.next().await.expect("the watch continues").events);
    let received = received.iter().filter_map(|event| event.kv.as_ref());
    let received = received.map(|kv| (kv.key_str().expect("the key is UTF-8"), kv.mod_revision));
    assert_eq!(received.collect::<Vec<_>>(), [("a", 6), ("a", 7), ("b", 7)]);
}

#[tokio::test(start_paused = true)]
async fn a_watch_continues_after_a_stream_that_ends_or_cannot_be_read() {
    let server = FakeServer::default();
    let client = connect(&server);
    // The first stream ends without a message. The second has a message that cannot be decoded.
    for messages in [Vec::new(), vec![vec![0xff]]] {
        server.queue_outcome("Watch", Outcome::Respond(messages));
    }
    let mut watcher = client.watch("a").await.expect("the third stream works");
    // The client drops another watch while it is disconnected.
    let other = client.watch("b").await.expect("the server responds");
    server.stop();
    sleep(Duration::from_millis(1)).await;
    drop(other);
    let before = server.requests::<WatchRequest>("Watch").len();
    server.resume();
    server.put("a", "1");
    assert_eq!(watcher.next().await.expect("the watch continues").events.len(), 1);
    let requests = server.requests::<WatchRequest>("Watch").split_off(before);
    assert_eq!(requests.len(), 1, "the other watch is not requested again: {requests:?}");
}

#[tokio::test(start_paused = true)]
async fn a_repeated_confirmation_has_no_effect() {
    let (client, mut connections) = client();
    let watching = client.clone();
    let watching = tokio::spawn(async move { watching.watch("a").await });
    let mut member = WatchStream::accept(&mut connections).await;
    let id = member.next_create().await.watch_id;
    // The confirmation, a repeated one, and one for an unknown id.
    for (id, revision) in [(id, 5), (id, 9), (7, 9)] {
        member.respond(id, true, revision);
    }
    let mut watcher =
        watching.await.expect("the task does not panic").expect("the watch has started");
    member.send(&changed(id, &["a"], false));
    assert_eq!(watcher.next().await.expect("the watch continues").events.len(), 1);
    // The watch continues after its last event (revision 6), and not after the second confirmation (9).
    drop(member);
    let mut member = WatchStream::accept(&mut connections).await;
    assert_eq!(member.next_create().await.start_revision, 7);
}

/// Progress responses count towards the limit of the reader's queue. The second one exceeds it, so the client cancels
/// the watch, drops the later responses, and resumes the watch when the queue is empty.
#[tokio::test(start_paused = true)]
async fn unread_progress_responses_pause_a_watch() {
    let _limit = UNREAD_EVENTS_BYTES.set(size_of::<WatchResponse>());
    let (client, mut connections) = client();
    let watching = client.clone();
    let watching = tokio::spawn(async move { watching.watch("a").await });
    let mut member = WatchStream::accept(&mut connections).await;
    let id = member.next_create().await.watch_id;
    member.respond(id, true, 5);
    let mut watcher =
        watching.await.expect("the task does not panic").expect("the watch has started");
    for revision in 6..10 {
        member.respond(-1, false, revision);
    }
    assert_eq!(member.next_cancel().await, id);
    sleep(Duration::from_millis(1)).await;
    assert_eq!([revision(watcher.next().await), revision(watcher.next().await)], [6, 7]);
    assert_eq!(member.next_create().await.start_revision, 8);
}
