//! Searches for days on which etcd does better. `cargo xtask long never-worse` runs it, and `tests/README.md` explains it.
//!
//! A seed determines a scenario. Two *twins* run it: a cluster with Quorate, and one in which etcd replaces those members.

mod machine;
mod network;
mod operator;
mod permitted;
mod scenario;
mod twin;
mod verdict;

use futures_util::StreamExt as _;
use permitted::PERMITTED;
use quorate_process::{Program, subject};
use scenario::{Load, Scenario};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::PathBuf;
use std::time::Duration;
use tokio::sync::{Mutex, Semaphore};
use verdict::{Finding, Report};

/// With more members, the processors would delay heartbeats.
const MEMBERS_PER_PROCESSOR: usize = 42;
/// A member with large values counts as this many.
const LARGE_VALUES_WEIGHT: usize = 5;

/// A run is repeated if the machine has delayed its clients by more than this many seconds, or its preparation has failed.
const LATENESS_MAX: f64 = 2.0;
const RUNS_MAX: usize = 3;
/// Clusters need most processor time at their start.
const START_PERIOD: Duration = Duration::from_secs(1);

struct Search {
    start: Mutex<()>,
    /// Our program and etcd, with the folders of their results.
    twins: [(Program, PathBuf); 2],
    members: Semaphore,
}

#[derive(Default)]
struct Verdict {
    is_wrong: bool,
    is_worse: bool,
    is_better: bool,
    permitted: BTreeSet<&'static str>,
    text: String,
}

impl Search {
    fn new(members: usize) -> Self {
        let twins =
            [("ours", subject()), ("etcd", Program::newest_etcd())].map(|(name, program)| {
                let mut hasher = DefaultHasher::new();
                for path in [&program.path, &machine::go_program("day")] {
                    std::fs::read(path).expect("the program exists").hash(&mut hasher);
                }
                (program, machine::state(&format!("{name}-{:08x}", hasher.finish() >> 32)))
            });
        Self { twins, start: Mutex::default(), members: Semaphore::new(members) }
    }

    /// Reuses the result of the same programs and scenario, so that an interrupted search continues.
    async fn run_twin(&self, twin: usize, scenario: &Scenario, name: &str) -> Report {
        let (program, folder) = (&self.twins[twin].0, self.twins[twin].1.join(name));
        let (file, description) = (folder.join("report.json"), format!("{scenario:?}"));
        let saved = std::fs::read(&file)
            .ok()
            .and_then(|text| serde_json::from_slice::<(String, Report)>(&text).ok());
        if let Some((_, report)) = saved.filter(|(of, _)| *of == description) {
            return report;
        }
        let weight = scenario.voters
            * if scenario.load == Load::LargeValues { LARGE_VALUES_WEIGHT } else { 1 };
        let _members =
            self.members.acquire_many(u32::try_from(weight + 1).expect("it is small")).await;
        std::fs::create_dir_all(&folder).expect("the folder is writable");
        for _ in 0..RUNS_MAX {
            let turn = self.start.lock().await;
            tokio::time::sleep(START_PERIOD).await;
            drop(turn);
            let (scenario, program, folder) = (scenario.clone(), program.clone(), folder.clone());
            match tokio::spawn(async move { twin::run(scenario, &program, &folder).await }).await {
                Ok(report) if report.lateness < LATENESS_MAX || !report.wrong.is_empty() => {
                    std::fs::write(file, serde_json::json!([description, report]).to_string())
                        .expect("the folder is writable");
                    return report;
                }
                other => println!(
                    "run {name} does not count; lateness: {:?}",
                    other.ok().map(|report| report.lateness)
                ),
            }
        }
        Report { wrong: vec!["no run has a result".to_owned()], ..Report::default() }
    }

    /// A suspect counts if two of three runs agree.
    async fn judge(&self, scenario: &Scenario, name: &str) -> Verdict {
        let (mut verdict, mut suspects) = (Verdict::default(), BTreeSet::new());
        for attempt in 1..=3 {
            let name = format!("{name}-{attempt}");
            let reports: [Report; 2] =
                tokio::join!(self.run_twin(0, scenario, &name), self.run_twin(1, scenario, &name))
                    .into();
            let [ours, etcd] = &reports;
            if !ours.wrong.is_empty() || etcd.figures.is_empty() {
                let text =
                    format!("  {scenario:?}\n  ours: {:?}\n  etcd: {:?}\n", ours.wrong, etcd.wrong);
                return Verdict { is_wrong: true, text, ..verdict };
            }
            verdict.is_better |= attempt == 1 && !etcd.worse_than(ours).is_empty();
            for finding in ours.worse_than(etcd) {
                if let Some(permitted) =
                    PERMITTED.iter().find(|permitted| (permitted.applies)(scenario, &finding))
                {
                    verdict.permitted.insert(permitted.reason);
                } else if !suspects.insert(finding.clone()) {
                    let (Finding { measure, client }, ours, etcd) =
                        (&finding, ours.describe(&finding), etcd.describe(&finding));
                    writeln!(
                        verdict.text,
                        "  {client}: {measure}\n    ours {ours}\n    etcd {etcd}"
                    )
                    .expect("a string grows");
                }
            }
            if !verdict.text.is_empty() {
                let text = format!(
                    "  {scenario:?}\n  ours in {name}: {:?}\n  etcd: {:?}\n{}",
                    ours.events, etcd.events, verdict.text
                );
                return Verdict { is_worse: true, is_better: false, text, ..verdict };
            } else if suspects.is_empty() {
                break;
            }
        }
        verdict
    }

    /// Drops each fault that the finding does not need.
    async fn shrink(&self, mut scenario: Scenario, mut name: String) -> Scenario {
        for position in (0..scenario.faults.len()).rev() {
            let (mut smaller, next_name) = (scenario.clone(), format!("{name}-without-{position}"));
            smaller.faults.remove(position);
            let verdict = self.judge(&smaller, &next_name).await;
            if verdict.is_worse || verdict.is_wrong {
                (scenario, name) = (smaller, next_name);
            }
        }
        scenario
    }
}

/// Returns the scenarios of one item in `QUORATE_SEEDS`, with their names.
fn scenarios(item: &str) -> Vec<(String, Scenario)> {
    let named =
        Vec::from_iter(Scenario::named().filter(|(name, _)| item == "named" || item == name));
    if !named.is_empty() {
        return named;
    }
    let number = |text: &str| {
        text.parse::<u64>().expect("QUORATE_SEEDS is a list such as 7,100..120,Cut-Leader,named")
    };
    let seeds = item
        .split_once("..")
        .map_or_else(|| number(item)..number(item) + 1, |(from, to)| number(from)..number(to));
    seeds.map(|seed| (seed.to_string(), Scenario::draw(seed))).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn no_day_is_worse_than_with_etcd() {
    let _limit = quorate_process::raise_open_files();
    let members =
        MEMBERS_PER_PROCESSOR * std::thread::available_parallelism().map_or(1, usize::from);
    let search = Search::new(members);
    let count: u64 = testkit::scale::size(2, 12, 50);
    let list = std::env::var("QUORATE_SEEDS").unwrap_or(format!("0..{count}"));
    let seeds = Vec::from_iter(list.split(',').flat_map(scenarios));
    println!("logs: {:?}", search.twins.each_ref().map(|(_, folder)| folder));
    let judge = async |(seed, scenario): (String, Scenario)| {
        let verdict = search.judge(&scenario, &seed).await;
        let results = [
            (verdict.is_wrong, "WRONG"),
            (verdict.is_worse, "WORSE"),
            (verdict.is_better, "better"),
        ];
        let result =
            results.iter().find(|(applies, _)| *applies).map_or("equal", |(_, result)| result);
        print!("seed {seed}: {result} {:?}\n{}", verdict.permitted, verdict.text);
        if !verdict.text.is_empty() && seeds.len() == 1 {
            println!(
                "the smallest scenario has {:?}",
                search.shrink(scenario, seed.clone()).await.faults
            );
        }
        (seed, verdict)
    };
    let verdicts: BTreeMap<String, Verdict> = futures_util::stream::iter(seeds.clone())
        .map(judge)
        .buffer_unordered(members / 7)
        .collect()
        .await;
    let mut drawn = BTreeMap::<String, usize>::new();
    seeds
        .iter()
        .flat_map(|(_, scenario)| scenario.features())
        .for_each(|feature| *drawn.entry(feature).or_default() += 1);
    let with = |has: fn(&Verdict) -> bool| {
        Vec::from_iter(verdicts.iter().filter(|(_, verdict)| has(verdict)).map(|(seed, _)| seed))
    };
    let (wrong, worse) = (with(|verdict| verdict.is_wrong), with(|verdict| verdict.is_worse));
    let (better, listed) = (
        with(|verdict| verdict.is_better).len(),
        with(|verdict| !verdict.permitted.is_empty()).len(),
    );
    println!(
        "drawn: {drawn:?}\n{} seeds: {better} better, {listed} with a listed difference",
        seeds.len()
    );
    assert!(wrong.is_empty() && worse.is_empty(), "wrong: {wrong:?}, worse: {worse:?}");
}

#[test]
fn the_manual_explains_each_permitted_difference() {
    let manual = include_str!("../../../../docs/differences.md").to_lowercase();
    PERMITTED
        .iter()
        .for_each(|permitted| assert!(manual.contains(permitted.reason), "{}", permitted.reason));
}
