//! TLS and unix sockets on the client port. Each test runs the same steps with etcd's `etcdctl` on Quorate and on etcd,
//! and compares the results, including error messages.

use client::{Config, Tls};
use quorate_process::{Cluster, Options, Program, Server, TIMEOUT, free_address, subject};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;
use tempfile::TempDir;
use testkit::certificates::{Authority, CertifiedKey};
use testkit::figures;
use testkit::until;

const SERVER_NAMES: [&str; 2] = ["127.0.0.1", "localhost"];

/// The certificates, which are the same for both servers.
pub(crate) struct Files {
    folder: TempDir,
    ca: Authority,
}

impl Files {
    pub(crate) fn new() -> Self {
        let (folder, ca) =
            (tempfile::tempdir().expect("a directory can be created"), Authority::new("ca"));
        let files = Self { folder, ca };
        std::fs::write(files.path("ca.crt"), files.ca.pem()).expect("the file can be written");
        let _ = files.sign("server", &SERVER_NAMES);
        files
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn sign(&self, name: &str, names: &[&str]) -> CertifiedKey {
        let pair = self.ca.sign(name, names);
        let _ = pair.write(self.folder.path(), name);
        pair
    }

    /// Returns `--<flag>=<file>` for each pair.
    fn flags(&self, pairs: &[(&str, &str)]) -> Vec<String> {
        pairs.iter().map(|(flag, file)| format!("--{flag}={}", self.path(file).display())).collect()
    }

    /// Returns the flags for a peer port that requires certificates.
    pub(crate) fn peer_flags(&self) -> Vec<String> {
        self.flags(&[
            ("peer-cert-file", "server.crt"),
            ("peer-key-file", "server.key"),
            ("peer-trusted-ca-file", "ca.crt"),
        ])
    }

    fn options(&self, schemes: &[&'static str], pairs: &[(&str, &str)]) -> Options {
        let mut options = Options::without_sync();
        options.client_schemes = schemes.to_vec();
        options.flags.extend(self.flags(pairs));
        options
    }
}

/// Runs etcdctl with a server.
struct Ctl<'a> {
    server: &'a Server,
    scheme: &'a str,
    flags: Vec<String>,
}

/// The prefix of the result of a failed command.
const REJECTED: &str = "rejected: ";

/// The maximum number of attempts if `etcdctl` reports an error without a reason.
const ATTEMPTS: usize = 8;

impl Ctl<'_> {
    /// Runs a command. Returns the output, or [`REJECTED`] with the reason. The reason can be lost if the server closes
    /// the connection while `etcdctl` still writes, so the command is then repeated.
    fn run(&self, words: &str) -> String {
        let mut attempts = (0..ATTEMPTS).map(|_| self.run_once(words));
        attempts.find(|result| result != REJECTED).unwrap_or_else(|| REJECTED.to_owned())
    }

    fn run_once(&self, words: &str) -> String {
        let etcd = Program::current_etcd().expect("the test has found it before");
        let etcdctl = etcd.path.with_file_name("etcdctl");
        let mut command = Command::new(etcdctl);
        command.arg(format!("--endpoints={}://{}", self.scheme, self.server.client_address()));
        command.args(["--dial-timeout=1s", "--command-timeout=1s"]);
        command.args(&self.flags).args(words.split(' ')).current_dir(self.server.folder());
        let output = command.output().expect("etcdctl can be started");
        if output.status.success() {
            return String::from_utf8_lossy(&output.stdout).trim().replace('\n', " ");
        }
        let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
        let starts = ["x509: ", "remote error: tls: ", "tls: ", "etcdserver: "];
        let reason = starts.iter().find_map(|text| stderr.find(text).map(|start| &stderr[start..]));
        let reason = reason.and_then(|reason| reason.split(['\\', '"']).next());
        format!("{REJECTED}{}", reason.unwrap_or_default())
    }
}

/// Waits until the server has logged `count` reasons for which it has rejected connections, and returns them.
fn rejections(server: &Server, count: usize) -> BTreeSet<String> {
    until("the response is as expected", || {
        let rejections = logged_rejections(&server.log());
        let is_complete = rejections.len() >= count;
        is_complete.then_some(rejections).ok_or_else(|| server.log())
    })
}

fn logged_rejections(log: &str) -> BTreeSet<String> {
    let lines = log.lines().filter(|line| line.contains("rejected connection on client endpoint"));
    let errors = lines.filter_map(|line| {
        let (_, error) = line.split_once("\"error\":\"")?;
        Some(error.split("\",\"").next()?.trim_end_matches("\"}").to_owned())
    });
    // Network errors of closed connections depend on the timing.
    errors.filter(|error| error.contains("tls: ") || error.contains("transport: ")).collect()
}

/// Runs the same steps with Quorate and etcd. Returns the results, which must be equal, or `None` without etcd.
fn compare(name: &str, scenario: impl Fn(&Program) -> Vec<String> + Sync) -> Option<Vec<String>> {
    let started = Instant::now();
    let etcd = Program::current_etcd()?;
    let (tested, reference) = std::thread::scope(|scope| {
        let tested = scope.spawn(|| scenario(&subject()));
        let reference = scenario(&etcd);
        (tested.join().expect("the thread does not panic"), reference)
    });
    assert_eq!(tested, reference, "{name}: the results differ from {}", etcd.name);
    figures::note(
        "tls",
        format!("{name}: {} results equal {}'s, {:?}", tested.len(), etcd.name, started.elapsed()),
    );
    Some(tested)
}

#[test]
fn certificates_from_files_are_used() {
    let files = Files::new();
    let results = compare("manual", |program| {
        let pairs = [("cert-file", "server.crt"), ("key-file", "server.key")];
        let server = Server::start(program, files.options(&["https"], &pairs));
        let trusting = files.flags(&[("cacert", "ca.crt")]);
        let ctl = |scheme, flags: &[String]| Ctl { server: &server, scheme, flags: flags.to_vec() };
        let skips = ["--insecure-transport=false", "--insecure-skip-tls-verify"].map(str::to_owned);
        let mut results = vec![
            ctl("https", &trusting).run("put a 1"),
            ctl("https", &trusting).run("get a"),
            ctl("https", &skips).run("put a 2"),
            ctl("https", &[]).run("put a 3"),
            ctl("https", &trusting).run("get a"),
            // The port accepts only TLS.
            ctl("http", &[]).run("put a 4"),
        ];
        results.extend(rejections(&server, 2));
        results
    });
    let Some(results) = results else { return };
    assert_eq!(results[..3], ["OK", "a 1", "OK"]);
}

#[test]
fn client_certificates_are_checked() {
    let files = Files::new();
    let _ = files.sign("client", &[]);
    let revoked = files.sign("revoked", &[]);
    let (other, name) = (Authority::new("strangers"), "stranger");
    let _ = other.sign(name, &[]).write(files.folder.path(), name);
    std::fs::write(files.path("list.crl"), files.ca.revoke(&[revoked.serial]))
        .expect("the file can be written");
    let results = compare("client-cert-auth", |program| {
        let pairs = [
            ("cert-file", "server.crt"),
            ("key-file", "server.key"),
            ("trusted-ca-file", "ca.crt"),
            ("client-crl-file", "list.crl"),
        ];
        let options = files.options(&["https"], &pairs).flag("--client-cert-auth");
        let server = Server::start(program, options);
        let mut results = Vec::new();
        for name in ["client", "", "stranger", "revoked", "client"] {
            let mut flags = files.flags(&[("cacert", "ca.crt")]);
            if !name.is_empty() {
                let (cert, key) = (format!("{name}.crt"), format!("{name}.key"));
                flags.extend(files.flags(&[("cert", &cert), ("key", &key)]));
            }
            results.push(Ctl { server: &server, scheme: "https", flags }.run("put a 1"));
        }
        results.extend(rejections(&server, 3));
        results
    });
    let Some(results) = results else { return };
    let succeeded: Vec<bool> = results[..5].iter().map(|result| result == "OK").collect();
    assert_eq!(succeeded, [true, false, false, false, true], "{results:?}");
}

#[test]
fn a_common_name_is_a_user() {
    let files = Files::new();
    for name in ["root", "ann", "nobody"] {
        let _ = files.sign(name, &[]);
    }
    let _ = files.ca.sign("", &["client"]).write(files.folder.path(), "nameless");
    let results = compare("common names", |program| {
        let pairs = [
            ("cert-file", "server.crt"),
            ("key-file", "server.key"),
            ("trusted-ca-file", "ca.crt"),
        ];
        let options = files.options(&["https"], &pairs).flag("--client-cert-auth");
        let server = Server::start(program, options.flag("--bcrypt-cost=4"));
        let run_client = |name: &str, words: &str| {
            let (cert, key) = (format!("{name}.crt"), format!("{name}.key"));
            let mut flags = files.flags(&[("cacert", "ca.crt"), ("cert", &cert), ("key", &key)]);
            // Most commands cannot be repeated after their time limit, because the server may have executed them.
            flags.extend(["--dial-timeout=20s", "--command-timeout=20s"].map(str::to_owned));
            Ctl { server: &server, scheme: "https", flags }.run(words)
        };
        for words in [
            "user add root:secret",
            "user add ann --no-password",
            "user grant-role root root",
            "role add app",
            "role grant-permission app --prefix=true readwrite /app/",
            "user grant-role ann app",
            "put /app/a 1",
            "auth enable",
        ] {
            let result = run_client("ann", words);
            assert!(!result.starts_with(REJECTED), "{words}: {result}");
        }
        let mut results = Vec::new();
        for name in ["root", "ann", "nobody", "nameless"] {
            for words in ["get /app/a", "put /app/b 2", "put /b 3", "user list", "lease grant 60"] {
                let response = run_client(name, words);
                // Unlike etcd, Quorate grants no lease to a name that is no user, such as that of a removed tenant.
                if ["nobody", "nameless"].contains(&name) && words == "lease grant 60" {
                    let is_denied = response.ends_with("etcdserver: permission denied");
                    assert_eq!(is_denied, program.is_quorate(), "{response}");
                    continue;
                }
                // Lease ids differ.
                let response = response.split(" granted").next().unwrap_or_default();
                let response = if response.starts_with("lease ") { "lease" } else { response };
                results.push(format!("{name}: {words}: {response}"));
            }
        }
        // A token has priority over the certificate.
        results.push(run_client("ann", "--user root:secret put /b 4"));
        results.push(run_client("ann", "--user root:wrong put /app/a 4"));
        results
    });
    let Some(results) = results else { return };
    assert_eq!(results[0], "root: get /app/a: /app/a 1");
}

#[test]
fn auto_tls() {
    let files = Files::new();
    let results = compare("auto-tls", |program| {
        let options = files.options(&["https"], &[]).flag("--auto-tls").flag("--peer-auto-tls");
        let mut server = Server::start(program, options);
        let generated = server.data_dir().join("fixtures/client/cert.pem");
        let read = |path: &Path| std::fs::read(path).expect("the server has created a certificate");
        let before = read(&generated);
        let trusting = vec![format!("--cacert={}", generated.display())];
        let skips = ["--insecure-transport=false", "--insecure-skip-tls-verify"].map(str::to_owned);
        let put = |server: &Server, flags: &[String]| {
            Ctl { server, scheme: "https", flags: flags.to_vec() }.run("put a 1")
        };
        let mut results = vec![put(&server, &trusting), put(&server, &skips)];
        server.kill();
        server.restart();
        assert_eq!(read(&generated), before, "the server has replaced its certificate");
        results.push(put(&server, &trusting));
        results
    });
    let Some(results) = results else { return };
    assert_eq!(results, ["OK"; 3]);
}

/// Each program uses the certificate that the other one has created.
#[test]
fn auto_tls_certificates_are_compatible() {
    let Some(etcd) = Program::current_etcd() else { return };
    for (first, second) in [(&subject(), &etcd), (&etcd, &subject())] {
        let mut options = Options::without_sync().flag("--auto-tls");
        options.client_schemes = vec!["https"];
        let first_server = Server::start(first, options.clone());
        let mut second_server = Server::prepare(second, options);
        let (from, to) = (first_server.data_dir(), second_server.data_dir());
        let folder = Path::new("fixtures/client");
        std::fs::create_dir_all(to.join(folder)).expect("the directory can be created");
        for name in ["cert.pem", "key.pem"] {
            let file = folder.join(name);
            std::fs::copy(from.join(&file), to.join(&file)).expect("the file exists");
        }
        second_server.restart();
        let trusting = format!("--cacert={}", from.join(folder).join("cert.pem").display());
        let ctl = Ctl { server: &second_server, scheme: "https", flags: vec![trusting] };
        assert_eq!(
            ctl.run("put a 1"),
            "OK",
            "{} with the certificate of {}",
            second.name,
            first.name
        );
    }
}

#[test]
fn unix_sockets() {
    let files = Files::new();
    let results = compare("unix", |program| {
        let pairs = [("cert-file", "server.crt"), ("key-file", "server.key")];
        let trusting = files.flags(&[("cacert", "ca.crt")]);
        let mut results = Vec::new();
        let mut plain = Server::start(program, files.options(&["unix"], &[]));
        fn ctl(server: &Server) -> Ctl<'_> {
            Ctl { server, scheme: "unix", flags: Vec::new() }
        }
        results.push(ctl(&plain).run("put a 1"));
        results.push(ctl(&plain).run("get a"));
        // The socket file of a killed server must not prevent the next start.
        plain.kill();
        plain.restart();
        results.push(ctl(&plain).run("get a"));
        let secure = Server::start(program, files.options(&["unixs"], &pairs));
        let ctl = Ctl { server: &secure, scheme: "unixs", flags: trusting };
        results.push(ctl.run("put a 2"));
        results.push(ctl.run("get a"));
        results
    });
    let Some(results) = results else { return };
    assert_eq!(results, ["OK", "a 1", "a 1", "OK", "a 2"]);
}

#[test]
fn a_port_can_serve_clients_with_and_without_tls() {
    let files = Files::new();
    let results = compare("both", |program| {
        let pairs = [("cert-file", "server.crt"), ("key-file", "server.key")];
        let server = Server::start(program, files.options(&["http", "https"], &pairs));
        let trusting = files.flags(&[("cacert", "ca.crt")]);
        let ctl = |scheme, flags: &[String]| Ctl { server: &server, scheme, flags: flags.to_vec() };
        vec![
            ctl("http", &[]).run("put a 1"),
            ctl("https", &trusting).run("get a"),
            ctl("https", &trusting).run("put a 2"),
            ctl("http", &[]).run("get a"),
        ]
    });
    let Some(results) = results else { return };
    assert_eq!(results, ["OK", "a 1", "OK", "a 2"]);
}

#[test]
fn renewed_certificates_are_used_without_a_restart() {
    let files = Files::new();
    let others = Authority::new("others");
    std::fs::write(files.path("others.crt"), others.pem()).expect("the file can be written");
    let results = compare("renewed", |program| {
        // Each server replaces its own certificate.
        let folder = tempfile::tempdir().expect("a directory can be created");
        let (cert, key) = files.ca.sign("server", &SERVER_NAMES).write(folder.path(), "server");
        let mut options = files.options(&["https"], &[]);
        options.flags.push(format!("--cert-file={}", cert.display()));
        options.flags.push(format!("--key-file={}", key.display()));
        let server = Server::start(program, options);
        let put = |ca: &str| {
            let flags = files.flags(&[("cacert", ca)]);
            Ctl { server: &server, scheme: "https", flags }.run("put a 1")
        };
        let mut results = vec![put("ca.crt"), put("others.crt")];
        let _ = others.sign("server", &SERVER_NAMES).write(folder.path(), "server");
        results.extend([put("others.crt"), put("ca.crt")]);
        results
    });
    let Some(results) = results else { return };
    let succeeded: Vec<bool> = results.iter().map(|result| result == "OK").collect();
    assert_eq!(succeeded, [true, false, true, false], "{results:?}");
}

#[test]
fn invalid_tls_settings_are_rejected() {
    let files = Files::new();
    let expected_errors = [
        "TLS key/cert (--cert-file, --key-file) must be provided for client url",
        "KeyFile and CertFile must both be present[key: , cert: ",
        "unexpected TLS cipher suite",
        "min version (TLS1.3) is greater than max version (TLS1.2)",
        "tls: private key does not match public key",
        "client TLS key/cert (--cert-file, --key-file) must be provided for metrics secure url",
    ];
    let metrics = format!("--listen-metrics-urls=https://{}", free_address());
    let _ = files.sign("other", &SERVER_NAMES);
    compare("invalid settings", |program| {
        let cert = ("cert-file", "server.crt");
        let cases = [
            ("https", vec![], vec![]),
            ("https", vec![cert], vec![]),
            ("https", vec![], vec!["--cipher-suites=TLS_NONE", "--auto-tls"]),
            (
                "https",
                vec![],
                vec!["--tls-min-version=TLS1.3", "--tls-max-version=TLS1.2", "--auto-tls"],
            ),
            ("https", vec![cert, ("key-file", "other.key")], vec![]),
            ("http", vec![], vec![&*metrics]),
        ];
        let mut results = Vec::new();
        for ((scheme, pairs, flags), expected) in cases.into_iter().zip(expected_errors) {
            let mut options = files.options(&[scheme], &pairs);
            options.flags.extend(flags.into_iter().map(str::to_owned));
            let mut server = Server::prepare(program, options);
            server.spawn();
            assert!(server.exits_within(TIMEOUT), "{} does not exit: {expected}", program.name);
            let log = server.log();
            assert!(log.contains(expected), "{} does not log {expected:?}:\n{log}", program.name);
            results.push(expected.to_owned());
        }
        results
    });
}

/// Changes of permissions invalidate logins. Users with a certificate do not log in, so their calls must succeed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn users_with_certificates_can_write_during_permission_changes() {
    let files = Files::new();
    let _ = files.sign("root", &[]);
    let pairs =
        [("cert-file", "server.crt"), ("key-file", "server.key"), ("trusted-ca-file", "ca.crt")];
    let options =
        files.options(&["https"], &pairs).flag("--client-cert-auth").flag("--bcrypt-cost=4");
    let server = Server::start(&subject(), options);
    let tls = Tls::default().ca_file(files.path("ca.crt"));
    let tls = tls.certificate(files.path("root.crt"), files.path("root.key"));
    let url = format!("https://{}", server.client_address());
    let client = Config::new([url]).tls(tls).connect().expect("the configuration is valid");
    client.user_add("root", "secret").await.expect("the user is added");
    client.user_grant_role("root", "root").await.expect("the role is granted");
    client.auth_enable().await.expect("authentication is enabled");
    let changing = async {
        for number in 0..60 {
            client.role_add(&format!("role {number}")).await.expect("the role is added");
        }
    };
    let writing = async {
        for number in 0..300 {
            client.put("a", number.to_string()).await.expect("the put succeeds");
        }
    };
    tokio::join!(changing, writing);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_forwards_the_promotion_of_a_client_with_only_a_certificate() {
    let files = Files::new();
    let _ = files.sign("root", &[]);
    let pairs =
        [("cert-file", "server.crt"), ("key-file", "server.key"), ("trusted-ca-file", "ca.crt")];
    let options =
        files.options(&["https"], &pairs).flag("--client-cert-auth").flag("--bcrypt-cost=4");
    let cluster = Cluster::start(&[subject(), subject()], &options.with_rare_elections());
    let clients = [0, 1].map(|index| {
        let tls = Tls::default().ca_file(files.path("ca.crt"));
        let tls = tls.certificate(files.path("root.crt"), files.path("root.key"));
        let url = format!("https://{}", cluster.members[index].client_address());
        Config::new([url]).tls(tls).connect().expect("the configuration is valid")
    });
    clients[0].user_add("root", "secret").await.expect("the user is added");
    clients[0].user_grant_role("root", "root").await.expect("the role is granted");
    clients[0].auth_enable().await.expect("authentication is enabled");
    for client in clients {
        // The leader looks for the member only after it has checked the permission.
        let error = client.member_promote(9).await.expect_err("there is no such member");
        assert!(error.to_string().contains("member not found"), "{error}");
    }
}
