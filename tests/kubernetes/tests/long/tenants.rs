//! Follows `docs/tenants.md` with three API servers, while Prometheus evaluates the shipped alerts.

use process::{Run, free_address, subject};
use quorate_kubernetes::{Api, ControlPlane, Writers, items, output, text, wait_until};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

const PAGE: &str = include_str!("../../../../docs/tenants.md");
const ALERTS: &str = include_str!("../../../../packaging/monitoring/alerts.yaml");
const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";

/// Longer than the five minutes after which the alerts for limits and for failed calls fire.
const FULL_TIME: Duration = Duration::from_secs(340);

/// The operator's shell, with the files of a prepared cluster.
pub(crate) struct Operator {
    pub folder: PathBuf,
    pub endpoints: String,
}

impl Operator {
    fn command(&self, script: &str) -> Command {
        let mut command = Command::new("bash");
        command.args(["-e", "-c", script]).current_dir(&self.folder);
        command.env("PATH", format!("{}:/usr/bin:/bin", self.folder.display()));
        command
            .env("ETCDCTL_ENDPOINTS", &self.endpoints)
            .env("ETCDCTL_CACERT", "cluster/admin/ca.crt");
        command
            .env("ETCDCTL_CERT", "cluster/admin/root.crt")
            .env("ETCDCTL_KEY", "cluster/admin/root.key");
        command
    }

    pub(crate) fn run(&self, script: &str) -> String {
        let printed = output(&mut self.command(script));
        println!("$ {script}\n{printed}");
        printed
    }

    /// Runs a block of commands in a section of the page, with other words for its examples.
    fn follow(&self, heading: &str, block: usize, replacements: &[(&str, &str)]) -> String {
        let section =
            PAGE.split_once(&format!("## {heading}\n")).expect("the page has the section").1;
        let script = section
            .split("```sh no_run\n")
            .nth(block + 1)
            .and_then(|rest| rest.split("```").next());
        let script = script.expect("the section has the block").to_owned();
        self.run(&replacements.iter().fold(script, |script, (old, new)| script.replace(old, new)))
    }

    pub(crate) fn api_server_flags(&self, tenant: &str) -> String {
        std::fs::read_to_string(self.folder.join(tenant).join("kube-apiserver.flags"))
            .expect("the file exists")
    }
}

fn words(line: &str) -> Vec<String> {
    line.split_whitespace().map(str::to_owned).collect()
}

/// Starts three members with a cluster key, users, a backup and `more_flags`. Also returns their metrics ports.
pub(crate) async fn start_cluster(
    folder: &Path,
    more_flags: &str,
) -> (Operator, Vec<Run>, [SocketAddr; 3]) {
    let program = std::fs::canonicalize(subject().path).expect("the program exists");
    for name in ["quorate", "quoratectl", "quorateutl"] {
        std::os::unix::fs::symlink(&program, folder.join(name)).expect("the folder is writable");
    }
    let [clients, peers, metrics] = [(); 3].map(|()| [(); 3].map(|()| free_address()));
    let endpoints = clients.map(|address| format!("https://{address}")).join(",");
    let operator = Operator { folder: folder.to_owned(), endpoints };
    operator.run(
        "quorateutl cluster-key new cluster/admin/cluster.pem
         quorateutl cluster-key client cluster/admin/cluster.pem root --out cluster/admin
         quorate backup keygen backup.key >backup.pub
         echo secret >password",
    );
    let cluster = [0, 1, 2].map(|number| format!("m{number}=https://{}", peers[number])).join(",");
    let members = [0, 1, 2].map(|number| {
        let (client, peer, metrics) = (clients[number], peers[number], metrics[number]);
        let flags = format!(
            "--name=m{number} --initial-cluster={cluster} --cluster-key-file=cluster/admin/cluster.pem --root-password-file=password
             --listen-client-urls=https://{client} --advertise-client-urls=https://{client} --listen-metrics-urls=http://{metrics}
             --listen-peer-urls=https://{peer} --initial-advertise-peer-urls=https://{peer} --metrics=extensive
             --backup-to=backup --backup-public-key-file=backup.pub --auto-compaction-retention=24h --compact-near-quota {more_flags}"
        );
        Run::start(&subject(), folder, &words(&flags), &[])
    });
    wait_until("the members serve", async || {
        operator
            .command("quoratectl endpoint health")
            .output()
            .is_ok_and(|ended| ended.status.success())
    })
    .await;
    (operator, members.into(), metrics)
}

fn start_prometheus(program: &Path, folder: &Path, members: [SocketAddr; 3]) -> (Run, SocketAddr) {
    let config = json!({
        "global": {"scrape_interval": "5s", "evaluation_interval": "5s"},
        "rule_files": ["alerts.yaml"],
        "scrape_configs": [{"job_name": "quorate", "static_configs": [{"targets": members.map(|address| address.to_string())}]}],
    });
    std::fs::write(folder.join("alerts.yaml"), ALERTS).expect("the folder is writable");
    std::fs::write(folder.join("prometheus.yml"), config.to_string())
        .expect("the folder is writable");
    let address = free_address();
    (
        Run::start_by_name(
            program,
            folder,
            &words(&format!("--web.listen-address={address}")),
            &[],
        ),
        address,
    )
}

/// Returns the labels of each alert that has had this state.
fn alerts(prometheus: SocketAddr, state: &str) -> Vec<Value> {
    let query = format!("query=last_over_time(ALERTS{{alertstate=\"{state}\"}}[1h])");
    let url = format!("http://{prometheus}/api/v1/query");
    let response =
        output(Command::new("curl").args(["--silent", "--fail", "--data-urlencode", &query, &url]));
    let response: Value = serde_json::from_str(&response).expect("the response is JSON");
    items(&response["data"]["result"]).iter().map(|series| series["metric"].clone()).collect()
}

async fn create(
    api: &Api,
    name: &str,
    owner: Option<&Value>,
    bytes: usize,
) -> Result<Value, String> {
    let owners = owner.map(|owner| {
        json!([{"apiVersion": "v1", "kind": "ConfigMap", "name": owner["metadata"]["name"], "uid": owner["metadata"]["uid"]}])
    });
    let object = json!({"metadata": {"name": name, "ownerReferences": owners}, "data": {"text": "x".repeat(bytes)}});
    api.send("POST", CONFIG_MAPS, &object).await.map_err(|error| error.to_string())
}

async fn restore_under_a_running_controller_manager(operator: &Operator, api: &Api) {
    // The owner's key is the last one.
    let owner = create(api, "z-owner", None, 0).await.expect("the tenant has room");
    for number in 0..1000 {
        create(api, &format!("owned-{number}"), Some(&owner), 100)
            .await
            .expect("the tenant has room");
    }
    let count = async || api.list(CONFIG_MAPS).await.map_or(0, |all| all.len());
    let before = count().await;
    let status: Value = serde_json::from_str(&operator.run("quoratectl get x -w json"))
        .expect("the output is JSON");
    operator.run("quoratectl del --prefix /shop/configmaps/default/");
    let revision = format!("--revision {}", status["header"]["revision"]);
    operator.follow("Restore a tenant", 0, &[("--at \"10m ago\"", &revision)]);
    wait_until("all objects are back", async || count().await == before).await;
    // The garbage collector repeats the deletions that the freeze has rejected.
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert_eq!(count().await, before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_tenants_follow_the_manual() {
    let Some(prometheus) = testkit::installed::peer("prometheus/prometheus") else { return };
    let folder = tempfile::tempdir().unwrap();
    let (operator, _members, metrics) = start_cluster(folder.path(), "").await;
    let (_prometheus, prometheus) = start_prometheus(&prometheus, folder.path(), metrics);
    let mut planes = Vec::new();
    for tenant in ["shop", "full", "neighbour"] {
        operator.follow("Add a tenant", 0, &[("shop", tenant)]);
        let flags = operator.api_server_flags(tenant);
        let Some(plane) =
            ControlPlane::start(&subject(), &[], &Vec::from_iter(flags.lines())).await
        else {
            return;
        };
        planes.push(plane);
    }
    let [shop, full, neighbour] = &mut planes[..] else { unreachable!("there are three tenants") };
    let writers = Writers::start(&neighbour.api, "load").await;

    operator.follow("Limits", 0, &[("shop", "full"), ("5GB", "5MB")]);
    let (api, full_since) = (full.api.clone(), Instant::now());
    let flood = tokio::spawn(async move {
        for number in 0.. {
            if let Err(error) = create(&api, &format!("large-{number}"), None, 200_000).await {
                assert!(error.contains("database space exceeded"), "{error}");
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
        }
    });
    restore_under_a_running_controller_manager(&operator, &shop.api).await;

    operator.run("cp -r shop old");
    let has_access = |folder: &str| {
        let read =
            format!("quoratectl --cert {folder}/client.crt --key {folder}/client.key get /shop/x");
        operator.command(&read).output().expect("bash exists").status.success()
    };
    operator.follow("Rotate the credentials", 0, &[]);
    assert!(has_access("old") && has_access("shop"));
    shop.start_api_server(&Vec::from_iter(operator.api_server_flags("shop").lines())).await;
    operator.follow("Rotate the credentials", 1, &[]);
    create(&shop.api, "rotated", None, 0).await.expect("the new certificate works");
    assert!(!has_access("old"));

    operator.follow(
        "A snapshot of one tenant",
        0,
        &[("s3://backups/prod", "backup"), (" --to-time \"yesterday 14:05\"", "")],
    );
    let keys = output(&mut operator.command("quoratectl export --from shop.db"));
    assert!(
        keys.lines().count() > 1000
            && keys.lines().all(|line| line.starts_with(r#"{"key":"/shop/"#))
    );
    shop.kill_api_server();
    operator.follow("Remove a tenant", 0, &[("quoratectl", "echo shop | quoratectl")]);
    operator.follow(
        "Add a tenant",
        0,
        &[("--cluster-key-file", "--out successor --cluster-key-file")],
    );
    assert!(!has_access("shop") && !has_access("successor"), "the old values are in the history");
    operator.run(". successor/env; quoratectl put /shop-2/x 1");
    let written = writers.stop().await;
    assert_eq!(written.errors, Vec::<String>::new());
    written.assert_stored(&neighbour.api).await;
    println!("the neighbour has created {} objects without an error", written.names.len());

    while full_since.elapsed() < FULL_TIME {
        operator.command("quoratectl top --once; quoratectl doctor").output().expect("bash exists");
        tokio::time::sleep(Duration::from_secs(20)).await;
    }
    assert!(!flood.is_finished());
    flood.abort();
    neighbour.assert_running();
    let firing = alerts(prometheus, "firing");
    let names = BTreeSet::from_iter(
        firing.iter().map(|alert| (text(&alert["alertname"]), alert["rule"].as_str())),
    );
    assert_eq!(names, [("quorateLimitNearlyReached", Some("prefix /full/"))].into(), "{firing:#?}");
    // The alert for slow calls needs ten minutes.
    let pending = alerts(prometheus, "pending");
    println!("pending for a while: {}", Value::from(pending.clone()));
    assert!(!pending.iter().any(|alert| {
        alert["grpc_service"].as_str().is_some_and(|name| name.starts_with("quoratepb"))
    }));
}
