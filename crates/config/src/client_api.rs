//! Settings of the client API that the member itself (`crates/server`) does not use. They are parts of
//! [`ServerSettings`], and `crates/serve` applies them.
//!
//! [`ServerSettings`]: crate::ServerSettings

use super::values::Url;
use crate::log::Rotation;
use std::collections::BTreeSet;
use std::path::PathBuf;

/// The hosts that HTTP requests may name, and the origins of permitted browser requests. A set with `*` permits all.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Access {
    /// Permitted values of the `Host` header in requests without TLS, as a defence against DNS rebinding. If this
    /// is empty, requests without `Origin` may name any host.
    pub hosts: BTreeSet<String>,
    /// Permitted origins of browser requests (CORS), besides the server's own.
    pub origins: BTreeSet<String>,
}

impl Access {
    /// Returns true for `scheme://host` with an optional port, and for `file://`. The scheme can be any, because desktop
    /// programs and extensions of browsers have their own.
    #[must_use]
    pub fn is_origin(text: &str) -> bool {
        let is_name = |name: &str, punctuation: &str| {
            let is_allowed =
                |letter: char| letter.is_ascii_alphanumeric() || punctuation.contains(letter);
            !name.is_empty() && name.chars().all(is_allowed)
        };
        let Some((scheme, authority)) = text.split_once("://") else { return false };
        let authority = authority.trim_end_matches('/');
        if authority.is_empty() {
            return scheme.eq_ignore_ascii_case("file");
        }

        let host = match authority.rsplit_once(':') {
            Some((host, port)) if port.parse::<u16>().is_ok() => host,
            _ => authority,
        };
        let address = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
        is_name(scheme, "+-.")
            && address.map_or(is_name(host, "-._"), |address| is_name(address, ":."))
    }
}

/// The settings of the console in the browser.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ConsoleSettings {
    /// The URLs to listen on. Without any, there is no console.
    pub urls: Vec<Url>,
    /// Host names by which browsers may open the console, in addition to `localhost` and IP addresses.
    pub hosts: BTreeSet<String>,
    /// Whether remote access to the console is allowed while authentication is disabled. Loopback addresses and unix
    /// sockets in `urls` only need this setting if they have no TLS and clients need certificates.
    pub allows_without_auth: bool,
}

/// The settings of the audit log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuditSettings {
    /// The file to which the audit log is written.
    pub path: PathBuf,
    /// The unparsed value of `--audit-log-rules`, which selects the requests to log.
    pub rules: String,
    /// Whether requests that change data are rejected while the file cannot be written.
    pub rejects_on_error: bool,
    /// The size limit of the file, and the rules for rotated files.
    pub rotation: Rotation,
}

/// The settings of distributed tracing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tracing {
    /// The host and port of the collector.
    pub address: String,
    /// The name of this service in spans.
    pub service: String,
    /// The name of this member in spans; empty for none.
    pub instance: String,
    /// The number of traced calls per million, among calls whose client has sent no sampling decision.
    pub per_million: u32,
}
