//! Serves the HTTP/1 connections of clients, which `accept.rs` accepts. The proxy itself responds to the paths of its
//! *pages*, such as `/health` and `/metrics` (`pages.rs`). It forwards other requests, such as those for the JSON
//! gateway, to a member. It forwards nothing on the metrics port, or if it uses a namespace or leasing.
//!
//! The proxy checks the `Host` header and the path of each request, not only of the first one on a connection.

use super::pages::PATHS;
use super::proxy::{Port, Proxy};
use super::rewound::Rewound;
use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::{Either, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::upgrade;
use hyper_util::rt::TokioIo;
use net::boxed;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::copy_bidirectional;
use tokio::sync::Mutex;

/// The body of a response: either the proxy's own, or that of a member.
type Body = Either<Full<Bytes>, Incoming>;

/// A client's connection.
struct Client {
    proxy: Arc<Proxy>,
    port: Port,
    /// A connection to a member, which is reused for the requests of this client. `None` before the first forwarded
    /// request, and after an error.
    member: Mutex<Option<SendRequest<Incoming>>>,
}

/// Serves a client's connection.
pub(super) async fn serve(stream: Rewound, proxy: Arc<Proxy>, port: Port) -> hyper::Result<()> {
    let client = Arc::new(Client { proxy, port, member: Mutex::default() });
    let service = service_fn(move |request: Request<Incoming>| {
        let client = Arc::clone(&client);
        async move { Ok::<_, Infallible>(client.respond(request).await) }
    });
    let mut builder = http1::Builder::new();
    // Disable hyper's timeout for reading headers, because it would also limit the idle time between two requests.
    builder.header_read_timeout(None::<Duration>);
    // Compat: Go sends header names in title case, and scripts search for them.
    builder.title_case_headers(true);
    builder.serve_connection(TokioIo::new(stream), service).with_upgrades().await
}

impl Client {
    async fn respond(&self, request: Request<Incoming>) -> Response<Body> {
        if let Some(rejection) = go::http_invalid_host(&request) {
            return rejection.map(|text| Either::Left(text.into()));
        }
        let path = request.uri().path();
        // `is_exclusive` is true if the proxy uses a namespace or leasing. All accesses to keys must then pass through
        // the proxy's gRPC services, and a member's JSON gateway would bypass them. Compat: etcd's proxy serves only
        // its own pages.
        let has_only_pages = self.port == Port::Metrics || self.proxy.keys.is_exclusive();
        if has_only_pages || PATHS.contains(&path) {
            let page = self.proxy.page(request.method(), path).await;
            return page.map(|text| Either::Left(text.into()));
        }
        self.forward(request).await.map_or_else(
            || {
                let mut response = Response::new(Either::Left(Full::default()));
                *response.status_mut() = StatusCode::BAD_GATEWAY;
                response
            },
            |response| response.map(Either::Right),
        )
    }

    /// Sends a request to a member; `None` if there is no response.
    async fn forward(&self, mut request: Request<Incoming>) -> Option<Response<Incoming>> {
        let client_upgrade = upgrade::on(&mut request);
        let mut reusable = self.member.lock().await;
        let mut response = loop {
            let (mut member, is_new) = match reusable.take() {
                Some(member) => (member, false),
                None => (self.connect().await?, true),
            };
            if !is_new && member.ready().await.is_err() {
                continue;
            }
            match member.try_send_request(request).await {
                Ok(response) => {
                    *reusable = Some(member);
                    break response;
                }
                // A reused connection can be closed already. The error then returns the request,
                // which is sent on another connection.
                Err(mut error) => match error.take_message() {
                    Some(unsent) if !is_new => request = unsent,
                    _ => return None,
                },
            }
        };
        // The JSON gateway also accepts WebSockets. The proxy copies their data without reading it.
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            let member_upgrade = upgrade::on(&mut response);
            tokio::spawn(boxed(async move {
                if let (Ok(client), Ok(member)) = tokio::join!(client_upgrade, member_upgrade) {
                    // Either side may close the connection at any time.
                    let (mut client, mut member) = (TokioIo::new(client), TokioIo::new(member));
                    drop(copy_bidirectional(&mut client, &mut member).await);
                }
            }));
        }
        Some(response)
    }

    /// Opens an HTTP/1 connection to the next reachable member.
    async fn connect(&self) -> Option<SendRequest<Incoming>> {
        let (stream, _) = self.proxy.members.connect_http1().await?;
        let (member, connection) = handshake(TokioIo::new(stream)).await.ok()?;
        tokio::spawn(async move {
            // Ignore the result: if the connection fails, its pending request fails too, and `forward` handles that.
            drop(connection.with_upgrades().await);
        });
        Some(member)
    }
}
