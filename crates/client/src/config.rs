//! Settings of a client, and the parser for endpoints.

use crate::transport::PingSettings;
use crate::{Error, Result};
use net::{Address, AddressError, Dialer, TlsOptions};
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;
use tokio::io::DuplexStream;

/// Settings of a [`Client`](crate::Client). Only the endpoints are required.
///
/// ```no_run
/// # async fn run() -> quorate_client::Result<()> {
/// use quorate_client::{Config, Tls};
///
/// let client = Config::new(["https://etcd-1:2379", "https://etcd-2:2379"])
///     .tls(Tls::default().ca_file("ca.pem").certificate("client.pem", "client-key.pem"))
///     .user("ann", "secret")
///     .connect()?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
#[must_use]
pub struct Config {
    pub(crate) endpoints: Vec<String>,
    pub(crate) tls: Option<Tls>,
    /// The user name and the password.
    pub(crate) user: Option<(String, String)>,
    pub(crate) token: Option<String>,
    pub(crate) timeout: Option<Duration>,
    pub(crate) connect_timeout: Duration,
    pub(crate) pings: PingSettings,
    pub(crate) requires_leader: bool,
    pub(crate) allows_old: bool,
    /// The maximum length of a request, in bytes.
    pub(crate) request_max: usize,
    /// The maximum length of a response, in bytes.
    pub(crate) response_max: usize,
    /// The interval at which the endpoints are updated from the member list. `None` means never.
    pub(crate) sync_interval: Option<Duration>,
    /// Replaces the dialer that is otherwise created from the other settings.
    pub(crate) dialer: Option<Dialer>,
    pub(crate) proxy: Option<net::HttpProxy>,
}

/// Omits the password and the token, so that a program can log its settings.
impl fmt::Debug for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Config")
            .field("endpoints", &self.endpoints)
            .field("tls", &self.tls)
            .field("user", &self.user.as_ref().map(|(name, _)| name))
            .field("timeout", &self.timeout)
            .finish_non_exhaustive()
    }
}

impl Config {
    /// Returns the default settings for these endpoints. Each is `host:port`, or a URL such as `https://host:2379` or
    /// `unix:///run/etcd.sock`. As in etcd's clients, the scheme is case-insensitive, and a path after the port is
    /// ignored.
    pub fn new<E: Into<String>>(endpoints: impl IntoIterator<Item = E>) -> Config {
        Config {
            endpoints: endpoints.into_iter().map(Into::into).collect(),
            tls: None,
            user: None,
            token: None,
            timeout: Some(Duration::from_secs(15)),
            connect_timeout: Duration::from_secs(5),
            pings: PingSettings {
                interval: Duration::from_secs(10),
                timeout: Duration::from_secs(5),
            },
            requires_leader: true,
            allows_old: false,
            request_max: usize::MAX,
            response_max: usize::MAX,
            sync_interval: None,
            dialer: None,
            proxy: None,
        }
    }

    /// Returns the settings for a member in the same process. `open` creates a connection, passes one end to the
    /// member, and returns the other.
    pub fn in_process(open: impl Fn() -> DuplexStream + Send + Sync + 'static) -> Config {
        let dialer = Some(Dialer::in_process(open));
        Config { dialer, ..Config::new(["http://in-process:0"]) }
    }

    /// Sets certificates, and uses TLS for endpoints without a scheme. Endpoints with `http://` remain without TLS.
    pub fn tls(mut self, tls: Tls) -> Config {
        self.tls = Some(tls);
        self
    }

    /// Logs in with a user name and a password, and again each time the token expires.
    pub fn user(mut self, name: impl Into<String>, password: impl Into<String>) -> Config {
        self.user = Some((name.into(), password.into()));
        self
    }

    /// Uses an existing token. The client cannot renew it.
    pub fn token(mut self, token: impl Into<String>) -> Config {
        self.token = Some(token.into());
        self
    }

    /// Sets the time limit of a call, including all its retries. The default is 15 seconds; `None` means no limit, and
    /// zero makes every call fail. For a watch or a snapshot, it limits only the time until the stream starts.
    pub fn timeout(mut self, timeout: impl Into<Option<Duration>>) -> Config {
        self.timeout = timeout.into();
        self
    }

    /// Sets the time limit of one attempt to connect. The default is 5 seconds; as in etcd, zero means no limit.
    pub fn connect_timeout(mut self, timeout: Duration) -> Config {
        self.connect_timeout = if timeout.is_zero() { Duration::MAX } else { timeout };
        self
    }

    /// Sets how the client detects an unresponsive member: while calls are active, it sends a ping every `interval`,
    /// and closes the connection if neither a reply nor other data arrives within `timeout`. The defaults are 10 and 5
    /// seconds.
    ///
    /// Use an `interval` of at least 5 seconds. A server with default settings closes the connection if pings
    /// repeatedly arrive at shorter intervals.
    pub fn keep_alive(mut self, interval: Duration, timeout: Duration) -> Config {
        self.pings = PingSettings { interval, timeout };
        self
    }

    /// Sets whether watches and lease renewals move to another member if their current member has no leader, for
    /// example because it is separated from the majority. The default is true.
    pub fn requires_leader(mut self, requires: bool) -> Config {
        self.requires_leader = requires;
        self
    }

    /// Also connects to a member of Quorate that has not caught up since its start, as after a restart without a quorum. By
    /// default, the client uses its other endpoints, or waits.
    ///
    /// This is for tools that examine a member. Its serializable reads and snapshots lack all writes since it stopped, and
    /// nothing marks them as old.
    pub fn allow_old(mut self) -> Config {
        self.allows_old = true;
        self
    }

    /// Sets the maximum length of a request and of a response, in bytes. By default, the client has no limit. The
    /// limits do not apply to streams, such as watches. Servers have their own limit for requests, 1.5 MiB by default.
    pub fn limits(mut self, request: usize, response: usize) -> Config {
        (self.request_max, self.response_max) = (request, response);
        self
    }

    /// Updates the endpoints from the cluster's member list at this interval, as [`sync`](crate::Client::sync) does
    /// once. [`connect`](Config::connect) must then be called within a Tokio runtime.
    pub fn sync_every(mut self, interval: Duration) -> Config {
        self.sync_interval = Some(interval);
        self
    }

    /// Replaces the endpoints by this one, and turns [`sync_every`](Config::sync_every) off.
    pub fn only(self, endpoint: &str) -> Config {
        Config { endpoints: vec![endpoint.to_owned()], sync_interval: None, ..self }
    }

    /// Connects through the HTTP proxy at `url`, except to the hosts in `exceptions`, which has the form of `NO_PROXY`.
    pub fn http_proxy(self, url: &str, exceptions: &str) -> Config {
        Config { proxy: Some(net::HttpProxy::new(url, exceptions)), ..self }
    }

    /// Returns the files for TLS.
    pub(crate) fn tls_options(&self) -> TlsOptions {
        self.tls.clone().unwrap_or_default().0
    }

    pub(crate) fn addresses(&self) -> Result<Vec<Address>> {
        parse_all(&self.endpoints, self.tls.is_some())
    }
}

/// Parses a list of endpoints. An item can contain several endpoints with commas between them, as in the environment
/// variables and flags of etcd's clients. Empty endpoints are skipped, because scripts that join names with commas can
/// produce them. `secure` is true if endpoints without a scheme use TLS.
pub(crate) fn parse_all<E: AsRef<str>>(
    endpoints: impl IntoIterator<Item = E>,
    secure: bool,
) -> Result<Vec<Address>> {
    let items: Vec<String> = endpoints.into_iter().map(|item| item.as_ref().to_owned()).collect();
    let endpoints = items.iter().flat_map(|item| item.split(',')).map(str::trim);
    let addresses =
        endpoints.filter(|one| !one.is_empty()).map(|one| Address::parse_endpoint(one, secure));
    match addresses.collect::<Result<Vec<_>, _>>() {
        Ok(addresses) if addresses.is_empty() => {
            Err(Error::Invalid("no endpoints: specify at least one".to_owned()))
        }
        Ok(addresses) => Ok(addresses),
        Err(error) => Err(invalid(&AddressError::for_user_name_in(&items).unwrap_or(error))),
    }
}

/// Parses an endpoint. `secure` is true if an endpoint without a scheme uses TLS.
pub(crate) fn parse(endpoint: &str, secure: bool) -> Result<Address> {
    Address::parse_endpoint(endpoint, secure).map_err(|error| invalid(&error))
}

fn invalid(error: &AddressError) -> Error {
    Error::Invalid(format!("endpoint {error}"))
}

/// TLS certificates, as paths of files. The client reads the files for every connection, so that renewed certificates
/// are used without a restart.
#[derive(Debug, Clone, Default)]
#[must_use]
pub struct Tls(pub(crate) TlsOptions);

impl Tls {
    /// Sets the certificate authorities that may sign the members' certificates, a PEM file. The default is the
    /// system's list.
    pub fn ca_file(mut self, file: impl Into<PathBuf>) -> Tls {
        self.0.trusted_ca_file = Some(file.into());
        self
    }

    /// Sets the client certificate and its private key, two PEM files.
    pub fn certificate(mut self, cert: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Tls {
        self.0.cert_file = Some(cert.into());
        self.0.key_file = Some(key.into());
        self
    }

    /// Accepts any server certificate without verification. This allows man-in-the-middle attacks; use it only in
    /// tests.
    pub fn insecure_skip_verify(mut self) -> Tls {
        self.0.insecure_skip_verify = true;
        self
    }
}

#[cfg(test)]
mod tests {
    use super::{Config, Duration, parse, parse_all};

    #[test]
    fn a_connect_timeout_of_zero_means_no_limit() {
        let config = Config::new(["h:1"]).connect_timeout(Duration::ZERO);
        assert_eq!(config.connect_timeout, Duration::MAX);
    }

    #[test]
    fn debug_output_has_no_secrets() {
        let with_user = Config::new(["a:1"]).user("ann", "secret");
        let with_token = Config::new(["a:1"]).token("secret");
        let client = with_user.clone().connect().expect("the settings are valid");
        for shown in [format!("{with_user:?}"), format!("{with_token:?}"), format!("{client:?}")] {
            assert!(!shown.contains("secret"), "{shown}");
        }
    }

    #[test]
    fn endpoints_are_normalized_and_invalid_ones_are_rejected() {
        let check = |endpoint, secure, url| {
            assert_eq!(parse(endpoint, secure).expect(endpoint).to_string(), url);
        };
        check("127.0.0.1:2379", false, "http://127.0.0.1:2379");
        check("etcd-1:2379", true, "https://etcd-1:2379");
        check(" http://etcd-1:2379/ ", true, "http://etcd-1:2379");
        check("unix:///run/etcd.sock", false, "unix:///run/etcd.sock");
        check("unix:/run/etcd.sock", false, "unix:///run/etcd.sock");
        check("HTTP://etcd-1:2379", true, "http://etcd-1:2379");
        check("https://etcd-1:2379/v3?a=b", false, "https://etcd-1:2379");
        check("etcd-1:2379/v3", false, "http://etcd-1:2379");
        let error = parse("etcd-1", false).expect_err("the endpoint has no port").to_string();
        assert_eq!(error, "endpoint \"http://etcd-1\": must contain a host and a port");
        let all = parse_all(["", "a:1", " ", "b:2"], false).expect("blank endpoints are skipped");
        assert_eq!(all.len(), 2);
        assert_eq!(
            parse_all(["a:1,b:2,"], false).expect("a comma-separated list is valid").len(),
            2
        );
        parse_all(["", ""], false).expect_err("all endpoints are blank");
    }

    #[test]
    fn errors_hide_passwords_with_commas() {
        let error =
            |list: &[&str]| parse_all(list, false).expect_err("a URL is invalid").to_string();
        for list in [&["http://ann:se,cret@h:1"][..], &["http://ann:se", "cret@h:1"]] {
            let error = error(list);
            assert!(error.ends_with("\"http://...@h:1\": must not contain a user name"), "{error}");
        }
        // In the path of a socket, `@` does not end a password.
        let error = error(&["unix:///a@b,h"]);
        assert!(error.ends_with("\"http://h\": must contain a host and a port"), "{error}");
    }
}
