//! Connects to members, as a client or as another member.

mod attempts;

use crate::address::{parse_without_zone, resolve};
use crate::files::KeyPairFiles;
use crate::go_errors::to_go_error;
use crate::lookup_cache::LookupCache;
use crate::revoked::check_file;
use crate::stream::{Socket, set_tcp_options};
use crate::trust::ReloadingConfig;
use crate::verify::Verifier;
use crate::{Address, Boxed, Endpoint, Error, HttpProxy, Stream, TlsOptions, boxed};
use rustls::ClientConfig;
use rustls::client::Resumption;
use rustls::pki_types::ServerName;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::DuplexStream;
use tokio::net::{TcpSocket, TcpStream, UnixStream};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

/// Time for the TLS handshake with a server, as in etcd's transport.
const DIAL_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Connects to addresses, with TLS if the address requires it. Clones share the settings and the cached host names.
#[derive(Debug, Clone, Default)]
pub struct Dialer {
    /// `None` if TLS is not configured. Connections to addresses that require TLS then fail.
    tls: Option<Arc<ReloadingConfig<ClientConfig>>>,
    /// The source address of TCP connections; `None` lets the system choose.
    local_address: Option<IpAddr>,
    /// If set, replaces all network connections; see [`Dialer::in_process`].
    in_process: Option<InProcess>,
    host_cache: LookupCache<SocketAddr>,
    proxy: Option<HttpProxy>,
}

/// Creates connections within the process.
#[derive(Clone)]
struct InProcess(Arc<dyn Fn() -> DuplexStream + Send + Sync>);

impl std::fmt::Debug for InProcess {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("InProcess")
    }
}

impl Dialer {
    /// Returns a dialer without TLS.
    #[must_use]
    pub fn plain() -> Dialer {
        Dialer::default()
    }

    /// Returns a dialer that ignores the address and uses no network. For each connection, it calls `open`, which
    /// returns the dialer's end of an in-memory pipe.
    #[must_use]
    pub fn in_process(open: impl Fn() -> DuplexStream + Send + Sync + 'static) -> Dialer {
        Dialer { in_process: Some(InProcess(Arc::new(open))), ..Dialer::default() }
    }

    /// Sets the source address of TCP connections. An IPv4 source address is ignored for an IPv6 destination, and vice
    /// versa.
    #[must_use]
    pub fn with_local_address(self, local_address: Option<IpAddr>) -> Dialer {
        Dialer { local_address, ..self }
    }

    /// Sets the proxy of TCP connections.
    #[must_use]
    pub fn with_proxy(self, proxy: Option<HttpProxy>) -> Dialer {
        Dialer { proxy, ..self }
    }

    /// Returns a dialer that supports TLS, for HTTP/1.1. Reads the certificate and key files that the options name.
    ///
    /// # Errors
    /// [`Error`], if a file or an option is not valid.
    pub fn new(options: &TlsOptions) -> Result<Dialer, Error> {
        // Offer no protocol with ALPN. If h2 were offered, a member of etcd would choose it, although its peer port
        // does not serve h2.
        Dialer::with_protocols(options, Vec::new())
    }

    /// Like [`Dialer::new`], but offers HTTP/2 with ALPN, as gRPC servers require.
    ///
    /// # Errors
    /// [`Error`], if a file or an option is not valid.
    pub fn for_http2(options: &TlsOptions) -> Result<Dialer, Error> {
        Dialer::with_protocols(options, vec![b"h2".to_vec()])
    }

    fn with_protocols(options: &TlsOptions, protocols: Vec<Vec<u8>>) -> Result<Dialer, Error> {
        options.check()?;
        let provider = Arc::new(options.provider()?);
        let algorithms = provider.signature_verification_algorithms;
        let builder = ClientConfig::builder_with_provider(Arc::clone(&provider));
        let builder = builder.with_protocol_versions(&options.versions());
        let builder = builder.map_err(|error| Error::Options(error.to_string()))?;
        options.crl_file.as_deref().map(check_file).transpose()?;
        let pair = match options.lacks_cert_and_key() {
            true => None,
            false => {
                // The dialer presents `client_cert_file` and `client_key_file` if they are set, and otherwise
                // `cert_file` and `key_file`. The latter are the `server_pair`, for this process's own listener. The
                // first call reads them only to report errors in them.
                KeyPairFiles::open(options.server_pair()?, Arc::clone(&provider))?;
                let pair = KeyPairFiles::open(options.client_pair()?, provider)?;
                Some(Arc::new(pair))
            }
        };
        let owned_options = options.clone();
        let build = move |roots| {
            let verifier = Arc::new(Verifier::new(&owned_options, algorithms, roots));
            let builder = builder.clone().dangerous().with_custom_certificate_verifier(verifier);
            let mut config = match pair.clone() {
                Some(pair) => builder.with_client_cert_resolver(pair),
                None => builder.with_no_client_auth(),
            };
            config.alpn_protocols.clone_from(&protocols);
            config.resumption = Resumption::disabled();
            config
        };
        let tls = Some(Arc::new(ReloadingConfig::new(options, build)?));
        Ok(Dialer { tls, ..Dialer::default() })
    }

    /// Returns the settings of TLS, for a caller that drives its own sockets.
    #[must_use]
    pub fn tls_config(&self) -> Option<Arc<ClientConfig>> {
        self.tls.as_ref().map(|config| config.current())
    }

    /// Connects to an address. `connect_timeout` limits the time to connect; the TLS handshake has its own limit.
    ///
    /// # Errors
    /// If the endpoint is not reachable, or the TLS handshake fails.
    pub fn connect<'a>(
        &'a self,
        address: &'a Address,
        connect_timeout: Duration,
    ) -> Boxed<'a, io::Result<Stream>> {
        boxed(self.dial(address, connect_timeout))
    }

    async fn dial(&self, address: &Address, connect_timeout: Duration) -> io::Result<Stream> {
        if let Some(InProcess(open)) = &self.in_process {
            return Ok(open().into());
        }
        let connected = timeout(connect_timeout, self.connect_socket(&address.endpoint)).await;
        let socket = connected.map_err(|_| timed_out("connecting", connect_timeout))??;
        if !address.secure {
            return Ok(Stream::plain(socket));
        }
        let Some(config) = &self.tls else {
            return Err(io::Error::other(format!(
                "{address} requires TLS, which is not configured"
            )));
        };
        let name = ServerName::try_from(address.host().to_owned());
        let name = name.map_err(|_| {
            io::Error::other(format!("{address} has no valid host name for TLS verification"))
        })?;
        let connector = TlsConnector::from(config.current());
        let limit = DIAL_HANDSHAKE_TIMEOUT;
        let handshake = timeout(limit, connector.connect(name, socket)).await;
        let stream = handshake.map_err(|_| timed_out("the handshake", limit))?;
        Ok(Stream::tls(stream.map_err(to_go_error)?, None))
    }

    async fn connect_socket(&self, endpoint: &Endpoint) -> io::Result<Socket> {
        let authority = match endpoint {
            Endpoint::Tcp(authority) => authority,
            Endpoint::Unix(path) => return Ok(Socket::Unix(UnixStream::connect(path).await?)),
        };
        let Some(tunnel) = self.proxy.as_ref().and_then(|proxy| proxy.tunnel(authority)) else {
            return self.connect_tcp(authority).await.map(Socket::Tcp);
        };
        let mut stream =
            self.connect_tcp(&tunnel.proxy).await.map_err(|error| tunnel.explain(&error))?;
        tunnel.open(&mut stream).await.map_err(|error| tunnel.explain(&error))?;
        Ok(Socket::Tcp(stream))
    }

    async fn connect_tcp(&self, authority: &str) -> io::Result<TcpStream> {
        let addresses = match parse_without_zone(authority) {
            Some(address) => vec![address],
            None => {
                self.host_cache.get(authority.to_owned(), resolve(authority.to_owned())).await?
            }
        };
        let connect = |address| connect_from(self.local_address, address);
        let stream = attempts::connect_any(&addresses, connect).await?;
        set_tcp_options(&stream)?;
        Ok(stream)
    }
}

async fn connect_from(local: Option<IpAddr>, address: SocketAddr) -> io::Result<TcpStream> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    if let Some(local) = local.filter(|local| local.is_ipv4() == address.is_ipv4()) {
        socket.bind(SocketAddr::new(local, 0))?;
    }
    socket.connect(address).await
}

fn timed_out(action: &str, limit: Duration) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, format!("{action} took longer than {limit:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::net::UnixListener;

    #[tokio::test(start_paused = true)]
    async fn connecting_to_an_unresponsive_host_times_out() {
        let socket = TcpSocket::new_v4().expect("a socket can be created");
        socket.bind(([127, 0, 0, 1], 0).into()).expect("a free port");
        // With a backlog of 0, the system queues one connection for the listener, and ignores all further attempts.
        let listener = socket.listen(0).expect("the socket can listen");
        let address = listener.local_addr().expect("the listener is bound");
        let _fills_backlog = std::net::TcpStream::connect(address)
            .expect("the backlog has space for one connection");
        let address = Address { endpoint: Endpoint::Tcp(address.to_string()), secure: false };
        let dialer = Dialer::plain();
        let error = dialer
            .connect(&address, Duration::from_secs(5))
            .await
            .expect_err("the server does not respond");
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        assert_eq!(error.to_string(), "connecting took longer than 5s");
    }

    /// The system resolves `127.1` to `127.0.0.1`, so the connection succeeds. But a certificate cannot contain this
    /// notation, neither as an IP address nor as a DNS name.
    #[tokio::test]
    async fn tls_needs_a_host_name_that_a_certificate_can_contain() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let port = listener.local_addr().expect("the listener is bound").port();
        let address = Address::parse(&format!("https://127.1:{port}")).expect("the URL is valid");
        let dialer =
            Dialer::new(&TlsOptions::default()).expect("the default TLS options need no files");
        let error = dialer
            .connect(&address, Duration::from_secs(5))
            .await
            .expect_err("the host name is invalid for TLS");
        let expected = format!("https://127.1:{port} has no valid host name for TLS verification");
        assert_eq!(error.to_string(), expected);
    }

    #[test]
    fn debug_output_shows_a_placeholder_for_the_in_process_connector() {
        let dialer = Dialer::in_process(|| tokio::io::duplex(1).0);
        assert!(format!("{dialer:?}").contains("in_process: Some(InProcess)"));
    }

    #[tokio::test(start_paused = true)]
    async fn a_tls_handshake_with_an_unresponsive_server_times_out() {
        let folder = tempfile::tempdir().expect("a temporary folder can be created");
        let path = folder.path().join("silent");
        let _listener = UnixListener::bind(&path).expect("a socket can be created");
        let address =
            Address::parse(&format!("unixs://{}", path.display())).expect("the URL is valid");
        let dialer =
            Dialer::new(&TlsOptions::default()).expect("the default TLS options need no files");
        let error = dialer
            .connect(&address, Duration::from_secs(5))
            .await
            .expect_err("the server does not respond");
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        assert_eq!(error.to_string(), "the handshake took longer than 10s");
    }
}
