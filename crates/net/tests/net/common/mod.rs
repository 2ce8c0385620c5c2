//! Connects a client to a server once, and returns the result of both sides.

use quorate_net::{
    Acceptor, Address, Dialer, Endpoint, Listener, PortKind, Security, SocketOptions, TlsOptions,
};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;
use testkit::certificates::{Authority, CertifiedKey};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

pub const TIMEOUT: Duration = Duration::from_secs(20);

/// The result of a connection.
#[derive(Debug)]
pub struct Outcome {
    /// The common name of the client's certificate, or the reason why the server has rejected the client.
    pub server: Result<Option<String>, String>,
    /// Whether the client has received a response, or its error.
    pub client: Result<(), String>,
}

impl Outcome {
    pub fn succeeded(&self) -> bool {
        self.server.is_ok() && self.client.is_ok()
    }

    /// Checks that the server has rejected the client with this text.
    pub fn expect_server_error(&self, want: &str) {
        let error = self.server.as_ref().expect_err(want);
        assert!(error.contains(want), "{self:?}, wanted {want}");
        assert!(self.client.is_err(), "{self:?}");
    }

    /// Checks that the client has failed with this text.
    pub fn expect_client_error(&self, want: &str) {
        let error = self.client.as_ref().expect_err(want);
        assert!(error.contains(want), "{self:?}, wanted {want}");
    }
}

/// A directory with certificates.
pub struct Files(pub TempDir);

impl Files {
    pub fn new() -> Files {
        Files(tempfile::tempdir().expect("a temporary folder"))
    }

    pub fn at(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    pub fn write(&self, name: &str, content: impl AsRef<[u8]>) -> Option<PathBuf> {
        let path = self.at(name);
        std::fs::write(&path, content).expect("a file can be written");
        Some(path)
    }

    /// Returns options with this certificate, which trust `trusted`.
    pub fn options(
        &self,
        name: &str,
        pair: &CertifiedKey,
        trusted: Option<&Authority>,
    ) -> TlsOptions {
        let (cert, key) = pair.write(self.0.path(), name);
        TlsOptions {
            cert_file: Some(cert),
            key_file: Some(key),
            trusted_ca_file: trusted.and_then(|ca| self.write(&format!("{name}-ca.crt"), ca.pem())),
            ..TlsOptions::default()
        }
    }

    /// Returns the options of a client without a certificate.
    pub fn trusting(&self, name: &str, ca: &Authority) -> TlsOptions {
        let trusted_ca_file = self.write(&format!("{name}-ca.crt"), ca.pem());
        TlsOptions { trusted_ca_file, ..TlsOptions::default() }
    }
}

pub async fn listen(options: &TlsOptions, port_kind: PortKind) -> (Listener, String) {
    let acceptor = Acceptor::new(options, port_kind).expect("files that can be used");
    let security = Security::Tls(Arc::new(acceptor));
    let endpoint = Endpoint::Tcp("127.0.0.1:0".to_owned());
    let listener = Listener::bind(&endpoint, SocketOptions::default(), security).await;
    let listener = listener.expect("a free port");
    let address = listener.local_address().expect("bound");
    let port = address.rsplit(':').next().expect("a port").to_owned();
    (listener, port)
}

/// Connects a client to `host`, which must be a name of this machine.
pub async fn connect_to_host(
    host: &str,
    server: &TlsOptions,
    client: &TlsOptions,
    port_kind: PortKind,
) -> Outcome {
    let (listener, port) = listen(server, port_kind).await;
    connect_to_listener(&listener, &format!("https://{host}:{port}"), client).await
}

pub async fn connect(server: &TlsOptions, client: &TlsOptions) -> Outcome {
    connect_to_host("127.0.0.1", server, client, PortKind::Peer).await
}

pub async fn connect_to_listener(listener: &Listener, url: &str, client: &TlsOptions) -> Outcome {
    let dialer = Dialer::new(client).expect("files that can be used");
    connect_with_dialer(listener, url, &dialer).await
}

pub async fn connect_with_dialer(listener: &Listener, url: &str, dialer: &Dialer) -> Outcome {
    let address = Address::parse(url).expect("a URL");
    let server = async {
        let incoming = listener.accept().await.expect("a client connects");
        let mut stream = incoming.open().await.map_err(|error| error.to_string())?;
        let mut received = [0; 4];
        stream.read_exact(&mut received).await.map_err(|error| error.to_string())?;
        stream.write_all(&received).await.map_err(|error| error.to_string())?;
        stream.shutdown().await.map_err(|error| error.to_string())?;
        let certificate = stream.client_certificate();
        Ok(certificate.map(|certificate| certificate.common_name.to_string()))
    };
    let client = async {
        let exchange = async {
            let mut stream = dialer.connect(&address, TIMEOUT).await?;
            stream.write_all(b"ping").await?;
            let mut answer = [0; 4];
            stream.read_exact(&mut answer).await?;
            assert_eq!(&answer, b"ping");
            std::io::Result::Ok(())
        };
        exchange.await.map_err(|error| error.to_string())
    };
    let (server, client) = tokio::join!(server, client);
    Outcome { server, client }
}

pub fn remove(path: &Path) {
    std::fs::remove_file(path).expect("it is there");
}
