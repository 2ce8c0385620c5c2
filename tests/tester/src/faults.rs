//! Causes faults in members, one after the other, and measures how long clients received no acknowledgement.

use crate::Settings;
use crate::load::Load;
use process::{Cluster, MemberFault, Program, Server};
use std::fmt;
use std::time::{Duration, Instant};
use testkit::Rng;
use tokio::task::block_in_place;
use tokio::time::{sleep, timeout};

/// A kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Kill,
    KillAll,
    Stop,
    Pause,
    /// The connections to other members are closed.
    Cut,
    /// No data passes between the member and the others.
    Silence,
    /// The member receives no data from the others.
    Deafen,
    /// The others receive no data from the member.
    Mute,
    Slow,
    Replace,
    Upgrade,
    FullDisk,
    ReadOnlyDisk,
    FailingSync,
    SlowSync,
    Clock,
    /// A long pause.
    Freeze,
}

/// A fault that was caused.
#[derive(Debug, Clone)]
pub(crate) struct CausedFault {
    pub kind: Kind,
    /// The member, or `None` for all.
    pub member: Option<usize>,
    /// Whether the member was the leader.
    pub was_leader: bool,
    /// The start and end, since the start of the run.
    pub from: Duration,
    pub to: Duration,
    /// The longest time without an acknowledged write.
    pub write_gap: Duration,
}

impl fmt::Display for CausedFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (seconds, gap) = (self.from.as_secs_f64(), self.write_gap.as_millis());
        let member = match self.member {
            Some(member) if self.was_leader => format!("m{member} (leader)"),
            Some(member) => format!("m{member}"),
            None => "all members".to_owned(),
        };
        let name = self.kind.name();
        write!(
            f,
            "{seconds:>7.1} s: fault {name} of {member}: no write was acknowledged for {gap} ms"
        )
    }
}

/// The minimum and maximum duration of most faults, in milliseconds.
const DURATION_MILLIS: (i64, i64) = (300, 2500);

/// The duration of a freeze.
const FREEZE_DURATION: Duration = Duration::from_secs(30);

/// The minimum duration of a run, in seconds, for a freeze by default.
const LONG_RUN_SECONDS: u64 = 600;

/// The interval at which the system time jumps.
const JUMP_INTERVAL: Duration = Duration::from_millis(100);

/// The time within which a running cluster elects a leader.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(5);

/// The time within which all members must run and have a leader.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);

/// The pause between two faults.
const PAUSE: Duration = Duration::from_millis(500);

/// The maximum time by which a run is extended because too few requests have succeeded.
const EXTENSION_MAX: Duration = Duration::from_secs(180);

impl Kind {
    pub(crate) const ALL: [Kind; 17] = [
        Kind::Kill,
        Kind::KillAll,
        Kind::Stop,
        Kind::Pause,
        Kind::Cut,
        Kind::Silence,
        Kind::Deafen,
        Kind::Mute,
        Kind::Slow,
        Kind::Replace,
        Kind::Upgrade,
        Kind::FullDisk,
        Kind::ReadOnlyDisk,
        Kind::FailingSync,
        Kind::SlowSync,
        Kind::Clock,
        Kind::Freeze,
    ];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Kill => "kill",
            Self::KillAll => "kill-all",
            Self::Stop => "stop",
            Self::Pause => "pause",
            Self::Cut => "cut",
            Self::Silence => "silence",
            Self::Deafen => "deafen",
            Self::Mute => "mute",
            Self::Slow => "slow",
            Self::Replace => "replace",
            Self::Upgrade => "upgrade",
            Self::FullDisk => "full-disk",
            Self::ReadOnlyDisk => "read-only-disk",
            Self::FailingSync => "failing-sync",
            Self::SlowSync => "slow-sync",
            Self::Clock => "clock",
            Self::Freeze => "freeze",
        }
    }

    /// Returns a description for the report.
    pub(crate) fn description(self) -> &'static str {
        match self {
            Self::Kill => "a member is killed, and started again",
            Self::KillAll => "all members are killed, and started again",
            Self::Stop => "a member is stopped with SIGTERM, and started again",
            Self::Pause => "the process of a member is paused",
            Self::Cut => "the connections to the other members are closed",
            Self::Silence => "data between the member and the others is lost without an error",
            Self::Deafen => "the member receives no data from the others",
            Self::Mute => "the others receive no data from the member",
            Self::Slow => "data between the member and the others is delayed by 50 ms",
            Self::Replace => "the data of a member is lost, and a new member replaces it",
            Self::Upgrade => "the next program continues with the data of a member",
            Self::FullDisk => "the disk is full",
            Self::ReadOnlyDisk => "the disk is read-only",
            Self::FailingSync => "one sync of the disk fails",
            Self::SlowSync => "each sync of the disk is delayed by 50 ms",
            Self::Clock => "the system time jumps forward and back by a second",
            Self::Freeze => "the process of a member is paused for 30 s",
        }
    }

    /// Returns true if a cluster with this number of members can have the fault.
    pub(crate) fn is_possible(self, members: u8, has_several_programs: bool) -> bool {
        match self {
            Self::Kill | Self::KillAll | Self::Stop | Self::Pause | Self::Freeze => true,
            Self::Upgrade => has_several_programs,
            _ if self.failpoint().is_some() => true,
            // Two other members must accept the new one.
            Self::Replace => members > 2,
            _ => members > 1,
        }
    }

    /// Returns the condition of [`Kind::is_possible`] as text.
    pub(crate) fn requirement(self) -> &'static str {
        match self {
            Self::Upgrade => "several programs",
            Self::Replace => "three members or more",
            _ => "several members",
        }
    }

    /// Returns true if a run of this duration causes the fault by default.
    pub(crate) fn is_default(self, seconds: u64) -> bool {
        self != Self::Freeze || seconds >= LONG_RUN_SECONDS
    }

    /// Returns the fail point that a member needs for this fault, and its setting.
    pub(crate) fn failpoint(self) -> Option<(&'static str, &'static str)> {
        match self {
            Self::FullDisk => Some(("diskGrow", "return(\"ENOSPC\")")),
            Self::ReadOnlyDisk => Some(("diskWrite", "return(\"EROFS\")")),
            Self::FailingSync => Some(("diskSync", "1*return(\"EIO\")")),
            Self::SlowSync => Some(("diskSync", "sleep(\"50ms\")")),
            Self::Clock => Some(("wallClock", "return(\"1000\")")),
            _ => None,
        }
    }

    fn link_fault(self) -> Option<MemberFault> {
        match self {
            Self::Cut => Some(MemberFault::Disconnected),
            Self::Silence => Some(MemberFault::Blocked),
            Self::Deafen => Some(MemberFault::InboundBlocked),
            Self::Mute => Some(MemberFault::OutboundBlocked),
            Self::Slow => Some(MemberFault::Delayed(Duration::from_millis(50))),
            _ => None,
        }
    }
}

/// Causes one fault after the other until `deadline`, in turn for the leader and for any member. Kinds that are
/// listed by name are caused even after the deadline. The faults also continue while too few requests have
/// succeeded.
pub(crate) async fn cause_faults(
    cluster: &mut Cluster,
    programs: &[Program],
    kinds: &[Kind],
    settings: &Settings,
    load: &Load,
    rng: &mut Rng,
    deadline: Instant,
) -> Vec<CausedFault> {
    let rounds = if settings.is_strict { 2 } else { 1 };
    let required = rounds * kinds.iter().filter(|kind| settings.names(**kind)).count();
    let mut faults = Vec::new();
    let mut next = 0;
    let is_extended = || load.needs_more() && Instant::now() < deadline + EXTENSION_MAX;
    while next < required || Instant::now() < deadline || is_extended() {
        if kinds.is_empty() {
            sleep(PAUSE).await;
            continue;
        }
        let (kind, on_leader) = (kinds[next % kinds.len()], (next / kinds.len()).is_multiple_of(2));
        next += 1;
        let leader = wait_for_leader(cluster, settings).await;
        let random = rng.below(cluster.members.len());
        let mut index = if on_leader { leader } else { random };
        if kind.failpoint().is_some() && !cluster.members[index].has_failpoints() {
            let with_failpoints = cluster.members.iter().position(Server::has_failpoints);
            let Some(other) = with_failpoints else { continue };
            index = other;
        }
        let is_allowed = |index: &usize| match kind {
            Kind::Upgrade => !is_last_of_its_program(cluster, *index),
            // The member is missing for a moment while it is replaced.
            Kind::Replace => {
                !cluster.members[*index].program().is_older()
                    || !is_last_of_its_program(cluster, *index)
            }
            _ => true,
        };
        if !is_allowed(&index) {
            index = (0..cluster.members.len()).find(is_allowed).unwrap_or(index);
        }
        load.wait_for_progress().await;
        load.longest_write_gap();
        let from = load.now();
        if !cause(cluster, programs, kind, index, rng).await {
            continue;
        }
        load.wait_for_progress().await;
        let member = (kind != Kind::KillAll).then_some(index);
        let (was_leader, to, write_gap) = (index == leader, load.now(), load.longest_write_gap());
        let fault = CausedFault { kind, member, was_leader, from, to, write_gap };
        println!("{fault}");
        faults.push(fault);
        sleep(PAUSE).await;
    }
    wait_for_leader(cluster, settings).await;
    faults
}

/// Waits until all members have a leader. A strict run restarts no member for this.
async fn wait_for_leader(cluster: &mut Cluster, settings: &Settings) -> usize {
    if settings.is_strict { cluster.leader().await } else { settle(cluster).await }
}

/// Returns true if no other member runs the same program. Without this member, the cluster might switch to the version
/// of the newer members, and then accept no older ones.
fn is_last_of_its_program(cluster: &Cluster, index: usize) -> bool {
    let program = |member: &Server| member.program().path.clone();
    let program_of_member = program(&cluster.members[index]);
    cluster.members.iter().filter(|member| program(member) == program_of_member).count() == 1
}

/// Restarts members that have stopped because of a disk error, and waits until all members have a leader.
///
/// # Panics
/// If this takes too long.
async fn settle(cluster: &mut Cluster) -> usize {
    let deadline = Instant::now() + RECOVERY_TIMEOUT;
    loop {
        assert!(
            Instant::now() < deadline,
            "the members have no common leader for {RECOVERY_TIMEOUT:?}"
        );
        let stopped = cluster.members.iter_mut();
        let stopped = stopped.filter_map(|member| (!member.runs()).then_some(member));
        for member in stopped {
            block_in_place(|| member.wait_for_exit());
            member.spawn();
        }
        // If there is no leader, another member may have stopped.
        if let Ok(leader) = timeout(ELECTION_TIMEOUT, cluster.leader()).await {
            return leader;
        }
    }
}

/// Causes a fault. Returns false if the member has no fail points and the fault needs one.
async fn cause(
    cluster: &mut Cluster,
    programs: &[Program],
    kind: Kind,
    index: usize,
    rng: &mut Rng,
) -> bool {
    let (min, max) = DURATION_MILLIS;
    let duration = Duration::from_millis(rng.between(min, max).unsigned_abs());
    if let Some(fault) = kind.link_fault() {
        cluster.set_fault(index, Some(fault));
        sleep(duration).await;
        cluster.clear_faults();
        return true;
    }
    let member = &mut cluster.members[index];
    if let Some((failpoint, action)) = kind.failpoint() {
        if let Err(error) = member.set_failpoint(failpoint, action) {
            assert!(!member.has_failpoints(), "{failpoint}: {error}");
            return false;
        }
        if kind == Kind::Clock {
            let until = Instant::now() + duration;
            while Instant::now() < until {
                for action in ["return(\"-1000\")", "return(\"1000\")"] {
                    sleep(JUMP_INTERVAL).await;
                    member.set_failpoint(failpoint, action).expect("the member runs");
                }
            }
        }
        sleep(duration).await;
        // A member that cannot write stops, and `settle` starts it again.
        let _ = member.clear_failpoint(failpoint);
        settle(cluster).await;
        return true;
    }
    match kind {
        Kind::Kill => {
            member.kill();
            member.spawn();
        }
        Kind::KillAll => {
            cluster.members.iter_mut().for_each(Server::kill);
            cluster.members.iter_mut().for_each(Server::spawn);
        }
        Kind::Stop => block_in_place(|| {
            member.terminate();
            member.wait_for_exit();
            member.spawn();
        }),
        Kind::Pause => {
            member.pause();
            sleep(duration).await;
            member.resume();
        }
        Kind::Freeze => {
            member.pause();
            sleep(FREEZE_DURATION).await;
            member.resume();
        }
        Kind::Replace => cluster.replace_member(index).await,
        Kind::Upgrade => {
            let present = programs.iter().position(|program| program.path == member.program().path);
            let next = present.map_or(0, |index| (index + 1) % programs.len());
            block_in_place(|| member.migrate_to(&programs[next]));
        }
        _ => {}
    }
    true
}
