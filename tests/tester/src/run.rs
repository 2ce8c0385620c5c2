//! A run: starts a cluster, puts it under load, causes faults, and checks the history.

use crate::checker::{Violation, check};
use crate::faults::{self, CausedFault};
use crate::history::History;
use crate::impact::{FaultImpact, by_kind, errors};
use crate::load::{END, FIRST, Load};
use crate::watchers::{watch, watch_briefly};
use crate::{Settings, page};
use anyhow::{Context as _, Result, anyhow, bail};
use client::{Client, Config};
use process::{Cluster, Options, Server, equal_hashes};
use std::path::PathBuf;
use std::time::{Duration, Instant};
use testkit::Rng;
use tokio::runtime::Runtime;
use tokio::task::JoinError;
use tokio::time::sleep;

/// The timeout of a call.
const CALL_TIMEOUT: Duration = Duration::from_secs(1);

/// The time within which the cluster must recover at the end.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);

/// The result of a run.
#[derive(Debug)]
pub struct Outcome {
    /// The number of violations.
    pub violations: usize,
    /// The path of the report.
    pub page: PathBuf,
    /// The number of successful requests.
    pub succeeded: usize,
}

/// The content of the report.
pub(crate) struct Report<'a> {
    pub settings: &'a Settings,
    /// The program of each member.
    pub programs: Vec<String>,
    pub history: History,
    pub faults: Vec<CausedFault>,
    pub violations: Vec<Violation>,
}

/// Performs one run.
///
/// # Errors
/// If a program is missing, the report cannot be written, or the cluster does not start or recover.
pub fn run(settings: &Settings) -> Result<Outcome> {
    let runtime = Runtime::new().context("starting threads")?;
    let task = settings.clone();
    // The task runs on a worker thread of the runtime, where it may block on processes.
    let result = runtime.block_on(runtime.spawn(async move { run_in(&task).await }));
    result.map_err(|error| anyhow!("the run has failed: {error}"))?
}

async fn run_in(settings: &Settings) -> Result<Outcome> {
    let mut report = if settings.endpoints.is_empty() {
        run_on_new_cluster(settings).await?
    } else {
        let (history, faults, ()) = run_load(settings, &settings.endpoints, async |_| {
            sleep(Duration::from_secs(settings.seconds)).await;
            (Vec::new(), ())
        })
        .await?;
        Report { settings, programs: Vec::new(), history, faults, violations: Vec::new() }
    };
    let is_alone = settings.endpoints.is_empty();
    report.violations.extend(check(&report.history, is_alone));
    let page = page::write(&report)?;
    let succeeded = print_summary(&report);
    Ok(Outcome { violations: report.violations.len(), page, succeeded })
}

/// Starts a cluster, and runs clients and faults on it.
async fn run_on_new_cluster(settings: &Settings) -> Result<Report<'_>> {
    let (programs, mut kinds) = (settings.programs()?, settings.kinds()?);
    let members = usize::from(settings.members);
    let member_programs: Vec<_> =
        (0..members).map(|index| programs[index % programs.len()].clone()).collect();
    println!("starting a cluster of {members} members with {}", settings.programs.join(" and "));
    let flags = settings.member_flags.clone();
    let options = Options { flags, with_failpoints: true, ..Options::default() }
        .with_drawn_workers(settings.seed);
    let mut cluster = Cluster::start_with_proxies(&member_programs, &options).await;
    if !cluster.members.iter().any(Server::has_failpoints) {
        let requested =
            kinds.iter().find(|kind| kind.failpoint().is_some() && settings.names(**kind));
        if let Some(kind) = requested {
            bail!(
                "--faults: {} requires members with fail points, which `cargo build --release -p quorate \
                 --features failpoints` builds",
                kind.name()
            );
        }
        kinds.retain(|kind| kind.failpoint().is_none());
    }
    let members = cluster.members.iter().map(|member| member.client_address().to_string());
    let members: Vec<String> = members.collect();
    let deadline = Instant::now() + Duration::from_secs(settings.seconds);
    let (history, faults, cluster) = run_load(settings, &members, async |load: &Load| {
        let mut rng = Rng::new(settings.seed);
        let faults = faults::cause_faults(
            &mut cluster,
            &programs,
            &kinds,
            settings,
            load,
            &mut rng,
            deadline,
        );
        let faults = faults.await;
        (faults, cluster)
    })
    .await?;
    let at = history.operations.last().map_or(Duration::ZERO, |operation| operation.to);
    let violations = Vec::from_iter(check_members(cluster, settings.is_strict, at).await.err());
    let programs = member_programs.into_iter().map(|program| program.name).collect();
    Ok(Report { settings, programs, history, faults, violations })
}

/// Checks the members after the faults. Each check has its own task, because it fails with a panic.
async fn check_members(cluster: Cluster, is_strict: bool, at: Duration) -> Result<(), Violation> {
    let violation = |guarantee, error: JoinError| Violation {
        guarantee,
        text: error.to_string(),
        at,
        operation: None,
    };
    let hashes = tokio::spawn(async move {
        equal_hashes(&cluster.channels()).await;
        cluster
    });
    let cluster =
        hashes.await.map_err(|error| violation("all members have equal keys in the end", error))?;
    if is_strict {
        let requests = tokio::spawn(async move { cluster.assert_no_request_fails().await });
        requests.await.map_err(|error| violation("no request fails after the faults", error))?;
    }
    Ok(())
}

fn connect(address: &str) -> Result<Client> {
    let config = Config::new([address]).timeout(CALL_TIMEOUT).connect_timeout(CALL_TIMEOUT);
    config.connect().with_context(|| format!("--endpoints: {address}"))
}

/// Runs clients and watchers while `cause_faults` causes faults.
async fn run_load<T>(
    settings: &Settings,
    addresses: &[String],
    cause_faults: impl AsyncFnOnce(&Load) -> (Vec<CausedFault>, T),
) -> Result<(History, Vec<CausedFault>, T)> {
    let connect_all =
        || addresses.iter().map(|address| connect(address)).collect::<Result<Vec<Client>>>();
    // Some watchers have separate connections. On a shared connection, a watcher also receives the progress
    // notifications that other watchers request.
    let (members, separate) = (&*connect_all()?, &*connect_all()?);
    let deleted = members[0].delete(FIRST).until(END).await.context("no member responds")?;
    let first = deleted.header.map_or(0, |header| header.revision);
    let (load, clients) = Load::start(settings, members);
    let mut watchers = watch(settings, &load, members, first + 1);
    let mut short_watchers = watch_briefly(settings, &load, [members, separate], first + 1);
    let (faults, result) = cause_faults(&load).await;
    let operations = load.end(clients).await;
    let last = last_revision(members).await?;
    load.set_last_revision(last);
    let mut watch_logs = Vec::new();
    while let Some(joined) = watchers.join_next().await {
        watch_logs.push(joined.context("a watcher has failed")?);
    }
    watch_logs.sort_unstable_by_key(|(number, _)| *number);
    let watch_logs = watch_logs.into_iter().map(|(_, log)| log).collect();
    let mut short_watch_logs = Vec::new();
    while let Some(joined) = short_watchers.join_next().await {
        short_watch_logs.extend(joined.context("a watcher has failed")?);
    }
    Ok((History { operations, watch_logs, short_watch_logs, first, last }, faults, result))
}

/// Returns the last revision of the run, as soon as a member responds.
async fn last_revision(members: &[Client]) -> Result<i64> {
    let deadline = Instant::now() + RECOVERY_TIMEOUT;
    loop {
        for member in members {
            match member.get(FIRST).await {
                Ok(response) => return Ok(response.header.map_or(0, |header| header.revision)),
                Err(error) if Instant::now() > deadline => {
                    return Err(error).context("the cluster does not recover");
                }
                Err(_) => {}
            }
        }
        sleep(Duration::from_millis(50)).await;
    }
}

/// Prints the summary of a run, and returns the number of successful requests.
fn print_summary(report: &Report<'_>) -> usize {
    let operations = &report.history.operations;
    let succeeded = operations.iter().filter(|operation| operation.has_succeeded()).count();
    println!(
        "{succeeded} of {} requests succeeded, {} faults, {} watchers",
        operations.len(),
        report.faults.len(),
        report.history.watch_logs.len()
    );
    for FaultImpact { kind, role, count, effect } in by_kind(&report.history, &report.faults) {
        println!("{count:>8} x fault {} ({role}): {effect}", kind.name());
    }
    for (error, count) in errors(&report.history, &[]) {
        println!("{count:>8} x error: {error}");
    }
    for violation in &report.violations {
        println!("VIOLATED: {}: {}", violation.guarantee, violation.text);
    }
    if report.violations.is_empty() {
        println!("no guarantee was violated");
    }
    succeeded
}
