//! Controls the fail points of a server that was built with them, through the HTTP interface of etcd's `gofail`.

use crate::{Server, TIMEOUT};
use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;

impl Server {
    /// Returns true if the server runs and has fail points.
    #[must_use]
    pub fn has_failpoints(&self) -> bool {
        self.send_request("GET", "", "").is_ok()
    }

    /// Like [`Server::has_failpoints`], but reports the test as skipped if it returns false. The manifest must list
    /// such a test in `debug`.
    #[must_use]
    pub fn require_failpoints(&self) -> bool {
        let has_failpoints = self.has_failpoints();
        if !has_failpoints {
            testkit::installed::report_missing("a build with fail points");
        }
        has_failpoints
    }

    /// Returns how often a fail point has had an effect since it was activated.
    ///
    /// # Errors
    /// As [`Server::set_failpoint`].
    pub fn failpoint_hits(&self, name: &str) -> io::Result<u64> {
        let response = self.send_request("GET", &format!("{name}/count"), "")?;
        let (_, hits) = response.split_once("\r\n\r\n").unwrap_or_default();
        hits.trim().parse().map_err(io::Error::other)
    }

    /// Activates a fail point with `terms` such as `return("ENOSPC")`.
    ///
    /// # Errors
    /// If the server does not run, or does not have this fail point.
    pub fn set_failpoint(&self, name: &str, terms: &str) -> io::Result<()> {
        self.send_request("PUT", name, terms).map(drop)
    }

    /// Deactivates a fail point.
    ///
    /// # Errors
    /// As [`Server::set_failpoint`].
    pub fn clear_failpoint(&self, name: &str) -> io::Result<()> {
        self.send_request("DELETE", name, "").map(drop)
    }

    /// Sends a request and returns the response.
    fn send_request(&self, method: &str, name: &str, body: &str) -> io::Result<String> {
        let address = self.failpoints().ok_or(io::ErrorKind::Unsupported)?;
        let mut stream = TcpStream::connect_timeout(&address, TIMEOUT)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        let length = body.len();
        write!(
            stream,
            "{method} /{name} HTTP/1.1\r\nHost: {address}\r\nContent-Length: {length}\r\n\r\n{body}"
        )?;
        let mut response = String::new();
        stream.read_to_string(&mut response)?;
        if response.starts_with("HTTP/1.1 2") {
            Ok(response)
        } else {
            Err(io::Error::other(response))
        }
    }
}
