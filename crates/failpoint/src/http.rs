//! The HTTP interface of gofail, by which tests control the failpoints of a running server.
//!
//! - `PUT /name` enables a failpoint. The body has its terms: the description of its actions, such
//!   as `sleep("10ms")` (`terms.rs`).
//! - `DELETE /name` disables a failpoint.
//! - `GET /name` returns the terms of a failpoint, and `GET /` those of all failpoints.
//! - `GET /name/count` returns how often the failpoint has run an action since the last `PUT`.
//!
//! Source: gofail `runtime/http.go`.

use crate::points::{NAMES, disable, enable_and_respond, status as failpoint_status};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::thread;

/// Maximum number of bytes that are read from a request, including its headers.
const BYTES_MAX: u64 = 64 << 10;

/// Listens on `address`, and accepts requests on a thread until the process exits.
pub(crate) fn serve(address: &str) -> std::io::Result<()> {
    let listener = TcpListener::bind(address)?;
    let accept_loop = move || {
        for stream in listener.incoming().flatten() {
            // Ignore errors: they affect only this client, which has usually disconnected.
            thread::spawn(move || drop(handle(stream)));
        }
    };
    thread::Builder::new().name("failpoints".to_owned()).spawn(accept_loop).map(drop)
}

fn handle(stream: TcpStream) -> std::io::Result<()> {
    let mut reader = BufReader::new(stream.try_clone()?).take(BYTES_MAX);
    let mut line = String::new();
    reader.read_line(&mut line)?;
    let mut words = line.split_whitespace().map(str::to_owned);
    let (method, target) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
    let mut length = 0;
    loop {
        line.clear();
        reader.read_line(&mut line)?;
        let Some((name, value)) = line.split_once(':') else { break };
        if name.eq_ignore_ascii_case("content-length") {
            length = value.trim().parse().unwrap_or_default();
        }
    }
    let mut body = String::new();
    reader.take(length).read_to_string(&mut body)?;
    let name = target.trim_start_matches('/');
    let (http_status, text, terms_to_enable) = route(&method, name, &body);
    let length = text.len();
    let response = format!(
        "HTTP/1.1 {http_status}\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{text}"
    );
    let mut stream = stream;
    let mut send = || stream.write_all(response.as_bytes());
    match terms_to_enable {
        Some(terms) => enable_and_respond(name, &terms, send).map_err(std::io::Error::other)?,
        None => send(),
    }
}

/// The HTTP status and the body of the response. For a valid `PUT`, also the terms that the caller must enable.
type RouteResult = (&'static str, String, Option<String>);

/// Returns the response to a request. A `DELETE` takes effect here. For a `PUT`, the caller enables
/// the failpoint with `enable_and_respond`, which keeps an action such as `panic` from stopping the process
/// before the response is sent.
fn route(method: &str, name: &str, body: &str) -> RouteResult {
    let bad_request = |text: String| ("400 Bad Request", text + "\n", None);
    match (method, name) {
        ("GET", "") => {
            let lines = NAMES.iter().map(|name| {
                let terms = failpoint_status(name).map(|(terms, _)| terms).unwrap_or_default();
                format!("{name}={terms}\n")
            });
            ("200 OK", lines.collect(), None)
        }
        ("GET", name) => {
            let (point, wants_count) = match name.strip_suffix("/count") {
                Some(point) => (point, true),
                None => (name, false),
            };
            match failpoint_status(point) {
                Ok((_, count)) if wants_count => ("200 OK", format!("{count}\n"), None),
                Ok((terms, _)) => ("200 OK", terms + "\n", None),
                Err(error) => ("404 Not Found", format!("failed to GET: {error}\n"), None),
            }
        }
        ("PUT", name) if !NAMES.contains(&name) || crate::terms::Terms::parse(body).is_none() => {
            bad_request(format!("failed to set failpoint {name}"))
        }
        ("PUT", _) => ("204 No Content", String::new(), Some(body.to_owned())),
        ("DELETE", name) => match disable(name) {
            Ok(()) => ("204 No Content", String::new(), None),
            Err(error) => bad_request(format!("failed to delete failpoint {error}")),
        },
        _ => ("405 Method Not Allowed", "Method not allowed\n".to_owned(), None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends a request and returns the response.
    fn request(address: &str, request: &str) -> String {
        let mut stream = TcpStream::connect(address).expect("the server is listening");
        stream.write_all(request.as_bytes()).expect("the server reads the request");
        let mut response = String::new();
        stream.read_to_string(&mut response).expect("the server responds");
        response
    }

    #[test]
    fn failpoints_are_enabled_and_disabled_by_http() {
        let start = || {
            let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
            let address = listener.local_addr().expect("the listener is bound").to_string();
            drop(listener);
            serve(&address).map(|()| address)
        };
        // Another process may take the port between `drop` and `serve`, so try up to ten times.
        let address = (1..10).fold(start(), |address, _| address.or_else(|_| start()));
        let address = address.expect("the server can listen on a free port");
        let put = "PUT /defragBeforeCopy HTTP/1.1\r\nHost: x\r\nContent-Length: 13\r\n\r\nsleep(\"10ms\")";
        assert!(request(&address, put).starts_with("HTTP/1.1 204 No Content\r\n"));
        let listed = request(&address, "GET / HTTP/1.1\r\n\r\n");
        assert!(listed.contains("\ndefragBeforeCopy=sleep(\"10ms\")\n"), "{listed}");
        assert!(listed.contains("\ndefragBeforeRename=\n"), "{listed}");
        assert!(
            request(&address, "GET /defragBeforeCopy/count HTTP/1.1\r\n\r\n")
                .ends_with("\r\n\r\n0\n")
        );
        let terms = request(&address, "GET /defragBeforeCopy HTTP/1.1\r\n\r\n");
        assert!(terms.ends_with("\r\n\r\nsleep(\"10ms\")\n"), "{terms}");
        let post = request(&address, "POST /defragBeforeCopy HTTP/1.1\r\n\r\n");
        assert!(post.starts_with("HTTP/1.1 405 Method Not Allowed\r\n"), "{post}");
        let delete = "DELETE /defragBeforeCopy HTTP/1.1\r\n\r\n";
        assert!(request(&address, delete).starts_with("HTTP/1.1 204"));
        // The failpoint is now disabled, so a second `DELETE` and a `GET` fail.
        assert!(request(&address, delete).starts_with("HTTP/1.1 400"));
        assert!(
            request(&address, "GET /defragBeforeCopy HTTP/1.1\r\n\r\n").starts_with("HTTP/1.1 404")
        );
        let invalid_terms = "PUT /defragBeforeCopy HTTP/1.1\r\nContent-Length: 4\r\n\r\nsoon";
        assert!(request(&address, invalid_terms).starts_with("HTTP/1.1 400"));
    }
}
