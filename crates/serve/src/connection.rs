//! Serves one client connection, from `accept.rs` or from a client in the same process. The first
//! bytes show whether the connection uses HTTP/2 or HTTP/1.
//!
//! - The `http2` crate serves HTTP/2. It passes the frequent gRPC calls to the module `fast_calls`,
//!   and all other requests to [`RequestRouter`].
//! - hyper serves HTTP/1. It passes all requests to [`RequestRouter`].
//!
//! [`RequestRouter`] passes gRPC calls to `grpc_service/transport.rs`, and all other requests to `http`. A
//! port serves gRPC, HTTP, or both. A port without HTTP closes HTTP/1 connections. With TLS, such
//! a port responds with 404 to HTTP/2 requests that are not gRPC calls. A port without gRPC serves
//! HTTP/2 only with TLS.

use crate::audit::{AuditLog, AuditedClient};
use crate::body::{Body, BoxError, Response, whole};
use crate::call::admission::{Admission, Audience};
use crate::call::budget::REQUEST_WINDOW_BYTES;
use crate::call::caller::{Caller, FIELD_NAMES};
use crate::call::connection::Connection;
use crate::call::resources::Resources;
use crate::client_stream::ClientStream;
use crate::config::Http2Limits;
use crate::fast_calls::Calls;
use crate::grpc::OVERHEAD_BYTES;
use crate::grpc::errors;
use crate::grpc_service::GrpcService;
use crate::http::Http;
use crate::limits::{CLIENT_STOP_TIMEOUT, ConnectionPermit};
use crate::metrics::RequestMetrics;
use crate::overload::account::Account;
use crate::responses::not_found;
use crate::unread_body::UnreadBody;
use bytes::Bytes;
use futures_util::TryFutureExt as _;
use grpc::{PREFACE, read_preface};
use http::{Version, header};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use net::{ClientCertificate, Stream, boxed};
use server::{Credentials, InlineTask};
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use usage::Usage;

limits::limit! {
    /// Time in which a new client must send its first bytes, as in Go's server. An HTTP/2 client then has this time
    /// again to acknowledge the settings.
    const FIRST_BYTES_TIMEOUT: Duration = Duration::from_secs(10), random_min Duration::from_secs(2);
}

/// The API that a port serves. Clones are cheap.
#[derive(Clone)]
pub struct Api {
    // Each connection and each request has clones of the API, so these large fields are shared.
    grpc: Option<Arc<GrpcService>>,
    http: Option<Arc<Http>>,
    audit: Option<Arc<AuditLog>>,
    /// `None` if no client waits for the member to catch up.
    audience: Option<watch::Receiver<Audience>>,
    /// The options for HTTP/2 connections.
    options: Arc<http2::Options>,
    /// `options` without a limit for pings.
    options_without_ping_limit: Arc<http2::Options>,
}

/// Properties of a client connection.
#[derive(Debug, Default)]
pub struct Client {
    /// The remote address; `None` for a unix socket.
    pub address: Option<SocketAddr>,
    /// The connection uses TLS.
    pub secure: bool,
    /// The client's certificate.
    pub certificate: Option<ClientCertificate>,
}

impl Api {
    /// Creates an API with the gRPC calls of a member and without HTTP. `metrics` counts the calls.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    #[must_use]
    pub fn grpc(
        server: &server::Server,
        metrics: Arc<RequestMetrics>,
        limits: Http2Limits,
    ) -> Self {
        let options = options(server.config().requests.max_request_bytes, limits);
        // `turns` is a concurrency limit: only a few large responses are produced at the same time, so that they do not
        // delay small calls. The gRPC handlers and the HTTP/2 connections share this limit.
        let resources = Resources::new(
            server.clone(),
            options.turns.clone(),
            metrics.usage.clone(),
            Arc::clone(&metrics.effects),
        );
        Self::new(Some(GrpcService { resources, metrics }), None, options)
    }

    fn new(grpc: Option<GrpcService>, http: Option<Http>, options: http2::Options) -> Self {
        let options_without_ping_limit = http2::Options {
            ping_interval_min: Duration::ZERO,
            ping_without_calls: true,
            ..options.clone()
        };
        Self {
            grpc: grpc.map(Arc::new),
            http: http.map(Arc::new),
            audit: None,
            audience: None,
            options: Arc::new(options),
            options_without_ping_limit: Arc::new(options_without_ping_limit),
        }
    }

    /// Creates an API with HTTP and without gRPC.
    #[must_use]
    pub fn http(http: Http, limits: Http2Limits) -> Self {
        // The size limit for gRPC requests is 0, because this API serves none.
        Self::new(None, Some(http), options(0, limits))
    }

    fn audited_client(&self, client: &Client) -> Option<Arc<AuditedClient>> {
        let certificate = client.certificate.as_ref().map(|certificate| &*certificate.common_name);
        Some(self.audit.as_ref()?.client(client.address, certificate))
    }

    /// Adds the audit log.
    pub(crate) fn with_audit_log(self, audit: Option<Arc<AuditLog>>) -> Self {
        Self { audit, ..self }
    }

    /// Lets ordinary clients wait for [`Audience::All`].
    pub(crate) fn with_audience(self, audience: watch::Receiver<Audience>) -> Self {
        Self { audience: Some(audience), ..self }
    }

    /// Returns the request statistics (crate `usage`).
    fn usage(&self) -> Option<&Usage> {
        match (&self.grpc, &self.http) {
            (Some(grpc), _) => Some(&grpc.resources.usage),
            (None, http) => http.as_deref().map(Http::usage),
        }
    }

    /// Returns the gRPC service, which the JSON gateway calls.
    #[must_use]
    pub fn grpc_service(&self) -> Option<GrpcService> {
        self.grpc.as_deref().cloned()
    }

    /// Returns this API with `http` added.
    #[must_use]
    pub fn with_http(&self, http: Http) -> Self {
        Self { http: Some(Arc::new(http)), ..self.clone() }
    }

    /// Returns the protocols that this API serves. Compat: the names are those in etcd's log.
    #[must_use]
    pub fn traffic(&self) -> &'static str {
        match (&self.grpc, &self.http) {
            (Some(_), Some(_)) => "grpc+http",
            (Some(_), None) => "grpc",
            (None, _) => "http",
        }
    }

    /// Serves a connection until it ends. Once `stopping` becomes true, open requests have a short time
    /// (`CLIENT_STOP_TIMEOUT`) to finish, and then the connection is closed.
    pub async fn serve(
        &self,
        stream: impl Into<Stream>,
        client: Client,
        stopping: watch::Receiver<bool>,
    ) {
        self.serve_with_permit(None, stream.into(), client, stopping).await;
    }

    /// Serves a connection like [`Api::serve`]. `permit` counts it towards the maximum number of connections
    /// (`limits.rs`). A connection that was upgraded to a WebSocket keeps the permit after this function has returned.
    pub(crate) async fn serve_with_permit(
        &self,
        permit: Option<ConnectionPermit>,
        stream: Stream,
        client: Client,
        mut stopping: watch::Receiver<bool>,
    ) {
        let is_traced = self.grpc.as_ref().is_some_and(|grpc| grpc.metrics.is_tracing());
        let local = if is_traced { stream.local_address() } else { None };
        let name = client.certificate.as_ref().map_or("", |certificate| &certificate.common_name);
        let connection_state = Connection::from(client.address)
            .with_audit_log(self.audited_client(&client))
            .with_usage(
                self.usage().map(|usage| usage.connect_with_certificate(client.address, name)),
            )
            .with_account(Account::new(client.address.map(|address| address.ip()), name))
            .with_admission(Admission::new(self.audience.as_ref()))
            .with_draining(stopping.clone())
            .with_local_address(local);
        let connection_state = connection_state.share_with_permit(permit);
        let (secure, certificate) = (client.secure, client.certificate);
        // Compat: a certificate without a common name identifies a user with an empty name. The client does not count
        // as unauthenticated.
        let common_name = certificate.map(|certificate| certificate.common_name);
        let credentials = Credentials { token: None, common_name };
        let caller = Caller {
            timeout: None,
            repeat_until: None,
            connection: Arc::clone(&connection_state),
            credentials,
            needs_leader: false,
            moves_renewals: false,
            accepts_parts: false,
        };
        let router = RequestRouter { api: self.clone(), caller, secure };
        let mut stream = ClientStream::new(stream, Arc::clone(&connection_state));
        // After the preface, the HTTP/2 handshake has the same time again (`handshake_timeout`).
        let received = tokio::select! {
            biased;
            received = tokio::time::timeout(FIRST_BYTES_TIMEOUT.get(), read_preface(&mut stream)) => received,
            _ = stopping.wait_for(|stopping| *stopping) => return,
        };
        let Ok(Ok(first_bytes)) = received else { return };
        if first_bytes.is_empty() {
            return;
        }
        let served = async {
            // Compat: without TLS, HTTP/2 is only for gRPC.
            if first_bytes[..] == *PREFACE && (self.grpc.is_some() || secure) {
                let admission = &connection_state.admission;
                // Boxed, so that a connection does not keep the memory for this wait.
                let delay = boxed(admission.delay_handshake(&mut stream, first_bytes, secure));
                let Some(received) = delay.await else { return };
                self.serve_http2(stream, received, router, stopping).await;
            } else if self.http.is_some() {
                // Boxed, so that HTTP/2 connections do not reserve memory for this larger future.
                boxed(serve_http1(stream, first_bytes, router, stopping)).await;
            }
        };
        tokio::select! {
            () = served => {}
            // The client has stopped reading, and other responses wait for the memory that its responses occupy.
            () = connection_state.must_close() => {
                // Manual (clients): A client requested more than it reads.
                // Remedy: Read in pages, or faster.
                tracing::warn!("closed a connection whose client does not read its responses");
            }
        }
    }

    async fn serve_http2(
        &self,
        stream: ClientStream,
        first_bytes: Bytes,
        router: RequestRouter,
        mut stopping: watch::Receiver<bool>,
    ) {
        let mut stop_signal = stopping.clone();
        let (dismiss, dismissed) = tokio::sync::oneshot::channel::<()>();
        let shutdown = async move {
            tokio::select! {
                // If the sender was dropped, the server stops as well.
                _ = stopping.wait_for(|stopping| *stopping) => {}
                _ = dismissed => {}
            }
        };
        let connection = Arc::clone(&router.caller.connection);
        let dismissal = async move {
            if let Some(grpc) = &self.grpc {
                grpc.resources
                    .sending_on
                    .dismissed(grpc.resources.server(), &connection.sent_on)
                    .await;
                drop(dismiss);
            }
            // Open calls, such as watches, continue.
            std::future::pending::<()>().await;
        };
        // Compat: over TLS, etcd serves a port for gRPC and HTTP with Go's web server, which does
        // not limit pings. Clients rely on this.
        let has_no_ping_limit = router.secure && self.http.is_some();
        let options = Arc::clone(if has_no_ping_limit {
            &self.options_without_ping_limit
        } else {
            &self.options
        });
        let calls = self.grpc.as_ref().map(|grpc| {
            let metrics = Arc::clone(&grpc.metrics);
            Calls::new(grpc.resources.clone(), router.caller.clone(), metrics)
        });
        let service = move |request: http::Request<http2::Body>| router.clone().route(request);
        // An `async` block that captured this future and awaited it would need memory for it twice.
        let serving = http2::serve(stream, first_bytes, options, calls, service, shutdown)
            .unwrap_or_else(|error| {
                tracing::debug!(error = go::error_text(&error), "a client's connection ended")
            });
        // `InlineTask` lets the raft driver's thread send responses itself, which saves waking a worker thread.
        let serving = InlineTask::new(boxed(serving));
        // The connection gets its own task, which is aborted when the set is dropped. In the present task, each request
        // would also poll the signals that close the connection, and take their locks.
        let mut task = JoinSet::new();
        task.spawn(serving);
        let stop_timeout = async {
            let _ = stop_signal.wait_for(|stopping| *stopping).await;
            tokio::time::sleep(CLIENT_STOP_TIMEOUT.get()).await;
        };
        tokio::select! {
            ended = task.join_next() => {
                if let Some(Err(error)) = ended && error.is_panic() {
                    std::panic::resume_unwind(error.into_panic());
                }
            }
            () = stop_timeout => task.shutdown().await,
            () = dismissal => {}
        }
    }
}

async fn serve_http1(
    mut stream: ClientStream,
    first_bytes: Bytes,
    router: RequestRouter,
    mut stopping: watch::Receiver<bool>,
) {
    let requests = stream.start_http1(first_bytes);
    let service = service_fn(move |request: hyper::Request<Incoming>| {
        let open_request = requests.request_started(request.method());
        let expects_continue = request.headers().contains_key(header::EXPECT);
        let invalid_host = go::http_invalid_host(&request).map(|response| response.map(whole));
        let (request, unread_body) = UnreadBody::track(request);
        let router = router.clone();
        async move {
            let mut response = match invalid_host {
                Some(response) => response,
                None => router.route(request).await,
            };
            // `receive` reads and discards the part of the request's body that the handler has not read. If the client
            // still waits for "100 Continue", it adds `Connection: close` to the response instead.
            unread_body.receive(expects_continue, &mut response).await;
            Ok::<_, Infallible>(open_request.until_sent(response))
        }
    });
    let mut builder = hyper::server::conn::http1::Builder::new();
    builder
        // hyper's timeout would also limit the idle time between two requests. `ClientStream` has its own timeout.
        .header_read_timeout(None::<Duration>)
        // Compat: some scripts search for header names with Go's capitalization.
        .title_case_headers(true);
    let connection = builder.serve_connection(TokioIo::new(stream), service).with_upgrades();
    tokio::pin!(connection);
    let result = tokio::select! {
        // A request that has already arrived is served.
        biased;
        result = connection.as_mut() => Some(result),
        _ = stopping.wait_for(|stopping| *stopping) => None,
    };
    let result = match result {
        Some(result) => result,
        None => {
            connection.as_mut().graceful_shutdown();
            tokio::time::timeout(CLIENT_STOP_TIMEOUT.get(), connection).await.unwrap_or(Ok(()))
        }
    };
    if let Err(error) = result {
        tracing::debug!(error = go::error_text(&error), "a client's connection ended");
    }
}

fn options(max_request_bytes: usize, limits: Http2Limits) -> http2::Options {
    http2::Options {
        message_bytes_max: max_request_bytes + OVERHEAD_BYTES,
        concurrent_streams_max: limits.max_concurrent_streams,
        keepalive_interval: limits.keepalive_interval,
        keepalive_timeout: limits.keepalive_timeout,
        ping_interval_min: limits.keepalive_min_time,
        handshake_timeout: FIRST_BYTES_TIMEOUT.get(),
        names: FIELD_NAMES,
        stream_window: REQUEST_WINDOW_BYTES,
        ..http2::Options::default()
    }
}

/// The router for the requests of a connection, except for those that the module `fast_calls` serves.
#[derive(Clone)]
struct RequestRouter {
    api: Api,
    /// The client, with the user of its certificate.
    caller: Caller,
    /// The connection uses TLS.
    secure: bool,
}

impl RequestRouter {
    async fn route<B>(self, request: http::Request<B>) -> Response
    where
        B: http_body::Body<Data = Bytes> + Send + Unpin + 'static,
        B::Error: Into<BoxError> + Send,
    {
        let is_http2 = request.version() == Version::HTTP_2;
        // All requests have the same body type from here on, so that the following code is compiled
        // only once.
        let request = request.map(Body::new);
        match (&self.api.grpc, &self.api.http) {
            // Compat: without TLS, HTTP/2 is only for gRPC.
            (Some(grpc), _) if is_http2 && (!self.secure || errors::is_grpc_call(&request)) => {
                grpc.handle(request, &self.caller).await
            }
            (_, Some(http)) => http.handle(request, &self.caller, self.secure).await,
            _ => not_found(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::call::budget::{MemoryNeed, STALLED_CLIENT_TIMEOUT};
    use crate::http::Access;
    use crate::metrics::Metrics;
    use crate::testing::Member;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};
    use tokio::time::{Instant, sleep, timeout};

    /// Returns an API with neither gRPC nor HTTP.
    fn api() -> Api {
        let limits = Http2Limits {
            max_concurrent_streams: u32::MAX,
            keepalive_min_time: Duration::ZERO,
            keepalive_interval: Duration::from_secs(7200),
            keepalive_timeout: Duration::from_secs(20),
        };
        Api::new(None, None, options(1 << 20, limits))
    }

    #[tokio::test(start_paused = true)]
    async fn silent_clients_are_disconnected() {
        let _limit = FIRST_BYTES_TIMEOUT.set(Duration::from_millis(900));
        // The client sends nothing; or a part of the preface; or the preface and an empty SETTINGS frame, but no
        // acknowledgement of the server's settings.
        let settings = b"\0\0\0\x04\0\0\0\0\0";
        for sent in [b"".to_vec(), PREFACE[..20].to_vec(), [&PREFACE[..], settings].concat()] {
            let (mut client, server) = duplex(1000);
            client.write_all(&sent).await.expect("the pipe has space");
            let (_stop, stopping) = watch::channel(false);
            let (start, secure) = (Instant::now(), Client { secure: true, ..Client::default() });
            let serving = tokio::spawn(async move { api().serve(server, secure, stopping).await });
            let mut response = Vec::new();
            client.read_to_end(&mut response).await.expect("the server closes the connection");
            assert_eq!(start.elapsed(), Duration::from_millis(900), "{} bytes", sent.len());
            drop(client);
            serving.await.expect("no panic");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_without_requests_ends_with_the_client_or_the_server() {
        for stops in [false, true] {
            let (client, server) = duplex(1000);
            let (stop, stopping) = watch::channel(false);
            let (api, start) = (api(), Instant::now());
            let end = async {
                sleep(Duration::from_millis(100)).await;
                stop.send_replace(stops);
                // If the server stops, return the client's end of the connection, so that it stays open. Otherwise,
                // `filter` drops it, which closes the connection.
                Some(client).filter(|_| stops)
            };
            let (_client, ()) = tokio::join!(end, api.serve(server, Client::default(), stopping));
            assert_eq!(start.elapsed(), Duration::from_millis(100), "the server stops: {stops}");
        }
    }

    /// Returns an API with gRPC and HTTP.
    fn api_of(member: &Member) -> Api {
        let metrics = Arc::new(Metrics::new(false));
        let http = Http::new(member.server.clone(), metrics, Access::default());
        let (grpc, http) = (member.grpc.clone(), http.with_gateway(member.grpc.clone()));
        Api { grpc: Some(Arc::new(grpc)), http: Some(Arc::new(http)), ..api() }
    }

    /// Returns a gRPC call of `Range` for the key "a", over HTTP/2.
    fn grpc_range() -> Vec<u8> {
        let path = b"/etcdserverpb.KV/Range";
        let path_len = [u8::try_from(path.len()).expect("a short path")];
        // In HPACK: `:method` POST, `:scheme` http, `:path`, and `content-type`.
        let fields = [b"\x83\x86\x04", &path_len[..], path, b"\x0f\x10\x10application/grpc"];
        let message = b"\0\0\0\0\x03\x0a\x01a";
        let frame = |kind: u8, flags: u8, stream: u8, payload: &[u8]| {
            let len = u8::try_from(payload.len()).expect("a short frame");
            [&[0, 0, len, kind, flags, 0, 0, 0, stream], payload].concat()
        };
        // SETTINGS, HEADERS with END_HEADERS, and DATA with END_STREAM.
        let frames =
            [frame(4, 0, 0, b""), frame(1, 4, 1, &fields.concat()), frame(0, 1, 1, message)];
        [&PREFACE[..], &frames.concat()].concat()
    }

    /// All large responses share one memory budget. A client that never reads its response must not occupy it forever.
    #[tokio::test]
    async fn a_client_that_stops_reading_is_disconnected_if_others_need_the_memory() {
        let _limit = STALLED_CLIENT_TIMEOUT.set(Duration::from_millis(50));
        let member = Member::start().await;
        // A value of 1 MB exceeds the buffers of the connection.
        member.put("a", 1_000_000).await;
        let (budget, api) = (member.resources().budget(), api_of(&member));
        let json = b"POST /v3/kv/range HTTP/1.1\r\nhost: a\r\ncontent-length: 14\r\n\r\n{\"key\":\"YQ==\"}";
        // A WebSocket handshake, and a masked frame with the same request.
        let web_socket = b"GET /v3/kv/range HTTP/1.1\r\nhost: a\r\nconnection: upgrade\r\n\
            upgrade: websocket\r\nsec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n\
            \x81\x8e\0\0\0\0{\"key\":\"YQ==\"}";
        for request in [json.to_vec(), grpc_range(), web_socket.to_vec()] {
            let (mut client, server) = duplex(1000);
            let (_stop, stopping) = watch::channel(false);
            let (api, free) = (api.clone(), budget.free());
            let serving =
                tokio::spawn(async move { api.serve(server, Client::default(), stopping).await });
            client.write_all(&request).await.expect("the pipe has space");
            let reserved = async {
                while budget.free() == free {
                    sleep(Duration::from_millis(1)).await;
                }
            };
            timeout(Duration::from_secs(20), reserved).await.expect("a large response");
            sleep(2 * STALLED_CLIENT_TIMEOUT.get()).await;
            assert!(budget.free() < free, "an unsent response keeps its share");
            // Another connection reserves memory for a response of `u64::MAX` bytes, which needs the entire budget.
            let other = Arc::default();
            let all = budget.reserve(&other, MemoryNeed::Whole(u64::MAX)).await;
            drop(all.expect("the client has lost its connection and its memory"));
            serving.await.expect("no panic");
        }
        member.server.stop().await;
    }

    /// The response to a watch over HTTP/1 never ends, so it would delay the stop forever without the timeout.
    #[tokio::test]
    async fn a_stopping_server_closes_open_responses_after_a_timeout() {
        let _limit = CLIENT_STOP_TIMEOUT.set(Duration::from_millis(20));
        let member = Member::start().await;
        let api = api_of(&member);
        let watch_request = b"POST /v3/watch HTTP/1.1\r\nhost: a\r\ncontent-length: 33\r\n\r\n\
            {\"create_request\":{\"key\":\"YQ==\"}}";
        for (request, has_response) in [(&watch_request[..], true), (b"GET / HT", false)] {
            let (mut client, server) = duplex(1000);
            let (stop, stopping) = watch::channel(false);
            let api = api.clone();
            let serving =
                tokio::spawn(async move { api.serve(server, Client::default(), stopping).await });
            client.write_all(request).await.expect("the pipe has space");
            if has_response {
                let mut status = [0; 12];
                client.read_exact(&mut status).await.expect("a response");
                assert_eq!(&status, b"HTTP/1.1 200");
            }
            stop.send(true).expect("the client is served");
            let stopped = timeout(Duration::from_secs(20), serving).await;
            stopped.expect("the connection is closed").expect("no panic");
        }
        member.server.stop().await;
    }

    /// The server stops after 100 ms. The client sends no request, but keeps the connection open. So the server waits
    /// for the full stop timeout of 600 ms.
    #[tokio::test(start_paused = true)]
    async fn a_stopping_server_closes_an_http2_connection_after_the_stop_timeout() {
        let _limit = CLIENT_STOP_TIMEOUT.set(Duration::from_millis(600));
        let (mut client, server) = duplex(1000);
        // The preface, an empty SETTINGS frame, and the acknowledgement of the server's settings.
        let start = [&PREFACE[..], b"\0\0\0\x04\0\0\0\0\0", b"\0\0\0\x04\x01\0\0\0\0"].concat();
        client.write_all(&start).await.expect("the pipe has space");
        let (stop, stopping) = watch::channel(false);
        let (api, start) = (api(), Instant::now());
        let secure = Client { secure: true, ..Client::default() };
        let stopped = async {
            sleep(Duration::from_millis(100)).await;
            stop.send(true).expect("the client is served");
        };
        tokio::join!(api.serve(server, secure, stopping), stopped);
        assert_eq!(start.elapsed(), Duration::from_millis(700));
    }

    #[tokio::test]
    async fn an_api_consists_of_grpc_and_http() {
        let member = Member::start().await;
        let (both, neither) = (api_of(&member), api());
        let http = both.http.as_deref().cloned().expect("it has HTTP");
        let grpc = Api { http: None, ..both.clone() };
        assert_eq!((both.traffic(), grpc.traffic()), ("grpc+http", "grpc"));
        assert_eq!(grpc.with_http(http.clone()).traffic(), "grpc+http");
        assert_eq!(neither.with_http(http).traffic(), "http");
        assert!(neither.grpc_service().is_none());
        // The `Debug` output contains neither keys nor credentials.
        assert_eq!(format!("{:?}", grpc.grpc_service()), "Some(GrpcService { .. })");
        member.server.stop().await;
    }
}
