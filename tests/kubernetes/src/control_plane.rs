//! Starts the programs of Kubernetes on a [`Store`].

use crate::daemon::Daemon;
use crate::kubeadm::Kubeadm;
use crate::{Api, Store, wait_until};
use process::{Program, free_address};
use std::ffi::OsStr;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;

/// The version that `cargo xtask peers` installs, unless `QUORATE_KUBERNETES` names another one.
const NEWEST_VERSION: &str = "1.34.3";

/// Flags of the controller manager and the scheduler. With the default of 10 s, they lose their leases on a busy
/// machine, also with etcd.
const CONTROLLER_FLAGS: [&str; 3] =
    ["--secure-port=0", "--leader-elect-renew-deadline=100s", "--leader-elect-lease-duration=120s"];

/// A running control plane. Its processes are killed when it is dropped.
pub struct ControlPlane {
    components: Vec<(&'static str, Daemon)>,
    /// The members.
    pub store: Store,
    /// A client with all rights.
    pub api: Api,
    /// The version of Kubernetes.
    pub version: String,
    programs: PathBuf,
    kubeadm: Arc<Kubeadm>,
}

/// Returns true if the API server uses another store, so that the members need not start.
fn names_servers(flags: &[&str]) -> bool {
    flags.iter().any(|flag| flag.starts_with("--etcd-servers="))
}

impl ControlPlane {
    /// Starts a control plane whose members run `program`. The flags (`--name=value`) add to kubeadm's or replace them.
    /// If Kubernetes is not installed, reports the test as skipped and returns `None`.
    pub async fn start(
        program: &Program,
        member_flags: &[&str],
        api_server_flags: &[&str],
    ) -> Option<Self> {
        Self::start_with(program, member_flags, api_server_flags, &[]).await
    }

    /// Like [`Self::start`], with flags for the controller manager and the scheduler.
    pub async fn start_with(
        program: &Program,
        member_flags: &[&str],
        api_server_flags: &[&str],
        controller_flags: &[&str],
    ) -> Option<Self> {
        let version =
            std::env::var("QUORATE_KUBERNETES").unwrap_or_else(|_| NEWEST_VERSION.to_owned());
        let mut programs =
            testkit::installed::peer(&format!("kubernetes-{version}/kube-apiserver"))?;
        programs.pop();
        if !Kubeadm::can_run() {
            testkit::installed::report_missing("unshare, with root or user namespaces");
            return None;
        }
        let address = free_address();
        let kubeadm = Arc::new(Kubeadm::init(&programs, &version, address));
        let (store, api) =
            (Store::new(Arc::clone(&kubeadm), program, member_flags), Api::new(&kubeadm, address));
        let mut plane = Self { components: Vec::new(), store, api, version, programs, kubeadm };
        if !names_servers(api_server_flags) {
            plane.store.start().await;
        }
        plane.start_api_server(api_server_flags).await;

        let controller_flags = [&CONTROLLER_FLAGS, controller_flags].concat();
        // The stand-in for the kubelet sends no heartbeats.
        let flags = ["--node-monitor-grace-period=24h", "--flex-volume-plugin-dir=plugins"];
        plane.start_component("kube-controller-manager", &[&flags[..], &controller_flags].concat());
        plane.start_component("kube-scheduler", &controller_flags);
        plane.wait_for("/api/v1/namespaces/default/serviceaccounts/default").await;
        Some(plane)
    }

    /// Kills the API server if it runs, and starts a new one.
    pub async fn start_api_server(&mut self, flags: &[&str]) {
        self.kill_api_server();
        let servers = format!("--etcd-servers={}", self.store.endpoints().join(","));
        // The endpoints of a service cannot have a loopback address.
        let own_flags = [&servers, "--bind-address=127.0.0.1", "--endpoint-reconciler-type=none"];
        let has_servers = names_servers(flags);
        self.start_component("kube-apiserver", &[&own_flags[has_servers.into()..], flags].concat());
        self.wait_for("/readyz").await;
    }

    /// Kills the API server if it runs.
    pub fn kill_api_server(&mut self) {
        self.components.retain(|(name, _)| *name != "kube-apiserver");
    }

    fn start_component(&mut self, name: &'static str, flags: &[&str]) {
        let flags: Vec<String> = flags.iter().map(ToString::to_string).collect();
        self.components
            .push((name, self.kubeadm.start(&self.programs.join(name), name, &flags, name)));
    }

    async fn wait_for(&mut self, path: &str) {
        wait_until(&format!("the API server has {path}"), async || {
            self.assert_running();
            self.api.get(path).await.is_ok()
        })
        .await;
    }

    /// Checks that no program of Kubernetes has exited, as controllers do if they lose their lease.
    pub fn assert_running(&mut self) {
        for (name, process) in &mut self.components {
            assert_eq!(process.exit_status(), None, "{name} has exited");
        }
    }

    /// Returns the temporary directory with the certificates, the data and the logs.
    #[must_use]
    pub fn folder(&self) -> PathBuf {
        self.kubeadm.path("")
    }

    /// Returns a command whose `PATH` has `kubectl` and `helm`. They know no cluster but this one.
    #[must_use]
    pub fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let helm = self.programs.with_file_name("kubernetes");
        let mut command = Command::new(program);
        command.env_clear().env("HOME", self.folder());
        command
            .env("PATH", format!("{}:{}:/usr/bin:/bin", self.programs.display(), helm.display()));
        command.env("KUBECONFIG", self.kubeadm.path("etc/kubernetes/super-admin.conf"));
        command
    }
}
