//! The port of the web console (`crates/console`). It serves the console's static files, and the API calls that the
//! console's script sends from the browser.
//!
//! A call is a request to the JSON gateway, with the same checks as on the client port. These rules differ:
//!
//! - Only the console's own pages can send calls (`console::Rules`).
//! - Only a token identifies the user. Cookies and client certificates are ignored, because a browser also adds them to
//!   requests that another site sends to this port.
//! - A call can name another member of the cluster. This member then forwards the call (`remote.rs`), because the
//!   browser only connects to this port.
//! - A call cannot use a WebSocket: the header `Upgrade` is ignored.

mod remote;

pub(super) use remote::Remote;

use super::gateway;
use crate::body::{Body, Response, whole};
use crate::caller::Caller;
use crate::grpc::service::GrpcService;
use config::{ConsoleSettings, Url};
use console::{Rejection, Rules};
use http::{Request, header};
use net::{Endpoint, TlsOptions};
use std::net::SocketAddr;

/// The handler of a console port.
#[derive(Debug)]
pub(crate) struct ConsolePort {
    /// The gRPC service of this member.
    grpc: GrpcService,
    /// Checks the host name of each request, and that each call comes from the console's own pages.
    rules: Rules,
    /// Whether all requests are rejected while authentication is disabled. True if other machines can reach the port,
    /// unless `--console-allow-without-auth` is set.
    requires_auth: bool,
    /// The TLS options of the client ports, for connections to other members.
    tls: TlsOptions,
}

impl ConsolePort {
    /// Creates the handler of a port with this URL.
    pub(crate) fn new(
        grpc: GrpcService,
        tls: TlsOptions,
        url: &Url,
        settings: &ConsoleSettings,
    ) -> Self {
        let is_local = match &url.address.endpoint {
            Endpoint::Tcp(address) => {
                address.parse().is_ok_and(|address: SocketAddr| address.ip().is_loopback())
            }
            Endpoint::Unix(_) => true,
        };
        let rules = Rules { hosts: settings.hosts.clone(), secure: url.address.secure };
        Self { grpc, rules, requires_auth: !is_local && !settings.allows_without_auth, tls }
    }

    /// Logs that the port is served, with a warning if it rejects all requests because authentication is disabled.
    pub(crate) fn announce(&self, url: &str) {
        tracing::info!(url, "serving the console");
        if self.requires_auth && !self.grpc.resources.server().is_auth_enabled() {
            tracing::warn!(
                url,
                "the console is closed until authentication is enabled, because other machines can reach it; see \
                 --console-allow-without-auth"
            );
        }
    }

    /// Responds to a request of `caller`.
    pub(super) async fn handle(&self, request: Request<Body>, caller: &Caller) -> Response {
        self.respond(request, caller).await.unwrap_or_else(|rejection| {
            tracing::debug!(?rejection, "rejected a request to the console");
            rejection.response().map(whole)
        })
    }

    async fn respond(
        &self,
        request: Request<Body>,
        caller: &Caller,
    ) -> Result<Response, Rejection> {
        let (mut head, body) = request.into_parts();
        self.rules.check_host(&head)?;
        if self.requires_auth && !self.grpc.resources.server().is_auth_enabled() {
            return Err(Rejection::NoAuthentication);
        }
        let Some(path) = gateway::path(head.uri.path()) else {
            // The request is not an API call, so it can only be for a static file.
            return Ok(console::respond(&head).map(whole));
        };
        self.rules.check_call(&head)?;
        for field in [header::COOKIE, header::UPGRADE] {
            head.headers.remove(field);
        }
        if let Some(id) = remote::member_id(&head.headers) {
            head.extensions.insert(Remote { id, tls: self.tls.clone() });
        }
        let caller = caller.without_certificate();
        Ok(gateway::handle(&self.grpc, &caller, &path, Request::from_parts(head, body)).await)
    }
}

#[cfg(test)]
mod tests;
