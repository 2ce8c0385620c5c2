//! Tests of `grpc-proxy start`: invalid flags, TLS, pings, and the update of the endpoints when the members change.

use super::super::testing::proxy;
use super::*;
use crate::GRPC_PROXY;
use crate::testing::error_of_command;
use cli::{Command, CommandLine, Flag, Io, Kind, Program};
use client::EtcdError;
use client::pb::LeaseGrantRequest;
use fake_server::{FakeServer, Outcome};
use net::{Acceptor, PortKind};
use std::net::TcpListener;
use std::path::Path;
use testkit::Logs;
use testkit::certificates::Authority;
use testkit::ports::free_address;
use tokio::io::copy_bidirectional;
use tokio::net::TcpStream;
use tokio::time::sleep;
use tracing::Level;

#[tokio::test(start_paused = true)]
async fn endpoint_sync_updates_all_clients_even_after_a_failed_member_list() {
    let server = FakeServer::default();
    let dial = {
        let server = server.clone();
        move || server.open()
    };
    let proxy = proxy(dial.clone(), |_| {});
    let other = Config::in_process(dial).connect().expect("the settings are valid");
    // `proxy.keys` has the two clients through which the proxy accesses keys. `client` sends the proxy's own requests,
    // and has a time limit. `call_client` executes the requests that the proxy receives, and has no time limit.
    let clients = vec![proxy.keys.call_client.clone(), other.clone()];
    // `follow_members` periodically sets the endpoints of all clients to the URLs in the member list.
    let endpoint_sync = follow_members(Arc::clone(&proxy), clients, Duration::from_secs(1), false);
    tokio::spawn(boxed(endpoint_sync));
    server.queue_outcome("MemberList", Outcome::Fail(EtcdError::PermissionDenied));
    for url in ["http://a.test:1", "http://b.test:1"] {
        server.advertise(&[url]);
        // The time is enough for two updates. For the first URL, the first update fails, and the second one succeeds.
        sleep(Duration::from_millis(2500)).await;
        for client in [&proxy.keys.client, &proxy.keys.call_client, &other] {
            assert_eq!(client.endpoints(), [url.into()]);
        }
        let ready = proxy.members.ready().await.expect("the member is reachable");
        assert_eq!(ready.address.to_string(), url);
        let ready = proxy.upkeep_members.ready().await.expect("the member is reachable");
        assert_eq!(ready.address.to_string(), url);
    }
}

#[tokio::test(start_paused = true)]
async fn the_log_names_the_endpoints_only_after_a_change() {
    let logs = Logs::record("quorate_proxy");
    let server = FakeServer::default();
    let proxy = {
        let server = server.clone();
        proxy(move || server.open(), |_| {})
    };
    let [first] = &proxy.keys.client.endpoints()[..] else { panic!("there is one endpoint") };
    let endpoint_sync =
        follow_members(Arc::clone(&proxy), Vec::new(), Duration::from_secs(1), false);
    tokio::spawn(boxed(endpoint_sync));
    for (url, expected_lines) in [(&**first, 0), ("http://b.test:1", 1)] {
        server.advertise(&[url]);
        sleep(Duration::from_millis(2500)).await;
        assert_eq!(logs.take(Level::INFO).len(), expected_lines, "{url}");
    }
}

/// Runs `grpc-proxy start` with these flags, which it must reject, and returns the error.
fn error_of(flags: &[&str]) -> String {
    // If the proxy accepted the flags, it would connect only to this member, and listen only on this port.
    let member = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let address = member.local_addr().expect("the socket is bound").to_string();
    error_with_addresses(&address, &free_address().to_string(), flags)
}

/// Runs `grpc-proxy start` with the endpoint `member`, and returns its error. The command must fail.
fn error_with_addresses(member: &str, listen: &str, flags: &[&str]) -> String {
    let start = ["grpc-proxy", "start", "--endpoints", member, "--listen-addr", listen];
    error_of_command(&[&start[..], flags].concat())
}

#[test]
fn inconsistent_flags_are_rejected() {
    let metrics = format!("https://{}", free_address());
    let registry = ["--resolver-prefix", "proxies", "--resolver-ttl", "5"];
    let without_url = [&registry[..], &["--advertise-client-url="]].concat();
    // The first two rows omit the prefix and the TTL, respectively.
    for (flags, expected) in [
        (&registry[2..], "invalid resolver-prefix \"\""),
        (&registry[..2], "invalid resolver-ttl 0"),
        (&without_url, "invalid advertise-client-url \"\""),
        (&["--metrics-addr", &metrics], "--metrics-addr has https, and there is no certificate"),
        (&["--memory-budget", "512"], "is not auto or a size of at least 16MiB"),
        (&["--trusted-ca-file", "ca.pem"], "--trusted-ca-file needs a certificate of the proxy"),
    ] {
        let error = error_of(flags);
        assert!(error.contains(expected), "{flags:?}: {error}");
    }
}

#[test]
fn a_maximum_tls_version_below_the_minimum_is_ignored_with_a_warning() {
    fn check(call: &mut Call) -> Result<(), Exit> {
        let logs = Logs::record("quorate_proxy");
        tls::client_security(call)?;
        let warnings = logs.take(Level::WARN);
        let has_warning = warnings.iter().any(|warning| warning.contains("--tls-max-version"));
        assert_eq!(has_warning, call.text("tls-max-version") == "TLS1.2", "{warnings:?}");
        Ok(())
    }
    static START: Command = Command { run: Some(check), ..*GRPC_PROXY.commands[0] };
    static ROOT: Command = Command::group("", "", &[&START]);
    for max in ["TLS1.2", "TLS1.3"] {
        let words = ["start", "--tls-min-version=TLS1.3", "--tls-max-version", max];
        let words = words.map(|word| word.as_bytes().to_vec()).into();
        let command_line = CommandLine { program: "quorate".to_owned(), words, env: Vec::new() };
        let program = Program { name: "quorate", etcd_name: "etcd", root: &ROOT };
        assert_eq!(program.run(command_line, Io::of_process()), 0, "{max}");
    }
}

/// A command that parses the flags of `grpc-proxy start`, but only runs `check_revocation_list`.
static CHECK_REVOCATION_COMMAND: Command =
    Command { run: Some(check_revocation_list), ..*GRPC_PROXY.commands[0] };

/// Asserts that the proxy warns about `--client-crl-file`, unless `--trusted-ca-file` makes clients send certificates.
fn check_revocation_list(call: &mut Call) -> Result<(), Exit> {
    let logs = Logs::record("quorate_proxy");
    let security = tls::client_security(call)?;
    assert_eq!(matches!(security, Security::Tls(_)), !call.text("cert-file").is_empty());
    let warnings = logs.take(Level::WARN);
    assert_eq!(warnings.is_empty(), !call.text("trusted-ca-file").is_empty(), "{warnings:?}");
    assert!(warnings.iter().all(|warning| warning.contains("--client-crl-file")), "{warnings:?}");
    Ok(())
}

#[test]
fn a_revocation_list_is_reported_if_clients_need_no_certificate() {
    static ROOT: Command = Command::group("", "", &[&CHECK_REVOCATION_COMMAND]);
    let (folder, ca) = (tempfile::tempdir().expect("a temporary folder"), Authority::new("ca"));
    let (cert, key) = ca.sign("", &["127.0.0.1"]).write(folder.path(), "server");
    let [ca_file, crl_file] = ["ca.pem", "list.crl"].map(|name| folder.path().join(name));
    std::fs::write(&ca_file, ca.pem()).expect("the folder is writable");
    // The list revokes an arbitrary serial number.
    std::fs::write(&crl_file, ca.revoke(&[7])).expect("the folder is writable");
    let [cert, key, ca_file, crl_file] =
        [cert, key, ca_file, crl_file].map(|path| path.display().to_string());
    let flags = [
        "start",
        "--client-crl-file",
        &crl_file,
        "--cert-file",
        &cert,
        "--key-file",
        &key,
        "--trusted-ca-file",
        &ca_file,
    ];
    // The first 3 words set only the revocation list, 7 add the proxy's certificate, and 9 add the trusted CA.
    for length in [3, 7, 9] {
        let words = flags[..length].iter().map(|word| word.as_bytes().to_vec()).collect();
        let command_line = CommandLine { program: "quorate".to_owned(), words, env: Vec::new() };
        let program = Program { name: "quorate", etcd_name: "etcd", root: &ROOT };
        assert_eq!(program.run(command_line, Io::of_process()), 0, "{:?}", &flags[..length]);
    }
}

/// If the proxy's certificate had a common name, members would treat all clients of the proxy as that user.
#[test]
fn the_certificate_for_members_must_not_name_a_user() {
    let (folder, ca) = (tempfile::tempdir().expect("a temporary folder"), Authority::new("ca"));
    let metrics = format!("https://{}", free_address());
    // A certificate without a name is accepted. The command then fails at the invalid `--metrics-addr`.
    for (name, expected) in
        [("ann", "cert has non empty Common Name"), ("", "--metrics-addr has https")]
    {
        let (cert, key) = ca.sign(name, &[]).write(folder.path(), "client");
        let files = [cert, key].map(|path| path.display().to_string());
        let error =
            error_of(&["--cert", &files[0], "--key", &files[1], "--metrics-addr", &metrics]);
        assert!(error.contains(expected), "{name:?}: {error}");
    }
}

#[test]
fn a_proxy_that_would_share_its_certificate_with_other_machines_does_not_start() {
    let (folder, ca) = (tempfile::tempdir().expect("a temporary folder"), Authority::new("ca"));
    let (cert, key) = ca.sign("", &[]).write(folder.path(), "client");
    let [cert, key] = [cert, key].map(|path| path.display().to_string());
    let member = free_address().to_string();
    let error = error_with_addresses(&member, "0.0.0.0:0", &["--cert", &cert, "--key", &key]);
    assert!(error.contains("--cert would give everyone who reaches 0.0.0.0:"), "{error}");
}

#[test]
fn only_unverified_clients_on_other_machines_are_kept_from_the_certificate() {
    fn check(call: &mut Call) -> Result<(), Exit> {
        tls::check_clients_are_verified(call, call.text("listen-addr"))
    }
    static START: Command = Command { run: Some(check), ..*GRPC_PROXY.commands[0] };
    static ROOT: Command = Command::group("", "", &[&START]);
    for (flags, is_accepted) in [
        ("--listen-addr=10.0.0.9:1 --cert=a", false),
        ("--listen-addr=[::]:1 --cert=a", false),
        ("--listen-addr=10.0.0.9:1 --cert=a --cert-file=b --key-file=c", false),
        ("--listen-addr=10.0.0.9:1 --cert=a --trusted-ca-file=ca", true),
        ("--listen-addr=10.0.0.9:1 --cert=a --allow-clients-without-cert", true),
        ("--listen-addr=10.0.0.9:1 --cacert=ca", true),
        ("--listen-addr=127.0.0.1:1 --cert=a", true),
        ("--listen-addr=[::1]:1 --cert=a", true),
        ("--listen-addr=[::ffff:127.0.0.1]:1 --cert=a", true),
    ] {
        let words = format!("start {flags}").split(' ').map(Vec::from).collect();
        let command_line = CommandLine { program: "quorate".to_owned(), words, env: Vec::new() };
        let program = Program { name: "quorate", etcd_name: "etcd", root: &ROOT };
        assert_eq!(program.run(command_line, Io::of_process()) == 0, is_accepted, "{flags}");
    }
}

/// Runs the proxy with `server` as its member, and returns its error. The listen port is in use, so the proxy fails
/// there if it accepts all flags.
fn error_with_used_port(server: &FakeServer, flags: &[&str]) -> String {
    let runtime = tokio::runtime::Runtime::new().expect("the runtime starts");
    let member = runtime.block_on(server.listen()).to_string();
    let used = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let listen = used.local_addr().expect("the socket is bound").to_string();
    error_with_addresses(&member, &listen, flags)
}

#[test]
fn startup_fails_with_a_used_port_a_rejected_lease_or_no_endpoint() {
    let server = FakeServer::default();
    let metrics = format!("http://{}", free_address());
    let error = error_with_used_port(
        &server,
        &[
            "--debug",
            "--namespace=ns/",
            "--experimental-leasing-prefix=owners/",
            "--experimental-serializable-ordering",
            "--resolver-prefix=proxies",
            "--resolver-ttl=5",
            "--endpoints-auto-sync-interval=1h",
            "--permit-without-stream",
            "--dial-keepalive-time=1m",
            "--metrics-addr",
            &metrics,
        ],
    );
    assert!(error.contains("Address already in use"), "{error}");
    // The proxy has accepted these flags, and has started leasing before it tried to listen.
    let leases = server.requests::<LeaseGrantRequest>("LeaseGrant");
    assert!(leases.iter().any(|lease| lease.ttl == LEASING_SECONDS), "{leases:?}");
    server.queue_outcome("LeaseGrant", Outcome::Fail(EtcdError::PermissionDenied));
    let error = error_with_used_port(&server, &["--experimental-leasing-prefix=owners/"]);
    assert!(error.contains("permission denied"), "{error}");
    let error = error_with_addresses("", &free_address().to_string(), &[]);
    assert!(error.contains("no endpoints: specify at least one"), "{error}");
}

/// A command that runs the proxy, and asserts that no task is alive when the proxy fails. This shows that the proxy
/// has not started the task that registers it under `--resolver-prefix`.
static CHECK_NO_TASKS_COMMAND: Command =
    Command { run: Some(fail_without_tasks), ..*GRPC_PROXY.commands[0] };

fn fail_without_tasks(call: &mut Call) -> Result<(), Exit> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.expect("the runtime starts");
    let result = runtime.block_on(run(call));
    assert_eq!(runtime.metrics().num_alive_tasks(), 0);
    result
}

#[test]
fn a_proxy_that_cannot_listen_does_not_register() {
    static ROOT: Command = Command::group("", "", &[&CHECK_NO_TASKS_COMMAND]);
    let used = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let address = used.local_addr().expect("the socket is bound").to_string();
    let words = ["start", "--resolver-prefix=proxies", "--resolver-ttl=5", "--endpoints", &address];
    for listen in [&["--listen-addr", &address], &["--metrics-addr", &format!("http://{address}")]]
    {
        let words = words.iter().chain(listen).map(|word| word.as_bytes().to_vec()).collect();
        let command_line = CommandLine { program: "quorate".to_owned(), words, env: Vec::new() };
        let program = Program { name: "quorate", etcd_name: "etcd", root: &ROOT };
        assert_ne!(program.run(command_line, Io::of_process()), 0);
    }
}

/// The domain is too long for DNS, so the lookup fails without a query to a name server.
#[test]
fn an_invalid_discovery_domain_is_an_error() {
    let domain = "a.".repeat(130) + "test";
    let error = error_of(&["--discovery-srv", &domain]);
    assert!(error.contains("no such host"), "{error}");
}

#[test]
fn errors_of_certificates_name_the_flag_or_the_file() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let path = |name: &str| folder.path().join(name).display().to_string();
    let missing = path("missing.pem");
    for (flags, expected) in [
        (&["--cert", &missing][..], "--cert: "),
        (&["--cert-file", &missing, "--key-file", &missing], "missing.pem"),
        (&["--cacert", &missing], "missing.pem"),
        (&["--tls-min-version", "TLS9"], "tls-min-version is invalid"),
    ] {
        let error = error_of(flags);
        assert!(error.contains(expected), "{flags:?}: {error}");
    }
    std::fs::write(path("file"), "").expect("the folder is writable");
    let error = error_of(&["--auto-tls", "--data-dir", &path("file")]);
    assert!(error.contains(&path("file")), "{error}");
    // The metrics port also uses the generated certificate, so its `https` URL is accepted.
    let metrics = format!("https://{}", free_address());
    let generated = ["--auto-tls", "--data-dir", &path("data"), "--metrics-addr", &metrics];
    let error = error_with_used_port(&FakeServer::default(), &generated);
    assert!(error.contains("Address already in use"), "{error}");
    assert!(folder.path().join("data/fixtures/proxy").is_dir());
}

/// Returns a TLS listener with a certificate that `ca` has signed, and its address.
async fn tls_listener(folder: &Path, ca: &Authority) -> (Listener, String) {
    let (cert, key) = ca.sign("", &["127.0.0.1"]).write(folder, "server");
    let options =
        TlsOptions { cert_file: Some(cert), key_file: Some(key), ..TlsOptions::default() };
    let acceptor = Acceptor::new(&options, PortKind::Client).expect("a valid certificate");
    let endpoint = Endpoint::Tcp("127.0.0.1:0".to_owned());
    let listener = listen(&endpoint, Security::Tls(Arc::new(acceptor))).await;
    let listener = listener.expect("a port is free");
    let address = listener.local_address().expect("the socket is bound");
    (listener, address)
}

/// Accepts TLS connections and forwards their bytes to `server`. Returns the address.
async fn listen_with_tls(server: &FakeServer, folder: &Path, ca: &Authority) -> String {
    let (listener, address) = tls_listener(folder, ca).await;
    let server = server.clone();
    tokio::spawn(async move {
        while let Ok(incoming) = listener.accept().await {
            let mut member = server.open();
            tokio::spawn(async move {
                // A client can reject the certificate.
                if let Ok(mut client) = incoming.open().await {
                    drop(copy_bidirectional(&mut client, &mut member).await);
                }
            });
        }
    });
    address
}

#[tokio::test]
async fn certificates_of_members_are_verified_unless_a_flag_disables_it() {
    let (server, ca) = (FakeServer::default(), Authority::new("ca"));
    let folder = tempfile::tempdir().expect("a temporary folder");
    let address = listen_with_tls(&server, folder.path(), &ca).await;
    let ca_file = folder.path().join("ca.pem");
    std::fs::write(&ca_file, ca.pem()).expect("the folder is writable");
    let (trusted_ca_file, insecure_skip_verify) = (Some(ca_file), true);
    for (options, is_accepted) in [
        (TlsOptions { trusted_ca_file, ..TlsOptions::default() }, true),
        (TlsOptions { insecure_skip_verify, ..TlsOptions::default() }, true),
        (TlsOptions::default(), false),
    ] {
        // A request that must fail gets a short timeout, to keep the test fast.
        let timeout = Duration::from_secs(if is_accepted { 20 } else { 1 });
        let config = Config::new([format!("https://{address}")]).timeout(timeout);
        let client = connect(config, &options).expect("valid settings");
        assert_eq!(client.put("a", "1").await.is_ok(), is_accepted, "{options:?}");
    }
    let without_endpoints = connect(Config::new(Vec::<String>::new()), &TlsOptions::default());
    without_endpoints.expect_err("there is no endpoint");
}

#[tokio::test]
async fn clients_can_connect_while_another_one_has_not_finished_its_handshake() {
    let (server, ca) = (FakeServer::default(), Authority::new("ca"));
    let folder = tempfile::tempdir().expect("a temporary folder");
    let (listener, address) = tls_listener(folder.path(), &ca).await;
    let proxy = proxy(move || server.open(), |_| {});
    tokio::spawn(accept(listener, proxy, Port::Clients));
    let silent = TcpStream::connect(&address).await.expect("the proxy listens");
    let options = TlsOptions { insecure_skip_verify: true, ..TlsOptions::default() };
    let config = Config::new([format!("https://{address}")]);
    // `connect_for_calls` differs from `connect` only in that requests have no time limit.
    let client = connect_for_calls(config, &options).expect("valid settings");
    client.put("a", "1").await.expect("the proxy responds");
    let error = silent.try_read(&mut [0; 8]).expect_err("the proxy still waits for its handshake");
    assert_eq!(error.kind(), std::io::ErrorKind::WouldBlock);
}

/// A command with the proxy's keep-alive flags, which checks the settings that `keep_alive` derives from them.
static PING: Command = Command::leaf(check_pings, "ping", "", "").flags(&[
    Flag::new("dial-keepalive-time", Kind::Duration, "0s", ""),
    Flag::new("dial-keepalive-timeout", Kind::Duration, "20s", ""),
    Flag::switch("permit-without-stream", ""),
]);

fn check_pings(call: &mut Call) -> Result<(), Exit> {
    // The minimum interval is 70 ms here, so 69 ms is raised to it, and 71 ms is kept. The flag's default of 0 does not
    // disable pings: it selects the minimum.
    let _limit = PROXY_PING_INTERVAL.set(Duration::from_millis(70));
    let expected = if call.duration("dial-keepalive-time").as_millis() == 71 { 71 } else { 70 };
    let KeepAlive { interval, timeout, without_calls } = keep_alive(call);
    assert_eq!(interval, Duration::from_millis(expected));
    // 0 means the default.
    let expected = match call.duration("dial-keepalive-timeout").as_secs() {
        0 => 20,
        seconds => seconds,
    };
    assert_eq!(timeout, Duration::from_secs(expected));
    // If `--dial-keepalive-time` is 0, `--permit-without-stream` has no effect.
    let has_interval = call.duration("dial-keepalive-time").as_millis() > 0;
    assert_eq!(without_calls, has_interval && call.switch("permit-without-stream"));
    Ok(())
}

#[test]
fn keep_alive_flags_are_applied_with_a_minimum_ping_interval() {
    static ROOT: Command = Command::group("", "", &[&PING]);
    for (time, permit, timeout) in
        ["0s", "69ms", "71ms"].map(|time| [(time, "true", "0s"), (time, "false", "5s")]).concat()
    {
        let permit = format!("--permit-without-stream={permit}");
        let timeout = format!("--dial-keepalive-timeout={timeout}");
        let words = ["ping", "--dial-keepalive-time", time, &permit, &timeout];
        let words = words.map(|word| word.as_bytes().to_vec());
        let program = "quorate".to_owned();
        let command_line = CommandLine { program, words: words.into(), env: Vec::new() };
        let program = Program { name: "quorate", etcd_name: "etcd", root: &ROOT };
        assert_eq!(program.run(command_line, Io::of_process()), 0);
    }
}
