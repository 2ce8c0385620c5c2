//! The server's side of TLS: the handshake, and etcd's additional checks of the client certificate after it.

use crate::certificate::Certificate;
use crate::dns::names_of;
use crate::files::KeyPairFiles;
use crate::go_errors::to_go_error;
use crate::lookup_cache::LookupCache;
use crate::names::{addresses_of, verify_client_address};
use crate::revoked::{Revoked, check_file};
use crate::stream::Socket;
use crate::trust::ReloadingConfig;
use crate::verify::Verifier;
use crate::{ClientCertificate, Error, PortKind, Stream, TlsOptions};
use parking_lot::Mutex;
use rustls::ServerConfig;
use rustls::server::{Acceptor as HelloReader, NoServerSessionStorage, WebPkiClientVerifier};
use std::io;
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::io::AsyncWriteExt as _;
use tokio_rustls::LazyConfigAcceptor;

/// With the default of rustls, each large write to a peer would take three system calls, which all wake the receiver.
const PEER_WRITE_BYTES_MAX: usize = 512 << 10;

const TRY_HTTPS: &[u8] = b"HTTP/1.0 400 Bad Request\r\n\r\nThis port requires TLS: try https.\n";

/// Accepts TLS connections on one kind of port.
#[derive(Debug)]
pub struct Acceptor {
    config: ReloadingConfig<ServerConfig>,
    /// The certificate revocation list; `None` without a CRL file.
    revoked: Option<Revoked>,
    /// Whether a client's IP address must match the subject alternative names (SANs) of its certificate.
    checks_client_address: bool,
    /// The lookups for this check: addresses by name, and names by address.
    addresses: LookupCache<IpAddr>,
    names: LookupCache<String>,
    port_kind: PortKind,
    /// The end of each client's certificate, and its name, which exists as long as the connection.
    clients: Mutex<Vec<(i64, Weak<str>)>>,
}

/// A rejected connection, with the data for the log.
#[derive(Debug)]
pub(crate) struct Rejected {
    pub(crate) error: io::Error,
    /// The server name that the client requested; empty if none.
    pub(crate) server_name: String,
    /// The client certificate, if it passed the handshake and was rejected by a later check.
    pub(crate) certificate: Option<Box<Certificate>>,
    /// The connection, if it is still available. The listener keeps it open briefly, so that the client can read the
    /// TLS alert.
    pub(crate) socket: Option<Socket>,
}

impl Acceptor {
    /// Creates an acceptor, and reads the certificate and key files that `options` specifies.
    ///
    /// # Errors
    /// [`Error`], if a file or an option is not valid.
    pub fn new(options: &TlsOptions, port_kind: PortKind) -> Result<Acceptor, Error> {
        options.check()?;
        let provider = Arc::new(options.provider()?);
        let algorithms = provider.signature_verification_algorithms;
        let pair = Arc::new(KeyPairFiles::open(options.server_pair()?, Arc::clone(&provider))?);
        // The acceptor does not use the client key pair. It is opened only to report invalid files at startup.
        if options.client_cert_file.is_some() {
            KeyPairFiles::open(options.client_pair()?, Arc::clone(&provider))?;
        }
        let builder = ServerConfig::builder_with_provider(provider);
        let builder = builder.with_protocol_versions(&options.versions());
        let builder = builder.map_err(|error| Error::Options(error.to_string()))?;
        if options.requests_client_certificates() {
            options.crl_file.as_deref().map(check_file).transpose()?;
        }
        let owned_options = options.clone();
        let build = move |roots| {
            let builder = builder.clone().with_client_cert_verifier(
                match owned_options.requests_client_certificates() {
                    true => Arc::new(Verifier::new(&owned_options, algorithms, roots)),
                    false => WebPkiClientVerifier::no_client_auth(),
                },
            );
            let mut config = builder.with_cert_resolver(Arc::<KeyPairFiles>::clone(&pair));
            // Compat: etcd's peer port serves only HTTP/1.1, although it also offers h2 with ALPN. Quorate's peer
            // port offers only the protocol that it serves.
            config.alpn_protocols = match port_kind {
                PortKind::Client => vec![b"h2".to_vec(), b"http/1.1".to_vec()],
                PortKind::Peer => vec![b"http/1.1".to_vec()],
            };
            // etcd's clients keep their connections open and resume no sessions. With session tickets, a client
            // could resume a session after its certificate was revoked, or its CA was dropped.
            config.session_storage = Arc::new(NoServerSessionStorage {});
            config.send_tls13_tickets = 0;
            config
        };
        Ok(Acceptor {
            config: ReloadingConfig::new(options, build)?,
            // Only the results of slow lookups are reused, so that a member with a new address is accepted at once.
            addresses: LookupCache::new(Duration::ZERO),
            names: LookupCache::new(Duration::ZERO),
            revoked: options.crl_file.clone().map(Revoked::new),
            checks_client_address: port_kind == PortKind::Peer && !options.skip_client_san_verify,
            port_kind,
            clients: Mutex::default(),
        })
    }

    pub(crate) fn port_kind(&self) -> PortKind {
        self.port_kind
    }

    /// Performs the handshake with a client. `from` is its address, or `None` on a unix socket.
    pub(crate) async fn accept(
        &self,
        mut socket: Socket,
        from: Option<IpAddr>,
    ) -> Result<Stream, Rejected> {
        let rejected = |error: io::Error| Rejected {
            error: to_go_error(error),
            server_name: String::new(),
            certificate: None,
            socket: None,
        };
        if self.port_kind == PortKind::Client && socket.starts_with_http1().await {
            // The client may have gone.
            let _ = socket.write_all(TRY_HTTPS).await;
            let error = io::Error::other("tls: first record does not look like a TLS handshake");
            return Err(Rejected { socket: Some(socket), ..rejected(error) });
        }
        let mut lazy_acceptor = LazyConfigAcceptor::new(HelloReader::default(), socket);
        let hello = match (&mut lazy_acceptor).await {
            Ok(hello) => hello,
            Err(error) => {
                let socket = lazy_acceptor.take_io();
                return Err(Rejected { socket, ..rejected(error) });
            }
        };
        let server_name = hello.client_hello().server_name().unwrap_or_default().to_owned();
        let accepted = hello.into_stream(self.config.current()).into_fallible().await;
        let mut stream = match accepted {
            Ok(stream) => stream,
            Err((error, socket)) => {
                return Err(Rejected { server_name, socket: Some(socket), ..rejected(error) });
            }
        };
        if self.port_kind == PortKind::Peer {
            stream.get_mut().1.set_buffer_limit(Some(PEER_WRITE_BYTES_MAX));
        }
        let presented = stream.get_ref().1.peer_certificates().unwrap_or_default();
        // The verifier has already parsed these certificates, so parsing them again does not fail.
        let presented: Vec<_> =
            presented.iter().filter_map(|der| Certificate::parse(der).ok()).collect();
        let checked = self.check_client(&presented, from).await;
        let certificate = presented.into_iter().next();
        match checked {
            Ok(()) => {
                let client_certificate = certificate.map(|leaf| self.register(leaf));
                Ok(Stream::tls(stream, client_certificate))
            }
            Err(reason) => {
                // An error is ignored, because the connection is closed in any case.
                let _ = stream.shutdown().await;
                Err(Rejected {
                    error: io::Error::other(reason),
                    server_name,
                    certificate: certificate.map(Box::new),
                    socket: Some(stream.into_inner().0),
                })
            }
        }
    }

    fn register(&self, leaf: Certificate) -> ClientCertificate {
        let (mut clients, common_name) = (self.clients.lock(), Arc::<str>::from(leaf.common_name));
        if clients.len() == clients.capacity() {
            clients.retain(|(_, name)| name.strong_count() > 0);
            let room = clients.len();
            clients.reserve(room);
        }
        clients.push((leaf.not_after, Arc::downgrade(&common_name)));
        ClientCertificate { common_name }
    }

    /// Returns the end in seconds since 1970, and the name, of the connected client's certificate that expires first.
    #[must_use]
    pub fn first_expiring_client(&self) -> Option<(i64, Arc<str>)> {
        self.clients.lock().iter().filter_map(|(end, name)| Some((*end, name.upgrade()?))).min()
    }

    /// Checks the client's address and the revocation list. `presented` is the client's certificate chain, leaf first.
    /// A client without a certificate passes. Compat: as in etcd, this happens after the handshake, so a rejected
    /// client receives no alert.
    async fn check_client(
        &self,
        presented: &[Certificate],
        from: Option<IpAddr>,
    ) -> Result<(), String> {
        let Some(leaf) = presented.first() else { return Ok(()) };
        if self.checks_client_address
            && let Some(from) = from
        {
            let lookup = |name: String| self.addresses.get(name.clone(), addresses_of(name));
            let reverse_lookup =
                |address: IpAddr| self.names.get(address.to_string(), names_of(address));
            verify_client_address(leaf, from, lookup, reverse_lookup).await?;
        }
        self.revoked.as_ref().map_or(Ok(()), |revoked| revoked.check(presented))
    }
}
