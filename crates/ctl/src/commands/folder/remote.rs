//! [`Remote`]: a host of the folder, as ssh shows it.

use super::ssh::Session;
use crate::Exit;
use crate::key_text::message_text;
use doctor::folder::{CONFIG_FILE, Host, Installed, KEY_FILE};
use net::{Address, Endpoint};

const LOG_LINES: usize = 12;

/// Longer lines of the level `info` are cut, because some list all settings.
const INFO_CHARACTERS_MAX: usize = 240;

/// The state of one member.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Activity {
    /// It serves in a cluster of this size, which is 0 if the member does not report it.
    Serving(usize),
    /// It has joined its cluster, but does not serve.
    Unready,
    /// It runs, but has not joined its cluster, or hangs.
    Waiting,
    /// It runs, but has no metrics port without TLS. So it may serve.
    Unexamined,
    Stopped,
    /// Its host cannot be reached.
    #[default]
    Unknown,
}

impl Activity {
    pub(super) fn may_serve(self) -> bool {
        matches!(self, Self::Serving(_) | Self::Unexamined)
    }

    /// Returns true if the member runs, and may have data.
    pub(super) fn has_joined(self) -> bool {
        self.may_serve() || self == Self::Unready
    }

    /// Returns the words that follow the member's name in a sentence.
    pub(super) fn describe(self) -> &'static str {
        match self {
            Self::Serving(_) => "serves",
            Self::Unready => "does not serve",
            Self::Waiting => "waits for its cluster",
            Self::Unexamined => {
                "runs, but has no metrics port without TLS that shows whether it serves"
            }
            Self::Stopped => "is stopped",
            Self::Unknown => "cannot be examined through ssh",
        }
    }
}

/// The output of the function `status`.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(super) struct Status {
    pub activity: Activity,
    /// The id of the unit's process, or 0.
    pub process: u32,
    pub has_unit: bool,
    /// Whether the process has told systemd that it is ready.
    pub is_active: bool,
    /// Whether an earlier deployment has copied files, and has not reached their restart.
    pub needs_restart: bool,
    pub has_old_program: bool,
    pub waits_for_restore: bool,
}

impl Status {
    fn parse(output: &str) -> Self {
        let mut status = Self::default();
        for word in output.split_whitespace() {
            match word.split_once('=').unwrap_or((word, "")) {
                ("process", id) => status.process = id.parse().unwrap_or(0),
                ("has-unit", _) => status.has_unit = true,
                ("is-active", _) => status.is_active = true,
                ("needs-restart", _) => status.needs_restart = true,
                ("has-old-program", _) => status.has_old_program = true,
                ("waits-for-restore", _) => status.waits_for_restore = true,
                ("serving", size) => status.activity = Activity::Serving(size.parse().unwrap_or(0)),
                ("unready", _) => status.activity = Activity::Unready,
                ("waiting", _) => status.activity = Activity::Waiting,
                ("unexamined", _) => status.activity = Activity::Unexamined,
                ("stopped", _) => status.activity = Activity::Stopped,
                _ => {}
            }
        }
        status
    }
}

pub(super) struct Remote<'a> {
    pub host: &'a Host,
    /// A host gets one attempt only, because repeated failures of a login can lock the user out.
    session: Result<Session, String>,
    /// `None` if the host has no configuration.
    pub installed: Option<Installed>,
    /// The process that this command has told systemd to replace. It can still respond for a moment.
    pub replaced_process: Option<u32>,
}

impl<'a> Remote<'a> {
    pub(super) async fn connect(host: &'a Host, config_dir: &str) -> Self {
        let mut session = Session::open(&host.address, config_dir).await;
        let mut installed = None;
        if let Ok(open) = &mut session {
            match read_installed(open).await {
                Ok(found) => installed = found,
                Err(reason) => session = Err(reason),
            }
        }
        Self { host, session, installed, replaced_process: None }
    }

    /// Returns the reason why the login has failed.
    pub(super) fn failure(&self) -> Option<String> {
        let Host { name, address, .. } = self.host;
        let reason = self.session.as_ref().err()?;
        Some(format!("`ssh {address} sudo bash` does not reach {name}: {reason}"))
    }

    /// Runs calls of the session, and adds the host's name to their error.
    pub(super) async fn run<T>(
        &mut self,
        calls: impl AsyncFnOnce(&mut Session) -> Result<T, String>,
    ) -> Result<T, Exit> {
        let result = match &mut self.session {
            Ok(session) => calls(session).await,
            Err(reason) => Err(reason.clone()),
        };
        let Host { name, address, .. } = self.host;
        result.map_err(|reason| Exit::error(format!("{name} at {address}: {reason}")))
    }

    pub(super) async fn status(&mut self) -> Result<Status, Exit> {
        // The member can still run with the settings of the host.
        let earlier = self.installed.iter().flat_map(Installed::metrics_urls);
        let mut metrics_urls = self.host.metrics_urls.clone();
        metrics_urls.extend(earlier.filter(|url| !self.host.metrics_urls.contains(url)));
        let ports =
            [probes("health", &metrics_urls), probes("peer", &self.host.peer_urls)].concat();
        let words = Vec::from_iter(["status"].into_iter().chain(ports.iter().map(String::as_str)));
        let mut status = Status::parse(&self.run(async |ssh| ssh.call(&words).await).await?);
        if self.runs_trial() {
            status.activity = Activity::Stopped;
        }
        // A new process has the folder's metrics port. If only its peer port responds, it is starting, or about to exit.
        let is_new = self.replaced_process.is_some_and(|replaced| replaced != status.process);
        let has_metrics_port = !self.host.metrics_urls.is_empty();
        if is_new && has_metrics_port && status.activity == Activity::Unexamined {
            status.activity = Activity::Waiting;
        }
        Ok(status)
    }

    pub(super) async fn activity(&mut self) -> Activity {
        self.status().await.unwrap_or_default().activity
    }

    /// The package starts a member for a trial, which only the host itself can reach.
    fn runs_trial(&self) -> bool {
        self.replaced_process.is_none() && self.installed.as_ref().is_some_and(Installed::is_trial)
    }

    /// Does not wait for the member.
    pub(super) async fn restart(&mut self) -> Result<(), Exit> {
        let process = self.status().await?.process;
        self.run(async |ssh| ssh.call(&["restart"]).await).await?;
        self.replaced_process = Some(process);
        Ok(())
    }

    /// Returns the last lines of the member's log, each with an indentation.
    pub(super) async fn log(&mut self) -> String {
        let count = LOG_LINES.to_string();
        let log = self.run(async |ssh| ssh.call(&["log", &count]).await).await;
        let shorten = |line: &str| match line.contains(r#""level":"info""#) {
            true => line.chars().take(INFO_CHARACTERS_MAX).collect(),
            false => line.to_owned(),
        };
        let log = log.unwrap_or_else(|exit| exit.text);
        log.lines().map(|line| format!("  {}\n", message_text(&shorten(line)))).collect()
    }
}

async fn read_installed(ssh: &mut Session) -> Result<Option<Installed>, String> {
    let (config, key) = (ssh.read(CONFIG_FILE).await?, ssh.read(KEY_FILE).await?);
    let Some(mut installed) = Installed::parse(&config, &key) else { return Ok(None) };
    if let Some(name) = installed.public_key_name() {
        installed.set_public_keys(&ssh.read(&name).await?);
    }
    Ok(Some(installed))
}

/// Returns the arguments with which the function `activity` tries some URLs.
fn probes(function: &str, urls: &[String]) -> Vec<String> {
    let addresses = urls.iter().filter_map(|url| Address::parse(url).ok());
    let groups = addresses.filter_map(|address| {
        let Endpoint::Tcp(authority) = &address.endpoint else { return None };
        let (_, port) = authority.rsplit_once(':')?;
        Some([function, address.host(), port].map(str::to_owned))
    });
    groups.flatten().collect()
}
