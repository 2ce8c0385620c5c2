//! Tests of ports with and without TLS, of files that change, and of invalid files.

use crate::common;
use crate::common::{Files, TIMEOUT, connect_to_listener, listen};
use quorate_net::{
    Acceptor, Address, Dialer, Endpoint, Incoming, Listener, PortKind, Security, SocketOptions,
    Stream, TlsOptions,
};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use testkit::certificates::Authority;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

const HERE: [&str; 2] = ["127.0.0.1", "localhost"];

async fn open(listener: &Listener) -> io::Result<Stream> {
    listener.accept().await?.open().await
}

#[tokio::test]
async fn renewed_files_are_used_for_the_next_connection() {
    let (files, first, second) = (Files::new(), Authority::new("first"), Authority::new("second"));
    let server = files.options("server", &first.sign("server", &HERE), None);
    let (listener, port) = listen(&server, PortKind::Client).await;
    let url = format!("https://127.0.0.1:{port}");
    let (old, new) = (files.trusting("old", &first), files.trusting("new", &second));
    assert!(connect_to_listener(&listener, &url, &old).await.succeeded());
    second.sign("server", &HERE).write(files.0.path(), "server").0.metadata().expect("written");
    connect_to_listener(&listener, &url, &old)
        .await
        .expect_client_error("signed by unknown authority");
    assert!(connect_to_listener(&listener, &url, &new).await.succeeded());
    // Without the key file, all handshakes fail. They succeed again when the file returns.
    let key = std::fs::read(files.at("server.key")).expect("it is there");
    common::remove(&files.at("server.key"));
    assert!(!connect_to_listener(&listener, &url, &new).await.succeeded());
    files.write("server.key", key);
    assert!(connect_to_listener(&listener, &url, &new).await.succeeded());
}

#[tokio::test]
async fn a_port_can_serve_clients_with_and_without_tls() {
    let (files, ca) = (Files::new(), Authority::new("ca"));
    let server = files.options("server", &ca.sign("server", &HERE), None);
    let acceptor = Arc::new(Acceptor::new(&server, PortKind::Client).expect("good files"));
    for endpoint in
        [Endpoint::Tcp("127.0.0.1:0".to_owned()), Endpoint::Unix(files.at("localhost:1"))]
    {
        let security = Security::Either(Arc::clone(&acceptor));
        let listener = Listener::bind(&endpoint, SocketOptions::default(), security).await;
        let listener = listener.expect("it is free");
        let secure = Address { endpoint: at(&endpoint, &listener), secure: true };
        let dialer = Dialer::new(&files.trusting("client", &ca)).expect("good files");
        if matches!(endpoint, Endpoint::Tcp(_)) {
            let (served, dialled) = tokio::join!(open(&listener), dialer.connect(&secure, TIMEOUT));
            let served = served.expect("it is served");
            assert!(served.is_secure());
            let local = served.local_address().map(|address| address.to_string());
            assert_eq!(local, listener.local_address().ok());
            assert!(dialled.expect("it is there").is_secure());
        }
        let plain = Address { secure: false, ..secure };
        let (served, _kept) = tokio::join!(open(&listener), async {
            let mut stream = dialer.connect(&plain, TIMEOUT).await.expect("it is there");
            stream.write_all(b"GET").await.expect("it takes bytes");
            stream
        });
        let mut served = served.expect("it is served");
        assert!(!served.is_secure());
        assert_eq!(served.local_address().is_some(), matches!(endpoint, Endpoint::Tcp(_)));
        // The byte that the listener has examined is still in the stream.
        let mut read = [0; 3];
        served.read_exact(&mut read).await.expect("three bytes");
        assert_eq!(&read, b"GET");
        // Health checks connect without sending anything.
        drop(dialer.connect(&plain, TIMEOUT).await.expect("it is there"));
        let error = open(&listener).await.expect_err("there is no data");
        assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof);
    }
}

/// A machine without IPv6 cannot run this test.
#[tokio::test]
async fn a_listener_on_all_addresses_leaves_out_an_ipv6_port_in_use() {
    let port = testkit::ports::free_address().port();
    let bind = async |host: &str| {
        let endpoint = Endpoint::Tcp(format!("{host}:{port}"));
        Listener::bind(&endpoint, SocketOptions::default(), Security::Plain).await
    };
    let Ok(ipv6) = bind("[::1]").await else { return testkit::installed::report_skipped("IPv6") };
    let all = bind("0.0.0.0").await.expect("the port is free for IPv4");
    for (host, listener) in [("[::1]", &ipv6), ("127.0.0.1", &all)] {
        let address = Address::parse(&format!("http://{host}:{port}")).expect("a URL");
        let dialer = Dialer::plain();
        let (incoming, dialled) =
            tokio::join!(listener.accept(), dialer.connect(&address, TIMEOUT));
        dialled.expect("it is there");
        let remote = incoming.expect("it came").remote_address().expect("TCP");
        assert_eq!(remote.ip().to_string(), host.trim_matches(['[', ']']));
    }
}

/// A machine without IPv6 cannot run this test.
#[tokio::test]
async fn a_listener_can_use_an_ipv4_address_in_the_notation_of_ipv6() {
    let bind = async |authority: &str| {
        let endpoint = Endpoint::Tcp(authority.to_owned());
        Listener::bind(&endpoint, SocketOptions::default(), Security::Plain).await
    };
    if bind("[::1]:0").await.is_err() {
        return testkit::installed::report_skipped("IPv6");
    }
    bind("[::ffff:127.0.0.1]:0").await.expect("a free port");
}

fn at(endpoint: &Endpoint, listener: &Listener) -> Endpoint {
    match endpoint {
        Endpoint::Tcp(_) => Endpoint::Tcp(listener.local_address().expect("bound")),
        unix @ Endpoint::Unix(_) => unix.clone(),
    }
}

#[tokio::test]
async fn unix_sockets_replace_old_files_and_are_removed() {
    let files = Files::new();
    let path = files.at("etcd.sock");
    // A file that remains after a crash does not prevent the start.
    std::fs::write(&path, "left behind").expect("a file");
    let endpoint = Endpoint::Unix(path.clone());
    let bound = Listener::bind(&endpoint, SocketOptions::default(), Security::Plain).await;
    let listener = bound.expect("it is free");
    let address = Address::parse(&format!("unix://{}", path.display())).expect("a URL");
    let dialer = Dialer::plain();
    let (served, dialled) = tokio::join!(open(&listener), dialer.connect(&address, TIMEOUT));
    let mut dialled = dialled.expect("it is there");
    dialled.write_all(b"hello").await.expect("it takes bytes");
    let mut read = [0; 5];
    served.expect("it is served").read_exact(&mut read).await.expect("five bytes");
    assert_eq!(&read, b"hello");
    drop(listener);
    assert!(!path.exists());
    // A directory is not removed.
    std::fs::create_dir(&path).expect("a directory");
    let bound = Listener::bind(&endpoint, SocketOptions::default(), Security::Plain).await;
    let error = bound.expect_err("a directory").to_string();
    assert!(error.starts_with(&format!("listen unix {}: ", path.display())), "{error}");
    assert!(path.exists());
}

#[tokio::test]
async fn ports_are_shared_with_the_option_reuse_port() {
    let share = SocketOptions { reuse_port: true };
    let any = Endpoint::Tcp("127.0.0.1:0".to_owned());
    let first = Listener::bind(&any, share, Security::Plain).await.expect("a free port");
    let same = Endpoint::Tcp(first.local_address().expect("bound"));
    Listener::bind(&same, share, Security::Plain).await.expect("it is shared");
    let alone = Listener::bind(&same, SocketOptions::default(), Security::Plain).await;
    let error = alone.expect_err("it is taken").to_string();
    assert!(error.starts_with("listen tcp 127.0.0.1:"), "{error}");
}

#[tokio::test]
async fn connections_come_from_the_chosen_local_address() {
    let any = Endpoint::Tcp("127.0.0.1:0".to_owned());
    let bound = Listener::bind(&any, SocketOptions::default(), Security::Plain).await;
    let listener = bound.expect("a free port");
    let endpoint = Endpoint::Tcp(listener.local_address().expect("bound"));
    let address = Address { endpoint, secure: false };
    // An IPv6 address does not apply to a connection over IPv4.
    for (local, expected) in [("127.0.0.2", "127.0.0.2"), ("::1", "127.0.0.1")] {
        let dialer = Dialer::plain().with_local_address(local.parse().ok());
        let (incoming, dialled) =
            tokio::join!(listener.accept(), dialer.connect(&address, TIMEOUT));
        dialled.expect("it is there");
        let remote = incoming.expect("it came").remote_address().expect("TCP");
        assert_eq!(remote.ip().to_string(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_handshake_times_out() {
    let (files, ca) = (Files::new(), Authority::new("ca"));
    let server = files.options("server", &ca.sign("server", &HERE), None);
    let (listener, port) = listen(&server, PortKind::Client).await;
    let mut silent = TcpStream::connect(format!("127.0.0.1:{port}")).await.expect("it is there");
    // Half of a record header, and no further data.
    silent.write_all(&[0x16, 3]).await.expect("it takes bytes");
    let start = Instant::now();
    let incoming: Incoming = listener.accept().await.expect("it came");
    let opened = incoming.open().await.expect_err("it never says more");
    assert_eq!(opened.kind(), io::ErrorKind::TimedOut);
    assert!(start.elapsed() < Duration::from_secs(12));
    let mut rest = Vec::new();
    let read = timeout(TIMEOUT, silent.read_to_end(&mut rest)).await.expect("it is closed");
    assert!(read.is_err() || rest.is_empty());
}

#[tokio::test]
async fn a_secure_port_rejects_plain_clients() {
    let (files, ca) = (Files::new(), Authority::new("ca"));
    let server = files.options("server", &ca.sign("server", &HERE), None);
    let (listener, port) = listen(&server, PortKind::Client).await;
    let mut plain = TcpStream::connect(format!("127.0.0.1:{port}")).await.expect("it is there");
    plain.write_all(b"GET / HTTP/1.1\r\n\r\n").await.expect("it takes bytes");
    plain.shutdown().await.expect("it was open");
    let error = open(&listener).await.expect_err("it is no TLS").to_string();
    assert_eq!(error, "tls: first record does not look like a TLS handshake");
    // A client without TLS cannot connect to an `https` address.
    let dialer = Dialer::plain();
    let address = Address::parse(&format!("https://127.0.0.1:{port}")).expect("a URL");
    let error = dialer.connect(&address, TIMEOUT).await.expect_err("no TLS").to_string();
    assert!(error.ends_with("requires TLS, which is not configured"), "{error}");
}

#[tokio::test]
async fn invalid_files_are_reported_at_start() {
    let (files, ca) = (Files::new(), Authority::new("ca"));
    let good = files.options("good", &ca.sign("good", &HERE), Some(&ca));
    let check = |options: TlsOptions, want: &str| {
        let served = Acceptor::new(&options, PortKind::Peer).expect_err(want).to_string();
        assert!(served.contains(want), "{served}");
        let dialled = Dialer::new(&options).expect_err(want).to_string();
        assert!(dialled.contains(want), "{dialled}");
    };
    let other = files.options("other", &ca.sign("other", &HERE), None);
    check(
        TlsOptions { key_file: other.key_file, ..good.clone() },
        "tls: private key does not match public key",
    );
    check(
        TlsOptions { key_file: None, ..good.clone() },
        "KeyFile and CertFile must both be present",
    );
    let gone = Some(files.at("gone"));
    check(TlsOptions { cert_file: gone.clone(), ..good.clone() }, "No such file or directory");
    check(TlsOptions { trusted_ca_file: gone.clone(), ..good.clone() }, "No such file");
    check(
        TlsOptions { client_cert_file: gone.clone(), client_key_file: gone, ..good.clone() },
        "No such file or directory",
    );
    let empty = files.write("empty", "");
    check(
        TlsOptions { cert_file: empty.clone(), ..good.clone() },
        "failed to find any PEM data in certificate input",
    );
    check(
        TlsOptions { key_file: empty, ..good.clone() },
        "tls: failed to find any PEM data in key input",
    );
    let pem = |kind: &str| format!("-----BEGIN {kind}-----\nMIIB\n-----END {kind}-----\n");
    let second = files.write("second", ca.pem() + &pem("CERTIFICATE"));
    check(
        TlsOptions { trusted_ca_file: second, ..good.clone() },
        "x509: malformed certificate (number 2)",
    );
    let other_der = files.write("der", [0x30, 0]);
    check(
        TlsOptions { trusted_ca_file: other_der, ..good.clone() },
        "certificate input (the file contains DER data of another type)",
    );
    let key = files.write("key", pem("PRIVATE KEY"));
    check(TlsOptions { key_file: key, ..good.clone() }, "tls: failed to parse private key");
    check(
        TlsOptions { crl_file: good.cert_file.clone(), ..good },
        "x509: malformed crl (the file has only: CERTIFICATE)",
    );
}
