//! Runs as many scenarios at once as the machine bears, and saves their reports.

use crate::report::Report;
use crate::scenario::{Load, Scenario};
use crate::{day, machine};
use quorate_process::Program;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::PathBuf;
use std::time::Duration;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::Instant;

/// With more members, the processors would delay heartbeats.
const MEMBERS_PER_PROCESSOR: usize = 28;
/// A member with large values counts as this many.
const LARGE_VALUES_WEIGHT: usize = 5;
/// This number of additional calls a second counts as one member.
const CALLS_PER_MEMBER: usize = 12;

/// A run is repeated if the machine has delayed its clients by more than this many seconds, or its preparation has failed.
const LATENESS_MAX: f64 = 1.0;
const RUNS_MAX: usize = 3;
/// Clusters need most processor time at their start.
const START_PERIOD: Duration = Duration::from_secs(1);
/// A start waits for up to this number of periods until the processors have been idle for a part of one.
const BUSY_PERIODS_MAX: usize = 10;
const IDLE_TIME_MIN: f64 = 0.3;

/// A server program, with the folder of its results.
pub struct Build {
    pub program: Program,
    folder: PathBuf,
}

impl Build {
    pub fn new(program: Program) -> Self {
        let mut hasher = DefaultHasher::new();
        for path in [&program.path, &machine::go_program("day")] {
            std::fs::read(path).expect("the program exists").hash(&mut hasher);
        }
        let folder = machine::state(&format!("{:08x}", hasher.finish() >> 32));
        println!("the logs of {} are in {}", program.name, folder.display());
        Self { program, folder }
    }
}

pub struct Runner {
    start: Mutex<()>,
    members: Semaphore,
    /// No run starts after this time.
    last_start: Option<Instant>,
}

impl Runner {
    pub fn new() -> Self {
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        let last_start = std::env::var("QUORATE_SEARCH_SECONDS").ok().map(|text| {
            let seconds = text.parse().expect("QUORATE_SEARCH_SECONDS is a number");
            Instant::now() + Duration::from_secs(seconds)
        });
        let members = Semaphore::new(MEMBERS_PER_PROCESSOR * processors);
        Self { start: Mutex::default(), members, last_start }
    }

    /// Reuses the report of the same programs and scenario. Returns `None` if no run counts, or the time is over.
    pub async fn run(&self, build: &Build, scenario: &Scenario, name: &str) -> Option<Report> {
        let folder = build.folder.join(name);
        let file = folder.join("report.json");
        let description = format!("{scenario:?}");
        let saved = std::fs::read(&file)
            .ok()
            .and_then(|text| serde_json::from_slice::<(String, Report)>(&text).ok());
        if let Some((_, report)) = saved.filter(|(of, _)| *of == description) {
            return Some(report);
        }
        let _members = self.members.acquire_many(weight(scenario)).await;
        for _ in 0..RUNS_MAX {
            let turn = self.start.lock().await;
            if self.last_start.is_some_and(|last| Instant::now() >= last) {
                break;
            }
            wait_for_idle_processor().await;
            drop(turn);
            std::fs::create_dir_all(&folder).expect("the folder is writable");
            match tokio::spawn(day::run(scenario.clone(), build.program.clone(), folder.clone()))
                .await
            {
                Ok(report) if report.lateness < LATENESS_MAX || !report.wrong.is_empty() => {
                    let text =
                        serde_json::to_vec(&(description, &report)).expect("it is plain data");
                    std::fs::write(file, text).expect("the folder is writable");
                    return Some(report);
                }
                other => println!(
                    "{name} does not count; lateness: {:?}",
                    other.ok().map(|report| report.lateness)
                ),
            }
        }
        None
    }
}

/// The weights are estimates. For example, etcd needs more processor time.
async fn wait_for_idle_processor() {
    let idle_time = || -> Option<f64> {
        std::fs::read_to_string("/proc/uptime").ok()?.split_whitespace().nth(1)?.parse().ok()
    };
    for _ in 0..BUSY_PERIODS_MAX {
        let before = idle_time();
        tokio::time::sleep(START_PERIOD).await;
        if before.zip(idle_time()).is_none_or(|(before, now)| now - before >= IDLE_TIME_MIN) {
            return;
        }
    }
}

fn weight(scenario: &Scenario) -> u32 {
    let factor = if scenario.load == Load::LargeValues { LARGE_VALUES_WEIGHT } else { 1 };
    // The Go client logs in for each stream.
    let logins = if scenario.is_secure { scenario.voters / 2 } else { 0 };
    let members = scenario.voters * factor + logins + scenario.extra_calls / CALLS_PER_MEMBER;
    u32::try_from(members).expect("it is small")
}
