//! The real Helm and the real controllers install and change the chart, with the commands of `docs/kubernetes.md`
//! and `docs/recovery.md`.

use process::subject;
use quorate_kubernetes::{ControlPlane, Kubelet, error_of, name, output, wait_until};
use serde_json::Value;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
const UPGRADE: &str = "helm upgrade quorate packaging/kubernetes/quorate --reuse-values";
const WITH_USERS: &str = "--set auth.enabled=true,auth.existingSecret=root-password";
const CREATE_PASSWORD: &str =
    "kubectl create secret generic root-password --from-literal password=secret";
const AS_ROOT: &str = "--user=root:secret";

/// The first release with a chart.
const RELEASED: &str = "ba121e15";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_commands_of_the_manual_work() {
    let Some(cluster) = Cluster::start().await else { return };
    let mut manual = Manual::read();
    cluster.run(&manual.take("helm install")).await;
    cluster.assert_members(3).await;
    cluster.run(&manual.take("delete pod quorate-1")).await;
    cluster.assert_members(3).await;

    let pods = cluster.pod_ids().await;
    cluster.run(&manual.take("replicaCount=5")).await;
    cluster.assert_members(5).await;
    cluster.run(&format!("{UPGRADE} --set replicaCount=3 --no-hooks")).await;
    cluster.run(&manual.take("member scale-down")).await;
    cluster.assert_members(3).await;
    for count in [4, 3] {
        cluster.run(&format!("{UPGRADE} --set replicaCount={count}")).await;
        cluster.assert_members(count).await;
    }
    cluster.run(&manual.take("persistence.size")).await;
    cluster.assert_members(3).await;
    assert_eq!(cluster.pod_ids().await, pods, "members have restarted");

    cluster.kubelet.set_broken_pods(&["quorate-0", "quorate-1"]);
    cluster.wait_for_ready_pods(0).await;
    cluster.run("kubectl delete pvc data-quorate-0 data-quorate-1 --wait=false").await;
    // With several pods, kubectl 1.34 can miss a deletion, and then waits forever for that of the pod's successor.
    cluster.run("kubectl delete pod quorate-0 quorate-1 --wait=false").await;
    wait_until("only one pod remains", async || {
        cluster.pod_ids().await.iter().filter(|id| pods.contains(id)).count() == 1
    })
    .await;
    cluster.kubelet.set_broken_pods(&[]);
    cluster.run(&manual.take("forceNewCluster")).await;
    cluster.assert_members(3).await;
    assert!(!cluster.stateful_set().await["spec"].to_string().contains("--force-new-cluster"));

    let folder = cluster.plane.folder().join("tls");
    std::fs::create_dir(&folder).unwrap();
    cluster.kubelet.containers().write_certificates(&folder);
    cluster
        .run(&format!("kubectl create secret generic tls --from-file {}", folder.display()))
        .await;
    cluster.run(&format!("{UPGRADE} --set tls.enabled=true,tls.existingSecret=tls")).await;
    cluster.assert_members(3).await;
    wait_until("all URLs have https", async || !cluster.member_list().await.contains("http:"))
        .await;

    cluster.run(CREATE_PASSWORD).await;
    cluster.run(&format!("{UPGRADE} {WITH_USERS},backup.enabled=true --wait")).await;
    cluster.assert_members(3).await;
    cluster.assert_needs_user().await;
    cluster.run("kubectl create job backup --from cronjob/quorate-backup").await;
    cluster.run("kubectl wait job/backup --for condition=complete --timeout 4m").await;
    let backups = cluster.kubelet.containers().volume("quorate-backups");
    let backup = std::fs::read_dir(&backups).unwrap().next().unwrap().unwrap();
    std::fs::copy(backup.path(), backups.join("backup.db")).unwrap();
    cluster.run(&format!("kubectl exec quorate-0 -- etcdctl put greeting late {AS_ROOT}")).await;
    cluster.run(&manual.take("restore.file")).await;
    cluster.assert_members(3).await;
    cluster.assert_needs_user().await;
    assert_eq!(manual.blocks, [""; 0], "these commands were not run");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_released_chart_is_upgraded_once_all_members_are_ready() {
    let Some(cluster) = Cluster::start().await else { return };
    let old = cluster.plane.folder().display().to_string();
    cluster.run(&format!("git archive {RELEASED} packaging | tar -x -C {old}")).await;
    cluster.run(CREATE_PASSWORD).await;
    let values = format!("{WITH_USERS},backup.enabled=true");
    cluster.run(&format!("helm install quorate {old}/packaging/kubernetes/quorate {values}")).await;
    cluster.wait_for_ready_pods(3).await;
    cluster.run(&format!("kubectl exec quorate-0 -- etcdctl put greeting hello {AS_ROOT}")).await;

    cluster.kubelet.set_broken_pods(&["quorate-0"]);
    cluster.wait_for_ready_pods(2).await;
    let error = error_of(cluster.command(UPGRADE).await);
    assert!(error.contains("quorate-0 is not ready, and this upgrade would also stop"), "{error}");
    cluster.kubelet.set_broken_pods(&[]);
    cluster.wait_for_ready_pods(3).await;
    cluster.run(&format!("{UPGRADE} --wait")).await;
    cluster.assert_members(3).await;
    cluster.assert_needs_user().await;

    // The guard permits an upgrade that restarts no member, and one that repairs a failed upgrade.
    cluster.kubelet.set_broken_pods(&["quorate-0"]);
    cluster.wait_for_ready_pods(2).await;
    cluster.run(&format!("{UPGRADE} --set backup.keep=3")).await;
    cluster.kubelet.set_broken_pods(&[]);
    cluster.wait_for_ready_pods(3).await;
    cluster.run(&format!("{UPGRADE} --set extraArgs={{--unknown}}")).await;
    cluster.wait_for_ready_pods(2).await;
    cluster.run(&format!("helm upgrade quorate packaging/kubernetes/quorate {values}")).await;
    cluster.assert_members(3).await;

    // All volumes are lost, and the members create a new cluster without Helm.
    cluster.run("kubectl scale statefulset quorate --replicas=0").await;
    cluster.run("kubectl delete pvc data-quorate-0 data-quorate-1 data-quorate-2").await;
    cluster.run("kubectl scale statefulset quorate --replicas=3").await;
    cluster.wait_for_ready_pods(3).await;
    cluster.assert_needs_user().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rendered_manifests_are_applied_repeatedly() {
    let Some(cluster) = Cluster::start().await else { return };
    let apply = async |values: &str| {
        let render = "helm template quorate packaging/kubernetes/quorate --set backup.enabled=true";
        cluster.run(&format!("{render},{values} | kubectl apply -f -")).await;
    };
    apply("replicaCount=3").await;
    cluster.wait_for_ready_pods(3).await;
    cluster.run("kubectl exec quorate-0 -- etcdctl put greeting hello").await;
    for count in [5, 3] {
        apply(&format!("replicaCount={count}")).await;
        cluster.assert_members(count).await;
    }

    let denials = async || {
        cluster.plane.api.metric("apiserver_validating_admission_policy_check_total", "deny").await
    };
    let upgrade_while_a_member_is_down = async |tag: &str| {
        cluster.kubelet.set_broken_pods(&["quorate-0"]);
        cluster.wait_for_ready_pods(2).await;
        let pods = cluster.pod_ids().await;
        let earlier = denials().await;
        apply(&format!("image.tag={tag}")).await;
        wait_until("the policy pauses the upgrade", async || denials().await > earlier + 2.0).await;
        cluster.run("kubectl exec quorate-2 -- etcdctl put greeting hello").await;
        assert_eq!(cluster.pod_ids().await, pods);
        cluster.kubelet.set_broken_pods(&[]);
        cluster.assert_members(3).await;
        assert!(cluster.pod_ids().await.iter().all(|pod| !pods.contains(pod)));
    };
    upgrade_while_a_member_is_down("next").await;

    // Without a binding, the API server stops updating its copy of the StatefulSet, which then has a pod that is down.
    cluster.kubelet.set_broken_pods(&["quorate-0"]);
    cluster.wait_for_ready_pods(2).await;
    cluster.run("kubectl delete validatingadmissionpolicybinding --all").await;
    // No event shows that the API server has reloaded its policies, which it does each second.
    let wait_for_reload = async || tokio::time::sleep(Duration::from_secs(3)).await;
    wait_for_reload().await;
    apply("image.tag=next").await;
    wait_for_reload().await;
    for tag in ["third", "fourth"] {
        upgrade_while_a_member_is_down(tag).await;
    }

    cluster.run("kubectl delete statefulset quorate").await;
    wait_until("the policy lets the pods stop", async || cluster.pod_ids().await.is_empty()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_peer_key_changes_only_with_the_commands_of_the_manual() {
    let Some(cluster) = Cluster::start().await else { return };
    let key = async || {
        let secret = "/api/v1/namespaces/default/secrets/quorate-peer-key";
        cluster.plane.api.get(secret).await.expect("the chart has generated a key")["data"].clone()
    };
    let install = "helm install quorate packaging/kubernetes/quorate";
    cluster.run(CREATE_PASSWORD).await;
    // No pod runs, because the generated certificate lacks the addresses that replace the names of pods here.
    let install_pending = format!("{install} {WITH_USERS},nodeSelector.runs=members");
    cluster.run(&install_pending).await;
    cluster.run("kubectl wait --for=create pvc/data-quorate-2 --timeout 4m").await;
    let generated = key().await;
    let template = cluster.stateful_set().await["spec"]["template"].clone();
    for command in [
        format!("{UPGRADE} --no-hooks"),
        "helm rollback quorate 1 --no-hooks".to_owned(),
        format!("helm uninstall quorate --wait\n{install_pending}"),
    ] {
        cluster.run(&command).await;
        assert_eq!(key().await, generated, "{command}");
        assert_eq!(cluster.stateful_set().await["spec"]["template"], template, "{command}");
    }
    let error = error_of(cluster.command(&format!("{UPGRADE} --set peers.keySecret=none")).await);
    assert!(error.contains("set peers.keySecret=quorate-peer-key"), "{error}");
    let render = "helm template quorate packaging/kubernetes/quorate --set peers.keySecret=none";
    let apply = format!("{render} {WITH_USERS} --no-hooks | kubectl apply --dry-run=server -f -");
    let error = error_of(cluster.command(&apply).await);
    assert!(error.contains("updates to statefulset spec"), "{error}");

    let folder = cluster.plane.folder().join("peers");
    std::fs::create_dir(&folder).unwrap();
    cluster.kubelet.containers().write_certificates(&folder);
    let folder = folder.display();
    cluster.run(&format!("kubectl create secret generic peer-key --from-file {folder}")).await;
    let page =
        std::fs::read_to_string(Path::new(ROOT).join("docs/kubernetes-peer-key.md")).unwrap();
    let block = page.split("```").find_map(|block| block.strip_prefix("sh no_run\nmembers="));
    let commands = block.unwrap().trim().replace('\n', " && ");
    cluster.run(&format!("members={commands} --no-hooks")).await;
    cluster.run("kubectl label node node runs=members").await;
    cluster.wait_for_ready_pods(3).await;
    cluster.assert_needs_user().await;
}

/// The shell blocks about the chart that have not run yet.
struct Manual {
    blocks: Vec<String>,
}

impl Manual {
    fn read() -> Self {
        let read =
            |page| std::fs::read_to_string(Path::new(ROOT).join(page)).expect("the page exists");
        let (page, recovery) = (read("docs/kubernetes.md"), read("docs/recovery.md"));
        let chart = page.split("\n## ").find(|section| section.starts_with("Helm chart\n"));
        let chart = chart.expect("the page has a section on the chart");
        let procedures = recovery.split("\n##").filter(|section| {
            section.lines().next().is_some_and(|heading| heading.ends_with(": the Helm chart"))
        });
        let parts = [chart].into_iter().chain(procedures).flat_map(|section| section.split("```"));
        let blocks = parts.filter_map(|block| block.strip_prefix("sh no_run\n"));
        let blocks = blocks.filter(|block| !block.starts_with("sudo ctr"));
        Self { blocks: blocks.map(|block| block.replace("\\\n", "")).collect() }
    }

    /// Removes the first block that contains `text`, and returns it.
    fn take(&mut self, text: &str) -> String {
        let position = self.blocks.iter().position(|block| block.contains(text));
        self.blocks.remove(position.unwrap_or_else(|| panic!("no block contains {text}")))
    }
}

struct Cluster {
    kubelet: Kubelet,
    plane: ControlPlane,
}

impl Cluster {
    async fn start() -> Option<Self> {
        testkit::installed::peer("kubernetes/helm")?;
        let plane = ControlPlane::start(&subject(), &[], &[]).await?;
        Some(Self { kubelet: Kubelet::start(&plane).await, plane })
    }

    async fn command(&self, line: &str) -> Command {
        if let ["kubectl", "exec", pod, "--", words @ ..] =
            &line.split_whitespace().collect::<Vec<_>>()[..]
        {
            return self.kubelet.exec(pod, words).await;
        }
        let mut shell = self.plane.command("timeout");
        shell.args(["6m", "bash", "-o", "pipefail", "-c", line]).current_dir(Path::new(ROOT));
        shell
    }

    /// Runs commands that must succeed.
    async fn run(&self, lines: &str) {
        for line in lines.lines() {
            println!("$ {line}");
            output(&mut self.command(line).await);
        }
    }

    async fn stateful_set(&self) -> Value {
        let set = self.plane.api.get("/apis/apps/v1/namespaces/default/statefulsets/quorate").await;
        set.expect("the chart is installed")
    }

    async fn pods(&self) -> Vec<Value> {
        let path =
            "/api/v1/namespaces/default/pods?labelSelector=app.kubernetes.io/component%3Dmember";
        self.plane.api.list(path).await.expect("the API server runs")
    }

    async fn pod_ids(&self) -> Vec<Value> {
        self.pods().await.iter().map(|pod| pod["metadata"]["uid"].clone()).collect()
    }

    async fn wait_for_ready_pods(&self, count: usize) {
        wait_until(&format!("{count} pods are ready"), async || {
            self.stateful_set().await["status"]["availableReplicas"] == count
        })
        .await;
    }

    async fn member_list(&self) -> String {
        output(&mut self.kubelet.exec("quorate-0", &["etcdctl", "member", "list", AS_ROOT]).await)
    }

    /// Waits for the end of a rollout. Checks that the cluster has `count` members, which vote and have the data.
    async fn assert_members(&self, count: usize) {
        wait_until(&format!("{count} pods are current"), async || {
            let set = self.stateful_set().await;
            let fields = ["replicas", "readyReplicas", "updatedReplicas"];
            set["status"]["observedGeneration"] == set["metadata"]["generation"]
                && fields.iter().all(|field| set["status"][field] == count)
        })
        .await;
        wait_until(&format!("{count} members vote"), async || {
            let list = self.member_list().await;
            list.lines().count() == count && list.lines().all(|line| line.ends_with(", false"))
        })
        .await;
        for pod in self.pods().await {
            let get = ["etcdctl", "get", "greeting", "--print-value-only", AS_ROOT];
            assert_eq!(output(&mut self.kubelet.exec(name(&pod), &get).await), "hello\n");
        }
    }

    async fn assert_needs_user(&self) {
        for pod in self.pods().await {
            let error =
                error_of(self.kubelet.exec(name(&pod), &["etcdctl", "get", "greeting"]).await);
            // The second error is for a client with a certificate.
            assert!(
                error.contains("user name is empty") || error.contains("permission denied"),
                "{error}"
            );
        }
    }
}
