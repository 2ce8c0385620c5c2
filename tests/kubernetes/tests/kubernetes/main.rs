//! The Helm chart in `packaging/kubernetes`: its manifests are valid, and the pods survive what happens to them in a
//! cluster. The commands of the pods run as processes, with the arguments and variables of the rendered manifests.
//!
//! The tests need `helm` and other tools, which `cargo xtask peers` installs if Go is available. The module
//! `control_plane` has the test with a real API server.

mod bitnami;
mod chart;
mod control_plane;
mod peer_key;
mod pods;
mod schemas;

use chart::{CopiedChart, NAME, NAMESPACE, helm, object, objects, render, root, tools};
use client::{Client, Config};
use net::{Address, Dialer, TlsOptions};
use pods::Release;
use process::TIMEOUT;
use quorate_kubernetes::{error_of, items, name};
use schemas::faults;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use testkit::figures;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::task::{JoinHandle, block_in_place};
use tokio::time::{Instant, sleep, timeout};

/// The oldest release that the chart supports, and the newest one whose schemas are installed.
const RELEASES: [&str; 4] = ["1.27", "1.28", "1.29", "1.30"];

/// Values that enable every object of the chart.
const ALL: [&str; 10] = [
    "tls.enabled=true",
    "auth.enabled=true",
    "auth.existingSecret=root-password",
    "peers.keySecret=peer-key",
    "backup.enabled=true",
    "monitoring.serviceMonitor=true",
    "monitoring.alerts=true",
    "monitoring.dashboard=true",
    "monitoring.labels.release=prometheus",
    "extraArgs[0]=--auto-compaction-retention=1h",
];

#[test]
fn the_chart_is_valid() {
    let Some(tools) = tools() else { return };
    let set: Vec<&str> = ALL.iter().flat_map(|value| ["--set", value]).collect();
    for values in [&[][..], &set] {
        let linted = helm(&tools, &[&["lint", "--strict", "quorate"], values].concat());
        let output = String::from_utf8_lossy(&linted.stdout);
        assert!(linted.status.success() && output.contains("0 chart(s) failed"), "{output}");
    }
    let restore = ["restore.file=a.db", "replicaCount=1", "firstPod=2", "tls.existingSecret=x"];
    let restore = [&restore[..], &ALL].concat();
    let continuous = [
        "continuousBackup.to=s3://bucket/a",
        "continuousBackup.credentialsSecret=s3",
        "continuousBackup.publicKeySecret=public",
        "restore.point=1-2",
        "restore.privateKeySecret=private",
        "replicaCount=1",
    ];
    for values in [&[][..], &ALL, &restore, &continuous] {
        // These releases do not know the objects of cert-manager and of the Prometheus Operator.
        let is_core = |object: &&Value| {
            let version = object["apiVersion"].as_str().expect("each object has a version");
            !version.starts_with("cert-manager.io/") && !version.contains("coreos.com/")
        };
        for release in RELEASES {
            let flags = ["--is-upgrade", "--kube-version", release];
            let objects = objects(&tools, &render(&tools, values, &flags));
            assert!(objects.len() > 4, "{objects:?}");
            let core = objects.iter().filter(is_core);
            let faults: Vec<_> = core.flat_map(|object| faults(&tools, release, object)).collect();
            assert_eq!(faults, [""; 0], "Kubernetes {release}");
        }
    }
}

#[test]
fn without_the_guard_rendered_objects_need_only_a_namespace_of_the_oldest_release() {
    let Some(tools) = tools() else { return };
    for object in objects(&tools, &render(&tools, &["upgradeGuard=none"], &[])) {
        assert_eq!(object["metadata"]["namespace"], NAMESPACE, "{object}");
        assert_eq!(faults(&tools, RELEASES[0], &object), [""; 0]);
    }
}

#[test]
fn a_policy_guards_upgrades_if_the_rendering_cannot_check_the_pods() {
    let Some(chart) = CopiedChart::new() else { return };
    let no_cluster = json!({});
    let empty_namespace = json!({"PersistentVolumeClaim": {"": {"items": []}}});
    let installed = json!({"StatefulSet": {NAME: {"spec": {}}}});
    for (cluster, flag, has_policy) in [
        (&no_cluster, "--kube-version=1.30", true),
        (&no_cluster, "--kube-version=1.29", false),
        (&no_cluster, "--set=upgradeGuard=none", false),
        (&empty_namespace, "--kube-version=1.30", false),
        (&installed, "--kube-version=1.30", false),
        (&installed, "--set=upgradeGuard=policy", true),
    ] {
        let objects = chart.render(NAME, &json!({"global": cluster}).to_string(), &[flag]).unwrap();
        let policy = objects.iter().find(|object| object["kind"] == "ValidatingAdmissionPolicy");
        assert_eq!(policy.is_some(), has_policy, "{cluster} {flag}");

        // Helm never deletes the policy that reads the StatefulSet, so an annotation turns it on and off.
        let annotations = &object(&objects, "StatefulSet", NAME)["metadata"]["annotations"];
        assert_eq!(annotations["quorate/upgrade-guard"].is_string(), has_policy, "{flag}");
        let kept = objects.iter().filter(|object| {
            object["metadata"]["name"] == format!("{NAME}.{NAMESPACE}.upgrade-guard")
                && object["metadata"]["annotations"]["helm.sh/resource-policy"] == "keep"
        });
        assert_eq!(kept.count(), if has_policy { 2 } else { 0 }, "{cluster} {flag}");
    }
}

#[test]
fn faults_in_manifests_are_found() {
    let Some(tools) = tools() else { return };
    let objects = objects(&tools, &render(&tools, &[], &[]));
    let valid = object(&objects, "StatefulSet", NAME);
    for (pointer, value, fault) in [
        ("/spec", json!({"serviceName": "a"}), "StatefulSet.spec.selector is missing"),
        ("/spec/replicas", json!("3"), "StatefulSet.spec.replicas: \"3\" is no integer"),
        ("/spec/template/spec/containers/0", json!({"name": "a", "port": 1}), ".port is unknown"),
        ("/apiVersion", json!("apps/v1beta9"), "there is no apps/v1beta9"),
    ] {
        let mut object = valid.clone();
        *object.pointer_mut(pointer).expect("the chart sets this field") = value;
        let faults = faults(&tools, "1.30", &object);
        assert!(faults.iter().any(|found| found.contains(fault)), "{pointer}: {faults:?}");
    }
}

/// A name in a public registry could belong to anyone.
#[test]
fn the_default_image_has_a_local_name() {
    let values = root().join("packaging/kubernetes/quorate/values.yaml");
    let values = std::fs::read_to_string(values).expect("the chart has default values");
    assert!(values.lines().any(|line| line == "  repository: localhost/quorate"));
}

#[test]
fn wrong_values_are_rejected() {
    let Some(tools) = tools() else { return };
    for (value, text) in [
        ("replicas=5", "additional properties 'replicas' not allowed"),
        ("replicaCount=10", "/replicaCount"),
        ("extraArgs[0]=auto-compaction-retention=1h", "/extraArgs/0"),
        ("auth.enabled=true,peers.keySecret=none", "auth.existingSecret is empty: create a secret"),
        ("tls.enabled=true", "peers.keySecret is empty, and this rendering cannot see the cluster"),
        ("tls.existingSecret=a", "no effect without tls.enabled=true"),
        ("tls.issuerRef.name=a", "no effect without tls.enabled=true"),
        ("auth.existingSecret=a", "no effect without auth.enabled=true"),
        ("forceNewCluster=true", "forceNewCluster requires replicaCount 1"),
        ("restore.file=a.db", "restore.file requires replicaCount 1"),
    ] {
        let rendered = helm(&tools, &["template", NAME, "quorate", "--set", value]);
        let errors = String::from_utf8_lossy(&rendered.stderr);
        assert!(!rendered.status.success() && errors.contains(text), "{value}: {errors}");
    }
}

#[test]
fn a_restore_can_read_a_location_to_which_the_members_do_not_write() {
    let Some(tools) = tools() else { return };
    let values = [
        "restore.point=1-2",
        "restore.from=s3://prod",
        "restore.credentialsSecret=reader",
        "replicaCount=1",
    ];
    let rendered = render(&tools, &values, &[]);
    assert!(
        rendered.contains("--from=s3://prod") && !rendered.contains("--backup-to"),
        "{rendered}"
    );
    assert_eq!(rendered.matches("name: reader").count(), 1, "only the restore has the credentials");
}

#[test]
fn an_empty_list_of_flags_is_accepted() {
    let Some(tools) = tools() else { return };
    assert_eq!(render(&tools, &["extraArgs={}"], &[]), render(&tools, &[], &[]));
}

#[test]
fn members_keep_their_connections_unless_the_user_decides() {
    let Some(tools) = tools() else { return };
    for (values, expected) in [
        (&[][..], r#"etcd_close_when_cut_off value: "false""#),
        (&["extraArgs={--close-when-cut-off=true}"], "__close_when_cut_off=true"),
        (
            &["extraEnv[0].name=ETCD_CLOSE_WHEN_CUT_OFF", "extraEnv[0].value=t"],
            "etcd_close_when_cut_off value: t",
        ),
    ] {
        let rendered = render(&tools, values, &[]).to_lowercase().replace('-', "_");
        let rendered = Vec::from_iter(rendered.split_whitespace()).join(" ");
        assert!(rendered.contains(expected), "{rendered}");
        assert_eq!(rendered.matches("close_when_cut_off").count(), 1, "{values:?}");
    }
}

#[test]
fn build_metadata_in_the_version_leaves_labels_valid() {
    let Some(tools) = tools() else { return };
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path().to_str().unwrap();
    helm(
        &tools,
        &["package", "quorate", "--version=1.0.0+ab", "--app-version=v1+ab", "-d", folder],
    );
    let rendered = helm(&tools, &["template", NAME, &format!("{folder}/quorate-1.0.0+ab.tgz")]);
    let rendered = String::from_utf8_lossy(&rendered.stdout);
    assert!(rendered.contains("quorate-1.0.0_ab") && !rendered.contains("+ab"), "{rendered}");
}

/// A namespace with a quota rejects other pods.
#[test]
fn all_containers_have_resources() {
    let Some(tools) = tools() else { return };
    let values = ["restore.file=a.db", "replicaCount=1", "resources.limits.memory=1Gi"];
    let mut count = 0;
    for object in objects(&tools, &render(&tools, &[&values[..], &ALL].concat(), &[])) {
        let pod = &object["spec"].get("jobTemplate").unwrap_or(&object)["spec"]["template"]["spec"];
        for container in items(&pod["initContainers"]).iter().chain(items(&pod["containers"])) {
            assert!(container["resources"]["requests"]["cpu"].is_string(), "{container}");
            assert_eq!(container["resources"]["limits"]["memory"], "1Gi");
            count += 1;
        }
    }
    assert_eq!(count, 5);
}

/// `kubectl apply` cannot change a job.
#[test]
fn changed_jobs_have_new_names() {
    let Some(tools) = tools() else { return };
    let jobs = |value| -> BTreeSet<String> {
        let objects = objects(&tools, &render(&tools, &[&ALL[..], &[value]].concat(), &[]));
        objects.iter().filter(|job| job["kind"] == "Job").map(|job| name(job).to_owned()).collect()
    };
    let first = jobs("replicaCount=3");
    assert_eq!(jobs("image.tag=next").difference(&first).count(), 2);
    assert_eq!(jobs("replicaCount=5").difference(&first).count(), 1);
    assert!(jobs("replicaCount=0").iter().all(|job| job.contains("bind-claim")));
}

/// The alerts would otherwise apply to no member, or to those of other clusters.
#[test]
fn alerts_select_the_members_of_the_release() {
    let Some(tools) = tools() else { return };
    let objects = objects(&tools, &render(&tools, &ALL, &[]));
    let selector = &object(&objects, "ServiceMonitor", NAME)["spec"]["selector"]["matchLabels"];
    let selector = selector.as_object().expect("the selector has labels");
    let services = objects.iter().filter(|object| object["kind"] == "Service");
    let labels = |service: &Value| service["metadata"]["labels"].clone();
    let is_selected =
        |service: &&Value| selector.iter().all(|(name, value)| labels(service)[name] == *value);
    let selected: Vec<_> =
        services.filter(is_selected).map(|service| &service["metadata"]["name"]).collect();
    let job = format!("{NAME}-peers");
    assert_eq!(selected, [&job]);
    let rules = object(&objects, "PrometheusRule", NAME)["spec"].to_string();
    let own = format!("namespace=\\\"{NAMESPACE}\\\",job=\\\"{job}\\\"");
    assert!(rules.matches(&own).count() > 20 && !rules.contains("job=~"), "{rules}");
}

#[test]
fn the_labels_of_a_parent_chart_do_not_replace_the_selector() {
    let Some(tools) = tools() else { return };
    let values =
        ["enabled=true", "podLabels.team=shop", r"podLabels.app\.kubernetes\.io/name=other"];
    let objects = objects(&tools, &render(&tools, &values, &[]));
    let labels = &object(&objects, "StatefulSet", NAME)["spec"]["template"]["metadata"]["labels"];
    assert_eq!([&labels["team"], &labels["app.kubernetes.io/name"]], ["shop", "quorate"]);
}

fn lines(text: &str) -> impl Iterator<Item = &str> {
    text.lines().filter(|line| !line.is_empty())
}

/// `QUORATE_REWRITE=1` writes the files again.
#[test]
fn the_plain_manifests_are_those_of_the_chart() {
    let Some(tools) = tools() else { return };
    let all: Vec<&str> = ALL.into_iter().filter(|value| !value.contains("extraArgs")).collect();
    for (file, values) in [("quorate.yaml", &[][..]), ("quorate-all.yaml", &all)] {
        let path = root().join("packaging/kubernetes").join(file);
        let manifests = render(&tools, values, &["--no-hooks", "--kube-version=1.30"]);
        let set: String = values.iter().map(|value| format!(" --set {value}")).collect();
        let comment = format!(
            "# Generated from the chart, for the namespace `{NAMESPACE}`:\n\
             # helm template {NAME} quorate --no-hooks --kube-version=1.30{set}\n"
        );
        let manifests = comment + &manifests;
        if std::env::var_os("QUORATE_REWRITE").is_some() {
            std::fs::write(&path, &manifests).expect("the file can be written");
        }
        let committed = std::fs::read_to_string(&path).unwrap_or_default();
        // Versions of helm differ in the number of empty lines.
        let is_current = lines(&committed).eq(lines(&manifests));
        assert!(is_current, "{file} is outdated: run this test with QUORATE_REWRITE=1");
    }
}

/// A client that puts new keys until it is stopped.
struct Load {
    is_stopping: Arc<AtomicBool>,
    task: JoinHandle<BTreeSet<String>>,
}

impl Load {
    fn start(release: &Release) -> Self {
        let client = connect(release, 0..3);
        let is_stopping = Arc::new(AtomicBool::new(false));
        let stopping = Arc::clone(&is_stopping);
        let task = tokio::spawn(async move {
            let mut acknowledged = BTreeSet::new();
            for number in 0_u64.. {
                if stopping.load(Ordering::Relaxed) && acknowledged.len() > 100 {
                    break;
                }
                let key = format!("load/{number}");
                if client.put(key.as_str(), "x").await.is_ok() {
                    acknowledged.insert(key);
                }
            }
            acknowledged
        });
        Self { is_stopping, task }
    }

    /// Stops the client once it has written enough, and returns the keys whose put was acknowledged.
    async fn stop(self) -> BTreeSet<String> {
        self.is_stopping.store(true, Ordering::Relaxed);
        timeout(TIMEOUT, self.task)
            .await
            .expect("enough puts succeed")
            .expect("the client does not panic")
    }
}

fn connect(release: &Release, pods: std::ops::Range<u8>) -> Client {
    let endpoints = pods.map(|pod| format!("http://{}:2379", release.containers.address(pod)));
    Config::new(endpoints).timeout(Duration::from_secs(5)).connect().expect("valid settings")
}

/// Checks that a member has all keys.
async fn assert_has_keys(release: &Release, pod: u8, keys: &BTreeSet<String>) {
    let deadline = Instant::now() + TIMEOUT;
    let client = connect(release, pod..pod + 1);
    let response = loop {
        match client.get("load/").prefix().await {
            Ok(response) => break response,
            Err(error) => assert!(Instant::now() < deadline, "{NAME}-{pod}: {error}"),
        }
        sleep(Duration::from_millis(100)).await;
    };
    let found: BTreeSet<&str> =
        response.kvs.iter().filter_map(|kv| std::str::from_utf8(&kv.key).ok()).collect();
    let lost: Vec<_> = keys.iter().filter(|key| !found.contains(key.as_str())).collect();
    assert!(lost.is_empty(), "{NAME}-{pod} lost {} of {} keys: {lost:?}", lost.len(), keys.len());
}

/// Returns the names of all voting members.
fn voters(release: &Release, pod: u8) -> Vec<String> {
    let listed = release.exec(pod, "etcdctl", &["member", "list"]);
    let voters = listed.lines().filter(|line| line.ends_with(", false"));
    let mut names: Vec<_> =
        voters.filter_map(|line| Some(line.split(", ").nth(2)?.to_owned())).collect();
    names.sort();
    names
}

fn names(pods: std::ops::Range<u8>) -> Vec<String> {
    pods.map(|pod| format!("{NAME}-{pod}")).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pods_return_without_manual_steps() {
    let Some(tools) = tools().filter(|_| process::require_quorate()) else { return };
    let mut release = Release::new(&tools, &["replicaCount=3"]);
    let mut steps = Steps::new();
    block_in_place(|| {
        release.reconcile();
        release.wait_all_ready();
    });
    steps.end("start");
    let load = Load::start(&release);
    block_in_place(|| {
        release.rolling_restart();
        steps.end("rolling restart");

        let template = release.stateful_set()["spec"]["template"].clone();
        release.upgrade(&["replicaCount=5"]);
        assert_eq!(release.stateful_set()["spec"]["template"], template, "members would restart");
        release.reconcile();
        release.wait_all_ready();
        assert_eq!(voters(&release, 4), names(0..5));
        steps.end("scale to five");

        release.upgrade(&["replicaCount=3"]);
        release.reconcile();
        let output = release.run_job("Job", "scale-down");
        assert_eq!(output.lines().count(), 2, "{output}");
        assert_eq!(voters(&release, 0), names(0..3));
        assert!(release.run_job("Job", "scale-down").starts_with("No member has a name from"));
        steps.end("scale to three");

        release.lose_volume(1);
        release.reconcile();
        release.wait_all_ready();
        assert_eq!(voters(&release, 0), names(0..3));
        steps.end("lost volume");
    });
    let keys = load.stop().await;
    assert!(keys.len() > 100, "only {} keys were written", keys.len());
    for pod in 0..3 {
        assert_has_keys(&release, pod, &keys).await;
    }

    // Two of three volumes are lost. The remaining member has all keys, but no quorum.
    block_in_place(|| {
        release.lose_volume(0);
        release.lose_volume(1);
        release.reconcile();
        for pod in [0, 1] {
            release.wait_for_log(pod, "--force-new-cluster");
            assert!(!release.is_ready(pod), "{NAME}-{pod} serves an empty cluster");
        }
        // The remedy in docs/kubernetes.md.
        release.stop(2);
        let remedy = ["firstPod=2", "replicaCount=1", "forceNewCluster=true"];
        release.upgrade(&remedy);
        release.reconcile();
        release.wait_all_ready();
        release.stop(2);
        release.upgrade(&["replicaCount=3"]);
        release.reconcile();
        release.wait_all_ready();
        assert_eq!(voters(&release, 0), names(0..3));
    });
    steps.end("lost quorum");
    for pod in 0..3 {
        assert_has_keys(&release, pod, &keys).await;
    }
    figures::note("kubernetes", format!("{} writes; {}", keys.len(), steps.ended.join(", ")));
}

/// The durations of the steps of a test.
struct Steps {
    start: Instant,
    ended: Vec<String>,
}

impl Steps {
    fn new() -> Self {
        Self { start: Instant::now(), ended: Vec::new() }
    }

    fn end(&mut self, name: &str) {
        self.ended.push(format!("{name} {:.1} s", self.start.elapsed().as_secs_f64()));
        self.start = Instant::now();
    }
}

/// Returns true if the peer port sends the list of members to a caller with the certificate in this secret, or to one
/// without TLS.
#[tokio::main(flavor = "current_thread")]
async fn reads_members(release: &Release, secret: Option<&str>) -> bool {
    let file = |name| secret.map(|secret| release.containers.volume(secret).join(name));
    let options = TlsOptions {
        cert_file: file("tls.crt"),
        key_file: file("tls.key"),
        insecure_skip_verify: true,
        ..TlsOptions::default()
    };
    let dialer = Dialer::new(&options).expect("the certificate is valid");
    let endpoint = format!("{}:2380", release.containers.address(0));
    let address = Address::parse_endpoint(&endpoint, secret.is_some()).expect("a valid address");
    let mut response = Vec::new();
    // A rejected caller fails at one of these steps, and has no response.
    if let Ok(mut stream) = dialer.connect(&address, TIMEOUT).await {
        let request = b"GET /members HTTP/1.1\r\nHost: pod\r\nConnection: close\r\n\r\n";
        let _ = stream.write_all(request).await;
        let _ = stream.flush().await;
        let _ = stream.read_to_end(&mut response).await;
    }
    String::from_utf8_lossy(&response).contains("peerURLs")
}

#[test]
fn members_with_users_add_a_key_for_their_peers() {
    let Some(tools) = tools().filter(|_| process::require_quorate()) else { return };
    let users = "auth.enabled=true,auth.existingSecret=root-password";
    let mut release = Release::new(&tools, &[users, "peers.keySecret=none"]);
    std::fs::write(release.containers.volume("root-password").join("password"), "secret").unwrap();
    release.reconcile();
    release.wait_all_ready();
    let root = "--user=root:secret";
    release.exec(0, "etcdctl", &["put", "greeting", "hello", root]);
    assert!(reads_members(&release, None));

    (0..3).for_each(|pod| release.stop(pod));
    release.containers.write_certificates(&release.containers.volume("peer-key"));
    release.upgrade(&[users, "peers.keySecret=peer-key"]);
    release.reconcile();
    release.wait_all_ready();
    assert!(reads_members(&release, Some("peer-key")) && !reads_members(&release, None));
    assert_eq!(release.exec(2, "etcdctl", &["get", "greeting", root]), "greeting\nhello\n");
}

#[test]
fn members_with_tls_and_users_are_backed_up_and_restored() {
    let Some(tools) = tools().filter(|_| process::require_quorate()) else { return };
    let values = [&ALL[..], &["tls.existingSecret=quorate-tls", "backup.keep=2"]].concat();
    let mut release = Release::new(&tools, &values);
    // Secrets that are created from a file often end with a line break.
    std::fs::write(release.containers.volume("root-password").join("password"), "secret\n")
        .unwrap();
    release.containers.write_certificates(&release.containers.volume("quorate-tls"));
    release.containers.write_certificates(&release.containers.volume("peer-key"));
    release.reconcile();
    release.wait_all_ready();
    assert!(reads_members(&release, Some("peer-key")));
    assert!(!reads_members(&release, Some("quorate-tls")), "a client passes as a member");
    for pod in 0..3 {
        let error = error_of(release.containers.exec(&release.pod(pod), &["etcdctl", "get", "a"]));
        assert!(error.contains("permission denied"), "{error}");
    }
    release.run_job("Job", "bind-claim");
    let root = "--user=root:secret";
    assert_eq!(release.exec(1, "etcdctl", &["put", "greeting", "hello", root]), "OK\n");
    let saved = release.run_job("CronJob", "backup");
    let path = saved.lines().next().and_then(|line| line.strip_prefix("Snapshot saved at "));
    let path = Path::new(path.expect("the first line has the path"));
    let file = path.file_name().and_then(|name| name.to_str()).expect("the name is a time");

    // All volumes are lost, except for that of the backups.
    (0..3).for_each(|pod| release.lose_volume(pod));
    let restore = format!("restore.file={file}");
    release.upgrade(&[&values[..], &[&restore, "replicaCount=1"]].concat());
    release.reconcile();
    release.wait_all_ready();
    // The restart runs the init container again, which must keep the newer data.
    release.exec(0, "etcdctl", &["put", "later", "kept", root]);
    release.rolling_restart();
    assert_eq!(release.exec(0, "etcdctl", &["get", "later", root]), "later\nkept\n");
    release.upgrade(&values);
    release.reconcile();
    release.wait_all_ready();
    let get = ["get", "greeting", "--print-value-only", root];
    assert_eq!(release.exec(2, "etcdctl", &get), "hello\n");
}
