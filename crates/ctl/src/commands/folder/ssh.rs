//! [`Ssh`]: asks a host for the state of its member, for a computer that cannot reach the client port.

use doctor::folder::Host;
use go::shell_word;
use net::{Address, Endpoint};
use std::collections::BTreeSet;
use std::io::{self, Read as _, Seek as _, Write as _};
use std::process::Command;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Leaves time to type a password.
const TIMEOUT: Duration = Duration::from_secs(20);

/// The state of one member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Activity {
    /// It serves in a cluster of this size, which is 0 if the member does not report it.
    Serving(usize),
    /// It has joined its cluster, but does not serve.
    Unready,
    /// It accepts connections, but sends nothing.
    Waiting,
    /// It runs, but has no metrics port without TLS. So it may serve.
    Unexamined,
    Stopped,
    Unknown,
}

pub(super) struct Ssh {
    is_enabled: bool,
    /// Each of these hosts gets one attempt only, because repeated failures of a login can lock the user out.
    failed: BTreeSet<String>,
    pub warnings: Vec<String>,
}

impl Ssh {
    pub(super) fn new(is_enabled: bool) -> Self {
        Self { is_enabled, failed: BTreeSet::new(), warnings: Vec::new() }
    }

    /// Takes `&mut self`, so that only one process can prompt at the terminal.
    pub(super) async fn probe(&mut self, host: &Host) -> Activity {
        if !self.is_enabled || self.failed.contains(&host.name) {
            return Activity::Unknown;
        }
        let output = run(host).await.unwrap_or_else(|error| go::io_error_text(&error));
        parse(&output).unwrap_or_else(|| {
            self.failed.insert(host.name.clone());
            self.warnings.push(format!(
                "`ssh {} bash` does not show whether {} runs: {}",
                host.address,
                host.name,
                output.lines().last().unwrap_or("no output")
            ));
            Activity::Unknown
        })
    }
}

fn script(host: &Host) -> String {
    let calls = |function: &str, urls: &[String]| {
        let addresses = urls.iter().filter_map(|url| Address::parse(url).ok());
        String::from_iter(addresses.filter_map(|address| {
            let Endpoint::Tcp(authority) = &address.endpoint else { return None };
            let (_, port) = authority.rsplit_once(':')?;
            Some(format!("{function} {} {port}\n", shell_word(address.host())))
        }))
    };
    let (health, peer) = (calls("health", &host.metrics_urls), calls("peer", &host.peer_urls));
    format!("{}{health}{peer}conclude\n", include_str!("probe.sh"))
}

/// Returns the output of the script and of ssh.
async fn run(host: &Host) -> io::Result<String> {
    // With its own input, ssh cannot read the lines that wait at the terminal.
    let mut input = tempfile::tempfile()?;
    input.write_all(script(host).as_bytes())?;
    input.rewind()?;
    // With `ControlPersist`, a process in the background would keep a pipe open.
    let mut output = tempfile::tempfile()?;
    let mut ssh = Command::new("ssh")
        .args([&host.address, "bash"])
        .stdin(input)
        .stdout(output.try_clone()?)
        .stderr(output.try_clone()?)
        .spawn()?;
    let started = Instant::now();
    while ssh.try_wait()?.is_none() {
        if started.elapsed() > TIMEOUT {
            ssh.kill()?;
            ssh.wait()?;
            return Err(io::ErrorKind::TimedOut.into());
        }
        sleep(Duration::from_millis(20)).await;
    }
    let mut bytes = Vec::new();
    output.rewind()?;
    output.read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// A login can print further lines.
fn parse(output: &str) -> Option<Activity> {
    let (_, report) = output.rsplit_once("quorate-member: ")?;
    Some(match report.lines().next()?.trim() {
        "unready" => Activity::Unready,
        "waiting" => Activity::Waiting,
        "unexamined" => Activity::Unexamined,
        "stopped" => Activity::Stopped,
        other => Activity::Serving(other.strip_prefix("serving ")?.parse().ok()?),
    })
}
