//! Tests which certificates are accepted, and the error texts, which are Go's as in the logs of etcd.

use crate::common;
use crate::common::{Files, Outcome, TIMEOUT, connect, connect_to_host};
use quorate_net::{Acceptor, Address, Dialer, Error, PortKind, TlsOptions, Version, self_signed};
use rustls::ServerConfig;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use std::sync::Arc;
use testkit::certificates::rcgen::{
    BasicConstraints, CidrSubnet, ExtendedKeyUsagePurpose, GeneralSubtree, IsCa, NameConstraints,
    PKCS_ECDSA_P256_SHA256, PKCS_ECDSA_P384_SHA384, PKCS_ECDSA_P521_SHA512, PKCS_ED25519,
    PKCS_RSA_SHA256, date_time_ymd,
};
use testkit::certificates::{Authority, authority_params, params};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

const HERE: [&str; 2] = ["127.0.0.1", "localhost"];

/// A server and a client with certificates of the same authority.
struct Certificates {
    files: Files,
    ca: Authority,
    server: TlsOptions,
    client: TlsOptions,
}

fn certificates() -> Certificates {
    let (files, ca) = (Files::new(), Authority::new("ca"));
    let server = files.options("server", &ca.sign("server", &HERE), Some(&ca));
    let client = files.options("client", &ca.sign("client", &HERE), Some(&ca));
    Certificates { files, ca, server, client }
}

fn check_accepted(outcome: &Outcome, common_name: &str) {
    assert!(outcome.succeeded(), "{outcome:?}");
    assert_eq!(outcome.server.as_ref().ok().cloned().flatten().as_deref(), Some(common_name));
}

#[tokio::test]
async fn keys_of_every_kind_in_both_versions() {
    let kinds = [
        &PKCS_ECDSA_P256_SHA256,
        &PKCS_ECDSA_P384_SHA384,
        &PKCS_ECDSA_P521_SHA512,
        &PKCS_ED25519,
        &PKCS_RSA_SHA256,
    ];
    for kind in kinds {
        let files = Files::new();
        let ca = Authority::with_params(authority_params("ca"), kind);
        let options = files.options("m", &ca.sign_with(params("m", &HERE), kind), Some(&ca));
        for version in [Version::Tls12, Version::Tls13] {
            let options =
                TlsOptions { min_version: version, max_version: Some(version), ..options.clone() };
            check_accepted(&connect(&options, &options).await, "m");
        }
    }
}

#[tokio::test]
async fn servers_reject_invalid_client_certificates() {
    let Certificates { files, ca, server, client } = certificates();
    check_accepted(&connect(&server, &client).await, "client");
    check_accepted(
        &connect_to_host("localhost", &server, &client, PortKind::Client).await,
        "client",
    );

    let outcome = connect(&server, &files.trusting("none", &ca)).await;
    outcome.expect_server_error("tls: client didn't provide a certificate");
    outcome.expect_client_error("remote error: tls: certificate required");

    let other = Authority::new("ca");
    let stranger = files.options("stranger", &other.sign("client", &HERE), Some(&ca));
    let outcome = connect(&server, &stranger).await;
    outcome.expect_server_error("x509: certificate signed by unknown authority");
    outcome.expect_client_error("remote error: tls: unknown certificate authority");

    let mut late = params("client", &HERE);
    late.not_after = date_time_ymd(2021, 1, 1);
    let late = ca.sign_with(late, &PKCS_ECDSA_P256_SHA256);
    let outcome = connect(&server, &files.options("late", &late, Some(&ca))).await;
    outcome.expect_server_error("x509: certificate has expired or is not yet valid: current time ");
    outcome.expect_server_error("is after 2021-01-01T00:00:00Z");
    outcome.expect_client_error("remote error: tls: expired certificate");

    let mut early = params("client", &HERE);
    early.not_before = date_time_ymd(2089, 1, 1);
    let early = ca.sign_with(early, &PKCS_ECDSA_P256_SHA256);
    let outcome = connect(&server, &files.options("early", &early, Some(&ca))).await;
    outcome.expect_server_error("is before 2089-01-01T00:00:00Z");

    let mut servers = params("client", &HERE);
    servers.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    let servers = ca.sign_with(servers, &PKCS_ECDSA_P256_SHA256);
    let outcome = connect(&server, &files.options("servers", &servers, Some(&ca))).await;
    outcome.expect_server_error("x509: certificate specifies an incompatible key usage");

    // Without a certificate authority, the server requests no certificate.
    let open = TlsOptions { trusted_ca_file: None, ..server };
    let outcome = connect(&open, &files.trusting("anybody", &ca)).await;
    assert!(outcome.succeeded() && outcome.server == Ok(None), "{outcome:?}");
}

#[tokio::test]
async fn clients_reject_invalid_server_certificates() {
    let Certificates { files, ca, server, client } = certificates();
    let elsewhere =
        files.options("elsewhere", &ca.sign("server", &["10.0.0.1", "n.example"]), None);
    let outcome = connect(&elsewhere, &client).await;
    outcome.expect_client_error("x509: certificate is valid for 10.0.0.1, not 127.0.0.1");
    outcome.expect_server_error("remote error: tls: bad certificate");
    let outcome = connect_to_host("localhost", &elsewhere, &client, PortKind::Peer).await;
    outcome.expect_client_error("x509: certificate is valid for n.example, not localhost");
    let unnamed = files.options("unnamed", &ca.sign("127.0.0.1", &[]), None);
    let outcome = connect(&unnamed, &client).await;
    outcome.expect_client_error(
        "x509: cannot validate certificate for 127.0.0.1 because it doesn't contain any IP SANs",
    );
    let outcome = connect_to_host("localhost", &unnamed, &client, PortKind::Peer).await;
    outcome.expect_client_error(
        "x509: certificate is not valid for any names, but wanted to match localhost",
    );

    let stranger = files.trusting("stranger", &Authority::new("another"));
    // The second client trusts the authorities of the system.
    for client in [stranger, TlsOptions::default()] {
        let outcome = connect(&server, &client).await;
        outcome.expect_client_error("x509: certificate signed by unknown authority");
    }

    // Compat: the restrictions of names apply in both directions.
    let picky = TlsOptions { allowed_cns: vec!["else".to_owned()], ..client };
    let outcome = connect(&server, &picky).await;
    outcome.expect_client_error("client certificate authentication failed");
    outcome.expect_server_error("remote error: tls: bad certificate");
}

/// The server has copied a certificate, and signs with another key.
#[tokio::test]
async fn a_server_without_the_key_of_its_certificate_is_rejected() {
    let (files, ca) = (Files::new(), Authority::new("ca"));
    let dialer = Dialer::new(&files.trusting("client", &ca)).expect("valid files");
    let (copied, own) = (ca.sign("server", &HERE), ca.sign("other", &HERE));
    let provider = Arc::new(default_provider());
    let key = PrivateKeyDer::from_pem_slice(own.key.as_bytes()).expect("a key");
    let key = provider.key_provider.load_private_key(key).expect("a supported key");
    let cert = CertificateDer::from_pem_slice(copied.cert.as_bytes()).expect("a certificate");
    let certified = Arc::new(SingleCertAndKey::from(CertifiedKey::new(vec![cert], key)));
    for version in [&TLS12, &TLS13] {
        let config = ServerConfig::builder_with_provider(Arc::clone(&provider));
        let config = config.with_protocol_versions(&[version]).expect("a supported version");
        let config = config.with_no_client_auth().with_cert_resolver(certified.clone());
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let port = listener.local_addr().expect("it is bound").port();
        let address = Address::parse(&format!("https://127.0.0.1:{port}")).expect("a URL");
        let serving = async {
            let (stream, _) = listener.accept().await.expect("a connection");
            TlsAcceptor::from(Arc::new(config)).accept(stream).await
        };
        let (_served, dialled) = tokio::join!(serving, dialer.connect(&address, TIMEOUT));
        let error = dialled.expect_err("the signature is wrong").to_string();
        assert_eq!(error, "tls: invalid signature by the certificate's key", "{version:?}");
    }
}

#[tokio::test]
async fn allowed_names() {
    let Certificates { files, ca, server, client } = certificates();
    let names = |names: &[&str]| names.iter().map(|&name| name.to_owned()).collect::<Vec<_>>();
    let of_names = TlsOptions { allowed_cns: names(&["other", "client"]), ..server.clone() };
    check_accepted(&connect(&of_names, &client).await, "client");
    let of_others = TlsOptions { allowed_cns: names(&["other"]), ..server.clone() };
    let outcome = connect(&of_others, &client).await;
    outcome.expect_server_error("client certificate authentication failed");
    outcome.expect_client_error("remote error: tls: bad certificate");

    let hosts = ["127.0.0.1", "*.example.com"];
    let wild = files.options("wild", &ca.sign("wild", &hosts), Some(&ca));
    let of_hosts = TlsOptions { allowed_hostnames: names(&["a.example.com"]), ..server.clone() };
    check_accepted(&connect(&of_hosts, &wild).await, "wild");
    connect(&of_hosts, &client)
        .await
        .expect_server_error("client certificate authentication failed");
    let of_addresses = TlsOptions { allowed_hostnames: names(&["127.0.0.1"]), ..server };
    check_accepted(&connect(&of_addresses, &client).await, "client");
}

#[tokio::test]
async fn members_must_connect_from_an_address_of_their_certificate() {
    let Certificates { files, ca, server, .. } = certificates();
    let from = |name: &str, names: &[&str]| files.options(name, &ca.sign(name, names), Some(&ca));
    check_accepted(&connect(&server, &from("unnamed", &[])).await, "unnamed");
    check_accepted(&connect(&server, &from("named", &["localhost"])).await, "named");
    check_accepted(&connect(&server, &from("mixed", &["10.0.0.1", "localhost"])).await, "mixed");
    let elsewhere = from("elsewhere", &["10.0.0.1"]);
    let outcome = connect(&server, &elsewhere).await;
    outcome.expect_server_error("x509: certificate is valid for 10.0.0.1, not 127.0.0.1");
    // No name server is queried, as the name is too long.
    let faraway = "a.".repeat(130) + "invalid";
    let named = from("faraway", &[&faraway]);
    let outcome = connect(&server, &named).await;
    outcome.expect_server_error(&format!(
        "tls: \"127.0.0.1\" does not match any of DNSNames [\"{faraway}\"]"
    ));
    let trusting = TlsOptions { skip_client_san_verify: true, ..server.clone() };
    check_accepted(&connect(&trusting, &elsewhere).await, "elsewhere");
    // Client ports do not check the address.
    check_accepted(
        &connect_to_host("127.0.0.1", &server, &elsewhere, PortKind::Client).await,
        "elsewhere",
    );
}

#[tokio::test]
async fn revoked_certificates() {
    let Certificates { files, ca, server, .. } = certificates();
    let (good, bad) = (ca.sign("good", &HERE), ca.sign("bad", &HERE));
    let list = files.write("list.crl", ca.revoke(&[7, bad.serial]));
    let server = TlsOptions { crl_file: list.clone(), ..server };
    let bad_options = files.options("bad", &bad, Some(&ca));
    let good_options = files.options("good", &good, Some(&ca));
    check_accepted(&connect(&server, &good_options).await, "good");
    let outcome = connect(&server, &bad_options).await;
    outcome.expect_server_error(&format!("transport: certificate serial {:x} revoked", bad.serial));
    // The list is read again for each connection.
    files.write("list.crl", ca.revoke(&[good.serial]));
    check_accepted(&connect(&server, &bad_options).await, "bad");
    connect(&server, &good_options).await.expect_server_error("revoked");
    files.write("list.crl", "no list");
    let error = Acceptor::new(&server, PortKind::Client).expect_err("invalid CRL").to_string();
    assert!(error.contains("list.crl: x509: malformed crl"), "{error}");
    common::remove(&files.at("list.crl"));
    connect(&server, &good_options).await.expect_server_error("No such file or directory");
}

#[tokio::test]
async fn intermediate_authorities() {
    let (files, root) = (Files::new(), Authority::new("root"));
    let middle = root.intermediate(authority_params("middle"));
    let mut pair = middle.sign("m", &HERE);
    let alone = files.options("alone", &pair, Some(&root));
    connect(&alone, &alone)
        .await
        .expect_client_error("x509: certificate signed by unknown authority");
    pair.cert += &middle.pem();
    let whole = files.options("whole", &pair, Some(&root));
    check_accepted(&connect(&whole, &whole).await, "m");

    // An intermediate CA that may not have another CA below it.
    let mut last = authority_params("last");
    last.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    let last = root.intermediate(last);
    let below = last.intermediate(authority_params("below"));
    let mut pair = below.sign("m", &HERE);
    pair.cert += &(below.pem() + &last.pem());
    let deep = files.options("deep", &pair, Some(&root));
    connect(&deep, &deep)
        .await
        .expect_client_error("x509: certificate signed by unknown authority");

    // An intermediate certificate that is not a CA certificate.
    let none = root.intermediate(params("none", &[]));
    let mut pair = none.sign("m", &HERE);
    pair.cert += &none.pem();
    let forged = files.options("forged", &pair, Some(&root));
    connect(&forged, &forged)
        .await
        .expect_client_error("x509: certificate signed by unknown authority");

    // An intermediate CA whose certificates are restricted to some names.
    let mut narrow = authority_params("narrow");
    narrow.name_constraints = Some(NameConstraints {
        permitted_subtrees: vec![
            GeneralSubtree::IpAddress(CidrSubnet::from_v4_prefix([10, 0, 0, 0], 8)),
            GeneralSubtree::DnsName("localhost".to_owned()),
        ],
        excluded_subtrees: Vec::new(),
    });
    let narrow = root.intermediate(narrow);
    let mut pair = narrow.sign("m", &["localhost"]);
    pair.cert += &narrow.pem();
    let within = files.options("within", &pair, Some(&root));
    check_accepted(&connect_to_host("localhost", &within, &within, PortKind::Client).await, "m");
    let mut pair = narrow.sign("m", &HERE);
    pair.cert += &narrow.pem();
    let beyond = files.options("beyond", &pair, Some(&root));
    connect(&beyond, &beyond)
        .await
        .expect_client_error("x509: certificate signed by unknown authority");
}

#[tokio::test]
async fn versions_and_suites_that_have_nothing_in_common() {
    let Certificates { files: _kept, server, client, .. } = certificates();
    let old = TlsOptions { max_version: Some(Version::Tls12), ..server.clone() };
    let new = TlsOptions { min_version: Version::Tls13, ..client.clone() };
    let outcome = connect(&old, &new).await;
    outcome.expect_server_error("tls: incompatible peer");
    outcome.expect_client_error("remote error: tls: protocol version not supported");

    let suite = |name: &str| vec![name.to_owned()];
    let one = TlsOptions {
        cipher_suites: suite("TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"),
        ..old.clone()
    };
    check_accepted(&connect(&one, &client).await, "client");
    // The server's key does not support RSA suites.
    let rsa = TlsOptions { cipher_suites: suite("TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"), ..old };
    let outcome = connect(&rsa, &client).await;
    outcome.expect_server_error("tls: incompatible peer");
    outcome.expect_client_error("remote error: tls: handshake failure");
}

#[tokio::test]
async fn self_signed_certificates() {
    let files = Files::new();
    let hosts = ["127.0.0.1:1", "localhost:2", "[::1]:3", "/a/socket"].map(str::to_owned);
    let made = self_signed(&files.at("fixtures/peer"), &hosts, 1).expect("a certificate");
    // Members with self-signed certificates accept each other.
    let outcome = connect(&made, &made).await;
    assert!(outcome.succeeded(), "{outcome:?}");
    // A client can also trust the certificate itself: it is a CA certificate with a P-521 key.
    let trusting = TlsOptions { trusted_ca_file: made.cert_file.clone(), ..TlsOptions::default() };
    let outcome = connect_to_host("localhost", &made, &trusting, PortKind::Client).await;
    assert!(outcome.succeeded(), "{outcome:?}");
    // The next start uses the same files.
    let text = std::fs::read(files.at("fixtures/peer/cert.pem")).expect("it is there");
    assert_eq!(self_signed(&files.at("fixtures/peer"), &hosts, 1).expect("the same"), made);
    assert_eq!(std::fs::read(files.at("fixtures/peer/cert.pem")).ok(), Some(text));
    // A file that is empty after a power failure is replaced.
    files.write("fixtures/peer/key.pem", "");
    let replaced = self_signed(&files.at("fixtures/peer"), &hosts, u32::MAX).expect("a new one");
    let outcome = connect(&replaced, &replaced).await;
    assert!(outcome.succeeded(), "{outcome:?}");
    let none = self_signed(&files.at("other"), &hosts, 0).expect_err("no time to live");
    let want = "selfSignedCertValidity is invalid,it should be greater than 0";
    assert_eq!(none.to_string(), want);
    assert!(matches!(none, Error::Options(_)));
    let hosts = ["\u{e9}.test:1".to_owned()];
    let error = self_signed(&files.at("other"), &hosts, 1).expect_err("no ASCII").to_string();
    assert!(error.starts_with("cannot generate cert: "), "{error}");
}

#[test]
fn a_self_signed_key_is_not_written_through_a_link() {
    let folder = tempfile::tempdir().expect("a folder");
    let other = folder.path().join("other");
    std::fs::write(&other, "unchanged").expect("there is space");
    std::os::unix::fs::symlink(&other, folder.path().join("key.pem.tmp")).expect("a link");
    self_signed(folder.path(), &["h:1".to_owned()], 1).expect("a certificate");
    assert_eq!(std::fs::read_to_string(&other).expect("it stays"), "unchanged");
}

#[tokio::test]
async fn both_sides_follow_their_file_of_trusted_cas() {
    for (kind, version) in [(PortKind::Client, Version::Tls12), (PortKind::Peer, Version::Tls13)] {
        for file in ["server-ca.crt", "client-ca.crt"] {
            let Certificates { files, ca, server, client } = certificates();
            let (listener, port) = common::listen(&server, kind).await;
            let dialer = Dialer::new(&TlsOptions { max_version: Some(version), ..client }).unwrap();
            let url = format!("https://127.0.0.1:{port}");
            let other = Authority::new("other").pem();
            let both = other.clone() + &ca.pem();
            let half_written = &both[..both.len() - 100];
            // A missing or invalid file changes nothing.
            for (valid, is_trusted) in [(&ca.pem(), true), (&other, false), (&both, true)] {
                for content in [Some(&**valid), Some(""), Some(half_written), None] {
                    match content {
                        Some(content) => drop(files.write(file, content)),
                        None => common::remove(&files.at(file)),
                    }
                    let outcome = common::connect_with_dialer(&listener, &url, &dialer).await;
                    assert_eq!(outcome.succeeded(), is_trusted, "{file}: {content:?}: {outcome:?}");
                }
            }
        }
    }
}

/// A resumed session would skip the verification with the present CAs.
#[tokio::test]
async fn a_client_cannot_resume_a_session() {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    let Certificates { files: _files, ca, server, client } = certificates();
    let (listener, port) = common::listen(&server, PortKind::Client).await;
    for version in [&TLS12, &TLS13] {
        let mut roots = rustls::RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(ca.pem().as_bytes()).unwrap()).unwrap();
        let cert = CertificateDer::from_pem_file(client.cert_file.as_ref().unwrap()).unwrap();
        let key = PrivateKeyDer::from_pem_file(client.key_file.as_ref().unwrap()).unwrap();
        let config = rustls::ClientConfig::builder_with_provider(Arc::new(default_provider()));
        let config =
            config.with_protocol_versions(&[version]).unwrap().with_root_certificates(roots);
        let config = Arc::new(config.with_client_auth_cert(vec![cert], key).unwrap());
        let connector = tokio_rustls::TlsConnector::from(config);
        for _ in 0..2 {
            let socket = tokio::net::TcpStream::connect(format!("127.0.0.1:{port}")).await.unwrap();
            let connecting = connector.connect("localhost".try_into().unwrap(), socket);
            let (accepted, connected) =
                tokio::join!(listener.accept().await.unwrap().open(), connecting);
            let (mut accepted, mut connected) = (accepted.unwrap(), connected.unwrap());
            // Tickets would arrive before this byte.
            accepted.write_u8(1).await.unwrap();
            connected.read_u8().await.unwrap();
            assert_eq!(connected.get_ref().1.handshake_kind(), Some(rustls::HandshakeKind::Full));
        }
    }
}

#[tokio::test]
async fn an_expired_self_signed_certificate_is_replaced() {
    let (files, mut expired) = (Files::new(), params("old", &HERE));
    (expired.not_before, expired.not_after) =
        (date_time_ymd(2020, 1, 1), date_time_ymd(2021, 1, 1));
    let old = Authority::new("ca").sign_with(expired, &PKCS_ECDSA_P256_SHA256);
    files.write("key.pem", &old.key);
    let trusted_ca_file = files.write("cert.pem", &old.cert);
    let hosts = ["127.0.0.1:1", ":2", "[fe80::1%25lo]:3"].map(str::to_owned);
    let server = self_signed(files.0.path(), &hosts, 1).unwrap();
    let outcome = connect(&server, &TlsOptions { trusted_ca_file, ..TlsOptions::default() }).await;
    assert!(outcome.succeeded(), "{outcome:?}");
}
