//! The JSON gateway: gRPC calls for clients that use only HTTP and JSON.
//!
//! ```text
//! POST /v3/kv/put {"key":"YQ=="}  ->  call etcdserverpb.KV/Put  ->  {"header":{...}}
//! ```
//! A request is converted to a gRPC call (`grpc_service.rs`), with the same checks, limits and
//! metrics. If a method has a stream of messages, each message is one line of the body, or one
//! message of a WebSocket (`web_socket.rs`).
//!
//! Source: `github.com/grpc-ecosystem/grpc-gateway/v2/runtime`, and `rpc.pb.gw.go` of etcd.

mod counted_socket;
mod deadline;
mod openapi;
mod request;
mod response;
mod user;
mod web_socket;

use super::path::unescape;
use super::remote::Remote;
use crate::body::{Body, Response, in_parts, whole};
use crate::call::budget::hold_during;
use crate::call::caller::{Caller, Metadata as _};
use crate::call::refusals::Failure;
use crate::grpc::handler::CallReplies;
use crate::grpc_service::GrpcService;
use crate::responses::{error, respond_with};
use api::schema::Method;
use deadline::Deadline;
use futures_util::stream;
use grpc::{Code, Status};
use http::{HeaderMap, Request, StatusCode, header};
use member::Version;
use response::error_response;
use std::pin::pin;

/// The prefix of all paths.
const PATH: &str = "/v3/";
/// The prefix of early versions of the API, which is also accepted.
const OLD_PATH: &str = "/v3beta/";

/// The path of the OpenAPI description (`openapi.rs`), which etcd's gateway does not have.
const OPENAPI_PATH: &str = "/v3/openapi.json";

/// Returns the unescaped path of a gateway request, with the current prefix instead of the old one.
/// Returns `None` if the path has neither prefix, or has a malformed escape sequence.
pub(super) fn path(path: &str) -> Option<String> {
    let path = unescape(path, false)?;
    let rest = path.strip_prefix(PATH).or_else(|| path.strip_prefix(OLD_PATH))?;
    Some(format!("{PATH}{rest}"))
}

pub(super) fn json_response(result: Result<String, Status>) -> Response {
    match result {
        Ok(text) => json(StatusCode::OK, whole(text)),
        Err(status) => error_response(&status),
    }
}

/// Responds to a request for `path`.
pub(super) async fn handle(
    grpc: &GrpcService,
    caller: &Caller,
    path: &str,
    request: Request<Body>,
) -> Response {
    let is_web_socket = web_socket::is_upgrade_request(&request);
    let has_token = match is_web_socket {
        true => web_socket::token(request.headers()).is_some(),
        false => request::call_headers(request.headers()).token().is_some(),
    };
    let caller = match user::caller_of(grpc.resources.server(), caller, path, &request, has_token) {
        Ok(caller) => Caller { accepts_parts: true, ..caller },
        Err((status, text)) => return error(status, text),
    };
    if is_web_socket {
        return web_socket::accept_upgrade(grpc.clone(), caller, path.to_owned(), request);
    }
    let needs_disconnect =
        grpc.resources.server().is_learner() && is_old_patroni(request.headers());
    let response = call_method(grpc, &caller, path, request).await;
    if needs_disconnect && response.status() == StatusCode::SERVICE_UNAVAILABLE {
        // The error of a body closes the connection.
        return response
            .map(|_| in_parts(stream::iter([Err("a learner disconnects an old Patroni")])));
    }
    response
}

/// Returns true for a request of Patroni up to 4.1.0.
///
/// Compat: Patroni sends its requests to any listed member, also to a learner. These releases cannot read the errors of
/// streams, and early ones try another member only after an error of the connection. At a learner, they would not renew
/// their lease, and PostgreSQL would lose its primary.
fn is_old_patroni(headers: &HeaderMap) -> bool {
    let version = || {
        let agent = headers.get(header::USER_AGENT)?.to_str().ok()?;
        Version::parse(agent.strip_prefix("Patroni/")?.split(' ').next()?).ok()
    };
    version().is_some_and(|version| version <= Version { major: 4, minor: 1, patch: 0 })
}

/// Converts a request to a gRPC call, and the replies of the call to an HTTP response.
async fn call_method(
    grpc: &GrpcService,
    caller: &Caller,
    path: &str,
    request: Request<Body>,
) -> Response {
    let is_post = request.method() == http::Method::POST;
    if path == OPENAPI_PATH && !is_post {
        return json(StatusCode::OK, whole(openapi::description()));
    }
    let Some(method) = transcode::routes::find(path) else {
        return error_response(&Status::new(Code::NotFound, "Not Found"));
    };
    if !is_post {
        return error_response(&Status::new(Code::Unimplemented, "Method Not Allowed"));
    }
    let grpc_method = crate::methods::Method::by_name(method.name);
    let grpc_method = grpc_method.expect("the table has all methods of the .proto files");
    let deadline = match Deadline::read(request.headers()) {
        Ok(deadline) => deadline,
        Err(status) => return error_response(&status),
    };
    let max = grpc.resources.server().config().requests.max_request_bytes;
    // A unary method returns an error as a JSON status. A streaming method wraps the status: `{"error":{...}}`.
    let response_for_error =
        if grpc_method.is_unary() { error_response } else { response::failed_stream };
    let headers = request::call_headers(request.headers());
    // The web console has its own port (`console_port/`). It adds `Remote` to a request that names the member that must
    // execute the call.
    let remote = request.extensions().get::<Remote>().cloned();
    let replies = deadline.limit(async {
        let announced_len = content_length(request.headers());
        let memory = grpc.resources.budget().for_request(&caller.connection);
        let reader = request::JsonReader::new(
            request.into_body(),
            announced_len,
            request::json_max(max),
            memory,
        );
        let requests = request::messages(method, grpc_method, max, reader).await;
        // The call has not started yet, so even a streaming method returns this error in the unary format.
        let (requests, memory) = requests.map_err(|error| {
            let caller = &caller.with_metadata(&headers);
            Failure { resources: &grpc.resources, caller, method: grpc_method, error: &error }
                .record(crate::call::request::Request::Stream);
            error_response(&error)
        })?;
        let call = pin!(async {
            match remote {
                Some(remote) => remote.call(grpc, grpc_method, &headers, caller, requests).await,
                None => grpc.call(grpc_method, &headers, caller, requests).await,
            }
        });
        hold_during(memory, call).await.map_err(|status| response_for_error(&status))
    });
    match replies.await {
        Ok(Ok(CallReplies::One(reply))) => response::unary_response(method, reply),
        Ok(Ok(CallReplies::Stream(replies))) => {
            response::stream_response(method, replies, deadline).await
        }
        Ok(Err(response)) => response,
        Err(exceeded) => response_for_error(&exceeded),
    }
}

/// Returns the length of the body that a request announces.
pub(super) fn content_length(headers: &HeaderMap) -> Option<u64> {
    headers.get(header::CONTENT_LENGTH)?.to_str().ok()?.parse().ok()
}

fn json(status: StatusCode, body: Body) -> Response {
    respond_with(status, "application/json", body)
}

/// Returns the request and the response type of a method.
fn message_types(method: &Method) -> [&'static api::schema::Message; 2] {
    [method.request, method.response].map(|index| &api::schema::MESSAGES[index])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::Metrics;
    use crate::testing::Member;
    use bytes::Bytes;
    use futures_util::StreamExt as _;
    use http::HeaderValue;
    use http_body_util::BodyExt as _;
    use server::config::AuthConfig;
    use server::{Config, Server};
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;

    #[test]
    fn only_the_code_unauthenticated_sets_www_authenticate() {
        let challenge = |code| {
            let response = error_response(&Status::new(code, "etcdserver: invalid auth token"));
            response.headers().get(header::WWW_AUTHENTICATE).cloned()
        };
        let text = HeaderValue::from_static("etcdserver: invalid auth token");
        assert_eq!(challenge(Code::Unauthenticated), Some(text));
        assert_eq!(challenge(Code::PermissionDenied), None);
    }

    #[test]
    fn old_and_escaped_paths_are_accepted() {
        let check =
            |text: &str, expected: Option<&str>| assert_eq!(path(text).as_deref(), expected);
        check("/v3/kv/put", Some("/v3/kv/put"));
        check("/v3beta/kv/put", Some("/v3/kv/put"));
        check("/v3/%6Bv/put", Some("/v3/kv/put"));
        check("/v3alpha/kv/put", None);
        check("/version", None);
    }

    /// A certificate names a user only with `--client-cert-auth`. The gateway identifies users only by tokens, so it
    /// rejects such a client once authentication is enabled. Without the flag, the certificate is ignored.
    #[tokio::test]
    async fn a_client_certificate_is_rejected_only_with_client_cert_auth() {
        for client_cert_auth in [false, true] {
            let folder = tempfile::tempdir().expect("a temporary folder");
            let data_dir = folder.path().join("data");
            let config = Config {
                data_dir,
                auth: AuthConfig { client_cert_auth, bcrypt_cost: 4, ..<_>::default() },
                ..Config::default()
            };
            let server = Server::start(config).await.expect("the server starts");
            assert!(server.ready().await);
            let grpc = GrpcService::new(&server, Arc::clone(&Metrics::new(false).requests));
            let mut caller = Caller::default();
            caller.credentials.common_name = Some("root".into());
            let send = async |path: &str, token: &str, body: &'static str| {
                let request = Request::post(path).header(header::AUTHORIZATION, token);
                let request = request.body(whole(body)).expect("a valid request");
                let response = handle(&grpc, &caller, path, request).await;
                let status = response.status();
                let text = response.into_body().collect().await.expect("a whole body").to_bytes();
                (status, String::from_utf8_lossy(&text).into_owned())
            };
            let login = r#"{"name":"root","password":"pw"}"#;
            for (path, body) in [
                ("/v3/auth/user/add", login),
                ("/v3/auth/user/grant", r#"{"user":"root","role":"root"}"#),
                ("/v3/auth/enable", "{}"),
            ] {
                assert_eq!(send(path, "", body).await.0, StatusCode::OK, "{path}");
            }
            let (status, text) = send("/v3/auth/authenticate", "", login).await;
            if client_cert_auth {
                assert_eq!(status, StatusCode::BAD_REQUEST, "{text}");
                assert!(text.contains("CommonName"), "{text}");
            } else {
                assert_eq!(status, StatusCode::OK, "{text}");
                let token = text.split('"').skip_while(|part| *part != "token").nth(2);
                let put = r#"{"key":"YQ=="}"#;
                let (status, text) = send("/v3/kv/put", token.expect("a token"), put).await;
                assert_eq!(status, StatusCode::OK, "{text}");
                assert_ne!(send("/v3/kv/put", "", put).await.0, StatusCode::OK);
            }
            server.stop().await;
        }
    }

    #[tokio::test]
    async fn memory_for_a_json_response_is_reserved_until_it_is_sent() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let config = Config { data_dir: folder.path().join("data"), ..Config::default() };
        let server = Server::start(config).await.expect("the server starts");
        assert!(server.ready().await);
        let grpc = GrpcService::new(&server, Arc::clone(&Metrics::new(false).requests));
        let send = async |path: &str, body: String| {
            let request = Request::post(path).body(whole(body)).expect("a valid request");
            handle(&grpc, &Caller::default(), path, request).await
        };
        // The base64 encoding of 300,000 bytes.
        let value = "QUFB".repeat(100_000);
        let put = send("/v3/kv/put", format!("{{\"key\":\"YQ==\",\"value\":\"{value}\"}}")).await;
        assert_eq!(put.status(), StatusCode::OK);
        let free = grpc.resources.budget().free();
        let response = send("/v3/kv/range", "{\"key\":\"YQ==\"}".to_owned()).await;
        let reserved = free - grpc.resources.budget().free();
        assert!(reserved >= 300_000, "{reserved}");
        let text = response.into_body().collect().await.expect("a whole body").to_bytes();
        assert!(text.len() > value.len());
        drop(text);
        assert_eq!(grpc.resources.budget().free(), free);
        server.stop().await;
    }

    #[tokio::test]
    async fn a_request_without_a_length_waits_for_memory_only_if_it_is_large() {
        let member = Member::start().await;
        let caller = Caller::default();
        let unsent_parts = Arc::new(AtomicUsize::new(0));
        let put = async |triples: usize| {
            let text = format!(r#"{{"key":"YQ==","value":"{}"}}"#, "QUFB".repeat(triples));
            let parts: Vec<_> =
                text.as_bytes().chunks(10_000).map(Bytes::copy_from_slice).collect();
            let unsent_parts = Arc::clone(&unsent_parts);
            unsent_parts.store(parts.len(), Ordering::Relaxed);
            let body = in_parts(stream::iter(parts).map(move |part| {
                unsent_parts.fetch_sub(1, Ordering::Relaxed);
                Ok::<_, Status>(part)
            }));
            let request = Request::post("/v3/kv/put").body(body).expect("a valid request");
            handle(&member.grpc, &caller, "/v3/kv/put", request).await.status()
        };
        let budget = member.grpc.resources.budget();
        let all_memory = budget.take_all_shares();
        assert_eq!(put(25_000).await, StatusCode::OK);

        let mut large = pin!(put(250_000));
        assert!(tokio::time::timeout(Duration::from_millis(200), &mut large).await.is_err());
        assert!(unsent_parts.load(Ordering::Relaxed) > 80, "the body was read without a share");
        drop(all_memory);
        assert_eq!(large.await, StatusCode::OK);
        member.server.stop().await;
    }

    /// Some backup scripts send the request without a body, instead of `{}`.
    #[tokio::test]
    async fn a_snapshot_request_needs_no_body() {
        let member = Member::start().await;
        let path = "/v3/maintenance/snapshot";
        let request = Request::post(path).body(Body::empty()).expect("a valid request");
        let response = handle(&member.grpc, &Caller::default(), path, request).await;
        assert_eq!(response.status(), StatusCode::OK);
        let text = response.into_body().collect().await.expect("a whole body").to_bytes();
        assert!(text.starts_with(b"{\"result\":{"), "{text:?}");
        member.server.stop().await;
    }

    #[tokio::test]
    async fn the_openapi_description_is_served_for_get_but_not_for_post() {
        let member = Member::start().await;
        let path = "/v3/openapi.json";
        let send = async |request: http::request::Builder| {
            let request = request.body(Body::empty()).expect("a valid request");
            let response = handle(&member.grpc, &Caller::default(), path, request).await;
            let status = response.status();
            let body = response.into_body().collect().await.expect("a whole body").to_bytes();
            let body: serde_json::Value = serde_json::from_slice(&body).expect("valid JSON");
            (status, body)
        };
        let (status, description) = send(Request::get(path)).await;
        assert_eq!((status, &description["info"]["title"]), (StatusCode::OK, &"etcd v3".into()));
        assert_eq!(send(Request::post(path)).await.0, StatusCode::NOT_FOUND);
        member.server.stop().await;
    }
}
