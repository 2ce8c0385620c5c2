//! Tests of the exporter, with a mock collector in the same process.

use super::*;
use crate::body::BoxError;
use crate::spans::messages::PartialSuccess;
use bytes::Bytes;
use grpc::Code;
use http::{HeaderMap, HeaderValue, Request, Response};
use http_body_util::{BodyExt as _, StreamBody};
use http2::NoFastCalls;
use hyper::body::Frame;
use prost::Message as _;
use std::future::pending;
use std::sync::Mutex;
use tokio::io::duplex;

/// For each request that a collector has received: the milliseconds since the collector's start, and the number of
/// spans.
type Received = Arc<Mutex<Vec<(u128, usize)>>>;

/// Returns the configuration of a client for a collector that responds only if `responds` is true.
fn client_config(responds: bool) -> (Config, Received) {
    client_config_with_failures(0, responds)
}

/// Returns the configuration of a client for a collector that rejects the first `failures`
/// requests. It responds only if `responds` is true.
fn client_config_with_failures(failures: usize, responds: bool) -> (Config, Received) {
    client_config_with_response(ExportResponse { partial_success: None }, failures, responds)
}

/// Returns the configuration of a client for a collector that sends `response`, with an error status for the first
/// `failures` requests. If `responds` is false, the collector records the requests, but never responds.
fn client_config_with_response(
    response: ExportResponse,
    failures: usize,
    responds: bool,
) -> (Config, Received) {
    let response = response.encode_to_vec();
    let len = u8::try_from(response.len()).expect("a short response");
    // A gRPC message has a prefix of five bytes: the compression flag and the length.
    let response = Bytes::from([&[0, 0, 0, 0, len], &response[..]].concat());
    let (received, started) = (Received::default(), Instant::now());
    let recorded = Arc::clone(&received);
    let config = Config::in_process(move || {
        let (client_end, server_end) = duplex(1 << 16);
        let (received, response) = (Arc::clone(&recorded), response.clone());
        let service = move |request: Request<http2::Body>| {
            let (received, message) = (Arc::clone(&received), response.clone());
            async move {
                let body = request.into_body().collect().await.expect("a whole request").to_bytes();
                let request = ExportRequest::decode(&body[5..]).expect("a valid export request");
                let entry = (started.elapsed().as_millis(), request.len());
                let request_count = {
                    let mut received = received.lock().expect("the lock is not poisoned");
                    received.push(entry);
                    received.len()
                };
                if !responds {
                    pending::<()>().await;
                }
                let code = if request_count <= failures { Code::Internal } else { Code::Ok };
                let code = HeaderValue::from(i32::from(code));
                let status = [("grpc-status".parse().expect("a valid header name"), code)];
                let frames = [Frame::data(message), Frame::trailers(HeaderMap::from_iter(status))];
                let frames = futures_util::stream::iter(frames.map(Ok::<_, BoxError>));
                let response = Response::builder().header("content-type", "application/grpc");
                response.body(StreamBody::new(frames)).expect("a valid response")
            }
        };
        let options = Arc::<http2::Options>::default();
        tokio::spawn(http2::serve(
            server_end,
            Bytes::new(),
            options,
            NoFastCalls,
            service,
            pending(),
        ));
        client_end
    });
    (config, received)
}

/// Starts an exporter. `Exporter::end` stops it, after it has sent the remaining spans or has timed out.
fn start(collector: Config) -> (Tracer, Exporter) {
    let tracing = Tracing {
        address: String::new(),
        service: "quorate".to_owned(),
        instance: String::new(),
        // The sampling rate: every call is traced.
        per_million: 1_000_000,
    };
    Exporter::start_with(collector, tracing).expect("a valid configuration")
}

/// Starts and ends `count` calls, each of which adds one span to the queue of the exporter.
fn queue_spans(tracer: &Tracer, count: usize) {
    for _ in 0..count {
        tracer.start("a/B", None, None).expect("every call is sampled").end(Code::Ok);
    }
}

fn millis(count: u64) -> Duration {
    Duration::from_millis(count)
}

#[tokio::test(start_paused = true)]
async fn spans_are_sent_in_batches() {
    let _limits = [SPAN_INTERVAL.set(millis(700)), SPAN_BATCH_MAX.set(2)];
    let (config, received) = client_config(/* responds */ true);
    let (tracer, exporter) = start(config);
    queue_spans(&tracer, 5);
    sleep(millis(800)).await;
    queue_spans(&tracer, 1);
    sleep(millis(700)).await;
    exporter.end().await;
    // Full batches are sent at once, and the remaining spans at the end of each interval.
    assert_eq!(
        *received.lock().expect("the lock is not poisoned"),
        [(0, 2), (0, 2), (700, 1), (1400, 1)]
    );
}

#[tokio::test(start_paused = true)]
async fn the_export_continues_after_a_collector_error_without_resending() {
    let _limit = SPAN_INTERVAL.set(millis(700));
    let (config, received) = client_config_with_failures(1, /* responds */ true);
    let (tracer, exporter) = start(config);
    queue_spans(&tracer, 2);
    sleep(millis(800)).await;
    queue_spans(&tracer, 1);
    exporter.end().await;
    // The two spans of the failed request are not sent again.
    assert_eq!(*received.lock().expect("the lock is not poisoned"), [(700, 2), (800, 1)]);
}

#[tokio::test(start_paused = true)]
async fn spans_beyond_the_queue_limit_are_dropped_and_logged() {
    let _limits = [WAITING_SPANS_MAX.set(3), SPAN_BATCH_MAX.set(100)];
    let _interval = SPAN_INTERVAL.set(millis(700));
    let (logs, (config, received)) =
        (testkit::Logs::record("quorate_serve"), client_config(/* responds */ true));
    let (tracer, exporter) = start(config);
    queue_spans(&tracer, 5);
    sleep(millis(800)).await;
    queue_spans(&tracer, 3);
    sleep(millis(700)).await;
    queue_spans(&tracer, 4);
    exporter.end().await;
    assert_eq!(
        *received.lock().expect("the lock is not poisoned"),
        [(700, 3), (1400, 3), (1500, 3)]
    );
    let warnings = logs.take(tracing::Level::WARN);
    assert_eq!(warnings.len(), 2, "{warnings:?}");
    assert!(warnings[0].ends_with(" dropped=2") && warnings[1].ends_with(" dropped=1"));
}

#[tokio::test(start_paused = true)]
async fn dropped_spans_are_logged_while_the_collector_is_unresponsive() {
    let _limits = [WAITING_SPANS_MAX.set(3), SPAN_BATCH_MAX.set(1)];
    let _times = [SPAN_INTERVAL.set(millis(10)), COLLECTOR_TIMEOUT.set(millis(100))];
    let logs = testkit::Logs::record("quorate_serve");
    let (tracer, exporter) = start(client_config(/* responds */ false).0);
    queue_spans(&tracer, 5);
    sleep(millis(150)).await;
    let warnings = logs.take(tracing::Level::WARN);
    assert!(warnings.iter().any(|line| line.ends_with(" dropped=2")), "{warnings:?}");
    exporter.end().await;
}

#[tokio::test(start_paused = true)]
async fn exports_to_an_unresponsive_collector_time_out() {
    let _limits = [SPAN_INTERVAL.set(millis(700)), COLLECTOR_TIMEOUT.set(millis(1300))];
    let (config, received) = client_config(/* responds */ false);
    let (tracer, exporter) = start(config);
    queue_spans(&tracer, 1);
    sleep(millis(1000)).await;
    queue_spans(&tracer, 2);
    sleep(millis(1800)).await;
    // The first request times out at 700 + 1300 ms, and the next one follows an interval later.
    assert_eq!(*received.lock().expect("the lock is not poisoned"), [(700, 1), (2700, 2)]);
    // The second request is still open, so the exporter stops only after `LAST_SPANS_TIMEOUT`.
    let start = Instant::now();
    exporter.end().await;
    assert_eq!(start.elapsed(), LAST_SPANS_TIMEOUT);
}

#[tokio::test(start_paused = true)]
async fn spans_that_the_collector_rejects_are_logged() {
    for (rejected_spans, expected_warnings) in [(0, 0), (2, 1)] {
        let partial_success = PartialSuccess { rejected_spans, error_message: "too old".into() };
        let response = ExportResponse { partial_success: Some(partial_success) };
        let logs = testkit::Logs::record("quorate_serve");
        let (tracer, exporter) =
            start(client_config_with_response(response, 0, /* responds */ true).0);
        queue_spans(&tracer, 3);
        exporter.end().await;
        let warnings = logs.take(tracing::Level::WARN);
        assert_eq!(warnings.len(), expected_warnings, "{warnings:?}");
        assert!(warnings.iter().all(|line| line.ends_with(" rejected=2 error=\"too old\"")));
    }
}

#[tokio::test(start_paused = true)]
async fn dropped_spans_are_logged_once_per_interval() {
    let _limits = [WAITING_SPANS_MAX.set(3), SPAN_BATCH_MAX.set(1)];
    let _interval = SPAN_INTERVAL.set(millis(700));
    let logs = testkit::Logs::record("quorate_serve");
    let (tracer, exporter) = start(client_config(/* responds */ true).0);
    // The queue holds three spans, so two are dropped, and then one more in the same interval.
    for calls in [5, 4] {
        queue_spans(&tracer, calls);
        sleep(millis(100)).await;
    }
    let warnings = logs.take(tracing::Level::WARN);
    assert!(warnings.len() == 1 && warnings[0].ends_with(" dropped=2"), "{warnings:?}");
    sleep(millis(700)).await;
    let warnings = logs.take(tracing::Level::WARN);
    assert!(warnings.len() == 1 && warnings[0].ends_with(" dropped=1"), "{warnings:?}");
    exporter.end().await;
}
