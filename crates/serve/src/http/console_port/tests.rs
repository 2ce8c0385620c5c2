//! Tests of the port that serves the console (the user interface in the browser): which requests the port accepts, and
//! how it connects to another member (`Remote`) when a call names that member.

use super::*;
use crate::testing::Member;
use api::etcdserverpb::{StatusRequest, StatusResponse};
use client::Tls;
use futures_util::FutureExt as _;
use http_body_util::BodyExt as _;
use net::Address;
use server::config::AuthConfig;
use std::os::unix::net::UnixListener;
use std::time::Duration;
use testkit::Logs;
use tokio::time::Instant;
use tracing::Level;

fn port(member: &Member, url: &str, settings: &ConsoleSettings) -> ConsolePort {
    let url = Url { text: url.to_owned(), address: Address::parse(url).expect("a valid URL") };
    ConsolePort::new(member.grpc.clone(), TlsOptions::default(), &url, settings)
}

/// Sends a request, and returns the status and the body of the response. `request` is a method and a path, and `fields`
/// has one header field per line. The body of the request always names the key "a", in base64.
async fn send(port: &ConsolePort, request: &str, fields: &str) -> (u16, String) {
    let (method, path) = request.split_once(' ').expect("a method and a path");
    let mut builder = Request::builder().method(method).uri(path);
    for (name, value) in fields.lines().filter_map(|line| line.trim().split_once(": ")) {
        builder = builder.header(name, value);
    }
    // `whole` creates an HTTP body from bytes in memory.
    let request = builder.body(whole(r#"{"key":"YQ=="}"#)).expect("a valid request");
    let response = port.handle(request, &Caller::default()).await;
    let status = response.status().as_u16();
    let text = response.into_body().collect().await.expect("a whole body").to_bytes();
    (status, String::from_utf8_lossy(&text).into_owned())
}

const CALL: &str = "POST /v3/kv/range";

/// The header fields that the console's own script sends with each call.
const CONSOLE_HEADERS: &str = "host: localhost:1\norigin: http://localhost:1\n\
                               sec-fetch-site: same-origin\nx-quorate-console: 1";

#[tokio::test]
async fn only_a_call_that_may_be_large_waits_for_memory() {
    let member = Member::start().await;
    let port = port(&member, "http://127.0.0.1:1", &ConsoleSettings::default());
    let budget = member.grpc.resources.budget();
    for (length, must_wait) in
        [("content-length: 14", false), ("content-length: 1000000", true), ("", true)]
    {
        let all_memory = budget.take_all_shares();
        let fields = format!("{CONSOLE_HEADERS}\n{length}");
        let mut call = Box::pin(send(&port, "POST /v3/console/describe", &fields));
        assert_eq!(call.as_mut().now_or_never().is_none(), must_wait, "{length}");
        drop(all_memory);
        if must_wait {
            assert!(call.await.1.contains("values: specify a list"), "{length}");
        }
    }
    member.server.stop().await;
}

#[tokio::test]
async fn an_import_counts_at_its_decoded_size() {
    let requests = server::config::RequestConfig { memory_budget: 2 << 20, ..<_>::default() };
    let member = Member::start_with(server::Config { requests, ..<_>::default() }).await;
    let (grpc, caller, tls) = (&member.grpc, &Caller::default(), &TlsOptions::default());
    let read_file = async |keys: usize| {
        let line = |number| format!("{{\"key\":\"/users/{number:07}\",\"value\":\"on\"}}\n");
        let file = String::from_iter((0..keys).map(line));
        let calls = OwnCalls { grpc, caller, tls };
        calls.respond("read-file", Some(file.len() as u64), whole(file)).await
    };

    let free = grpc.resources.budget().free();
    let response = read_file(5_000).await.expect("the file fits");
    assert!(grpc.resources.budget().free() < free, "the response counts until it is sent");
    drop(response);

    // The file itself has less than half of the budget.
    let error = read_file(20_000).await.expect_err("the keys do not fit");
    assert!(error.message.contains("--memory-budget"), "{error}");
    member.server.stop().await;
}

/// A page of another site must not be able to call the API through the user's browser. With DNS rebinding, such a site
/// lets its own name resolve to this server, so the port rejects unknown host names with 421 (Misdirected Request).
#[tokio::test]
async fn the_port_accepts_api_calls_only_from_the_console_page() {
    let member = Member::start().await;
    let port = port(&member, "http://127.0.0.1:1", &ConsoleSettings::default());
    for (case, request, fields, expected) in [
        ("the page", "GET /", "host: localhost:1", 200),
        ("a call of the console", CALL, CONSOLE_HEADERS, 200),
        ("a page after DNS rebinding", "GET /", "host: evil.example", 421),
        (
            "a call after DNS rebinding",
            CALL,
            "host: evil.example\norigin: http://evil.example\nsec-fetch-site: same-origin\nx-quorate-console: 1",
            421,
        ),
        (
            "a form on another site",
            CALL,
            "host: localhost:1\norigin: http://evil.example\nsec-fetch-site: cross-site\ncookie: token=a.1",
            403,
        ),
        (
            "a CORS preflight request of another site",
            "OPTIONS /v3/kv/range",
            "host: localhost:1\norigin: http://evil.example\naccess-control-request-method: POST\n\
             access-control-request-headers: x-quorate-console",
            403,
        ),
        ("a call without the console's headers", CALL, "host: localhost:1", 403),
        (
            "a WebSocket of another site",
            "GET /v3/watch",
            "host: localhost:1\norigin: http://evil.example\nconnection: upgrade\nupgrade: websocket\n\
             sec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==",
            403,
        ),
        ("another path of the client port", "GET /metrics", "host: localhost:1", 404),
        ("another path of the client port", "GET /health", "host: localhost:1", 404),
        ("the description of the API", "GET /v3/openapi.json", CONSOLE_HEADERS, 405),
    ] {
        let (status, text) = send(&port, request, fields).await;
        assert_eq!(status, expected, "{case}: {text}");
    }
    member.server.stop().await;
}

/// The console port checks permissions as the client port does. A token in a cookie does not identify a user, because
/// browsers also add cookies to requests of other sites.
#[tokio::test]
async fn a_token_in_a_cookie_does_not_authenticate_a_user() {
    // `client_cert_auth` only matters for the caller that `enable_auth` returns, which this test does not use.
    let config = server::Config {
        auth: AuthConfig { client_cert_auth: true, ..<_>::default() },
        ..server::Config::default()
    };
    let member = Member::start_with(config).await;
    let port = port(&member, "http://127.0.0.1:1", &ConsoleSettings::default());
    member.enable_auth().await;
    for path in ["kv/range", "maintenance/snapshot", "cluster/member/list", "maintenance/status"] {
        for cookie in ["", "\ncookie: token=a.1"] {
            let request = format!("POST /v3/{path}");
            let (status, text) = send(&port, &request, &format!("{CONSOLE_HEADERS}{cookie}")).await;
            assert!(text.contains("user name is empty"), "{path}: {status} {text}");
        }
    }
    member.server.stop().await;
}

/// While authentication is disabled, a console port that other machines can reach rejects requests with 403 and logs a
/// warning, unless `--console-allow-without-auth` is set. Loopback addresses and Unix sockets are not restricted.
#[tokio::test]
async fn a_non_loopback_port_rejects_requests_until_authentication_is_enabled() {
    // `client_cert_auth` only matters for the caller that `enable_auth` returns, which this test does not use.
    let config = server::Config {
        auth: AuthConfig { client_cert_auth: true, ..<_>::default() },
        ..server::Config::default()
    };
    let member = Member::start_with(config).await;
    let allowed = ConsoleSettings { allows_without_auth: true, ..ConsoleSettings::default() };
    let get_page = async |url: &str, settings: &ConsoleSettings| {
        send(&port(&member, url, settings), "GET /", "host: 192.0.2.1:1").await
    };
    let (status, text) = get_page("http://0.0.0.0:1", &ConsoleSettings::default()).await;
    assert_eq!(status, 403);
    assert!(text.contains("etcdctl auth enable") && text.contains("--console-allow-without-auth"));
    assert_eq!(get_page("http://0.0.0.0:1", &allowed).await.0, 200);
    assert_eq!(get_page("http://127.0.0.1:1", &ConsoleSettings::default()).await.0, 200);
    assert_eq!(get_page("unix:///run/console.sock", &ConsoleSettings::default()).await.0, 200);
    let logs = Logs::record("quorate_serve");
    let has_warning = |url: &str| {
        // `announce` writes the port's log lines at startup.
        port(&member, url, &ConsoleSettings::default()).announce(url);
        logs.take(Level::WARN).iter().any(|line| line.starts_with("the console is closed until"))
    };
    assert!(has_warning("http://0.0.0.0:1") && !has_warning("http://127.0.0.1:1"));
    member.enable_auth().await;
    assert!(!has_warning("http://0.0.0.0:1"));
    assert_eq!(get_page("http://0.0.0.0:1", &ConsoleSettings::default()).await.0, 200);
    member.server.stop().await;
}

#[tokio::test]
async fn a_port_without_tls_is_closed_if_only_certificates_protect_the_keys() {
    let config = server::Config {
        auth: AuthConfig { client_cert_auth: true, ..<_>::default() },
        ..server::Config::default()
    };
    let member = Member::start_with(config).await;
    let logs = Logs::record("quorate_serve");
    let check = async |text: &str, settings: &ConsoleSettings, expected: u16| {
        // Each of these settings makes the client port require certificates.
        for tls in [
            TlsOptions { client_cert_auth: true, ..TlsOptions::default() },
            TlsOptions { trusted_ca_file: Some("ca.crt".into()), ..TlsOptions::default() },
        ] {
            let url =
                Url { text: text.to_owned(), address: Address::parse(text).expect("a valid URL") };
            let mut port = ConsolePort::new(member.grpc.clone(), tls, &url, settings);
            port.announce(text);
            let warns = logs.take(Level::WARN).iter().any(|line| line.contains("has no TLS"));
            let status = send(&port, "GET /", CONSOLE_HEADERS).await.0;
            let rejects_calls = send(&port, CALL, CONSOLE_HEADERS).await.1.contains("is closed");
            let is_closed = expected == 403;
            assert_eq!((status, warns, rejects_calls), (expected, is_closed, is_closed), "{text}");
            port.allow_without_certificate();
            assert_eq!(send(&port, "GET /", CONSOLE_HEADERS).await.0, 200, "{text}");
        }
    };
    let default = ConsoleSettings::default();
    let allowed = ConsoleSettings { allows_without_auth: true, ..ConsoleSettings::default() };
    check("http://127.0.0.1:1", &default, 403).await;
    check("unix://console:1", &default, 403).await;
    check("https://127.0.0.1:1", &default, 200).await;
    check("http://127.0.0.1:1", &allowed, 200).await;
    member.enable_auth().await;
    check("http://127.0.0.1:1", &default, 200).await;
    member.server.stop().await;
}

/// When the console forwards a call to another member, it presents the separate client certificate if there is one, and
/// otherwise the server certificate. `generated` stands for `--auto-tls`, whose certificates cannot be verified.
#[test]
fn forwarded_calls_use_the_client_certificate_or_else_the_server_certificate() {
    let path = |name: &str| Some(name.into());
    let server = TlsOptions {
        cert_file: path("server.crt"),
        key_file: path("server.key"),
        trusted_ca_file: path("ca.crt"),
        ..TlsOptions::default()
    };
    let separate = TlsOptions {
        client_cert_file: path("client.crt"),
        client_key_file: path("client.key"),
        ..server.clone()
    };
    let generated = TlsOptions { insecure_skip_verify: true, ..server.clone() };
    let client_tls = |name: &str| {
        let tls = Tls::default().ca_file("ca.crt");
        tls.certificate(format!("{name}.crt"), format!("{name}.key"))
    };
    for (tls, expected) in [
        (server, client_tls("server")),
        (separate, client_tls("client")),
        (generated, client_tls("server").insecure_skip_verify()),
        (TlsOptions::default(), Tls::default()),
    ] {
        let certificates = Remote { id: 1, tls }.certificates();
        assert_eq!(format!("{certificates:?}"), format!("{expected:?}"));
    }
}

#[test]
fn only_urls_with_tls_need_certificates() {
    let trusted_ca_file = Some("missing.crt".into());
    let remote = Remote { id: 1, tls: TlsOptions { trusted_ca_file, ..TlsOptions::default() } };
    let connect = |url: &str| remote.connect(vec![url.to_owned()], "token").map(drop);
    assert!(connect("http://127.0.0.1:1").is_ok());
    let error = connect("https://127.0.0.1:1").expect_err("the CA file is missing").to_string();
    assert!(error.contains("missing.crt"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_call_to_an_unresponsive_member_times_out() {
    let _limit = remote::REMOTE_CALL_TIMEOUT.set(Duration::from_millis(700));
    let folder = tempfile::tempdir().expect("a temporary folder");
    let path = folder.path().join("socket");
    // The kernel completes connections to this listener, but nothing reads from them, so the call gets no response.
    let _listener = UnixListener::bind(&path).expect("the path is free");
    let remote = Remote { id: 1, tls: TlsOptions::default() };
    let client = remote.connect(vec![format!("unix://{}", path.display())], "token");
    let (client, start) = (client.expect("a valid URL"), Instant::now());
    let request = StatusRequest::default();
    let result = client.call::<_, StatusResponse>("/etcdserverpb.Maintenance/Status", &request);
    let error = result.await.expect_err("there is no response");
    assert!(matches!(error, client::Error::TimedOut { .. }), "{error}");
    assert_eq!(start.elapsed(), Duration::from_millis(700));
}

/// The header `x-quorate-member` selects the member that executes a call. It accepts only the id of a member, so a
/// caller cannot make the server connect to an arbitrary address.
#[tokio::test]
async fn the_member_header_accepts_only_ids_of_cluster_members() {
    let member = Member::start().await;
    let port = port(&member, "http://127.0.0.1:1", &ConsoleSettings::default());
    let own = member.server.id().to_string();
    for (id, expected) in [(&*own, 200), ("1", 404), ("http://evil.example", 404), ("-1", 404)] {
        let fields = format!("{CONSOLE_HEADERS}\nx-quorate-member: {id}");
        let (status, text) = send(&port, "POST /v3/maintenance/status", &fields).await;
        assert_eq!(status, expected, "{id}: {text}");
    }
    member.server.stop().await;
}

#[test]
fn a_response_from_the_wrong_member_is_an_error() {
    let header = |member_id| api::etcdserverpb::ResponseHeader { member_id, ..Default::default() };
    let check = remote::check_responder;
    assert!(check(7, Some(&header(7))).is_ok());
    assert!(check(7, None).is_ok(), "the response to a leadership transfer has no header");
    let error = check(7, Some(&header(8))).expect_err("member 8 has responded");
    assert!(format!("{error:?}").contains("--advertise-client-urls"), "{error:?}");
}
