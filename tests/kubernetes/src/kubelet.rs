//! A stand-in for a node and its storage, for the namespace `default`.
//!
//! It runs the pods of the chart as processes, restarts them, sends their readiness probes and reports their status.
//! Pods without a command are only reported as ready. There are no images, liveness probes, limits or DNS names.

use crate::api::Result;
use crate::containers::member_number;
use crate::daemon::Daemon;
use crate::{Api, Containers, ControlPlane, POLL_INTERVAL, items, name, text};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::sleep;

const NAMESPACE: &str = "/api/v1/namespaces/default";

/// The pause before a failed container starts again.
const RESTART_PAUSE: Duration = Duration::from_secs(2);

/// A running node. Its processes are killed when it is dropped.
pub struct Kubelet {
    node: Arc<Node>,
    _task: JoinSet<()>,
}

struct Node {
    api: Api,
    containers: Containers,
    logs: PathBuf,
    /// The names of the pods whose containers must not run.
    broken_pods: watch::Sender<Vec<String>>,
}

impl Kubelet {
    /// Registers the node, and a default storage class that binds a claim when a pod mounts it.
    pub async fn start(plane: &ControlPlane) -> Self {
        let api = plane.api.clone();
        let node = json!({"metadata": {"name": "node"}, "status": {
            "capacity": {"cpu": "100", "memory": "100Gi", "pods": "1000"},
            "conditions": [{"type": "Ready", "status": "True"}],
        }});
        api.send("POST", "/api/v1/nodes", &node).await.expect("the node is valid");
        let annotations = json!({"storageclass.kubernetes.io/is-default-class": "true"});
        let class = json!({
            "metadata": {"name": "folders", "annotations": annotations},
            "provisioner": "quorate.test/folders",
            "volumeBindingMode": "WaitForFirstConsumer",
            "allowVolumeExpansion": true,
        });
        api.send("POST", "/apis/storage.k8s.io/v1/storageclasses", &class)
            .await
            .expect("the class is valid");
        let broken_pods = watch::Sender::default();
        let node = Arc::new(Node {
            api,
            containers: Containers::new(),
            logs: plane.folder(),
            broken_pods,
        });
        let mut task = JoinSet::new();
        task.spawn(Arc::clone(&node).run());
        Self { node, _task: task }
    }

    /// Returns the addresses and volumes of the pods.
    #[must_use]
    pub fn containers(&self) -> &Containers {
        &self.node.containers
    }

    /// Kills the containers of these pods, and keeps them down. Other pods start again, with their init containers.
    pub fn set_broken_pods(&self, names: &[&str]) {
        self.node.broken_pods.send_replace(names.iter().map(ToString::to_string).collect());
    }

    /// Returns the command that `kubectl exec` runs in a pod.
    pub async fn exec(&self, pod: &str, words: &[&str]) -> Command {
        let pod = self.node.api.get(&format!("{NAMESPACE}/pods/{pod}")).await;
        self.node.containers.exec(&pod.expect("the pod exists"), words)
    }
}

impl Node {
    /// Starts a task for each new pod, and notifies it of the pod's deletion. Failed requests are repeated.
    async fn run(self: Arc<Self>) {
        let mut tasks = JoinSet::new();
        let mut deletions = BTreeMap::new();
        loop {
            sleep(2 * POLL_INTERVAL).await;
            let _ = self.provision_volumes().await;
            let path = format!("{NAMESPACE}/pods?fieldSelector=spec.nodeName%3Dnode");
            let Ok(pods) = self.api.list(&path).await else { continue };
            deletions.retain(|uid, _| pods.iter().any(|pod| pod["metadata"]["uid"] == *uid));
            for pod in pods {
                let uid = text(&pod["metadata"]["uid"]).to_owned();
                let deletion = deletions.entry(uid).or_insert_with(|| {
                    let (sender, receiver) = watch::channel(());
                    tasks.spawn(Arc::clone(&self).run_pod(pod.clone(), receiver));
                    sender
                });
                if pod["metadata"]["deletionTimestamp"].is_string() && deletion.send(()).is_err() {
                    // The task has ended, so the containers have stopped.
                    let preconditions = json!({"uid": pod["metadata"]["uid"]});
                    let options = json!({"gracePeriodSeconds": 0, "preconditions": preconditions});
                    let _ = self
                        .api
                        .send("DELETE", &format!("{NAMESPACE}/pods/{}", name(&pod)), &options)
                        .await;
                }
            }
        }
    }

    /// Creates an empty volume for each claim for which the scheduler has selected the node.
    async fn provision_volumes(&self) -> Result<()> {
        for claim in self.api.list(&format!("{NAMESPACE}/persistentvolumeclaims")).await? {
            let (metadata, spec) = (&claim["metadata"], &claim["spec"]);
            let is_selected =
                metadata["annotations"]["volume.kubernetes.io/selected-node"].is_string();
            if is_selected && spec["volumeName"].is_null() {
                let folder = self.containers.volume(name(&claim));
                std::fs::remove_dir_all(&folder)?;
                let volume = json!({"metadata": {"name": metadata["uid"]}, "spec": {
                    "accessModes": spec["accessModes"],
                    "capacity": spec["resources"]["requests"],
                    "storageClassName": spec["storageClassName"],
                    "claimRef": {"namespace": "default", "name": name(&claim), "uid": metadata["uid"]},
                    "hostPath": {"path": folder},
                }});
                self.api.send("POST", "/api/v1/persistentvolumes", &volume).await?;
            }
        }
        Ok(())
    }

    async fn run_pod(self: Arc<Self>, object: Value, mut deletion: watch::Receiver<()>) {
        let mut pod = Pod { node: self, object, process: None, reported: Value::Null };
        let restarts = async {
            while pod.run().await.is_err() {
                pod.process = None;
                let _ = pod.report(State::Unready).await;
                sleep(RESTART_PAUSE).await;
            }
        };
        tokio::select! {
            () = restarts => {}
            _ = deletion.changed() => {}
        }
        if let Some(process) = pod.process {
            process.terminate().await;
        }
    }
}

struct Pod {
    node: Arc<Node>,
    object: Value,
    process: Option<Daemon>,
    /// The status that the API server has.
    reported: Value,
}

#[derive(PartialEq)]
enum State {
    Unready,
    Ready,
    Succeeded,
}

impl Pod {
    /// Runs the containers in turn. Returns an error if the pod must restart.
    async fn run(&mut self) -> Result<()> {
        let (node, pod) = (Arc::clone(&self.node), self.object.clone());
        let spec = &pod["spec"];
        if spec["containers"][0]["command"].is_null() {
            return self.report(State::Ready).await;
        }
        for container in items(&spec["initContainers"]).iter().chain(items(&spec["containers"])) {
            self.check_not_broken()?;
            let mut command = self.command(container).await?;
            let log = node.logs.join(format!("{}.log", name(&pod)));
            self.process = Some(Daemon::start(&mut command, &log));
            let status = loop {
                sleep(POLL_INTERVAL).await;
                self.check_not_broken()?;
                if let Some(status) = self.process.as_mut().and_then(Daemon::exit_status) {
                    break status;
                }
                if container["readinessProbe"].is_object() {
                    let (node, pod) = (Arc::clone(&node), pod.clone());
                    let is_ready = spawn_blocking(move || node.containers.is_ready(&pod)).await?;
                    let _ = self.report(if is_ready { State::Ready } else { State::Unready }).await;
                }
            };
            if !status.success() {
                return Err("the container has failed".into());
            }
        }
        if spec["restartPolicy"] == "Always" {
            return Err("the container has exited".into());
        }
        self.report(State::Succeeded).await
    }

    fn check_not_broken(&self) -> Result<()> {
        let is_broken = self.node.broken_pods.borrow().iter().any(|pod| pod == name(&self.object));
        if is_broken { Err("the pod is broken".into()) } else { Ok(()) }
    }

    /// Fetches the secrets and `ConfigMap`s of a container, and returns its command.
    async fn command(&self, container: &Value) -> Result<Command> {
        let Node { api, containers, .. } = &*self.node;
        let mut sources = Vec::new();
        for volume in items(&self.object["spec"]["volumes"]) {
            sources.push(("secrets", &volume["secret"]["secretName"]));
        }
        for variable in items(&container["env"]) {
            sources.push(("secrets", &variable["valueFrom"]["secretKeyRef"]["name"]));
            sources.push(("configmaps", &variable["valueFrom"]["configMapKeyRef"]["name"]));
        }
        for (kind, name) in sources {
            if let Some(name) = name.as_str() {
                containers.store(&api.get(&format!("{NAMESPACE}/{kind}/{name}")).await?);
            }
        }
        let pods = api.list(&format!("{NAMESPACE}/pods")).await?;
        let is_ready = |pod: &&Value| {
            let is_true =
                |condition: &Value| condition["type"] == "Ready" && condition["status"] == "True";
            pod["metadata"]["deletionTimestamp"].is_null()
                && items(&pod["status"]["conditions"]).iter().any(is_true)
        };
        Ok(containers.command(
            &self.object,
            container,
            pods.iter().filter(is_ready).find_map(member_number),
        ))
    }

    async fn report(&mut self, state: State) -> Result<()> {
        let phase = if state == State::Succeeded { "Succeeded" } else { "Running" };
        let ready = if state == State::Ready { "True" } else { "False" };
        // Without a time, a pod never outlasts `minReadySeconds`. No DNS caches addresses here, so it does so at once.
        let condition =
            json!({"type": "Ready", "status": ready, "lastTransitionTime": "2000-01-01T00:00:00Z"});
        // The uid keeps the patch from changing a later pod with the same name.
        let patch = json!({
            "metadata": {"uid": self.object["metadata"]["uid"]},
            "status": {"phase": phase, "conditions": [condition]},
        });
        if patch != self.reported {
            let path = format!("{NAMESPACE}/pods/{}/status", name(&self.object));
            self.node.api.send("PATCH", &path, &patch).await?;
            self.reported = patch;
        }
        Ok(())
    }
}
