//! A member starts with the unchanged configuration files and command lines that common installers create for etcd, and
//! logs the settings that have no effect.
//!
//! The files are in `fixtures/settings`, and their first lines name their sources. A `.yml` file is a configuration
//! file, an `.env` file has variables, and an `.args` file has one argument per line.

use client::{Config, Tls};
use quorate_process::{Run, free_address, subject};
use tempfile::TempDir;
use testkit::certificates::Authority;

const READY: &str = "ready to serve client requests";
const SERVER_NAMES: [&str; 2] = ["127.0.0.1", "localhost"];

macro_rules! fixture {
    ($name:literal) => {
        ($name, include_str!(concat!("../../fixtures/settings/", $name)))
    };
}

type Fixture = (&'static str, &'static str);

/// The files of each installer, with the settings that the log must report as having no effect.
const INSTALLERS: &[(&[Fixture], &[&str])] = &[
    (&[fixture!("etcd-sample.yml")], &["discovery-fallback", "proxy-failure-wait"]),
    (&[fixture!("etcd-3.4.yml")], &["enable-v2", "--logger=capnslog"]),
    (&[fixture!("k3s.yml")], &["--experimental-initial-corrupt-check"]),
    (&[fixture!("kubeadm.args")], &[]),
    (&[fixture!("kubeadm-3.5.args")], &["--experimental-watch-progress-notify-interval"]),
    (&[fixture!("rancher.args")], &["--enable-v2"]),
    (
        &[fixture!("openshift.args"), fixture!("openshift.env")],
        &["ETCD_STATIC_POD_VERSION", "--experimental-max-learners"],
    ),
    (&[fixture!("kubespray.env")], &["ETCD_PROXY", "ETCD_ENABLE_V2"]),
    (
        &[fixture!("rhel.env")],
        &["ETCD_DEBUG", "ETCD_PROXY_READ_TIMEOUT", "--discovery-fallback=proxy"],
    ),
    (&[fixture!("debian.env")], &["ETCD_ENABLE_V2"]),
    (&[fixture!("bitnami.env")], &["ETCD_CONF_FILE", "ETCD_ON_K8S"]),
    (&[fixture!("compose.args")], &[]),
    (&[fixture!("etcd-operator.args")], &[]),
    (&[fixture!("patroni.args"), fixture!("patroni.env")], &["--enable-v2"]),
];

/// A variation of the files: its name, and the function that changes the text.
type Variation = (&'static str, fn(&str) -> String);

const UNCHANGED: Variation = ("unchanged", str::to_owned);

const VARIATIONS: [Variation; 4] = [
    ("with CRLF", |text| text.replace('\n', "\r\n")),
    ("with a byte-order mark", |text| format!("\u{feff}{text}")),
    ("with empty lines", |text| format!("\n\n{}\n \n", text.replace('\n', "\n\n"))),
    ("with true and false in capitals", |text| {
        text.replace("true\n", "TRUE\n").replace("false\n", "False\n")
    }),
];

/// Starts a member with these files and writes a key. Returns an error if this fails, or if a setting of `ignored` is
/// not reported.
async fn check(
    files: &[Fixture],
    ignored: &[&str],
    (variation, change): Variation,
) -> Option<String> {
    let folder = TempDir::new().expect("a temporary directory can be created");
    let ca = Authority::new("ca");
    std::fs::write(folder.path().join("ca.crt"), ca.pem()).expect("the file can be written");
    let (cert, key) = ca.sign("server", &SERVER_NAMES).write(folder.path(), "server");
    let certs = folder.path().display().to_string();
    let placeholders = ["{client}", "{peer}", "{http}", "{metrics}"];
    let placeholders = placeholders.map(|placeholder| (placeholder, free_address().to_string()));
    let fill = |text: &str| {
        let text = text.replace("{certs}", &certs);
        placeholders
            .iter()
            .fold(text, |text, (placeholder, address)| text.replace(placeholder, address))
    };
    let (mut args, mut env) = (Vec::new(), Vec::new());
    for (name, text) in files {
        let text = change(&fill(text));
        let lines = || {
            let lines = text.trim_start_matches('\u{feff}').split('\n');
            lines.filter(|line| !line.starts_with('#') && !line.trim().is_empty())
        };
        if name.ends_with(".yml") {
            std::fs::write(folder.path().join(name), &text).expect("the file can be written");
            args.push(format!("--config-file={name}"));
        } else if name.ends_with(".env") {
            // Remove quotes like systemd, and keep carriage returns like Docker.
            let pairs = lines().filter_map(|line| line.split_once('='));
            env.extend(pairs.map(|(name, value)| (name.to_owned(), value.replace('"', ""))));
        } else {
            args.extend(lines().map(|line| line.trim_end().to_owned()));
        }
    }
    let env: Vec<_> = env.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
    let mut run = Run::start(&subject(), folder.path(), &args, &env);
    let name = files[0].0;
    if run.wait_for(READY).is_none() {
        return Some(format!("{name}, {variation}, does not start:\n{}", run.output.join("\n")));
    }
    let is_secure = files.iter().any(|(_, text)| text.contains("https://{client}"));
    let config = match is_secure {
        true => {
            let tls = Tls::default().ca_file(folder.path().join("ca.crt")).certificate(cert, key);
            Config::new([format!("https://{}", placeholders[0].1)]).tls(tls)
        }
        false => Config::new([format!("http://{}", placeholders[0].1)]),
    };
    let client = config.connect().expect("the configuration is valid");
    if let Err(error) = client.put("a", "1").await {
        return Some(format!("{name}, {variation}: a put fails: {error}"));
    }
    let is_reported = |setting: &&&str| {
        let warnings = run.output.iter().filter(|line| line.contains("\"level\":\"warn\""));
        warnings.into_iter().any(|line| line.contains(*setting))
    };
    let unreported: Vec<_> = ignored.iter().filter(|setting| !is_reported(setting)).collect();
    (!unreported.is_empty())
        .then(|| format!("{name}, {variation}: the log does not name {unreported:?}"))
}

#[tokio::test]
async fn settings_of_installers_start_a_member() {
    let mut errors = Vec::new();
    for (files, ignored) in INSTALLERS {
        errors.extend(check(files, ignored, UNCHANGED).await);
    }
    assert!(errors.is_empty(), "{}", errors.join("\n"));
}

#[tokio::test]
async fn files_with_other_line_ends_and_spellings_start_a_member() {
    let files = [fixture!("etcd-sample.yml"), fixture!("k3s.yml"), fixture!("kubespray.env")];
    let mut errors = Vec::new();
    for file in files {
        for variation in VARIATIONS {
            errors.extend(check(&[file], &[], variation).await);
        }
    }
    assert!(errors.is_empty(), "{}", errors.join("\n"));
}

/// Starts a member with a secret in each setting that can contain one, and in a variable of another program.
#[test]
fn secrets_do_not_reach_the_log() {
    let folder = TempDir::new().expect("a temporary directory can be created");
    let [client, peer] = [(), ()].map(|()| free_address().to_string());
    let args = [
        format!("--listen-client-urls=http://{client}"),
        format!("--advertise-client-urls=http://name:secret@{client}"),
        format!("--listen-peer-urls=http://{peer}"),
        format!("--initial-advertise-peer-urls=http://{peer}"),
        format!("--initial-cluster=default=http://{peer}"),
        "--initial-cluster-token".to_owned(),
        "secret".to_owned(),
        "--discovery-password=secret".to_owned(),
        "--log-level=debug".to_owned(),
    ];
    let env = [("ETCD_ROOT_PASSWORD", "secret"), ("ETCD_DISCOVERY_USER", "name:secret")];
    let mut run = Run::start(&subject(), folder.path(), &args, &env);
    run.wait_for("published local member").expect("the server starts");
    run.terminate();
    run.wait();
    let output = run.output.join("\n");
    assert!(output.contains("ETCD_ROOT_PASSWORD") && output.contains("(hidden)"), "{output}");
    let leaked: Vec<_> = run.output.iter().filter(|line| line.contains("secret")).collect();
    assert!(leaked.is_empty(), "{leaked:?}");
}

/// The system can forbid this, as in most containers.
#[test]
fn memory_is_locked_on_request() {
    let folder = TempDir::new().expect("a temporary directory can be created");
    let [client, peer] = [(), ()].map(|()| free_address().to_string());
    let args = [
        "--memory-mlock".to_owned(),
        format!("--listen-client-urls=http://{client}"),
        format!("--advertise-client-urls=http://{client}"),
        format!("--listen-peer-urls=http://{peer}"),
        format!("--initial-advertise-peer-urls=http://{peer}"),
        format!("--initial-cluster=default=http://{peer}"),
    ];
    let mut run = Run::start(&subject(), folder.path(), &args, &[]);
    if run.wait_for("published local member").is_none() {
        let output = run.output.join("\n");
        assert!(output.contains("--memory-mlock: cannot lock the memory"), "{output}");
        return testkit::installed::report_skipped("the right to lock memory");
    }
    let status = std::fs::read_to_string(format!("/proc/{}/status", run.id()));
    let status = status.expect("a running process has status files");
    let locked = status.lines().find_map(|line| line.strip_prefix("VmLck:"));
    assert!(locked.is_some_and(|size| size.trim() != "0 kB"), "{status}");
    let resident =
        status.lines().find_map(|line| line.strip_prefix("RssAnon:")?.trim().strip_suffix(" kB"));
    assert!(
        resident.unwrap().parse::<u64>().unwrap() < 200 << 10,
        "only used pages are locked: {status}"
    );
}
