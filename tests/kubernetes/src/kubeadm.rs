//! The certificates, credentials and flags that the real kubeadm generates, in a temporary directory.

use crate::daemon::{Daemon, output};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

/// kubeadm rejects loopback addresses. This address is reserved for documentation, and is replaced in all flags and
/// credentials.
const PLACEHOLDER: &str = "192.0.2.1";

/// The number of lines of each log that a failed test prints.
const TAIL_LINES: usize = 25;

/// The files of a node of the control plane, and the logs of its processes.
pub(crate) struct Kubeadm {
    root: TempDir,
}

impl Kubeadm {
    pub fn can_run() -> bool {
        as_root().arg("true").status().is_ok_and(|status| status.success())
    }

    pub fn init(programs: &Path, version: &str, api_server: SocketAddr) -> Self {
        let this =
            Self { root: tempfile::tempdir().expect("a temporary directory can be created") };
        let format = if version < "1.31" { "v1beta3" } else { "v1beta4" };
        let config = format!(
            "apiVersion: kubeadm.k8s.io/{format}\n\
             kind: InitConfiguration\n\
             localAPIEndpoint: {{advertiseAddress: {PLACEHOLDER}, bindPort: {}}}\n\
             nodeRegistration: {{name: control-plane, criSocket: 'unix:///absent'}}\n\
             ---\n\
             apiVersion: kubeadm.k8s.io/{format}\n\
             kind: ClusterConfiguration\n\
             kubernetesVersion: v{version}\n\
             apiServer: {{certSANs: [127.0.0.1]}}\n",
            api_server.port()
        );
        this.write("kubeadm.yaml", config);
        for phase in ["certs all", "kubeconfig all", "etcd local", "control-plane all"] {
            let mut command = as_root();
            command.arg(programs.join("kubeadm")).arg("--rootfs").arg(this.root.path());
            output(
                command
                    .args(["init", "phase"])
                    .args(phase.split(' '))
                    .arg("--config=/kubeadm.yaml"),
            );
        }
        for user in ["super-admin", "controller-manager", "scheduler"] {
            let file = format!("etc/kubernetes/{user}.conf");
            this.write(&file, this.read(&file));
        }
        let admin = this.read("etc/kubernetes/super-admin.conf");
        for (field, file) in
            [("client-certificate-data: ", "admin.crt"), ("client-key-data: ", "admin.key")]
        {
            let data = admin.lines().find_map(|line| line.trim().strip_prefix(field));
            let data = BASE64_STANDARD.decode(data.expect("the administrator has a certificate"));
            this.write(file, data.expect("the field is base64"));
        }
        this
    }

    pub fn path(&self, file: &str) -> PathBuf {
        self.root.path().join(file)
    }

    /// Returns the path of a certificate or key.
    pub fn pki(&self, file: &str) -> PathBuf {
        self.path("etc/kubernetes/pki").join(file)
    }

    /// Starts a program with the flags in the manifest of a static pod. `flags` replace those with the same name.
    pub fn start(&self, program: &Path, manifest: &str, flags: &[String], log: &str) -> Daemon {
        let manifest = self.read(&format!("etc/kubernetes/manifests/{manifest}.yaml"));
        let manifest = manifest.replace("=/", &format!("={}/", self.root.path().display()));
        let is_replaced =
            |old: &str| flags.iter().any(|new| new.split('=').next() == old.split('=').next());
        let items = manifest.lines().filter_map(|line| line.trim().strip_prefix("- "));
        let mut command = Command::new(program);
        command.args(items.filter(|item| item.starts_with("--") && !is_replaced(item))).args(flags);
        command.env_clear().envs(process::coverage_variable()).current_dir(self.root.path());
        Daemon::start(&mut command, &self.path(&format!("{log}.log")))
    }

    fn read(&self, file: &str) -> String {
        let text = fs::read_to_string(self.path(file)).expect("kubeadm has written the file");
        text.replace(PLACEHOLDER, "127.0.0.1")
    }

    fn write(&self, file: &str, content: impl AsRef<[u8]>) {
        fs::write(self.path(file), content).expect("the file can be written");
    }
}

impl Drop for Kubeadm {
    /// Keeps the files of a failed test, and prints the end of each log.
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        self.root.disable_cleanup(true);
        let files = fs::read_dir(self.root.path()).into_iter().flatten().flatten();
        for path in files.map(|file| file.path()) {
            if path.extension().is_some_and(|extension| extension == "log") {
                let log = fs::read_to_string(&path).unwrap_or_default();
                let lines: Vec<&str> = log.lines().collect();
                let tail = &lines[lines.len().saturating_sub(TAIL_LINES)..];
                println!("==> {}\n{}", path.display(), tail.join("\n"));
            }
        }
    }
}

/// Returns a command that runs its arguments with the right to call chroot, which `--rootfs` needs.
fn as_root() -> Command {
    let mut command = Command::new("unshare");
    command.args((!rustix::process::geteuid().is_root()).then_some("--map-root-user"));
    command
}
