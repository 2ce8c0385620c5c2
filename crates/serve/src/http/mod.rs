//! The HTTP API of a member, without gRPC: version, health, metrics, debugging, and the JSON
//! gateway. `connection.rs` passes requests to [`Http`].
//!
//! Responses equal those of etcd's handlers and of the router in Go's library (`http.ServeMux`),
//! including redirects and error texts. The JSON gateway (`gateway/`) converts requests to gRPC
//! calls.
//!
//! Source: etcd `server/embed/serve.go`, `server/etcdserver/api/etcdhttp`, Go's `net/http`.

mod access;
pub(crate) mod console_port;
pub(crate) mod during_repair;
pub(crate) mod gateway;
mod health;
pub(crate) mod path;
#[cfg(feature = "profiles")]
mod profiles;
mod remote;
mod vars;

pub use config::Access;

use crate::body::{Body, Response};
use crate::call::caller::Caller;
use crate::grpc_service::GrpcService;
use crate::metrics::Metrics;
use crate::responses::{not_allowed, not_found, respond};
use console_port::ConsolePort;
use health::Probe;
use http::request::Parts;
use http::{Method, Request, StatusCode};
use server::Server;
use std::sync::Arc;
use usage::Usage;

/// The HTTP handler. Clones share its state.
#[derive(Debug, Clone)]
pub struct Http {
    server: Server,
    metrics: Arc<Metrics>,
    /// False for a metrics port and for a console port.
    is_client_port: bool,
    /// The allowed hosts and origins of the client ports.
    access: Arc<Access>,
    /// The gRPC service for the JSON gateway, if that is enabled.
    grpc: Option<GrpcService>,
    /// The handler for the port of the web console, which serves nothing else; `None` for other ports.
    console: Option<Arc<ConsolePort>>,
    /// Whether `/debug/pprof` is served.
    #[cfg_attr(
        not(feature = "profiles"),
        allow(dead_code, reason = "only a build with profiles serves them")
    )]
    profiles: bool,
}

impl Http {
    /// Creates the handler of a client port, without the JSON gateway and without `/debug/pprof`.
    #[must_use]
    pub fn new(server: Server, metrics: Arc<Metrics>, access: Access) -> Self {
        Self {
            server,
            metrics,
            is_client_port: true,
            access: Arc::new(access),
            grpc: None,
            console: None,
            profiles: false,
        }
    }

    /// Adds the JSON gateway, which calls `grpc`.
    #[must_use]
    pub fn with_gateway(self, grpc: GrpcService) -> Self {
        Self { grpc: Some(grpc), ..self }
    }

    /// Returns the request statistics (crate `usage`) for the calls of the gateway and the console.
    pub(crate) fn usage(&self) -> &Usage {
        &self.metrics.requests.usage
    }

    /// Serves `/debug/pprof` if `profiles` is true. This needs a client port, and a build with the feature `profiles`.
    #[must_use]
    pub fn with_profiles(self, profiles: bool) -> Self {
        Self { profiles, ..self }
    }

    /// Creates a handler with only metrics and health checks, for the ports of `--listen-metrics-urls`.
    #[must_use]
    pub fn only_metrics(server: Server, metrics: Arc<Metrics>) -> Self {
        Self::new(server, metrics, Access::default()).for_metrics_port()
    }

    /// Returns the handler for the metrics ports that belong to this client port.
    pub(crate) fn for_metrics_port(&self) -> Self {
        Self { is_client_port: false, ..self.clone() }
    }

    /// Creates a handler with only the console.
    pub(crate) fn only_console(
        server: Server,
        metrics: Arc<Metrics>,
        console: ConsolePort,
    ) -> Self {
        Self { console: Some(Arc::new(console)), ..Self::only_metrics(server, metrics) }
    }

    /// Responds to a request that has no body. The client's address and certificate are unknown. `secure` is true for
    /// TLS.
    pub async fn handle_without_body(&self, request: Parts, secure: bool) -> Response {
        let request = Request::from_parts(request, Body::empty());
        self.handle(request, &Caller::default(), secure).await
    }

    /// Responds to a request of `caller`. `secure` is true for TLS.
    pub(crate) async fn handle(
        &self,
        request: Request<Body>,
        caller: &Caller,
        secure: bool,
    ) -> Response {
        if let Some(console) = &self.console {
            return console.handle(request, caller).await;
        }
        let (head, body) = request.into_parts();
        // A metrics port has no access rules: it changes nothing, and sends no CORS headers.
        if !self.is_client_port {
            return self.route(&head).await;
        }
        let access = &self.access;
        if !secure && let Some(rejection) = access::reject_unknown_host(access, &head) {
            return rejection;
        }
        let advertised = &self.server.config().advertise_client_urls;
        if let Some(rejection) = access::reject_other_origin(access, advertised, &head, secure) {
            return rejection;
        }
        let allowed_origin = access::allowed_origin(access, &head);
        let gateway = self.grpc.as_ref().zip(gateway::path(head.uri.path()));
        let mut response = match (gateway, &head.method) {
            // A CORS preflight request needs only the headers that are added below.
            (_, &Method::OPTIONS) => Response::default(),
            // A path that is not canonical, such as one with `//` or `..`, goes to `route`, which redirects it.
            (Some((grpc, path)), _) if path::clean(&path) == path => {
                gateway::handle(grpc, caller, &path, Request::from_parts(head, body)).await
            }
            _ => self.route(&head).await,
        };
        if let Some(origin) = allowed_origin {
            access::add_cors(response.headers_mut(), origin);
        }
        response
    }

    /// Responds to a request that is not for the gateway.
    async fn route(&self, request: &Parts) -> Response {
        let uri = &request.uri;
        let cleaned = path::clean(uri.path());
        if cleaned != uri.path() && request.method != Method::CONNECT {
            return path::redirect(&request.method, &cleaned, uri.query());
        }
        let segments = path::segments(uri.path());
        let segments: Vec<&str> = segments.iter().map(String::as_str).collect();
        let query = uri.query().unwrap_or_default();
        let is_get = request.method == Method::GET;
        let is_client_port = self.is_client_port;
        let probe = if segments.first() == Some(&"livez") { Probe::Live } else { Probe::Ready };
        match segments[..] {
            // Compat: accepts any method.
            ["metrics"] => self.metrics.page(&self.server, &request.headers, is_client_port).await,
            ["health"] => health::health(&self.server, &self.metrics, is_get, query).await,
            ["livez" | "readyz"] => {
                health::run_all(&self.server, &self.metrics, probe, is_get, query).await
            }
            ["livez" | "readyz", name] => {
                let response =
                    health::run_one(&self.server, &self.metrics, probe, name, is_get, query).await;
                response.unwrap_or_else(not_found)
            }
            ["version"] if is_client_port => {
                if is_get {
                    self.version()
                } else {
                    not_allowed("GET")
                }
            }
            ["debug", "vars"] if is_client_port => {
                if is_get {
                    vars::vars(&self.server).await
                } else {
                    not_allowed("GET")
                }
            }
            #[cfg(feature = "profiles")]
            ["debug", "pprof", ref name @ ..] if is_client_port && self.profiles => {
                profiles::handle(&name.join("/"), query).await
            }
            _ => not_found(),
        }
    }

    fn version(&self) -> Response {
        respond(StatusCode::OK, "application/json", self.server.versions_json())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Member;
    use http_body_util::BodyExt as _;
    use server::Config;
    use server::config::RaftConfig;

    /// Connections are still served for a moment after the member has stopped. If the member has peers, `/health` must
    /// then report an error. `/debug/vars` must still respond.
    #[tokio::test]
    async fn a_stopped_member_is_not_healthy() {
        let config = Config {
            raft: RaftConfig { strict_reconfig_check: false, ..<_>::default() },
            ..Config::default()
        };
        let member = Member::start_with(config).await;
        let metrics = Arc::new(Metrics::new(false));
        let http = Http::new(member.server.clone(), metrics, Access::default());
        let get = async |path: &str| {
            let request = Request::get(path).body(()).expect("a valid path");
            let response = http.handle_without_body(request.into_parts().0, true).await;
            let status = response.status();
            let body = response.into_body().collect().await.expect("a whole body").to_bytes();
            (status, String::from_utf8_lossy(&body).into_owned())
        };
        let (status, text) = get("/health").await;
        assert_eq!((status, &*text), (StatusCode::OK, r#"{"health":"true","reason":""}"#));
        // Add a second voter, so that the read of the health check needs raft. A leader without peers serves reads
        // without its threads, so its health check can still succeed after the stop.
        let _port = member.add_silent_voter().await;
        member.server.stop().await;
        let (status, text) = get("/health").await;
        assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE);
        assert!(text.contains("RANGE ERROR:etcdserver: server stopped"), "{text}");
        let (status, text) = get("/debug/vars").await;
        assert_eq!(status, StatusCode::OK);
        assert!(text.contains("\"raft.status\": null"), "{text}");
    }

    /// Returns the status of the response to a request for the host `b.example`.
    async fn status(http: &Http, path: &str, secure: bool) -> StatusCode {
        let request = Request::get(path).header(http::header::HOST, "b.example").body(());
        let (request, ()) = request.expect("a valid request").into_parts();
        http.handle_without_body(request, secure).await.status()
    }

    #[tokio::test]
    async fn unknown_hosts_are_only_rejected_without_tls() {
        let member = Member::start().await;
        let access = Access { hosts: ["a.example".to_owned()].into(), ..Access::default() };
        let http = Http::new(member.server.clone(), Arc::new(Metrics::new(false)), access);
        assert_eq!(status(&http, "/version", false).await, StatusCode::MISDIRECTED_REQUEST);
        assert_eq!(status(&http, "/version", true).await, StatusCode::OK);
        member.server.stop().await;
    }

    #[cfg(feature = "profiles")]
    #[tokio::test]
    async fn profiles_are_served_only_if_enabled_and_only_on_a_client_port() {
        let member = Member::start().await;
        let metrics = Arc::new(Metrics::new(false));
        let client_port = Http::new(member.server.clone(), Arc::clone(&metrics), Access::default());
        let metrics_port = Http::only_metrics(member.server.clone(), metrics);
        for (http, expected) in [
            (client_port.clone().with_profiles(true), StatusCode::OK),
            (client_port, StatusCode::NOT_FOUND),
            (metrics_port.with_profiles(true), StatusCode::NOT_FOUND),
        ] {
            assert_eq!(status(&http, "/debug/pprof/cmdline", false).await, expected, "{http:?}");
        }
        member.server.stop().await;
    }
}
