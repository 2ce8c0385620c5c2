//! Responses to HTTP requests on the peer port, in the format of Go's `net/http`.

use bytes::Bytes;
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full};
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::{Response, StatusCode};
use std::io;

/// A response body. An error aborts the connection.
pub type ResponseBody = BoxBody<Bytes, io::Error>;

/// The content type of plain text.
pub(crate) const PLAIN_TEXT: &str = "text/plain; charset=utf-8";

/// Returns a response with a complete body.
pub fn http_response(
    status: StatusCode,
    content_type: &'static str,
    content: impl Into<Bytes>,
) -> Response<ResponseBody> {
    let mut response = with_body(status, content.into());
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

/// Returns an error response like Go's `http.Error`.
pub fn http_error(status: StatusCode, text: &str) -> Response<ResponseBody> {
    go::http_error(status, text).map(body)
}

/// Returns the response 405 for a request with a wrong HTTP method. `allowed` is the value of its `Allow` header.
pub fn method_not_allowed(allowed: &'static str) -> Response<ResponseBody> {
    go::http_method_not_allowed(allowed).map(body)
}

/// Returns the response 204, which has no body.
pub(crate) fn no_content() -> Response<ResponseBody> {
    with_body(StatusCode::NO_CONTENT, Bytes::new())
}

fn with_body(status: StatusCode, content: Bytes) -> Response<ResponseBody> {
    let mut response = Response::new(body(content));
    *response.status_mut() = status;
    response
}

pub(crate) fn body(content: Bytes) -> ResponseBody {
    Full::new(content).map_err(|never| match never {}).boxed()
}
