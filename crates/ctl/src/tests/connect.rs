//! Tests how a command connects: credentials, environment variables, TLS, and endpoints from DNS.

use crate::commands::keys;
use crate::testing::{TestServer, call, millis};
use api::etcdserverpb::{AuthUserAddRequest, AuthUserAddResponse};
use fake_server::{FakeServer, Outcome};
use net::{Acceptor, Endpoint, Listener, PortKind, Security, SocketOptions};
use std::sync::Arc;
use tokio::io::copy_bidirectional;

#[test]
fn secrets_are_not_part_of_the_printed_settings() {
    let mut test_server = TestServer::start();
    test_server.server.require_login("root", "secret");
    test_server.env.push(("ETCDCTL_PASSWORD".to_owned(), "secret".to_owned()));
    let result = test_server.run(&["get", "a", "--debug", "--user", "root"], "");
    assert_eq!((result.code, &*result.output), (0, ""));
    assert!(result.errors.contains("\nETCDCTL_PASSWORD=***\n"), "{}", result.errors);
    assert!(result.errors.contains("\nETCDCTL_USER=***\n"), "{}", result.errors);
    assert!(!result.errors.contains("secret"), "{}", result.errors);
}

#[test]
fn a_dial_timeout_of_zero_means_no_limit() {
    let test_server = TestServer::start();
    test_server.server.require_login("root", "secret");
    test_server.server.queue_outcome("Authenticate", Outcome::Delay(millis(20)));
    test_server.succeed(&["get", "a", "--user", "root:secret", "--dial-timeout=0"], "");
}

#[test]
fn a_password_can_contain_colons() {
    let test_server = TestServer::start();
    test_server.server.require_login("root", "a:b");
    test_server.succeed(&["get", "a", "--user", "root", "--password", "a:b"], "");
    let added = Outcome::message(&AuthUserAddResponse::default());
    test_server.server.queue_outcome("UserAdd", added);
    test_server.succeed(&["user", "add", "ann:c:d", "--user", "root:a:b"], "");
    let sent: Vec<AuthUserAddRequest> = test_server.server.requests("UserAdd");
    assert_eq!((&*sent[0].name, &*sent[0].password), ("ann", "c:d"));
}

/// Some flags are alternatives to each other, such as `--endpoints` and `--discovery-srv`. If one is on the command
/// line, the environment variable of the other is ignored.
#[test]
fn a_flag_overrides_the_variable_of_an_alternative_flag() {
    let mut test_server = TestServer::start();
    let endpoint = test_server.address.to_string();
    // Each variable would make the command fail, unless the flag overrides it.
    for (variable, value, flag, flag_value) in [
        // The name is too long for a domain, so a lookup would fail.
        ("ETCDCTL_DISCOVERY_SRV", "a.".repeat(130), "--endpoints", &*endpoint),
        // Without a password, the command would prompt for it.
        ("ETCDCTL_USER", "ann".to_owned(), "--auth-jwt-token", "token"),
    ] {
        test_server.env = vec![(variable.to_owned(), value)];
        assert_eq!(test_server.succeed(&["get", "a", flag, flag_value], ""), "", "{variable}");
    }
}

#[test]
fn a_variable_with_only_a_carriage_return_is_empty() {
    let mut test_server = TestServer::start();
    for variable in ["ETCDCTL_CERT", "ETCDCTL_WRITE_OUT", "ETCDCTL_DIAL_TIMEOUT"] {
        test_server.env = vec![(variable.to_owned(), "\r".to_owned())];
        assert_eq!(test_server.succeed(&["get", "a"], ""), "", "{variable}");
    }
    let (mut watch, _) = call("watch");
    watch.env.push(("ETCDCTL_WATCH_RANGE_END".to_owned(), "\r".to_owned()));
    assert_eq!(watch.variable("ETCDCTL_WATCH_RANGE_END"), "");
}

#[test]
fn variables_without_effect_are_reported() {
    let mut test_server = TestServer::start();
    let variables = [
        // An empty variable counts as unset, and is not reported.
        ("ETCDCTL_WRITE_OUT", ""),
        ("ETCDCTL_DIAL_TIMEOUT", "soon"),
        ("ETCDCTL_COLOUR", "red"),
        // Neither a known variable nor one without the prefix `ETCDCTL_` is reported.
        ("ETCDCTL_API", "3"),
        ("OTHER", "1"),
    ];
    test_server.env = variables.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    let result = test_server.run(&["get", "a"], "");
    let notes = "Note: the variable ETCDCTL_DIAL_TIMEOUT is ignored: time: invalid duration \"soon\"\n\
                 Note: the variable ETCDCTL_COLOUR has no effect\n";
    assert_eq!((result.code, &*result.errors), (0, notes));
}

#[tokio::test]
async fn certificates_are_read_from_the_files_in_flags() {
    let folder = tempfile::tempdir().expect("the temporary folder is created");
    // `self_signed` expects `host:port`, and a validity in years. A certificate does not include the port.
    let host = ["127.0.0.1:1".to_owned()];
    net::self_signed(&folder.path().join("other"), &host, 1)
        .expect("the second certificate is generated");
    let options = net::self_signed(folder.path(), &host, 1);
    let acceptor = options.and_then(|options| Acceptor::new(&options, PortKind::Client));
    let security =
        Security::Tls(Arc::new(acceptor.expect("the certificate is generated and loaded")));
    let (endpoint, sockets) = (Endpoint::Tcp("127.0.0.1:0".to_owned()), SocketOptions::default());
    let listener = Listener::bind(&endpoint, sockets, security).await.expect("a port is free");
    let address = listener.local_address().expect("the listener has an address");
    let server = FakeServer::default();
    server.put("a", "1");
    // The fake server has no TLS, so this task accepts the TLS connections and forwards their data.
    tokio::spawn(async move {
        while let Ok(incoming) = listener.accept().await {
            let mut to_server = server.open();
            tokio::spawn(async move {
                if let Ok(mut stream) = incoming.open().await {
                    // The client may close the connection at any time.
                    drop(copy_bidirectional(&mut stream, &mut to_server).await);
                }
            });
        }
    });
    let get = async |flags: &str| {
        let folder = folder.path().display().to_string();
        let words = format!("get a --endpoints {address} {}", flags.replace("DIR", &folder));
        let (mut call, output) = call(&words);
        keys::get(&mut call).await.map(|()| output.text())
    };
    let found = Ok("a\n1\n".to_owned());
    assert_eq!(get("--cacert DIR/cert.pem").await, found);
    let certificate = "--cacert DIR/cert.pem --cert DIR/cert.pem --key DIR/key.pem";
    assert_eq!(get(certificate).await, found);
    assert_eq!(get("--insecure-transport=false --insecure-skip-tls-verify").await, found);
    let other = "--cacert DIR/other/cert.pem --command-timeout 50ms";
    get(other).await.expect_err("the server has another certificate");
}

/// The domain is too long to be valid, so the lookup fails without a query to a name server.
#[test]
fn a_failed_srv_lookup_is_an_error() {
    let test_server = TestServer::start();
    let domain = "a.".repeat(130) + "test";
    let result = test_server.run(&["get", "a", "--discovery-srv", &domain], "");
    assert_eq!(result.code, 128);
    let error = "Error: dns lookup errors: lookup _etcd-client-ssl._tcp.a.a.";
    assert!(result.errors.starts_with(error), "{}", result.errors);
    assert!(result.errors.ends_with(".test: no such host\n"), "{}", result.errors);
}
