//! Requests to a peer's port that carry no raft messages, for example to renew a lease, to promote a learner, or to get
//! the version of the peer or the hash of its keys.
//!
//! The requests reuse idle connections to the peer (`pool.rs`). There is no timeout; the caller must limit the time.
//! `standalone_request.rs` contains requests that need no [`Transport`], for example to members that are not peers yet.

use crate::local::QUORATE_VERSION;
use crate::peer_state::PeerState;
use crate::pool::Pool;
use crate::transport::Transport;
use crate::url::PeerUrl;
use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue};
use hyper::{HeaderMap, Method, Request, Response};

/// A request to a peer.
#[derive(Debug, Clone)]
pub struct PeerRequest {
    /// GET or POST.
    pub method: Method,
    /// The path of the URL, optionally with a query.
    pub path: String,
    /// The content type of the body, if there is one.
    pub content_type: Option<&'static str>,
    /// The body.
    pub body: Bytes,
    /// Maximum size of the response body in bytes. The request fails if the body is longer.
    pub answer_bytes_max: usize,
}

impl PeerRequest {
    /// Creates a GET request without a body. `answer_bytes_max` limits the size of the response body.
    #[must_use]
    pub fn get(path: &str, answer_bytes_max: usize) -> Self {
        let (method, path) = (Method::GET, path.to_owned());
        Self { method, path, content_type: None, body: Bytes::new(), answer_bytes_max }
    }

    /// Creates a POST request with a protobuf message. `answer_bytes_max` limits the size of the response body.
    #[must_use]
    pub fn post_protobuf(path: &str, body: Bytes, answer_bytes_max: usize) -> Self {
        let (method, path) = (Method::POST, path.to_owned());
        let content_type = Some("application/protobuf");
        Self { method, path, content_type, body, answer_bytes_max }
    }

    /// Returns the HTTP request. `headers` identify the sending member. Fails if `path` is not valid in a URL.
    pub(crate) fn to_http(&self, headers: HeaderMap) -> Result<Request<Full<Bytes>>, String> {
        let mut request = Request::new(Full::new(self.body.clone()));
        *request.method_mut() = self.method.clone();
        let target = self.path.parse();
        *request.uri_mut() = target.map_err(|error| format!("{}: {error}", self.path))?;
        *request.headers_mut() = headers;
        if let Some(kind) = self.content_type {
            request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
        }
        Ok(request)
    }
}

/// The response of a peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerResponse {
    /// The HTTP status.
    pub status: u16,
    /// The body.
    pub body: Bytes,
    /// Whether the peer runs Quorate and not etcd, according to its headers.
    pub quorate: bool,
}

impl PeerResponse {
    pub(crate) fn of(response: Response<Bytes>) -> Self {
        let is_quorate_server = response.headers().contains_key(QUORATE_VERSION);
        Self {
            status: response.status().as_u16(),
            body: response.into_body(),
            quorate: is_quorate_server,
        }
    }
}

/// The reason why there is no response.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// The member with this id is not a peer, or no longer one.
    #[error("member {0:x} is not a known peer")]
    Unknown(u64),
    /// The request failed at all URLs of the peer, or the peer has none. Contains the last error.
    #[error("{0}")]
    Failed(String),
}

impl Transport {
    /// Sends a request to the peer with the member id `to`. Tries the peer's URLs in order, starting with the one that
    /// is used for raft messages, and returns the first response, even if it has an error status.
    ///
    /// # Errors
    /// [`RequestError`].
    pub async fn request(
        &self,
        to: u64,
        request: &PeerRequest,
    ) -> Result<PeerResponse, RequestError> {
        self.request_with_token(to, request, None).await
    }

    /// Like [`Self::request`], but sends the token of a client in the `Authorization` header. Compat: as in etcd, the
    /// header contains only the token, without a scheme.
    ///
    /// # Errors
    /// [`RequestError`].
    pub async fn request_with_token(
        &self,
        to: u64,
        request: &PeerRequest,
        token: Option<&str>,
    ) -> Result<PeerResponse, RequestError> {
        let peer = self.shared.peer_state(to).ok_or(RequestError::Unknown(to))?;
        send_to_any_url(&peer, &peer.pool, request, token).await
    }

    /// Like [`Self::request`], for frequent requests. They do not share the connections of probes, which run on the
    /// transport's runtime, and so wake no thread of that runtime.
    ///
    /// # Errors
    /// [`RequestError`].
    pub async fn request_on_own_runtime(
        &self,
        to: u64,
        request: &PeerRequest,
    ) -> Result<PeerResponse, RequestError> {
        let peer = self.shared.peer_state(to).ok_or(RequestError::Unknown(to))?;
        send_to_any_url(&peer, &peer.caller_pool, request, None).await
    }
}

async fn send_to_any_url(
    peer: &PeerState,
    pool: &Pool,
    request: &PeerRequest,
    token: Option<&str>,
) -> Result<PeerResponse, RequestError> {
    let mut last_error = RequestError::Failed("the peer has no URLs".to_owned());
    for url in peer.urls() {
        match send(peer, pool, &url, request, token).await {
            Ok(response) => return Ok(response),
            Err(error) => last_error = RequestError::Failed(format!("{url}: {error}")),
        }
    }
    Err(last_error)
}

async fn send(
    peer: &PeerState,
    pool: &Pool,
    url: &PeerUrl,
    request: &PeerRequest,
    token: Option<&str>,
) -> Result<PeerResponse, String> {
    let mut headers = peer.local.request_headers();
    peer.greet(&mut headers);
    // A token with characters that a header cannot contain is invalid anyway. Omit such a token instead of returning an
    // error: while authentication is disabled, a request must succeed even with an invalid token.
    if let Some(mut value) = token.and_then(|token| HeaderValue::from_str(token).ok()) {
        value.set_sensitive(true);
        headers.insert(AUTHORIZATION, value);
    }
    let (bytes_max, request) = (request.answer_bytes_max, request.to_http(headers)?);
    let response = pool.request_with_limit(&peer.settings, url, request, bytes_max).await?;
    peer.check_greeting(response.headers())?;
    Ok(PeerResponse::of(response))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_needs_a_valid_path() {
        let headers = HeaderMap::new();
        let post = PeerRequest::post_protobuf("/leases?a=b", Bytes::from_static(b"body"), 10);
        let request = post.to_http(headers.clone()).expect("a valid path");
        assert_eq!((request.method(), request.uri().query()), (&Method::POST, Some("a=b")));
        assert_eq!(request.headers()[CONTENT_TYPE], "application/protobuf");
        let error =
            PeerRequest::get("/a b", 10).to_http(headers).expect_err("the path contains a space");
        assert!(error.starts_with("/a b: invalid uri"), "{error}");
    }
}
