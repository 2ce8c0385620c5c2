//! The error responses of Go's web server, which etcd uses. Names in parentheses are the Go originals.
//!
//! Source: Go's `net/http/server.go`, `golang.org/x/net/http/httpguts`.

use bytes::Bytes;
use http::{HeaderValue, Method, Request, Response, StatusCode, Version, header};
use hyper::ext::ReasonPhrase;

const PLAIN_TEXT: HeaderValue = HeaderValue::from_static("text/plain; charset=utf-8");

/// Returns an error response with a line of plain text (`http.Error`).
#[must_use]
pub fn http_error(status: StatusCode, text: &str) -> Response<Bytes> {
    let mut response = Response::new(format!("{text}\n").into());
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, PLAIN_TEXT);
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

/// Returns the response for an unknown path (`http.NotFound`).
#[must_use]
pub fn http_not_found() -> Response<Bytes> {
    http_error(StatusCode::NOT_FOUND, "404 page not found")
}

/// Returns the response to a request whose method differs from `allowed` (`http.ServeMux`).
#[must_use]
pub fn http_method_not_allowed(allowed: &'static str) -> Response<Bytes> {
    let mut response = http_error(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed");
    response.headers_mut().insert(header::ALLOW, HeaderValue::from_static(allowed));
    response
}

/// Returns the response to an HTTP/1 request whose `Host` header is missing, repeated or malformed, and `None` if the
/// request is valid. CONNECT requests and requests of versions older than HTTP/1.1 may omit the header. The response
/// has `Connection: close`, so the server closes the connection after it.
#[must_use]
pub fn http_invalid_host<B>(request: &Request<B>) -> Option<Response<Bytes>> {
    let mut hosts = request.headers().get_all(header::HOST).iter();
    let reason = match (hosts.next(), hosts.next()) {
        (None, _)
            if request.version() < Version::HTTP_11 || request.method() == Method::CONNECT =>
        {
            return None;
        }
        (None, _) => "Bad Request: missing required Host header",
        (Some(host), None) if host.as_bytes().iter().all(is_host_byte) => return None,
        (Some(_), None) => "Bad Request: malformed Host header",
        (Some(_), Some(_)) => "Bad Request",
    };
    let mut response = Response::new(format!("400 {reason}").into());
    *response.status_mut() = StatusCode::BAD_REQUEST;
    response.extensions_mut().insert(ReasonPhrase::from_static(reason.as_bytes()));
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, PLAIN_TEXT);
    headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
    Some(response)
}

/// Returns true for a byte that a host name or an address with a port can have (`httpguts.ValidHostHeader`).
fn is_host_byte(byte: &u8) -> bool {
    byte.is_ascii_alphanumeric() || b"!$%&()*+,-.:;=[']_~".contains(byte)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_lines_of_plain_text() {
        let response = http_method_not_allowed("GET");
        assert_eq!(response.status(), 405);
        assert_eq!(response.headers()["allow"], "GET");
        assert_eq!(response.headers()["content-type"], "text/plain; charset=utf-8");
        assert_eq!(response.headers()["x-content-type-options"], "nosniff");
        assert_eq!(&response.into_body()[..], b"Method Not Allowed\n");
    }

    #[test]
    fn missing_malformed_or_repeated_host_headers_are_rejected() {
        let (http1_0, http1_1) = (Version::HTTP_10, Version::HTTP_11);
        let error = |method: &str, version, hosts: &[&str]| {
            let mut request = Request::builder().method(method).version(version);
            for host in hosts {
                request = request.header("host", *host);
            }
            let response = http_invalid_host(&request.body(()).expect("the request is valid"))?;
            assert_eq!(response.status(), 400);
            assert_eq!(response.headers()["connection"], "close");
            let reason = response
                .extensions()
                .get::<ReasonPhrase>()
                .expect("the response has a reason phrase");
            let body = response.body();
            assert_eq!([b"400 ", reason.as_bytes()].concat(), body[..]);
            Some(String::from_utf8_lossy(body).into_owned())
        };
        for hosts in [&["127.0.0.1:2379"][..], &["[fe80::1%25eth0]:1"], &[""]] {
            assert_eq!(error("GET", http1_1, hosts), None, "{hosts:?}");
        }
        assert_eq!(error("GET", http1_0, &[]), None);
        assert_eq!(error("CONNECT", http1_1, &[]), None);
        let missing = "400 Bad Request: missing required Host header";
        assert_eq!(error("GET", http1_1, &[]).as_deref(), Some(missing));
        let malformed = Some("400 Bad Request: malformed Host header");
        for host in ["a b", "a/b", "user@a", "\"a\""] {
            assert_eq!(error("GET", http1_0, &[host]).as_deref(), malformed, "{host}");
        }
        assert_eq!(error("GET", http1_1, &["a", "a"]).as_deref(), Some("400 Bad Request"));
    }
}
