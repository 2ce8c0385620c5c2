//! Rejects requests that are not valid gRPC calls, with the texts of Go's gRPC library, which
//! client logs contain and users search for.
//!
//! `grpc_service/transport.rs` calls [`reject_non_grpc`] before it processes a request, and
//! [`ContentType::apply`] for the response. Invalid messages are rejected in `grpc/framing.rs`. The
//! `http2` crate checks timeouts and HTTP methods.
//!
//! Source: google.golang.org/grpc `internal/transport/http2_server.go`, `server.go`, `rpc_util.go`.

use crate::body::Response;
use crate::grpc::framing;
use crate::methods::Method;
use crate::responses::not_found;
use grpc::{Code, Status};
use http::{HeaderValue, Request, StatusCode, Version, header};

const CONTENT_TYPE: &str = "application/grpc";

/// Returns the response to a request that is not a gRPC call, or `None` for a gRPC call.
pub(crate) fn reject_non_grpc<B>(request: &Request<B>) -> Option<Response> {
    let content_type = request.headers().get(header::CONTENT_TYPE);
    let content_type =
        content_type.and_then(|content_type| content_type.to_str().ok()).unwrap_or_default();
    // HTTP/2 without TLS is only for gRPC, so another content type receives a gRPC error. Over
    // HTTP/1 or TLS, the client may have requested a web page, so it receives status 404.
    let is_plain_http2 =
        request.version() == Version::HTTP_2 && request.uri().scheme_str() != Some("https");
    let is_grpc = request.version() == Version::HTTP_2 && is_grpc_content_type(content_type);
    if !is_grpc && !is_plain_http2 {
        return Some(not_found());
    }
    if !is_grpc {
        let text = format!("invalid gRPC request content-type {content_type:?}");
        let mut response = framing::status_response(&Status::new(Code::InvalidArgument, text));
        *response.status_mut() = StatusCode::UNSUPPORTED_MEDIA_TYPE;
        return Some(response);
    }
    None
}

fn is_grpc_content_type(content_type: &str) -> bool {
    let rest = content_type.strip_prefix(CONTENT_TYPE);
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['+', ';']))
}

/// Returns true if the content type contains `application/grpc` anywhere (Compat: etcd routes in the same way).
///
/// `connection.rs` uses this to route HTTP/2 requests over TLS to gRPC or HTTP. The request can still be invalid:
/// [`reject_non_grpc`] makes the exact check afterwards.
pub(crate) fn is_grpc_call<B>(request: &Request<B>) -> bool {
    let content_type = request.headers().get(header::CONTENT_TYPE);
    content_type
        .and_then(|content_type| content_type.to_str().ok())
        .is_some_and(|content_type| content_type.contains(CONTENT_TYPE))
}

/// The content type of a request. The response repeats it if it names a subtype, as `application/grpc+proto` does.
pub(crate) struct ContentType {
    /// `None` if the request names no subtype. The response then keeps its default, `application/grpc`.
    content_type: Option<HeaderValue>,
}

impl ContentType {
    pub(crate) fn of<B>(request: &Request<B>) -> Self {
        let content_type = request.headers().get(header::CONTENT_TYPE);
        let content_type = content_type
            .filter(|content_type| content_type.as_bytes().starts_with(b"application/grpc+"));
        Self { content_type: content_type.cloned() }
    }

    /// Sets the content type of the response.
    pub(crate) fn apply(&self, mut response: Response) -> Response {
        if let Some(content_type) = &self.content_type {
            response.headers_mut().insert(header::CONTENT_TYPE, content_type.clone());
        }
        response
    }
}

/// Returns the error message for a path that is malformed, or names an unknown service or method.
pub(crate) fn unknown_method_message(path: &str) -> String {
    let Some((service, method)) = path.strip_prefix('/').unwrap_or(path).rsplit_once('/') else {
        return format!("malformed method name: {path:?}");
    };
    if Method::is_service(service) {
        format!("unknown method {method} for service {service}")
    } else {
        format!("unknown service {service}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_name_the_unknown_method() {
        let check = |path: &str, want: &str| assert_eq!(unknown_method_message(path), want);
        check("/etcdserverpb.KV/Get", "unknown method Get for service etcdserverpb.KV");
        check("/etcdserverpb.V/Get", "unknown service etcdserverpb.V");
        check("/", "malformed method name: \"/\"");
    }

    #[test]
    fn requests_without_http2_or_a_grpc_content_type_are_rejected() {
        let status = |version, scheme: &str, content_type: &'static str| {
            let request = Request::post(format!("{scheme}://a/etcdserverpb.KV/Put"));
            let request = request.version(version).header(header::CONTENT_TYPE, content_type);
            let rejection = reject_non_grpc(&request.body(()).expect("a valid request"));
            rejection.map(|response| response.status().as_u16())
        };
        for content_type in ["application/grpc", "application/grpc+proto", "application/grpc;a=b"] {
            assert_eq!(status(Version::HTTP_2, "http", content_type), None, "{content_type}");
        }
        assert_eq!(status(Version::HTTP_2, "http", "application/grpcs"), Some(415));
        // These could be requests for a web page.
        assert_eq!(status(Version::HTTP_2, "https", "text/html"), Some(404));
        assert_eq!(status(Version::HTTP_11, "http", "application/grpc"), Some(404));
    }

    #[test]
    fn the_response_has_the_content_type_of_the_request() {
        for (content_type, expected) in
            [("application/grpc", None), ("application/grpc+proto", Some("application/grpc+proto"))]
        {
            let request = Request::post("/").header(header::CONTENT_TYPE, content_type);
            let content_type = ContentType::of(&request.body(()).expect("a valid request"));
            let response = content_type.apply(Response::default());
            let found = response.headers().get(header::CONTENT_TYPE);
            assert_eq!(found.map(HeaderValue::as_bytes), expected.map(str::as_bytes));
        }
    }
}
