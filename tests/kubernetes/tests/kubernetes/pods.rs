//! Runs the pods of rendered manifests as the controllers would. This takes seconds, unlike the tests in `long/helm.rs`.

use crate::chart::{NAME, object, objects, render};
use process::{Run, TIMEOUT};
use quorate_kubernetes::{Containers, items, name, output};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::time::Instant;

/// The line in the log of a member that has started.
const STARTED: &str = "ready to serve client requests";

/// An installed chart.
pub struct Release {
    tools: PathBuf,
    pub containers: Containers,
    objects: Vec<Value>,
    pods: BTreeMap<u8, Run>,
}

impl Release {
    /// Renders the chart, and starts no pod.
    pub fn new(tools: &Path, values: &[&str]) -> Self {
        let (containers, objects, pods) = (Containers::new(), Vec::new(), BTreeMap::new());
        let mut release = Self { tools: tools.to_owned(), containers, objects, pods };
        release.upgrade(values);
        release
    }

    /// Renders the chart with other values. Pods that run do not change.
    pub fn upgrade(&mut self, values: &[&str]) {
        // The tests simulate no power failure.
        let values = [values, &["extraArgs[0]=--unsafe-no-fsync"]].concat();
        self.objects = objects(&self.tools, &render(&self.tools, &values, &["--is-upgrade"]));
        self.containers.store(object(&self.objects, "ConfigMap", &format!("{NAME}-members")));
    }

    pub fn stateful_set(&self) -> &Value {
        object(&self.objects, "StatefulSet", NAME)
    }

    /// Returns the numbers of the pods that the StatefulSet should have.
    fn expected_pods(&self) -> std::ops::Range<u8> {
        let number =
            |value: &Value| u8::try_from(value.as_u64().unwrap_or(0)).expect("a small number");
        let set = &self.stateful_set()["spec"];
        let first = number(&set["ordinals"]["start"]);
        first..first + number(&set["replicas"])
    }

    /// Starts missing pods and stops surplus ones, without waiting for readiness.
    pub fn reconcile(&mut self) {
        let expected = self.expected_pods();
        let surplus: Vec<u8> =
            self.pods.keys().copied().filter(|pod| !expected.contains(pod)).collect();
        surplus.iter().for_each(|pod| self.pods[pod].terminate());
        surplus.iter().for_each(|pod| self.wait_for_exit(*pod));
        for pod in expected {
            if !self.pods.contains_key(&pod) {
                self.start(pod);
            }
        }
    }

    /// Replaces all pods, one after the other, as after a change of their template.
    pub fn rolling_restart(&mut self) {
        for pod in self.expected_pods().rev() {
            self.stop(pod);
            self.start(pod);
            self.wait_ready(pod);
        }
    }

    pub fn stop(&mut self, pod: u8) {
        self.pods[&pod].terminate();
        self.wait_for_exit(pod);
    }

    fn wait_for_exit(&mut self, pod: u8) {
        let mut stopped = self.pods.remove(&pod).expect("the pod runs");
        let status = stopped.wait();
        // Compat: like etcd, the server ends with the signal that has stopped it.
        let is_expected = status.signal() == Some(Signal::TERM.as_raw());
        assert!(is_expected, "{NAME}-{pod}: {status}\n{}", stopped.output.join("\n"));
    }

    /// Kills a pod and deletes its volume.
    pub fn lose_volume(&mut self, pod: u8) {
        drop(self.pods.remove(&pod).expect("the pod runs"));
        let volume = self.containers.volume(&format!("data-{NAME}-{pod}"));
        std::fs::remove_dir_all(volume).expect("the volume can be deleted");
    }

    /// Returns the object that the StatefulSet controller creates for a pod.
    pub fn pod(&self, number: u8) -> Value {
        let mut pod = self.stateful_set()["spec"]["template"].clone();
        pod["metadata"]["name"] = format!("{NAME}-{number}").into();
        let claim = json!({"claimName": format!("data-{NAME}-{number}")});
        let data = json!({"name": "data", "persistentVolumeClaim": claim});
        pod["spec"]["volumes"] = [items(&pod["spec"]["volumes"]), &[data]].concat().into();
        pod
    }

    fn start(&mut self, number: u8) {
        let pod = self.pod(number);
        for container in items(&pod["spec"]["initContainers"]) {
            output(&mut self.containers.command(&pod, container, None));
        }
        let command = self.containers.command(&pod, &pod["spec"]["containers"][0], None);
        let args: Vec<_> = command.get_args().map(|arg| arg.display().to_string()).collect();
        let env: Vec<_> = command
            .get_envs()
            .filter_map(|(name, value)| name.to_str().zip(value?.to_str()))
            .collect();
        let program = Path::new(command.get_program());
        self.pods
            .insert(number, Run::start_by_name(program, self.containers.folder(), &args, &env));
    }

    /// Waits until the readiness probes of all pods succeed.
    pub fn wait_all_ready(&mut self) {
        self.expected_pods().for_each(|pod| self.wait_ready(pod));
    }

    fn wait_ready(&mut self, pod: u8) {
        if !self.pods[&pod].output.iter().any(|line| line.contains(STARTED)) {
            self.wait_for_log(pod, STARTED);
        }
        // A new member is ready after its promotion. There is no pause between the checks, because each waits for a
        // response.
        let deadline = Instant::now() + TIMEOUT;
        while !self.is_ready(pod) {
            let log = || self.pods[&pod].output.join("\n");
            assert!(Instant::now() < deadline, "{NAME}-{pod} does not become ready:\n{}", log());
        }
    }

    /// Sends the request of the readiness probe.
    pub fn is_ready(&self, pod: u8) -> bool {
        self.containers.is_ready(&self.pod(pod))
    }

    /// Waits for a line of a pod's log.
    pub fn wait_for_log(&mut self, pod: u8, text: &str) -> String {
        let pod = self.pods.get_mut(&pod).expect("the pod runs");
        let line = pod.wait_for(text);
        line.unwrap_or_else(|| panic!("no {text:?} in:\n{}", pod.output.join("\n")))
    }

    /// Runs a command in the container of a pod, as `kubectl exec` does, and returns its output.
    pub fn exec(&self, pod: u8, program: &str, args: &[&str]) -> String {
        output(&mut self.containers.exec(&self.pod(pod), &[&[program], args].concat()))
    }

    /// Runs the pod of a job or of a scheduled job once, and returns its output.
    pub fn run_job(&self, kind: &str, purpose: &str) -> String {
        let is_match = |job: &&Value| job["kind"] == kind && name(job).contains(purpose);
        let job = &self.objects.iter().find(is_match).expect("the chart has the job")["spec"];
        let job = if kind == "CronJob" { &job["jobTemplate"]["spec"] } else { job };
        // On a busy machine, a probe may exceed its time limit.
        let deadline = Instant::now() + TIMEOUT;
        let mut members = self.expected_pods().cycle().take_while(|_| Instant::now() < deadline);
        let (pod, ready) = (&job["template"], members.find(|pod| self.is_ready(*pod)));
        let mut command = self.containers.command(pod, &pod["spec"]["containers"][0], ready);
        // A busy machine may need longer than by default.
        command.env("ETCDCTL_DIAL_TIMEOUT", "60s").env("ETCDCTL_COMMAND_TIMEOUT", "60s");
        output(command.env("QUORATE_LIMITS", "POD_STOPPED_TIME=100"))
    }
}
