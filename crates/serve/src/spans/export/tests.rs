//! Tests of the exporter, with a mock collector in the same process.

use super::*;
use crate::body::BoxError;
use crate::spans::messages::PartialSuccess;
use bytes::Bytes;
use grpc::{Code, MessageReader, Status};
use http::{HeaderMap, Request, Response};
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

/// Returns the dialer for a collector that responds only if `responds` is true.
fn client_config(responds: bool) -> (Dialer, Received) {
    client_config_with_failures(Vec::new(), responds)
}

/// Returns the dialer for a collector that rejects the first requests with `failures`. It responds only if `responds`
/// is true.
fn client_config_with_failures(failures: Vec<Status>, responds: bool) -> (Dialer, Received) {
    client_config_with_response(ExportResponse { partial_success: None }, failures, responds)
}

/// Returns the dialer for a collector that sends `response`, with the status in `failures` for the first requests. If
/// `responds` is false, the collector records the requests, but never responds.
///
/// The collector accepts compressed requests only with the header `tenant: gzip`, and requires compression with it.
fn client_config_with_response(
    response: ExportResponse,
    failures: Vec<Status>,
    responds: bool,
) -> (Dialer, Received) {
    let response = response.encode_to_vec();
    let len = u8::try_from(response.len()).expect("a short response");
    // A gRPC message has a prefix of five bytes: the compression flag and the length.
    let response = Bytes::from([&[0, 0, 0, 0, len], &response[..]].concat());
    let (received, started) = (Received::default(), Instant::now());
    let recorded = Arc::clone(&received);
    let config = Dialer::in_process(move || {
        let (client_end, server_end) = duplex(1 << 16);
        let (received, response) = (Arc::clone(&recorded), response.clone());
        let failures = failures.clone();
        let service = move |request: Request<http2::Body>| {
            let failures = failures.clone();
            let (received, message) = (Arc::clone(&received), response.clone());
            async move {
                let has_gzip =
                    |name| request.headers().get(name).is_some_and(|value| value == "gzip");
                let is_compressed = has_gzip("tenant");
                assert_eq!(has_gzip("grpc-encoding"), is_compressed);
                let mut body =
                    request.into_body().collect().await.expect("a whole request").to_bytes();
                assert_eq!(body[0], u8::from(is_compressed));
                let request =
                    MessageReader::default().next_message(&mut body, is_compressed, 1 << 20);
                let request = request.expect("a valid message").expect("a whole message");
                let request = ExportRequest::decode(request).expect("a valid export request");
                let entry = (started.elapsed().as_millis(), request.len());
                let request_count = {
                    let mut received = received.lock().expect("the lock is not poisoned");
                    received.push(entry);
                    received.len()
                };
                if !responds {
                    pending::<()>().await;
                }
                let mut trailers = HeaderMap::new();
                failures.get(request_count - 1).unwrap_or(&Status::OK).write(&mut trailers);
                let frames = [Frame::data(message), Frame::trailers(trailers)];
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
fn start(collector: Dialer) -> (Tracer, Exporter) {
    start_with_variables(collector, &[])
}

fn start_with_variables(collector: Dialer, variables: &[(&str, &str)]) -> (Tracer, Exporter) {
    let tracing = Tracing {
        address: "collector:4317".to_owned(),
        service: "quorate".to_owned(),
        instance: String::new(),
        // The sampling rate: every call is traced.
        per_million: 1_000_000,
    };
    Exporter::start_with(collector, &tracing, Variables::from_pairs(variables))
        .expect("a valid configuration")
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
    let (config, received) = client_config_with_failures(
        vec![Status::new(Code::Internal, "")],
        /* responds */ true,
    );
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
            start(client_config_with_response(response, Vec::new(), /* responds */ true).0);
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

/// Returns the times of all attempts to send one span, in milliseconds since the first one.
async fn attempts(failures: Vec<Status>, variables: &[(&str, &str)]) -> Vec<u128> {
    let (dialer, received) = client_config_with_failures(failures, /* responds */ true);
    let (tracer, exporter) = start_with_variables(dialer, variables);
    queue_spans(&tracer, 1);
    sleep(millis(100_000)).await;
    exporter.end().await;
    let received = received.lock().expect("the lock is not poisoned");
    received.iter().map(|(time, _)| time - received[0].0).collect()
}

#[tokio::test(start_paused = true)]
async fn temporary_failures_are_retried_with_growing_pauses_until_the_timeout() {
    let _limit = COLLECTOR_TIMEOUT.set(millis(10_000));
    let failures = |count| vec![Status::new(Code::Unavailable, "busy"); count];
    let times = attempts(failures(2), &[]).await;
    assert!(matches!(times[..], [0, 800..=1200, 2400..=3600]), "{times:?}");
    assert_eq!(attempts(failures(9), &[]).await.len(), 4);
    for name in ["OTEL_EXPORTER_OTLP_TIMEOUT", "OTEL_BSP_EXPORT_TIMEOUT"] {
        assert_eq!(attempts(failures(9), &[(name, "2000")]).await.len(), 2, "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_exhausted_collector_gets_a_retry_only_after_the_delay_that_it_names() {
    use base64::Engine as _;
    let _limit = COLLECTOR_TIMEOUT.set(millis(10_000));
    let exhausted = Status::new(Code::ResourceExhausted, "");
    assert_eq!(attempts(vec![exhausted.clone()], &[]).await, [0]);
    // A `google.rpc.Status` with a delay of 7 seconds.
    let details =
        b"\x1a\x30\x0a\x28type.googleapis.com/google.rpc.RetryInfo\x12\x04\x0a\x02\x08\x07";
    let details = base64::engine::general_purpose::STANDARD.encode(details).into();
    assert_eq!(attempts(vec![Status { details, ..exhausted }], &[]).await, [0, 7000]);
}

#[tokio::test(start_paused = true)]
async fn variables_set_headers_compression_and_batches() {
    let variables = [
        ("OTEL_EXPORTER_OTLP_HEADERS", "tenant=gzip"),
        ("OTEL_EXPORTER_OTLP_COMPRESSION", "gzip"),
        ("OTEL_BSP_SCHEDULE_DELAY", "300"),
        ("OTEL_BSP_MAX_EXPORT_BATCH_SIZE", "2"),
        ("OTEL_BSP_MAX_QUEUE_SIZE", "3"),
    ];
    let (dialer, received) = client_config(/* responds */ true);
    let (tracer, exporter) = start_with_variables(dialer, &variables);
    queue_spans(&tracer, 5);
    sleep(millis(1000)).await;
    exporter.end().await;
    assert_eq!(*received.lock().expect("the lock is not poisoned"), [(0, 2), (300, 1)]);
}

#[tokio::test]
async fn a_certificate_in_a_variable_prevents_plain_text() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let variables = Variables::from_pairs(&[("OTEL_EXPORTER_OTLP_CERTIFICATE", "ca.pem")]);
    // This dialer has no TLS, so it fails for an address that requires it.
    let mut collector = Collector::new(Dialer::plain(), &address, &variables).unwrap();
    let status = collector.export(&request(&[], &[]), millis(500)).await.unwrap_err();
    assert!(status.message.contains("TLS"), "{status:?}");
}
