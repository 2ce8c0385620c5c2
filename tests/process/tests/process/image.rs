//! The container image accepts the same commands as etcd's image and as earlier images of Quorate.
//!
//! The test needs no container engine: it builds and unpacks the image, and runs its commands in its root file system,
//! in separate namespaces. This requires root, or user namespaces.

#[path = "../../../../xtask/src/package/image.rs"]
mod archive;
mod commands;
mod network;

use commands::{CLUSTERS, Cluster, SERVERS, Server};
use network::Network;
use quorate_process::{TIMEOUT, subject};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::Instant;
use testkit::figures;

/// A shell script that starts a command in a container: it sets up the network, `/proc` and the volumes. Its arguments
/// are the root file system, the working directory, the volumes (`source:target`), `PATH=...` and the command.
const ENGINE: &str = r#"
root=$1 folder=$2 volumes=$3 path=$4
shift 4
ip link set lo up
mkdir -p "$root/proc"
mount -t proc proc "$root/proc"
for volume in $volumes; do
    mkdir -p "$root/${volume#*:}"
    mount --bind "${volume%%:*}" "$root/${volume#*:}"
done
exec env "$path" unshare --root "$root" --wd "$folder" -- "$@"
"#;

/// The flags of `unshare` for the namespaces of a container, in which the present user is root.
const NAMESPACES: [&str; 6] =
    ["--map-root-user", "--mount", "--net", "--pid", "--fork", "--kill-child"];

#[test]
fn the_image_accepts_the_commands_of_etcds_image_and_of_earlier_ones() {
    if let Some(missing) = missing() {
        return testkit::installed::report_missing(&missing);
    }
    let image = Image::build();
    for server in &SERVERS {
        starts_server(&image, server);
    }
    for cluster in &CLUSTERS {
        starts_cluster(&image, cluster);
    }
    starts_other_programs(&image);
    obeys_bitnamis_settings(&image);
    let lines = SERVERS.len() + CLUSTERS.len();
    figures::note("image", format!("{lines} command lines of etcd's users start it"));
}

/// Returns an empty volume that only its owner, which is root in the container, can access.
fn create_volume() -> tempfile::TempDir {
    let volume = tempfile::tempdir().expect("a temporary directory can be created");
    fs::set_permissions(volume.path(), fs::Permissions::from_mode(0o700))
        .expect("the permissions can be changed");
    volume
}

fn starts_server(image: &Image, server: &Server) {
    let Server { env, volume: target, args, data } = *server;
    let volume = create_volume();
    let volumes = format!("{}:{target}", volume.path().display());
    let container = image.run(env, &volumes, args).wait_healthy();
    let put = container.exec(&["etcdctl", "put", "greeting", "hello"]);
    assert_eq!(String::from_utf8_lossy(&put.stdout), "OK\n", "{args:?}");
    container.stop();
    assert!(volume.path().join(data).is_dir(), "{args:?} with {env:?}: no data in the volume");
    let container = image.run(env, &volumes, args).wait_healthy();
    let get = container.exec(&["quoratectl", "get", "greeting", "--print-value-only"]);
    assert_eq!(String::from_utf8_lossy(&get.stdout), "hello\n", "{args:?}");
}

fn starts_cluster(image: &Image, cluster: &Cluster) {
    const NAMES: [&str; 3] = ["etcd1", "etcd2", "etcd3"];
    let network = Network::create(&NAMES, &image.root());
    let members = NAMES.map(|name| format!("{name}=http://{name}:2380")).join(",");
    let volumes = NAMES.map(|_| create_volume());
    let containers: Vec<Container<'_>> = NAMES
        .iter()
        .zip(&volumes)
        .map(|(name, volume)| {
            let fill = |text: &str| text.replace("{name}", name).replace("{members}", &members);
            let volume = format!("{}:{}", volume.path().display(), cluster.volume);
            image.start(network.enter(name), name, &fill(cluster.env), &volume, &fill(cluster.args))
        })
        .collect();
    let containers: Vec<_> = containers.into_iter().map(Container::wait_healthy).collect();
    let put =
        containers[0].exec(&["etcdctl", "--endpoints=etcd2:2379", "put", "greeting", "hello"]);
    assert_eq!(String::from_utf8_lossy(&put.stdout), "OK\n", "{}", cluster.args);
    let get = containers[2].exec(&["etcdctl", "get", "greeting", "--print-value-only"]);
    assert_eq!(String::from_utf8_lossy(&get.stdout), "hello\n", "{}", cluster.args);
}

/// Starts a server from a snapshot, with a password and a mounted configuration file. The second start keeps the data.
fn obeys_bitnamis_settings(image: &Image) {
    let folders = [(); 4].map(|()| create_volume());
    let [old, new, snapshots, conf] = folders.each_ref().map(|folder| folder.path().display());
    let source =
        image.run("", &format!("{old}:/data {snapshots}:/init-snapshot"), "").wait_healthy();
    source.exec(&["etcdctl", "put", "key", "saved"]);
    source.exec(&["etcdctl", "snapshot", "save", "/init-snapshot/a.db"]);
    source.stop();
    fs::write(format!("{conf}/etcd.yaml"), "name: mounted\n").expect("the file can be written");
    let env =
        "ETCD_ROOT_PASSWORD=hunter2 ETCD_START_FROM_SNAPSHOT=yes ETCD_INIT_SNAPSHOT_FILENAME=a.db
               ETCD_CFG_ADVERTISE_CLIENT_URLS=http://advertised:2379";
    let volumes = format!("{new}:/data {snapshots}:/init-snapshot {conf}:/opt/bitnami/etcd/conf");
    for expected in ["key\nsaved\n", "key\nchanged\n"] {
        let container = image.run(env, &volumes, "").wait_healthy_with(&["--user=root:hunter2"]);
        let as_root = |args: &[&str]| {
            let output = container.exec(&[&["etcdctl", "--user=root:hunter2"], args].concat());
            String::from_utf8_lossy(&output.stdout).into_owned()
        };
        assert!(!container.exec(&["etcdctl", "put", "key", "anonymous"]).status.success());
        assert_eq!(as_root(&["get", "key"]), expected);
        assert_eq!(as_root(&["put", "key", "changed"]), "OK\n");
        let members = as_root(&["member", "list"]);
        assert!(members.contains("mounted") && members.contains("advertised"), "{members}");
        assert!(!container.read_log().contains("hunter2"));
        container.stop();
    }
}

fn starts_other_programs(image: &Image) {
    for (env, args, status, text) in [
        ("", "etcd --version", 0, "etcd Version: 3."),
        ("", "--version", 0, "etcd Version: 3."),
        ("", "etcdctl version", 0, "etcdctl version: 3."),
        ("", "/usr/local/bin/etcdutl version", 0, "etcdutl version: 3."),
        ("", "gateway start --help", 0, "--endpoints"),
        ("", "/bin/sh -c true", 127, "cannot start /bin/sh: No such file"),
        ("ETCD_START_FROM_SNAPSHOT=yes", "", 1, "ETCD_INIT_SNAPSHOT_FILENAME"),
    ] {
        let mut container = image.run(env, "", args);
        let exited = container.process.wait().expect("the exit status can be read");
        let log = container.read_log();
        assert!(exited.code() == Some(status) && log.contains(text), "{args:?}: {exited}: {log}");
    }
}

/// Returns the missing requirement if this machine cannot run the image.
fn missing() -> Option<String> {
    if !subject().is_quorate() {
        return Some("an image of the server under test".to_owned());
    }
    let mut probe = Command::new("unshare");
    let probe = probe.args(NAMESPACES).args(["ip", "link", "set", "lo", "up"]).output();
    match probe {
        Ok(output) if output.status.success() => None,
        Ok(output) => {
            let errors = String::from_utf8_lossy(&output.stderr).trim().to_owned();
            Some(format!("the right to create namespaces, and iproute2 ({errors})"))
        }
        Err(error) => Some(format!("the program unshare ({error})")),
    }
}

/// An unpacked image.
struct Image {
    folder: tempfile::TempDir,
    config: Value,
}

impl Image {
    /// Builds the image of the server under test, and unpacks it as an engine does.
    fn build() -> Self {
        let folder = tempfile::tempdir().expect("a temporary directory can be created");
        let (tree, file) = (folder.path().join("tree"), folder.path().join("image.tar"));
        for part in ["bin", "share/doc/quorate"] {
            fs::create_dir_all(tree.join(part)).expect("the directory can be created");
        }
        fs::copy(subject().path, tree.join("bin/quorate")).expect("the server is built");
        let packaging = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../packaging");
        archive::add_files(&tree, &packaging).expect("the files are added");
        archive::build(&tree, &file, "0").expect("the image is built");
        let unpack = |archive: &Path, folder: &Path| {
            fs::create_dir(folder).expect("the directory can be created");
            let mut tar = Command::new("tar");
            tar.arg("-xpf").arg(archive).arg("-C").arg(folder);
            assert!(
                tar.status().expect("tar starts").success(),
                "cannot unpack {}",
                archive.display()
            );
        };
        let layout = folder.path().join("layout");
        unpack(&file, &layout);
        let read = |path: &Path| -> Value {
            let text = fs::read(path).expect("the file is in the image");
            serde_json::from_slice(&text).expect("the file is JSON")
        };
        let blob = |part: &Value| {
            let digest = part["digest"].as_str().expect("the part has a digest").replace(':', "/");
            let path = layout.join("blobs").join(digest);
            assert_eq!(fs::metadata(&path).expect("the blob exists").len(), part["size"], "{part}");
            path
        };
        let manifest = read(&blob(&read(&layout.join("index.json"))["manifests"][0]));
        unpack(&blob(&manifest["layers"][0]), &folder.path().join("root"));
        let config = read(&blob(&manifest["config"]))["config"].clone();
        Self { folder, config }
    }

    /// Starts a container, as `podman run --env ... --volume ... IMAGE ...` does. Words are separated by white space.
    fn run(&self, env: &str, volumes: &str, args: &str) -> Container<'_> {
        let mut unshare = Command::new("unshare");
        unshare.args(NAMESPACES);
        self.start(unshare, "container", env, volumes, args)
    }

    /// Starts a container with a command that creates its namespaces.
    fn start(
        &self,
        mut command: Command,
        name: &str,
        env: &str,
        volumes: &str,
        args: &str,
    ) -> Container<'_> {
        command.args(["sh", "-euc", ENGINE, "sh"]).arg(self.root());
        command.arg(self.config["WorkingDir"].as_str().expect("the image has a working directory"));
        command.args([volumes, self.path()]).args(self.entry_point()).args(args.split_whitespace());
        command.env_clear().env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin");
        command.envs(env.split_whitespace().filter_map(|pair| pair.split_once('=')));
        let log = self.folder.path().join(format!("{name}.log"));
        let output = fs::File::create(&log).expect("the log can be created");
        command
            .stdin(Stdio::null())
            .stdout(output.try_clone().expect("the file handle can be duplicated"))
            .stderr(output);
        Container { image: self, process: command.spawn().expect("the container starts"), log }
    }

    fn root(&self) -> PathBuf {
        self.folder.path().join("root")
    }

    fn entry_point(&self) -> Vec<&str> {
        let words = self.config["Entrypoint"].as_array().expect("the image has an entry point");
        words.iter().filter_map(Value::as_str).collect()
    }

    /// Returns the only variable of the image, `PATH=...`.
    fn path(&self) -> &str {
        let variables = self.config["Env"].as_array().expect("the image has variables");
        assert!(variables.len() == 1, "variables would conflict with flags: {variables:?}");
        variables[0]
            .as_str()
            .filter(|text| text.starts_with("PATH="))
            .expect("the variable is PATH")
    }
}

/// A running container. It is killed when it is dropped.
struct Container<'a> {
    image: &'a Image,
    process: Child,
    log: PathBuf,
}

impl Container<'_> {
    fn read_log(&self) -> String {
        fs::read_to_string(&self.log).expect("the log exists")
    }

    /// Returns the first process of the container, which is a child of `unshare`.
    fn first_process(&self) -> Option<Pid> {
        let id = self.process.id();
        let children = fs::read_to_string(format!("/proc/{id}/task/{id}/children")).ok()?;
        Pid::from_raw(children.trim().parse().ok()?)
    }

    /// Runs a command in the container, as `podman exec` does.
    fn exec(&self, command: &[&str]) -> Output {
        let target = self.first_process().map_or(0, Pid::as_raw_pid).to_string();
        let mut enter = Command::new("nsenter");
        enter.args(["--target", &target, "--all", "--root", "--wd", "--"]);
        enter.args(command);
        let (name, value) = self.image.path().split_once('=').expect("the variable has a value");
        enter.env_clear().env(name, value).output().expect("nsenter starts")
    }

    /// Waits until a health check succeeds. There is no pause between the checks, because each waits for a response.
    fn wait_healthy(self) -> Self {
        self.wait_healthy_with(&[])
    }

    fn wait_healthy_with(mut self, flags: &[&str]) -> Self {
        let deadline = Instant::now() + TIMEOUT;
        while !self.exec(&[&["etcdctl", "endpoint", "health"], flags].concat()).status.success() {
            let status = self.process.try_wait().expect("the exit status can be read");
            let has_failed = status.is_some() || Instant::now() > deadline;
            assert!(!has_failed, "{status:?}: {}", self.read_log());
        }
        self
    }

    /// Stops the server, as `podman stop` does.
    fn stop(mut self) {
        let server = self.first_process().expect("the server runs");
        kill_process(server, Signal::TERM).expect("a signal can be sent to the server");
        let status = self.process.wait().expect("the exit status can be read");
        assert!(status.success(), "{status}: {}", self.read_log());
    }
}

impl Drop for Container<'_> {
    fn drop(&mut self) {
        // Ignore errors: `unshare` may have exited already. The processes of the container exit with it.
        drop(self.process.kill());
        drop(self.process.wait());
    }
}
