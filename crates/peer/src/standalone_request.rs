//! Requests to a member's peer port without a [`Transport`](crate::Transport). A starting member uses them before it
//! has a transport, to request the members of the cluster, their versions and hashes of their data.

use crate::connection::{ConnectionError, dial};
use crate::local::CLUSTER_ID;
use crate::peer_request::{PeerRequest, PeerResponse};
use crate::raft::SnapshotBody;
use crate::request_body::snapshot_body;
use crate::settings::Settings;
use crate::url::PeerUrl;
use bytes::Bytes;
use futures_util::StreamExt as _;
use go::error_text;
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::header::HeaderValue;
use hyper::{HeaderMap, Response, StatusCode, header};
use identity::{format_id, parse_id};
use net::{Boxed, Dialer, boxed};
use std::time::Duration;

/// The response of a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberResponse {
    /// The cluster's id, if the headers contain it.
    pub cluster_id: Option<u64>,
    /// The body.
    pub body: Bytes,
}

/// The reason why `get` or `request_once` has failed.
#[derive(Debug, thiserror::Error)]
pub enum GetError {
    /// The request timed out.
    #[error("no response within {0:?}")]
    Timeout(Duration),
    /// The connection could not be established or has failed, the request is invalid, or the response body is too long.
    #[error("{0}")]
    Failed(String),
    /// The status is not 200. Only `get` returns this error.
    #[error("the peer returned status {0}")]
    Status(u16),
}

/// Sends a GET request for `path` on a new connection. The response body can have up to `bytes_max` bytes.
///
/// # Errors
/// [`GetError`].
pub async fn get(
    dialer: &Dialer,
    url: &PeerUrl,
    path: &str,
    timeout: Duration,
    bytes_max: usize,
) -> Result<MemberResponse, GetError> {
    let request = PeerRequest::get(path, bytes_max);
    let response = send(dialer, url, HeaderMap::new(), &request, timeout).await?;
    if response.status() != StatusCode::OK {
        return Err(GetError::Status(response.status().as_u16()));
    }
    let cluster_id = response.headers().get(CLUSTER_ID);
    let cluster_id = cluster_id.and_then(|id| parse_id(id.to_str().ok()?));
    Ok(MemberResponse { cluster_id, body: response.into_body() })
}

/// Sends a request to a member of the cluster on a new connection, and returns the response with any status. The
/// request contains `cluster_id` in a header. Only some paths check it: `/members/hashkv` rejects the id of another
/// cluster, but `/version` does not.
///
/// # Errors
/// [`GetError`], except `Status`.
pub async fn request_once(
    dialer: &Dialer,
    url: &PeerUrl,
    cluster_id: u64,
    request: &PeerRequest,
    timeout: Duration,
) -> Result<PeerResponse, GetError> {
    let id = HeaderValue::from_str(&format_id(cluster_id)).expect("an id is visible ASCII");
    let headers = HeaderMap::from_iter([(CLUSTER_ID, id)]);
    Ok(PeerResponse::of(send(dialer, url, headers, request, timeout).await?))
}

/// Sends a request on a new connection. The future is boxed to reduce compile time (see `net::Boxed`).
fn send<'a>(
    dialer: &'a Dialer,
    url: &'a PeerUrl,
    headers: HeaderMap,
    request: &'a PeerRequest,
    timeout: Duration,
) -> Boxed<'a, Result<Response<Bytes>, GetError>> {
    boxed(send_unboxed(dialer, url, headers, request, timeout))
}

/// Connects, sends the request and reads the whole response, all within `timeout`.
async fn send_unboxed(
    dialer: &Dialer,
    url: &PeerUrl,
    headers: HeaderMap,
    request: &PeerRequest,
    timeout: Duration,
) -> Result<Response<Bytes>, GetError> {
    let exchange = async {
        let (response, _connection) = start(dialer, url, headers, request, timeout).await?;
        let (head, body) = response.into_parts();
        let body = Limited::new(body, request.answer_bytes_max).collect().await;
        let body = body.map_err(|error| GetError::Failed(error_text(&*error)))?.to_bytes();
        Ok(Response::from_parts(head, body))
    };
    let result = tokio::time::timeout(timeout, exchange).await;
    result.map_err(|_| GetError::Timeout(timeout))?
}

/// Sends a request on a new connection, and returns a body of any length, which fails after `timeout` without data.
///
/// # Errors
/// [`GetError`], except `Status`.
pub async fn download(
    dialer: &Dialer,
    url: &PeerUrl,
    request: &PeerRequest,
    timeout: Duration,
) -> Result<(StatusCode, SnapshotBody), GetError> {
    let started =
        tokio::time::timeout(timeout, start(dialer, url, HeaderMap::new(), request, timeout)).await;
    let (response, connection) = started.map_err(|_| GetError::Timeout(timeout))??;
    let (head, body) = response.into_parts();
    let keep_open = move |_: &_| {
        let _connection = &connection;
    };
    Ok((head.status, Box::pin(snapshot_body(Bytes::new(), body, timeout).inspect(keep_open))))
}

/// Connects and sends the request. Dropping the second value closes the connection.
async fn start(
    dialer: &Dialer,
    url: &PeerUrl,
    mut headers: HeaderMap,
    request: &PeerRequest,
    timeout: Duration,
) -> Result<(Response<Incoming>, impl Send + use<>), GetError> {
    let failed = |error: &dyn std::error::Error| GetError::Failed(error_text(error));
    headers.insert(header::HOST, url.host_header());
    let request = request.to_http(headers).map_err(GetError::Failed)?;
    let (mut sender, connection) = dial(&settings(dialer, timeout), url, <_>::default())
        .await
        .map_err(|error| failed(&error))?;
    let response = sender.send_request(request).await.map_err(|error| failed(&error))?;
    Ok((response, (sender, connection)))
}

fn settings(dialer: &Dialer, dial_timeout: Duration) -> Settings {
    // `plain` only fills the remaining fields, which `dial` does not use. `dialer` determines the TLS settings.
    Settings { dial_timeout, dialer: dialer.clone(), ..Settings::plain(Duration::ZERO) }
}

/// Returns true if a member runs at an `https` URL, but one side rejects the other's certificate. `GetError` has only a text.
pub async fn rejects_certificate(dialer: &Dialer, url: &PeerUrl, timeout: Duration) -> bool {
    let headers = HeaderMap::from_iter([(header::HOST, url.host_header())]);
    let request = PeerRequest::get("/version", 0).to_http(headers);
    let (true, Ok(request)) = (url.address().secure, request) else { return false };
    let settings = settings(dialer, timeout);
    match tokio::time::timeout(timeout, crate::connection::send(&settings, url, request)).await {
        Ok(Err(ConnectionError::Connect(error))) => {
            net::is_certificate_error(&error) || error.kind() == std::io::ErrorKind::ConnectionReset
        }
        // With TLS 1.3, the server checks our certificate after our handshake has ended. etcd also closes the connection
        // then if the certificate lacks our address.
        Ok(Err(ConnectionError::Http(error))) => !error.is_parse(),
        Ok(Ok(_)) | Err(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{member_with_response, server, unresponsive_member};
    use std::sync::Arc;
    use tokio::io::AsyncReadExt as _;

    const TIMEOUT: Duration = Duration::from_secs(20);

    #[tokio::test]
    async fn status_and_length_of_responses_are_checked() {
        let (url, _) = server(200, "0123456789").await;
        let dialer = Dialer::plain();
        let get_up_to = |bytes_max| get(&dialer, &url, "/members", TIMEOUT, bytes_max);
        let response = get_up_to(10).await.unwrap();
        assert_eq!((response.cluster_id, &response.body[..]), (None, &b"0123456789"[..]));
        assert!(matches!(get_up_to(9).await, Err(GetError::Failed(_))));
        let (url, _) = server(404, "").await;
        let response = get(&dialer, &url, "/members", TIMEOUT, 10).await;
        assert!(matches!(response, Err(GetError::Status(404))), "{response:?}");
    }

    #[tokio::test]
    async fn responses_report_the_cluster_id_and_whether_the_member_runs_quorate() {
        let response = "HTTP/1.1 200 OK\r\nX-Etcd-Cluster-ID: 1f\r\nContent-Length: 2\r\n\r\nok";
        let (member, url) = member_with_response(&Arc::default(), response);
        let response = get(&member.settings.dialer, &url, "/members", TIMEOUT, 10).await;
        let expected = MemberResponse { cluster_id: Some(0x1f), body: "ok".into() };
        assert_eq!(response.expect("a valid response"), expected);
        for (headers, runs_quorate) in [("X-Quorate-Version: 1.0.0\r\n", true), ("", false)] {
            let response = format!("HTTP/1.1 503 x\r\n{headers}Content-Length: 4\r\n\r\nbusy");
            let (member, url) = member_with_response(&Arc::default(), response.leak());
            let request = PeerRequest::get("/leases", 10);
            let response = request_once(&member.settings.dialer, &url, 1, &request, TIMEOUT).await;
            let expected = PeerResponse { status: 503, body: "busy".into(), quorate: runs_quorate };
            assert_eq!(response.expect("any status is a response"), expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_without_a_response_times_out() {
        let (member, url) = unresponsive_member();
        let request = PeerRequest::get("/version", 10);
        let response = request_once(&member.settings.dialer, &url, 1, &request, TIMEOUT).await;
        assert_eq!(
            response.expect_err("the peer never responds").to_string(),
            "no response within 20s"
        );
    }

    #[tokio::test]
    async fn only_a_certificate_error_is_a_rejection() {
        let dialer = Dialer::new(&net::TlsOptions::default()).unwrap();
        // The records of the alerts `bad_certificate` and `protocol_version`, and a server without TLS.
        for (reply, is_rejection) in [
            (&[21, 3, 3, 0, 2, 2, 42][..], true),
            (&[21, 3, 3, 0, 2, 2, 70], false),
            (b"HTTP/1.1 400 certificate\r\n\r\n", false),
        ] {
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            let url =
                PeerUrl::parse(&format!("https://{}", listener.local_addr().unwrap())).unwrap();
            let serve = async {
                let (mut stream, _) = listener.accept().await.unwrap();
                tokio::io::AsyncWriteExt::write_all(&mut stream, reply).await.unwrap();
                stream
            };
            let (found, _) = tokio::join!(rejects_certificate(&dialer, &url, TIMEOUT), serve);
            assert_eq!(found, is_rejection, "{reply:?}");
        }
    }

    #[tokio::test]
    async fn https_urls_use_the_tls_settings_of_the_dialer() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = PeerUrl::parse(&format!("https://{}", listener.local_addr().unwrap())).unwrap();
        let dialer = Dialer::new(&net::TlsOptions::default()).unwrap();
        let client = tokio::spawn(async move { get(&dialer, &url, "/", TIMEOUT, 10).await });
        let (mut stream, _) = listener.accept().await.unwrap();
        // 22 is the content type of a TLS handshake record.
        assert_eq!(stream.read_u8().await.unwrap(), 22, "the client starts a TLS handshake");
        drop(stream);
        assert!(matches!(client.await.unwrap(), Err(GetError::Failed(_))));
    }
}
