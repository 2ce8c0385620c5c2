//! Wraps the library's HTTP client, to limit the time without progress, to check responses, and to apply `NO_PROXY` as Go does.
//!
//! The library can only limit the time of a whole upload. It rejects a whole listing for one unusual name, but accepts
//! an incomplete one. It also rejects two responses that HTTP permits: the status 200 for a range, and a body without a length.

use super::failure::Failure;
use bytes::Bytes;
use futures_util::StreamExt as _;
use http::header::{CONTENT_LENGTH, CONTENT_RANGE, RANGE};
use http::{HeaderValue, Method, StatusCode};
use http_body_util::BodyExt as _;
use net::HttpProxy;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
    ReqwestConnector,
};
use object_store::path::Path;
use object_store::{ClientConfigKey, ClientOptions, PutPayload};
use quick_xml::escape::{escape, unescape};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;
use tokio::time::timeout;

/// A request fails after this time without progress.
const STALL_MAX: Duration = Duration::from_secs(30);

const CHUNK_BYTES: usize = 64 << 10;

/// The system's buffers can hide the progress of this many chunks. Each gets [`HIDDEN_CHUNK_TIME`] to arrive.
const HIDDEN_CHUNKS_MAX: u32 = 96;
const HIDDEN_CHUNK_TIME: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Connector;

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let client = ReqwestConnector::default().connect(options)?;
        let direct = match options.get_config_value(&ClientConfigKey::ProxyUrl) {
            Some(_) => client.clone(),
            // The library ignores the variables only if it has a proxy of its own. This one applies to no host.
            None => ReqwestConnector::default().connect(
                &options
                    .clone()
                    .with_proxy_url("http://127.0.0.1:0")
                    .with_proxy_excludes("*,0.0.0.0/0,::/0"),
            )?,
        };
        let mut values = ["NO_PROXY", "no_proxy"].into_iter().flat_map(std::env::var);
        let exceptions = values.find(|value| !value.is_empty()).unwrap_or_default();
        Ok(HttpClient::new(Connection { client, direct, proxy: HttpProxy::new("", &exceptions) }))
    }
}

#[derive(Debug)]
struct Connection {
    client: HttpClient,
    /// For the hosts that `proxy` excludes.
    direct: HttpClient,
    proxy: HttpProxy,
}

/// A part of an upload. The client drops it once the system has accepted it.
struct Chunk {
    bytes: Bytes,
    sent: Arc<AtomicU32>,
}

impl AsRef<[u8]> for Chunk {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Chunk {
    fn drop(&mut self) {
        self.sent.fetch_add(1, Relaxed);
    }
}

fn stalled() -> HttpError {
    let error = std::io::Error::new(std::io::ErrorKind::TimedOut, "the transfer has stalled");
    HttpError::new(HttpErrorKind::Timeout, error)
}

impl Connection {
    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let ((head, mut body), sent) = (request.into_parts(), Arc::new(AtomicU32::new(0)));
        if body.content_length() > CHUNK_BYTES {
            let content = body.collect().await?.to_bytes();
            let chunk = |bytes| Chunk { bytes: content.slice_ref(bytes), sent: Arc::clone(&sent) };
            body = PutPayload::from_iter(
                content.chunks(CHUNK_BYTES).map(chunk).map(Bytes::from_owner),
            )
            .into();
        }
        let port = head.uri.port_u16().unwrap_or(if head.uri.scheme_str() == Some("https") {
            443
        } else {
            80
        });
        let authority = format!("{}:{port}", head.uri.host().unwrap_or_default());
        let client = if self.proxy.excludes(&authority) { &self.direct } else { &self.client };
        let mut response = std::pin::pin!(client.execute(HttpRequest::from_parts(head, body)));
        let (mut chunks, mut quiet) = (0, Duration::ZERO);
        while quiet < STALL_MAX + HIDDEN_CHUNK_TIME * chunks.min(HIDDEN_CHUNKS_MAX) {
            if let Ok(result) = timeout(HIDDEN_CHUNK_TIME, &mut response).await {
                return result;
            }
            let before = std::mem::replace(&mut chunks, sent.load(Relaxed));
            quiet = if chunks == before { quiet + HIDDEN_CHUNK_TIME } else { Duration::ZERO };
        }
        Err(stalled())
    }
}

#[async_trait::async_trait]
impl HttpService for Connection {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let is_listing = request.uri().query().is_some_and(|query| query.contains("list-type="));
        let is_download = request.method() == Method::GET;
        let is_probe = request.headers().get(RANGE).is_some_and(|range| range == "bytes=0-0");
        let (mut head, body) = self.send(request).await?.into_parts();
        let is_probe = is_probe && head.status.is_success();

        let (mut chunks, mut content) = (body.bytes_stream(), Vec::new());
        while let Some(chunk) = timeout(STALL_MAX, chunks.next()).await.map_err(|_| stalled())? {
            content.extend_from_slice(&chunk?);
            // A server that ignores the range sends the whole object.
            if is_probe && !content.is_empty() {
                break;
            }
        }
        if is_probe {
            content.truncate(1);
            head.status = if content.is_empty() {
                StatusCode::RANGE_NOT_SATISFIABLE
            } else {
                StatusCode::PARTIAL_CONTENT
            };
            // A probe does not use the object's size.
            head.headers.insert(CONTENT_RANGE, HeaderValue::from_static("bytes 0-0/1"));
        }

        let is_listing = is_listing && head.status.is_success();
        if is_listing || head.status.is_client_error() {
            let text = String::from_utf8_lossy(&content);
            if let Some(failure) = Failure::of_transient_code(head.status.as_u16(), &text) {
                // The library repeats all requests after an error of this kind.
                return Err(HttpError::new(HttpErrorKind::Request, failure));
            }
            if is_listing {
                if let Some(failure) = Failure::of_listing(head.status.as_u16(), &text) {
                    return Err(HttpError::new(HttpErrorKind::Decode, failure));
                }
                content = with_valid_names(&text).into_bytes();
            }
        }
        if is_download {
            head.headers.insert(CONTENT_LENGTH, content.len().into());
        }
        Ok(HttpResponse::from_parts(head, content.into()))
    }
}

/// Percent-encodes what the library rejects in the names of a listing. No object of a backup has such a name.
fn with_valid_names(listing: &str) -> String {
    let mut pieces = listing.split("<Key>");
    let mut result = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let (key, rest) = piece.split_at(piece.find('<').unwrap_or(piece.len()));
        let name = unescape(key).unwrap_or(key.into());
        result += "<Key>";
        result +=
            &if Path::parse(&name).is_ok() { escape(name) } else { escape(valid_name(&name)) };
        result += rest;
    }
    result
}

fn valid_name(name: &str) -> String {
    let segment = |segment: &str| match segment {
        "" => "%2F".to_owned(),
        _ if Path::parse(segment).is_ok() => segment.to_owned(),
        _ => Path::from(segment).into(),
    };
    Vec::from_iter(name.split('/').map(segment)).join("/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_of_a_listing_becomes_valid() {
        for (key, expected) in [
            ("a&amp;b/c", "a&amp;b/c"),
            ("p//snapshot.db", "p/%2F/snapshot.db"),
            ("p/../x", "p/%2E%2E/x"),
            ("p/a&#x1;b", "p/a%01b"),
        ] {
            let listing = |key| format!("<Contents><Key>{key}</Key><Size>1</Size></Contents>");
            assert_eq!(with_valid_names(&listing(key)), listing(expected));
        }
    }
}
