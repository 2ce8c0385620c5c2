//! Plain responses, with the texts and header fields of Go's `net/http`.

use crate::body::{Body, Response, whole};
use bytes::Bytes;
use http::{HeaderValue, StatusCode, header};

/// Returns a response with `text` as its body. `whole` creates a body from bytes that are already in memory.
pub(crate) fn respond(
    status: StatusCode,
    content_type: &'static str,
    text: impl Into<Bytes>,
) -> Response {
    respond_with(status, content_type, whole(text))
}

/// Like [`respond`], but accepts any body, such as a stream.
pub(crate) fn respond_with(status: StatusCode, content_type: &'static str, body: Body) -> Response {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

pub(crate) const PLAIN: &str = "text/plain; charset=utf-8";

/// Returns an error response in the form of Go's `http.Error`.
pub(crate) fn error(status: StatusCode, text: &str) -> Response {
    go::http_error(status, text).map(whole)
}

pub(crate) fn not_found() -> Response {
    go::http_not_found().map(whole)
}

/// Returns a response with status 405. `allow` lists the permitted methods, for the header `Allow`.
pub(crate) fn not_allowed(allow: &'static str) -> Response {
    go::http_method_not_allowed(allow).map(whole)
}

/// Returns a member as the client API lists it.
pub(crate) fn member_message(member: &member::Member) -> api::etcdserverpb::Member {
    let member::Member { id, name, peer_urls, client_urls, is_learner } = member.clone();
    api::etcdserverpb::Member { id, name, peer_urls, client_urls, is_learner }
}
