//! The port of the web console (`crates/console`). It serves the console's static files, and the API calls that the
//! console's script sends from the browser.
//!
//! A call is a request to the JSON gateway, with the same checks as on the client port. These rules differ:
//!
//! - Only the console's own pages can send calls (`console::Rules`).
//! - Only a token identifies the user. Cookies and client certificates are ignored, because a browser also adds them to
//!   requests that another site sends to this port.
//! - A call can name another member of the cluster. This member then forwards the call (`http/remote.rs`), because the
//!   browser only connects to this port.
//! - A call cannot use a WebSocket: the header `Upgrade` is ignored.

mod own_calls;

use super::gateway;
use super::remote::{self, Remote};
use crate::body::{Body, Response, whole};
use crate::call::caller::Caller;
use crate::grpc_service::GrpcService;
use config::{ConsoleSettings, Url};
use console::{Rejection, Rules};
use http::{HeaderValue, Request, header};
use net::{Endpoint, TlsOptions};
use own_calls::OwnCalls;
use std::net::SocketAddr;

/// A call that the client port lacks. It makes this member a client of all others.
const DOCTOR_PATH: &str = "/v3/doctor/report";

/// Lists the ids of the peers without a connection, while there is no leader and so no login. `/metrics` shows the same.
const MISSING_PATH: &str = "/v3/doctor/missing";

/// The handler of a console port.
#[derive(Debug)]
pub(crate) struct ConsolePort {
    /// The gRPC service of this member.
    grpc: GrpcService,
    /// Checks the host name of each request, and that each call comes from the console's own pages.
    rules: Rules,
    /// The reason to reject all requests while authentication is disabled, unless there is none or
    /// `--console-allow-without-auth` is set.
    exposure: Option<Exposure>,
    /// The TLS options of the client ports, for connections to other members.
    tls: TlsOptions,
}

/// The reason why a console without a login would give too many people access to the keys.
#[derive(Debug, Clone, Copy)]
enum Exposure {
    /// Other machines can reach the port.
    OtherMachines,
    /// Clients need a certificate, but this port has no TLS.
    NoCertificate,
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
        let exposure = if settings.allows_without_auth {
            None
        } else if !is_local {
            Some(Exposure::OtherMachines)
        } else {
            let lacks_certificates = tls.requests_client_certificates() && !url.address.secure;
            lacks_certificates.then_some(Exposure::NoCertificate)
        };
        Self { grpc, rules, exposure, tls }
    }

    /// Opens a local port without TLS, for a member that also serves its clients without certificates.
    pub(crate) fn allow_without_certificate(&mut self) {
        self.exposure.take_if(|exposure| matches!(exposure, Exposure::NoCertificate));
    }

    /// Logs that the port is served, with a warning if it rejects all requests because authentication is disabled.
    pub(crate) fn announce(&self, url: &str) {
        tracing::info!(url, "serving the console");
        match self.closed_by() {
            // Manual (clients): Other machines can reach the [console](console.md#access-from-other-machines), and would need
            // no login.
            // Remedy: Enable authentication, or let the console listen on `127.0.0.1`.
            Some(Exposure::OtherMachines) => tracing::warn!(
                url,
                "the console is closed until authentication is enabled, because other machines can reach it; see \
                 --console-allow-without-auth"
            ),
            // Manual (clients): Every account of the machine could read all keys through the
            // [console](console.md#client-certificates).
            // Remedy: Enable authentication, or give the console an `https` URL.
            Some(Exposure::NoCertificate) => tracing::warn!(
                url,
                "the console is closed until authentication is enabled, because clients need certificates and its URL \
                 has no TLS; see --console-allow-without-auth"
            ),
            None => {}
        }
    }

    /// Returns the reason why the port rejects all requests at present.
    fn closed_by(&self) -> Option<Exposure> {
        self.exposure.filter(|_| !self.grpc.resources.server().is_auth_enabled())
    }

    /// Responds to a request of `caller`.
    pub(super) async fn handle(&self, request: Request<Body>, caller: &Caller) -> Response {
        self.respond(request, caller).await.unwrap_or_else(|rejection| {
            // Manual (clients): The host name is unknown, a page of another site has sent the request, or the
            // [console](console.md) is closed.
            // Remedy: The response names the remedy. Behind a proxy, add the host name to `--console-hosts`.
            tracing::warn!(?rejection, "rejected a request to the console");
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
        if self.closed_by().is_some() {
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
        if path == MISSING_PATH {
            let server = self.grpc.resources.server();
            let missing = server
                .peers()
                .into_iter()
                .filter(|(_, is_active)| !is_active && !server.has_leader());
            let ids = Vec::from_iter(missing.map(|(id, _)| member::format_id(id)));
            return Ok(gateway::json_response(Ok(
                serde_json::json!({ "members": ids }).to_string()
            )));
        }
        if path == DOCTOR_PATH {
            let remote = Remote { id: self.grpc.resources.server().id(), tls: self.tls.clone() };
            return Ok(gateway::json_response(
                remote.examine(&self.grpc, &caller.with_metadata(&head.headers)).await,
            ));
        }
        if let Some(name) = path.strip_prefix(console::calls::PATH) {
            let caller = &caller.with_metadata(&head.headers);
            let calls = OwnCalls { grpc: &self.grpc, caller, tls: &self.tls };
            let len = gateway::content_length(&head.headers);
            let response = calls.respond(name, len, body).await;
            return Ok(response.unwrap_or_else(|error| gateway::json_response(Err(error))));
        }
        let request = Request::from_parts(head, body);
        let mut response = gateway::handle(&self.grpc, &caller, &path, request).await;
        // By default, nginx delays the events of a watch until they fill its buffer.
        response.headers_mut().insert("x-accel-buffering", HeaderValue::from_static("no"));
        Ok(response)
    }
}

#[cfg(test)]
mod tests;
