//! Continuous backups, with the commands of an operator.

mod bucket;
mod empty_members;
mod faults;
mod folders;
mod forced;
mod operators;
mod rehearsals;
mod servers;
mod snapshot_files;

use crate::http::client::get;
use quorate_process::{Options, Server, TIMEOUT, subject};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use tokio::task::block_in_place;

struct Backup {
    location: String,
    /// The directory in which the folder or the server keeps the objects.
    disk: PathBuf,
    env: Vec<(String, String)>,
    folder: tempfile::TempDir,
}

impl Backup {
    fn in_folder() -> Self {
        let folder = tempfile::tempdir().expect("the directory can be created");
        Self {
            location: folder.path().join("backup").display().to_string(),
            disk: folder.path().join("backup"),
            env: Vec::new(),
            folder,
        }
    }

    fn options(&self) -> Options {
        let options = Options { env: self.env.clone(), ..Options::without_sync() };
        options
            .flag(&format!("--backup-to={}", self.location))
            .flag("--backup-interval=50ms")
            .flag("--bcrypt-cost=4")
    }

    /// Returns the standard output, or both outputs after a failure.
    fn run(&self, program: &str, args: &[&str]) -> Result<String, String> {
        self.outputs(program, args).map(|[output, _]| output)
    }

    /// Like [`Self::run`], but also returns the standard error output after a success.
    fn outputs(&self, program: &str, args: &[&str]) -> Result<[String; 2], String> {
        let mut command = Command::new(subject().path);
        command
            .arg0(program)
            .args(args)
            .env_clear()
            .env("TZ", "UTC")
            .envs(self.env.clone())
            .current_dir(&self.folder);
        let ended = block_in_place(|| command.envs(quorate_process::coverage_variable()).output())
            .expect("the program starts");
        let [output, errors] = [ended.stdout, ended.stderr]
            .map(|bytes| String::from_utf8_lossy(&bytes).trim().to_owned());
        if ended.status.success() { Ok([output, errors]) } else { Err(output + &errors) }
    }

    /// Creates the files `<name>.key` and `<name>.pub`. Returns the members' flag.
    fn create_key(&self, name: &str) -> String {
        let public = self.run("quorate", &["backup", "keygen", &format!("{name}.key")]);
        let path = self.folder.path().join(format!("{name}.pub"));
        std::fs::write(&path, public.expect("the key is new")).expect("the file can be written");
        format!("--backup-public-key-file={}", path.display())
    }

    /// Returns the paths of the objects, the oldest first.
    fn objects(&self) -> Vec<PathBuf> {
        let entries = |dir: &Path| {
            Vec::from_iter(
                dir.read_dir().expect("the folder exists").flatten().map(|entry| entry.path()),
            )
        };
        let mut files = Vec::from_iter(entries(&self.disk).iter().flat_map(|dir| entries(dir)));
        files.sort_by_cached_key(|path| path.metadata().and_then(|file| file.modified()).ok());
        files
    }

    fn verify(&self) -> String {
        self.run("quorate", &["backup", "verify", &self.location]).expect("the backup is intact")
    }

    fn restore(&self, args: &[&str]) -> Result<String, String> {
        self.run("quorate", &[&["restore", "--from", &self.location], args].concat())
    }

    fn restore_member(
        &self,
        member: &Server,
        cluster: &str,
        args: &[&str],
    ) -> Result<String, String> {
        let (dir, url) = (member.data_dir().display().to_string(), member.peer_url());
        let identity = [
            "--name",
            member.name(),
            "--data-dir",
            &dir,
            "--initial-cluster",
            cluster,
            "--initial-advertise-peer-urls",
            &url,
        ];
        self.restore(&[&identity, args].concat())
    }

    fn start_restored(&self, args: &[&str]) -> Result<[Server; 1], String> {
        let mut server = Server::prepare(&subject(), Options::without_sync());
        self.restore_member(&server, &format!("{}={}", server.name(), server.peer_url()), args)?;
        block_in_place(|| server.restart());
        Ok([server])
    }
}

fn metric(member: &Server, name: &str) -> f64 {
    let page = block_in_place(|| get(member.client_address(), "/metrics"));
    page.lines()
        .find_map(|line| {
            line.strip_prefix("quorate_backup_")?.strip_prefix(name)?.trim().parse().ok()
        })
        .expect("the metric exists")
}

async fn wait_until_saved(members: &[Server]) {
    let deadline = Instant::now() + TIMEOUT;
    while let Some(member) = members.iter().find(|member| metric(member, "lag_seconds") > 0.0) {
        assert!(Instant::now() < deadline, "the backup lags:\n{}", member.log());
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}
