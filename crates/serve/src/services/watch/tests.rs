//! Tests of watch streams.

use super::*;
use crate::audit::testing::TestLog;
use crate::grpc::response_queue::ResponseQueue;
use crate::methods::Method;
use crate::services::kv;
use crate::testing::Member;
use api::etcdserverpb::PutRequest;
use api::mvccpb::KeyValue;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use http::HeaderMap;
use server::config::{AuthConfig, RequestConfig};
use server::{Config, WatchEvents};

pub(super) async fn open(
    member: &Member,
    caller: &Caller,
    requests: BoxStream<'static, Result<WatchRequest, Status>>,
) -> BoxStream<'static, WatchResponse> {
    let requests = requests.map(|request| request.map(|request| request.encode_to_vec().into()));
    let replies =
        member.grpc.call(Method::Watch, &HeaderMap::new(), caller, requests.boxed()).await;
    replies.expect("the stream opens").decoded().map(|response| response.expect("no error")).boxed()
}

async fn outbox(member: &Member) -> Outbox<ResponseQueue> {
    let caller = Caller::default();
    Outbox::new(member.call(&caller, Method::Watch).await, ResponseQueue::default())
}

#[tokio::test]
async fn new_watchers_need_a_user_after_authentication_is_enabled() {
    let config = Config {
        auth: AuthConfig { client_cert_auth: true, bcrypt_cost: 4, ..<_>::default() },
        ..Config::default()
    };
    let (member, log) = (Member::start_with(config).await, TestLog::open(""));
    let caller = log.caller();
    let (requests, received) = tokio::sync::mpsc::channel(4);
    let received = stream::unfold(received, |mut received| async {
        Some((Ok(received.recv().await?), received))
    });
    let mut session = open(&member, &caller, received.boxed()).await;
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
async fn only_watchers_with_progress_notify_receive_periodic_notifications() {
    let interval = Duration::from_millis(10);
    let config = Config {
        requests: RequestConfig { watch_progress_interval: interval, ..<_>::default() },
        ..Config::default()
    };
    let (member, caller) = (Member::start_with(config).await, Caller::default());
    let create = |watch_id, progress_notify| {
        let create = WatchCreateRequest { watch_id, progress_notify, ..<_>::default() };
        Ok(WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) })
    };
    let requests = stream::iter([create(1, false), create(2, true)]);
    let mut session = open(&member, &caller, requests.boxed()).await;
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
    let config = Config {
        requests: RequestConfig { watch_progress_interval: interval, ..<_>::default() },
        ..Config::default()
    };
    let member = Member::start_with(config).await;
    // There are only 100 different periods, so some of these streams share one.
    let streams = [(); 150].map(|()| member.server.watch_stream());
    let periods = streams.each_ref().map(|stream| progress_period(&member.server, stream.handle()));
    assert!(periods.iter().all(|period| (interval..interval * 11 / 10).contains(period)));
    assert_eq!(periods.iter().collect::<std::collections::BTreeSet<_>>().len(), 100);
    member.server.stop().await;
}

#[tokio::test]
async fn a_response_is_fragmented_if_it_exceeds_the_request_size_limit() {
    let member = Member::start().await;
    let outbox = outbox(&member).await;
    let limit = member.server.config().requests.max_request_bytes + OVERHEAD_BYTES;
    for (value_bytes, fragment_count) in [(limit / 2 - 200, 1), (limit / 2, 2)] {
        let kv = KeyValue { value: vec![0; value_bytes].into(), ..KeyValue::default() };
        let record = kv.encode_to_vec().into();
        let event = WatchEvent { tombstone: false, record, previous: None };
        let events = WatchEvents::new(vec![event.clone(), event]);
        let item = WatchItem::Events { watch_id: 1, revision: 1, events, fragment: true };
        outbox.send_item(&item);
        assert_eq!(
            std::iter::from_fn(|| outbox.sink.pop()).count(),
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
    let options = options(&WatchCreateRequest { key, range_end, ..<_>::default() });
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

/// Such a response results from a deletion of many small keys. The thread that serves all
/// watches splits it into fragments. If that were slow, it would delay every watch.
#[test]
fn a_response_with_many_events_is_fragmented_quickly() {
    let kv = Some(KeyValue { key: "key".into(), mod_revision: 9, ..KeyValue::default() });
    let events = vec![Event { kv, ..Event::default() }; 100_000];
    let response = WatchResponse { events, ..WatchResponse::default() };
    let (start, limit) = (Instant::now(), response.encoded_len() * 2 / 3);
    let split = fragments(response, limit);
    assert!(start.elapsed() < Duration::from_secs(10), "{:?}", start.elapsed());
    assert_eq!(split.len(), 2);
    assert_eq!(split.iter().map(|fragment| fragment.events.len()).sum::<usize>(), 100_000);
    // One more event would exceed the limit.
    assert!((limit - 20..limit).contains(&split[0].encoded_len()));
}

#[tokio::test]
async fn unread_events_are_limited() {
    let _limit = UNREAD_WATCH_BYTES_MAX.set(30);
    let member = Member::start().await;
    for (len, has_room) in [(29, true), (30, false)] {
        let mut outbox = outbox(&member).await;
        outbox.sink.send(CallResponse::Encoded(vec![0; len].into()));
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
    let event = WatchEvent { tombstone: false, record: kv.encode_to_vec().into(), previous: None };
    let events = WatchEvents::new(vec![event; 90]);
    assert_eq!(events.bytes(), 900);
    let mut queued = Vec::new();
    for fragment in [false, true] {
        let mut outbox = outbox(&member).await;
        outbox.fragment_bytes = 1000;
        let events = Arc::clone(&events);
        let item = WatchItem::Events { watch_id: 1, revision: 1, events, fragment };
        assert!(outbox.try_send(item).is_ok());
        queued.push(outbox.sink.queued_bytes());
    }
    assert!(queued[1] > queued[0], "each fragment has a header: {queued:?}");
    member.server.stop().await;
}
