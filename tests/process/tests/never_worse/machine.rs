//! A member with its disks and its service manager.

use crate::network::THIN_LINK_BYTES_PER_SECOND;
use crate::report::EventKind;
use crate::scenario::{Fault, Kind, Scenario};
use chrono::{DateTime, Utc};
use quorate_process::{Options, Program, Server, Usage, free_address, is_panic_line};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;
use testkit::certificates::Authority;
use tokio::time::Instant;

/// With an absence, members keep this number of entries for their followers.
pub const KEPT_ENTRIES: u64 = 600;

/// A service manager kills a member that has not stopped in this time.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
const RESTART_PAUSE: Duration = Duration::from_secs(2);
/// `Server` keeps only the last lines of a log, and etcd can fill them in a minute.
const LOG_PERIOD: Duration = Duration::from_secs(10);

/// Returns a path in the folder of the search.
pub fn state(name: &str) -> PathBuf {
    PathBuf::from(std::env::var_os("STATE").expect("scripts/bad-days sets it")).join(name)
}

/// Returns the path of a Go program that `scripts/bad-days` has built.
pub fn go_program(name: &str) -> PathBuf {
    PathBuf::from(std::env::var_os("BIN").expect("scripts/bad-days sets it")).join(name)
}

pub struct Machine {
    pub server: Server,
    /// The address for the clients of the scenario. The operator uses another port, without TLS.
    pub endpoint: SocketAddr,
    pub metrics: SocketAddr,
    pub relay: SocketAddr,
    pub id: u64,
    pub is_enabled: bool,
    /// The logs of the processes that have ended.
    pub log: String,
    pub peak_mib: u64,
    pub events: BTreeSet<(DateTime<Utc>, EventKind)>,
    events_read_at: Instant,
    process: Process,
    delays: [u64; 2],
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Process {
    Down { until: Instant },
    Running,
    Paused,
    Stopping { until: Instant, downtime: Duration },
}

impl Machine {
    pub fn new(
        scenario: &Scenario,
        position: usize,
        subject: &Program,
        authority: &Authority,
    ) -> Self {
        let program = match scenario.neighbour(position) {
            None => subject.clone(),
            Some(neighbour) => neighbour.program().expect("the search has found it before"),
        };
        let scheme = scenario.scheme();
        let options =
            Options { name: format!("m{position}"), peer_scheme: scheme, ..Options::default() };
        let options = options.with_drawn_workers(scenario.seed);
        // Further threads of Go would only compete with other clusters.
        let options =
            options.env("GOMAXPROCS", "1").env("SLOWDISK_PROGRAM", &program.path.to_string_lossy());
        let mut server =
            Server::prepare(&Program { path: go_program("slowdisk"), ..program }, options);
        let [relay, endpoint, metrics] = std::array::from_fn(|_| free_address());
        server.add_flag(&format!("--listen-metrics-urls=http://{metrics}"));
        server.set_advertised_peer_url(format!("{scheme}://{relay}"));
        server.add_flag(&format!(
            "--listen-client-urls=http://{},{scheme}://{endpoint}",
            server.client_address()
        ));
        if scenario.has(&[Kind::Absence]) && !server.program().is_older() {
            server.add_flag("--snapshot-count=100");
            server.add_flag(&format!("--snapshot-catchup-entries={KEPT_ENTRIES}"));
        }
        if scenario.has_log_directory {
            server.add_flag(&format!("--wal-dir={}/wal", server.folder().display()));
        }
        if scenario.has_small_quota {
            server.add_flag(&format!(
                "--quota-backend-bytes={}",
                (3 * scenario.transfer + 2) * THIN_LINK_BYTES_PER_SECOND
            ));
        }
        if scenario.is_secure {
            let own = authority.sign("member", &["127.0.0.1"]);
            for (name, text) in [
                ("cert", own.cert),
                ("key", own.key),
                ("ca", authority.pem()),
                ("secret", "s".repeat(32)),
            ] {
                std::fs::write(server.folder().join(name), text).expect("the folder exists");
            }
            let flags = "--cert-file=cert --key-file=key --peer-cert-file=cert --peer-key-file=key --peer-trusted-ca-file=ca \
                --auth-token=jwt,sign-method=HS256,priv-key=secret,ttl=1h --bcrypt-cost=4";
            flags.split(' ').for_each(|flag| server.add_flag(flag));
        }
        Self {
            server,
            endpoint,
            metrics,
            relay,
            id: 0,
            is_enabled: position < scenario.voters,
            log: String::new(),
            peak_mib: 0,
            events: BTreeSet::new(),
            events_read_at: Instant::now(),
            process: Process::Down { until: Instant::now() },
            delays: [0; 2],
        }
    }

    /// Brings the process into the state that its present faults require.
    pub fn manage(&mut self, faults: &[Fault]) {
        let now = Instant::now();
        if now > self.events_read_at + LOG_PERIOD {
            self.read_events();
        }
        let has = |kind| faults.iter().any(|fault| fault.kind == kind);
        // The length of a stop counts from the exit, so that it is equal for programs that stop at different speeds.
        let stops = faults.iter().filter(|fault| matches!(fault.kind, Kind::Stop | Kind::Restart));
        let downtime = stops.map(|fault| fault.time.end - fault.time.start).max();
        let must_stop = downtime.is_some();
        let is_killed = has(Kind::Kill) || has(Kind::Absence);
        self.process = match self.process {
            Process::Down { until }
                if now < until || must_stop || is_killed || !self.is_enabled =>
            {
                return;
            }
            Process::Down { .. } => {
                self.server.spawn();
                Process::Running
            }
            Process::Stopping { until, downtime } if now > until || !self.server.runs() => {
                self.end(now + downtime)
            }
            _ if !self.server.runs() => {
                self.events.insert((Utc::now(), EventKind::Exit));
                self.end(now + RESTART_PAUSE)
            }
            _ if is_killed => self.end(now),
            Process::Running | Process::Paused if must_stop => {
                self.server.resume();
                self.server.terminate();
                let downtime = Duration::from_secs(downtime.unwrap_or_default());
                Process::Stopping { until: now + STOP_TIMEOUT, downtime }
            }
            Process::Running if has(Kind::Pause) => {
                self.server.pause();
                Process::Paused
            }
            Process::Paused if !has(Kind::Pause) => {
                self.server.resume();
                Process::Running
            }
            unchanged => unchanged,
        };
    }

    pub fn is_up(&self) -> bool {
        matches!(self.process, Process::Running | Process::Paused)
    }

    fn end(&mut self, until: Instant) -> Process {
        if self.server.runs() {
            self.peak_mib =
                self.peak_mib.max(Usage::of(self.server.pid()).map_or(0, |usage| usage.peak_mib));
            // `Server::kill` would fail the whole search after a panic of one member.
            rustix::process::kill_process(self.server.pid(), rustix::process::Signal::KILL)
                .expect("it is a child");
        }
        tokio::task::block_in_place(|| self.server.wait_for_exit());
        self.read_events();
        self.log += &(self.server.log() + "\n");
        Process::Down { until }
    }

    pub fn set_disks(&mut self, faults: &[Fault], usual_millis: u64) {
        let disks =
            [("log-delay", [Kind::SlowLog, Kind::HangingLog]), ("store-delay", Kind::OF_STORES)];
        for ((file, kinds), delay) in disks.into_iter().zip(&mut self.delays) {
            let faults = faults.iter().filter(|fault| kinds.contains(&fault.kind));
            let millis = faults.map(|fault| fault.kind.delay_millis()).fold(usual_millis, u64::max);
            if std::mem::replace(delay, millis) != millis {
                std::fs::write(self.server.folder().join(file), millis.to_string())
                    .expect("the folder exists");
            }
        }
    }

    /// Quorate and etcd log the same messages for these events.
    fn read_events(&mut self) {
        let log = self.server.log();
        let logged = log.lines().filter_map(|line| {
            let messages = [
                ("receiving database snapshot", EventKind::Snapshot),
                ("became leader", EventKind::Election),
            ];
            let (_, kind) = messages.into_iter().find(|(message, _)| line.contains(message))?;
            let time = line.split_once(r#""ts":""#)?.1.split_once('"')?.0;
            Some((time.parse().expect("the log has times of RFC 3339"), kind))
        });
        self.events.extend(logged);
        self.events_read_at = Instant::now();
    }

    /// A member that cannot join, or was removed, exits with a fatal error. That is no panic.
    pub fn panic(&self) -> Option<&str> {
        self.log.lines().find(|line| {
            line.contains("panicked") || (is_panic_line(line) && line.contains("panic"))
        })
    }
}
