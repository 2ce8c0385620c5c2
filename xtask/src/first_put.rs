//! `first-put`: measures the time from a clone to the first put, compared with an earlier commit.
//!
//! The speed of a machine can change within minutes. So both commits are built in the same period, in alternating turns
//! of some seconds, each with all processors. The earlier commit takes about twice as long, so the present one is built
//! twice in that time. Every build has its own `CARGO_HOME`, so that the time includes the downloads. The clone is
//! outside of the checkout, whose cargo settings would apply otherwise.

use crate::comparison::Addresses;
use crate::{root, shell};
use anyhow::{Context, Result, bail, ensure};
use rustix::process::{Pid, Signal, kill_process_group};
use std::fs::{self, File};
use std::io::{BufRead, BufReader, PipeReader, Write};
use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// The time for which one build runs before the other one continues.
const TURN: Duration = Duration::from_secs(4);

/// The server's log message when it accepts clients.
const READY: &str = "ready to serve client requests";

/// The name of the file with the output of a build.
const LOG: &str = "log";

/// The program that sends the put. Any version is suitable.
const ETCDCTL: &str = "target/peers/etcd-3.7.5/etcdctl";

/// Clones the repository into `$FOLDER`, and runs the command from its README.
const STEPS: &str = r#"set -e
git clone --quiet "$REPOSITORY" "$FOLDER/clone"
cd "$FOLDER/clone"
git checkout --quiet "$COMMIT"
exec ./start --data-dir="$FOLDER/data" \
    --listen-client-urls="http://$CLIENT" --advertise-client-urls="http://$CLIENT" \
    --listen-peer-urls="http://$PEER" --initial-advertise-peer-urls="http://$PEER" \
    --initial-cluster="default=http://$PEER""#;

/// Compares the present commit with `earlier`.
pub fn run(earlier: &str) -> Result<()> {
    ensure!(root().join(ETCDCTL).exists(), "{ETCDCTL} does not exist: run cargo xtask peers");
    println!("{}", shell::heading()?);
    let mut before = Candidate::new("before", earlier, 1);
    let mut now = Candidate::new("now", "HEAD", 2);
    while !(before.is_done() && now.is_done()) {
        before.run_turn()?;
        now.run_turn()?;
    }
    println!("now / before: {:.3}", now.mean() / before.mean());
    println!("The programs are target/first-put/before/quorate and .../now/quorate.");
    Ok(())
}

/// A commit that is built `builds` times.
struct Candidate {
    name: &'static str,
    commit: String,
    builds: usize,
    /// The time of each completed build up to the first put.
    seconds: Vec<f64>,
    build: Option<Build>,
}

impl Candidate {
    fn new(name: &'static str, commit: &str, builds: usize) -> Self {
        Self { name, commit: commit.to_owned(), builds, seconds: Vec::new(), build: None }
    }

    fn is_done(&self) -> bool {
        self.seconds.len() == self.builds
    }

    fn run_turn(&mut self) -> Result<()> {
        if self.is_done() {
            return Ok(());
        }
        let mut build = match self.build.take() {
            Some(build) => build,
            None => Build::start(&self.commit)?,
        };
        if !build.run_turn().with_context(|| format!("{} ({})", self.name, self.commit))? {
            self.build = Some(build);
            return Ok(());
        }
        let directory = root().join("target/first-put").join(self.name);
        fs::create_dir_all(&directory)?;
        let program = directory.join("quorate");
        fs::copy(build.folder.path().join("clone/target/release/quorate"), &program)?;
        let seconds = build.elapsed.as_secs_f64();
        drop(build);
        let bytes = fs::metadata(&program)?.len();
        println!("{} ({}): {seconds:.0} s, program of {bytes} bytes", self.name, self.commit);
        self.seconds.push(seconds);
        Ok(())
    }

    fn mean(&self) -> f64 {
        self.seconds.iter().sum::<f64>() / self.seconds.len() as f64
    }
}

/// A process group that clones and builds a commit, and starts the server. It is stopped outside of its turns.
struct Build {
    child: Child,
    /// Kills all processes of the group and removes the folder when its standard input is closed. This also happens if
    /// this program is interrupted.
    keeper: Child,
    ready: Receiver<()>,
    /// Removed after all processes have exited.
    folder: TempDir,
    client: SocketAddr,
    /// The sum of its turns.
    elapsed: Duration,
}

impl Build {
    fn start(commit: &str) -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let home = folder.path().join("home");
        fs::create_dir(&home)?;
        // This file can specify a registry mirror.
        let settings = std::env::home_dir().map(|home| home.join(".cargo/config.toml"));
        if let Some(settings) = settings.filter(|settings| settings.exists()) {
            fs::copy(settings, home.join("config.toml"))?;
        }
        let Addresses { client, peer } = Addresses::free()?;
        let (output, input) = std::io::pipe()?;
        let mut command = Command::new("sh");
        command.args(["-c", STEPS]).process_group(0).env("CARGO_HOME", home);
        command.env("REPOSITORY", root()).env("FOLDER", folder.path()).env("COMMIT", commit);
        command.env("CLIENT", client.to_string()).env("PEER", peer.to_string());
        // The build settings of `cargo xtask` do not apply to these builds.
        for name in ["CARGO_TARGET_DIR", "RUSTFLAGS", "CARGO_ENCODED_RUSTFLAGS"] {
            command.env_remove(name);
        }
        command.stdin(Stdio::null()).stdout(input.try_clone()?).stderr(input);
        let child = command.spawn()?;
        let ready = watch_log(output, File::create(folder.path().join(LOG))?);
        let keeper = Command::new("sh")
            .args(["-c", r#"read -r _; kill -KILL -$0; rm -rf "$1""#, &child.id().to_string()])
            .arg(folder.path())
            .process_group(0)
            .stdin(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()?;
        Ok(Self { child, keeper, ready, folder, client, elapsed: Duration::ZERO })
    }

    /// Runs the processes for one turn. Returns true after the response to the first put.
    fn run_turn(&mut self) -> Result<bool> {
        let started = Instant::now();
        self.signal(Signal::CONT)?;
        let is_ready = match self.ready.recv_timeout(TURN) {
            Ok(()) => true,
            Err(RecvTimeoutError::Timeout) => false,
            Err(RecvTimeoutError::Disconnected) => {
                bail!(
                    "the build or the server has exited:\n{}",
                    fs::read_to_string(self.folder.path().join(LOG))?
                )
            }
        };
        if is_ready {
            let mut put = shell::command(ETCDCTL, &["put", "greeting", "hello"]);
            put.arg(format!("--endpoints={}", self.client));
            shell::read(put)?;
        }
        self.elapsed += started.elapsed();
        self.signal(Signal::STOP)?;
        Ok(is_ready)
    }

    fn signal(&self, signal: Signal) -> Result<()> {
        let group = i32::try_from(self.child.id()).ok().and_then(Pid::from_raw);
        kill_process_group(group.context("the process id is invalid")?, signal)?;
        Ok(())
    }
}

impl Drop for Build {
    fn drop(&mut self) {
        drop(self.keeper.stdin.take());
        // The processes are killed already, so a failure does not matter.
        self.keeper.wait().ok();
        self.child.wait().ok();
    }
}

/// Writes the output to `log`, and sends a message when the server is ready.
fn watch_log(output: PipeReader, mut log: File) -> Receiver<()> {
    let (ready, receiver) = sync_channel(1);
    std::thread::spawn(move || {
        for line in BufReader::new(output).split(b'\n').map_while(Result::ok) {
            let line = String::from_utf8_lossy(&line);
            // The log is only needed after a failure, so write errors are ignored.
            writeln!(log, "{line}").ok();
            if line.contains(READY) {
                ready.try_send(()).ok();
            }
        }
    });
    receiver
}
