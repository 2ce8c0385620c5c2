//! Client certificates: the common name authenticates a user like a token does. If a request has both, the token
//! counts.

use super::compare_permissions;
use api::etcdserverpb::PutRequest;
use api::etcdserverpb::kv_client::KvClient;
use process::{Options, Program, Server, subject};
use quorate_differential::permissions::secure_channel;
use std::path::Path;
use std::sync::OnceLock;
use testkit::certificates::{Authority, CertifiedKey};
use testkit::ports::free_address;

/// Returns the certificate authority, and a certificate for the user `both`.
fn client_certificate() -> &'static (Authority, CertifiedKey) {
    static CLIENT_CERTIFICATE: OnceLock<(Authority, CertifiedKey)> = OnceLock::new();
    CLIENT_CERTIFICATE.get_or_init(|| {
        let authority = Authority::new("ca");
        let user = authority.sign("both", &[]);
        (authority, user)
    })
}

/// Returns options for TLS, with a server certificate from `authority`.
fn options(authority: &Authority, folder: &Path) -> Options {
    let (cert, key) = authority.sign("server", &["127.0.0.1"]).write(folder, "server");
    let trusted = folder.join("ca.crt");
    std::fs::write(&trusted, authority.pem()).unwrap();
    let mut options = Options::without_sync().flag("--client-cert-auth");
    options.client_schemes = vec!["https"];
    for (flag, file) in [("cert-file", cert), ("key-file", key), ("trusted-ca-file", trusted)] {
        options = options.flag(&format!("--{flag}={}", file.display()));
    }
    options
}

#[test]
fn client_certificates_authenticate() {
    let folder = tempfile::tempdir().unwrap();
    let options = options(&client_certificate().0, folder.path());
    let callers = &["a caller without a token", "a caller with an invalid token", "reader", "root"];
    compare_permissions("rights-by-certificate", &options, callers, |server| {
        let (authority, user) = client_certificate();
        secure_channel(server.client_address(), &authority.pem(), user)
    });
}

/// GHSA-3wh4-j44w-pg92: etcd ignored the revocation list if HTTP had a separate port.
#[test]
fn the_crl_applies_with_a_separate_http_port() {
    let (folder, authority) = (tempfile::tempdir().unwrap(), Authority::new("ca"));
    let [valid, revoked] = ["good", "revoked"].map(|name| authority.sign(name, &[]));
    let list = folder.path().join("list.crl");
    std::fs::write(&list, authority.revoke(&[revoked.serial])).unwrap();
    let options = options(&authority, folder.path());
    let options = options.flag(&format!("--client-crl-file={}", list.display()));
    for program in [Program::current_etcd(), Some(subject())].into_iter().flatten() {
        let http = format!("--listen-client-http-urls=https://{}", free_address());
        let server = Server::start(&program, options.clone().flag(&http));
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        for (client_certificate, is_valid) in [(&valid, true), (&revoked, false), (&valid, true)] {
            let put = async {
                let channel =
                    secure_channel(server.client_address(), &authority.pem(), client_certificate);
                KvClient::new(channel).put(PutRequest { key: "a".into(), ..<_>::default() }).await
            };
            let put = runtime.block_on(put);
            assert_eq!(put.is_ok(), is_valid, "{}: {put:?}", program.name);
        }
    }
}
