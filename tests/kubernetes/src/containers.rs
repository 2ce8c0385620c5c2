//! Converts the containers of the chart to commands. Each member has its own address on the loopback interface, and
//! claims, secrets and `ConfigMap`s are folders. The release must be `quorate` in the namespace `default`.

use crate::daemon::probe;
use crate::{items, name, text};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::Value;
use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use tempfile::TempDir;

/// The highest number of members.
const PODS_MAX: u8 = 9;

/// The programs, volumes and addresses of one release.
pub struct Containers {
    folder: TempDir,
    /// The second and third byte of all addresses.
    network: [u8; 2],
}

impl Containers {
    /// Prepares an image with the server under test.
    #[must_use]
    pub fn new() -> Self {
        let folder = tempfile::tempdir().expect("a temporary directory can be created");
        let program = fs::canonicalize(process::subject().path).expect("the program exists");
        for name in ["etcd", "etcdctl", "etcdutl", "quoratectl"] {
            std::os::unix::fs::symlink(&program, folder.path().join(name))
                .expect("the link can be created");
        }
        // Concurrent tests need different addresses, because the ports of pods are fixed. No other test has this number.
        Self { folder, network: process::free_address().port().to_be_bytes() }
    }

    /// Returns the directory in which the commands run.
    #[must_use]
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Returns the address of a member's pod.
    #[must_use]
    pub fn address(&self, number: u8) -> Ipv4Addr {
        Ipv4Addr::new(127, self.network[0], self.network[1], number + 1)
    }

    /// Returns the folder of a claim, a secret or a `ConfigMap`. It is created if it does not exist.
    #[must_use]
    pub fn volume(&self, name: &str) -> PathBuf {
        let folder = self.folder().join("volumes").join(name);
        fs::create_dir_all(&folder).expect("the directory can be created");
        folder
    }

    /// Writes the keys of a secret or a `ConfigMap` into its folder.
    pub fn store(&self, object: &Value) {
        for (key, value) in object["data"].as_object().into_iter().flatten() {
            let content = match text(&object["kind"]) {
                "Secret" => BASE64_STANDARD.decode(text(value)).expect("a secret is base64"),
                _ => text(value).into(),
            };
            // Running pods must never see a partly written file.
            let file =
                tempfile::NamedTempFile::new_in(self.folder()).expect("a file can be created");
            fs::write(&file, content).expect("the file can be written");
            file.persist(self.volume(name(object)).join(key)).expect("the file can be renamed");
        }
    }

    /// Writes the files of a TLS secret for all pods.
    pub fn write_certificates(&self, folder: &Path) {
        let ca = testkit::certificates::Authority::new("ca");
        let addresses = (0..PODS_MAX).map(|number| self.address(number).to_string());
        // Connections on the loopback interface come from this address.
        let names: Vec<String> = addresses.chain(["127.0.0.1".to_owned()]).collect();
        let pair = ca.sign("", &names.iter().map(String::as_str).collect::<Vec<_>>());
        for (file, text) in [("ca.crt", &ca.pem()), ("tls.crt", &pair.cert), ("tls.key", &pair.key)]
        {
            fs::write(folder.join(file), text).expect("the file can be written");
        }
    }

    /// Sends the request of a member's readiness probe.
    #[must_use]
    pub fn is_ready(&self, pod: &Value) -> bool {
        let container = &pod["spec"]["containers"][0];
        let request = &container["readinessProbe"]["httpGet"];
        let port = items(&container["ports"]).iter().find(|port| port["name"] == request["port"]);
        let port = port.and_then(|port| u16::try_from(port["containerPort"].as_u64()?).ok());
        let address = self.address(member_number(pod).expect("only members have probes"));
        let timeout = container["readinessProbe"]["timeoutSeconds"].as_u64();
        let timeout = Duration::from_secs(timeout.expect("the probe has a timeout"));
        probe(
            (address, port.expect("the probe names a port")).into(),
            text(&request["path"]),
            timeout,
        )
    }

    /// Returns the command that `kubectl exec` runs in a pod.
    #[must_use]
    pub fn exec(&self, pod: &Value, words: &[&str]) -> Command {
        let mut container = pod["spec"]["containers"][0].clone();
        container["command"] = vec![format!("/usr/local/bin/{}", words[0])].into();
        container["args"] = words[1..].into();
        let mut command = self.command(pod, &container, None);
        // A busy machine may need longer than by default.
        command.env("ETCDCTL_DIAL_TIMEOUT", "60s").env("ETCDCTL_COMMAND_TIMEOUT", "60s");
        command
    }

    /// Returns the command of a container. The client service leads to `ready_member`, or rejects connections.
    #[must_use]
    pub fn command(&self, pod: &Value, container: &Value, ready_member: Option<u8>) -> Command {
        let mut replacements = Vec::new();
        let mut env = Vec::new();
        for variable in items(&container["env"]) {
            let (name, value) = (text(&variable["name"]), self.value(pod, variable));
            replacements.push((format!("$({name})"), value.clone()));
            env.push((name, value));
        }
        if let Some(own) = member_number(pod).map(|number| self.address(number)) {
            replacements.extend(
                ["//0.0.0.0:", "//127.0.0.1:", "//localhost:"]
                    .map(|host| (host.to_owned(), format!("//{own}:"))),
            );
        }
        let hosts = (0..PODS_MAX).map(|number| (format!("quorate-{number}.quorate-peers"), number));
        for (host, number) in
            hosts.chain([("quorate".to_owned(), ready_member.unwrap_or(PODS_MAX))])
        {
            replacements.push((format!("{host}.default.svc"), self.address(number).to_string()));
        }
        for mount in items(&container["volumeMounts"]) {
            let volume = items(&pod["spec"]["volumes"])
                .iter()
                .find(|volume| volume["name"] == mount["name"]);
            let volume = volume.expect("the pod has the volume");
            // The process uses the temporary folder of the machine.
            if volume["emptyDir"].is_object() {
                continue;
            }
            let claim = volume["persistentVolumeClaim"]["claimName"].as_str();
            let folder =
                self.volume(claim.unwrap_or_else(|| text(&volume["secret"]["secretName"])));
            replacements.push((text(&mount["mountPath"]).to_owned(), folder.display().to_string()));
        }
        let localize = |text: &str| {
            replacements.iter().fold(text.to_owned(), |text, (from, to)| text.replace(from, to))
        };
        let mut words =
            items(&container["command"]).iter().chain(items(&container["args"])).map(text);
        let program = words.next().and_then(|path| path.strip_prefix("/usr/local/bin/"));
        let mut command =
            Command::new(self.folder().join(program.expect("a program of the image")));
        command.args(words.map(localize)).current_dir(self.folder());
        command.env_clear().envs(process::coverage_variable());
        command.envs(env.iter().map(|(name, value)| (name, localize(value))));
        command
    }

    fn value(&self, pod: &Value, variable: &Value) -> String {
        let source = &variable["valueFrom"];
        if let Some(reference) =
            source.get("secretKeyRef").or_else(|| source.get("configMapKeyRef"))
        {
            let file = self.volume(text(&reference["name"])).join(text(&reference["key"]));
            fs::read_to_string(file).expect("the key exists")
        } else if source["fieldRef"]["fieldPath"] == "metadata.name" {
            name(pod).to_owned()
        } else {
            text(&variable["value"]).to_owned()
        }
    }
}

/// Returns the number of a member's pod, or `None` for other pods.
pub(crate) fn member_number(pod: &Value) -> Option<u8> {
    pod["metadata"]["name"].as_str()?.strip_prefix("quorate-")?.parse().ok()
}
