//! Decides whether the certificate of a JSON request identifies its user.
//!
//! A browser also presents its certificate for the requests of other web sites, and a gateway for those of all its clients.

use crate::call::caller::Caller;
use http::{HeaderValue, Request, StatusCode, header};
use server::Server;

const LOGIN_PATH: &str = "/v3/auth/authenticate";

/// The starts of the names of header fields that gateways and reverse proxies add.
const GATEWAY_MARKS: [&str; 6] =
    ["grpcgateway-", "grpc-metadata-grpcgateway-", "forwarded", "x-forwarded-", "x-real-ip", "via"];

/// Returns the caller of a request for `path`, or the response that rejects it. `has_token` is true if the call receives one.
pub(super) fn caller_of<B>(
    server: &Server,
    caller: &Caller,
    path: &str,
    request: &Request<B>,
    has_token: bool,
) -> Result<Caller, (StatusCode, &'static str)> {
    let has_name = caller.credentials.common_name.as_ref().is_some_and(|name| !name.is_empty());
    if !has_name || !server.config().auth.client_cert_auth {
        return Ok(caller.without_certificate());
    }
    if server.config().auth.cluster_key.is_none() {
        // Compat: etcd's gateway cannot pass the name on, and rejects the request instead of ignoring it.
        let text = "CommonName of client sending a request against gateway will be ignored and not used as expected";
        return if server.is_auth_enabled() {
            Err((StatusCode::BAD_REQUEST, text))
        } else {
            Ok(caller.without_certificate())
        };
    }
    if is_from_other_site(request) {
        // An anonymous caller can still grant leases, and without authentication it can do everything.
        return match server.is_auth_enabled() && (has_token || path == LOGIN_PATH) {
            true => Ok(caller.without_certificate()),
            false => Err((
                StatusCode::FORBIDDEN,
                "a certificate gives no rights to a request with another Origin: log in, and send the token",
            )),
        };
    }
    // A WebSocket ignores the header fields with tokens, but they still show that its client means another user.
    let is_for_other_user = request.headers().keys().map(|name| name.as_str()).any(|name| {
        name.ends_with("authorization")
            || name == "grpc-metadata-token"
            || GATEWAY_MARKS.iter().any(|mark| name.starts_with(mark))
    });
    Ok(if has_token || is_for_other_user { caller.without_certificate() } else { caller.clone() })
}

/// Libraries for WebSockets send the server's own address as the origin. This port has TLS, and serves no pages.
fn is_from_other_site<B>(request: &Request<B>) -> bool {
    let headers = request.headers();
    let own = request
        .uri()
        .authority()
        .map(|authority| authority.as_str().as_bytes())
        .or(headers.get(header::HOST).map(HeaderValue::as_bytes));
    let is_own = |origin: &HeaderValue| {
        origin
            .as_bytes()
            .strip_prefix(b"https://")
            .zip(own)
            .is_some_and(|(origin, own)| origin.eq_ignore_ascii_case(own))
    };
    !headers.get_all(header::ORIGIN).iter().all(is_own)
        || headers.get("sec-fetch-site").is_some_and(|site| site != "none" && site != "same-origin")
}
