//! A member exports traces of calls, and serves CPU profiles.

use crate::http::client::get;
use api::etcdserverpb as pb;
use api::etcdserverpb::kv_client::KvClient;
use http_body_util::{BodyExt as _, Full};
use hyper::body::{Bytes, Incoming};
use hyper::header::{HeaderName, HeaderValue};
use hyper::service::service_fn;
use hyper::{HeaderMap, Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message as _;
use quorate_process::{Options, Server, TIMEOUT, subject};
use std::convert::Infallible;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::time::timeout;

/// The id of the trace that the client requests.
const TRACE_ID: [u8; 16] = [7; 16];

/// Starts a collector of traces. Returns its address and the received requests.
async fn start_collector() -> (String, mpsc::Receiver<Bytes>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
    let address = listener.local_addr().expect("a bound socket has an address").to_string();
    let (sent, received) = mpsc::channel(100);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let sent = sent.clone();
            let service = service_fn(move |request: Request<Incoming>| {
                let sent = sent.clone();
                async move {
                    assert!(request.uri().path().ends_with(".trace.v1.TraceService/Export"));
                    let body =
                        request.into_body().collect().await.expect("the request is complete");
                    sent.send(body.to_bytes()).await.expect("the test reads the requests");
                    let (name, zero) = ("grpc-status", HeaderValue::from_static("0"));
                    let trailers = HeaderMap::from_iter([(HeaderName::from_static(name), zero)]);
                    let empty = Full::new(Bytes::from_static(&[0; 5]));
                    let response = empty.with_trailers(std::future::ready(Some(Ok(trailers))));
                    Ok::<_, Infallible>(Response::new(response))
                }
            });
            let http = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
            tokio::spawn(http.serve_connection(TokioIo::new(stream), service));
        }
    });
    (address, received)
}

fn contains_bytes(bytes: &[u8], text: &[u8]) -> bool {
    bytes.windows(text.len()).any(|window| window == text)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_are_traced_on_request() {
    let (address, mut received) = start_collector().await;
    let options = Options::without_sync()
        .flag("--enable-distributed-tracing")
        .flag(&format!("--distributed-tracing-address={address}"))
        .flag("--distributed-tracing-instance-id=member-7");
    let server = tokio::task::block_in_place(|| Server::start(&subject(), options));
    let mut client = KvClient::new(server.channel());
    // By default, the client decides whether a call is traced. This call has no trace context.
    client
        .put(pb::PutRequest { key: "a".into(), ..Default::default() })
        .await
        .expect("the put succeeds");
    let digits: String = TRACE_ID.iter().map(|byte| format!("{byte:02x}")).collect();
    let parent = format!("00-{digits}-0102030405060708-01");
    let mut range = tonic::Request::new(pb::RangeRequest { key: "a".into(), ..Default::default() });
    range.metadata_mut().insert("traceparent", parent.parse().expect("the header value is valid"));
    client.range(range).await.expect("the read succeeds");
    let texts = [
        "etcdserverpb.KV/Range",
        "member-7",
        "rpc.method",
        "rpc.system.name",
        "rpc.response.status_code",
        "server.address",
        "server.port",
        // The span within the call.
        "range_begin",
        "keys_only",
    ];
    // The spans of a call may arrive in several requests.
    let mut exported = Vec::new();
    while let Some(text) = texts.iter().find(|text| !contains_bytes(&exported, text.as_bytes())) {
        let request = timeout(TIMEOUT, received.recv()).await;
        let request = request.unwrap_or_else(|_| panic!("no {text:?} in {exported:?}"));
        exported.extend(request.expect("the collector runs"));
    }
    assert!(contains_bytes(&exported, &TRACE_ID), "{exported:?}");
    assert!(!contains_bytes(&exported, b"etcdserverpb.KV/Put"), "{exported:?}");
}

/// The fields of `profile.proto` (`github.com/google/pprof`) that this test needs.
#[derive(Clone, PartialEq, prost::Message)]
struct Profile {
    #[prost(message, repeated, tag = "2")]
    sample: Vec<Sample>,
    #[prost(string, repeated, tag = "6")]
    string_table: Vec<String>,
    #[prost(int64, tag = "10")]
    duration_nanos: i64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Sample {
    #[prost(uint64, repeated, tag = "1")]
    location_id: Vec<u64>,
}

#[test]
fn debug_pages_hide_the_secrets_of_the_command_line() {
    let options =
        Options::without_sync().flag("--enable-pprof").flag("--discovery-password=secret");
    let server = Server::start(&subject(), options);
    for path in ["/debug/vars", "/debug/pprof/cmdline"] {
        let page = get(server.client_address(), path);
        assert!(page.contains("--discovery-password=(hidden)"), "{page}");
    }
}

#[test]
fn a_cpu_profile_contains_function_names() {
    let server = Server::start(&subject(), Options::without_sync().flag("--enable-pprof"));
    let address = server.client_address();
    assert!(get(address, "/debug/pprof/").contains("profile?seconds=30"));
    assert!(get(address, "/debug/pprof/cmdline").contains("--enable-pprof"));
    let is_profiled = Arc::new(AtomicBool::new(false));
    let work = std::thread::spawn({
        let is_profiled = Arc::clone(&is_profiled);
        move || {
            while !is_profiled.load(Ordering::Relaxed) {
                get(address, "/metrics");
            }
        }
    });
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let profile = read_profile(address);
        assert_eq!(profile.duration_nanos, 1_000_000_000);
        assert!(profile.sample.iter().all(|sample| !sample.location_id.is_empty()));
        if profile.string_table.iter().any(|name| name.contains("quorate_serve")) {
            break;
        }
        // On a busy machine, the server may have used little CPU time.
        assert!(Instant::now() < deadline, "no function of the server: {profile:?}");
    }
    is_profiled.store(true, Ordering::Relaxed);
    work.join().expect("all requests succeed");
}

/// Returns the CPU profile of a second.
fn read_profile(address: SocketAddr) -> Profile {
    let mut stream = TcpStream::connect(address).expect("the server accepts the connection");
    let request =
        "GET /debug/pprof/profile?seconds=1 HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";
    stream.write_all(request.as_bytes()).expect("the connection is open");
    let mut response = Vec::new();
    stream.read_to_end(&mut response).expect("the response is complete");
    let body =
        response.windows(4).position(|end| end == b"\r\n\r\n").expect("the response has a head")
            + 4;
    let mut profile = Vec::new();
    flate2::read::GzDecoder::new(&response[body..])
        .read_to_end(&mut profile)
        .expect("the body is gzip");
    Profile::decode(&profile[..]).expect("the body is a profile")
}
