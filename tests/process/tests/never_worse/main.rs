//! Searches for days on which a healthy majority does not serve a client in time. `scripts/bad-days` runs
//! it, and `tests/README.md` explains it.

mod balancer;
mod day;
mod exceptions;
mod generated;
mod machine;
mod named;
mod network;
mod operator;
mod promise;
mod report;
mod runner;
mod scenario;
mod verdict;

use futures_util::future::join_all;
use runner::{Build, Runner};
use scenario::Scenario;
use std::collections::{BTreeMap, BTreeSet};
use verdict::Verdict;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    Served,
    Violated,
    Wrong,
    Unfinished,
}

struct Search {
    runner: Runner,
    subject: Build,
    etcd: Build,
}

impl Search {
    /// A wrong result counts at once, and a violation if two of three runs agree.
    async fn judge(&self, scenario: &Scenario, name: &str) -> Outcome {
        let mut suspects = BTreeSet::new();
        for attempt in 1..=3 {
            let Some(verdict) =
                self.run(&self.subject, scenario, &format!("{name}-{attempt}")).await
            else {
                return Outcome::Unfinished;
            };
            if !verdict.wrong.is_empty() {
                return Outcome::Wrong;
            } else if verdict.violations.into_keys().any(|subject| !suspects.insert(subject)) {
                // The result of etcd helps to find the cause, and excuses nothing.
                self.run(&self.etcd, scenario, &format!("{name}-1")).await;
                return Outcome::Violated;
            } else if verdict.promised_calls == 0 {
                return Outcome::Unfinished;
            } else if suspects.is_empty() {
                break;
            }
        }
        Outcome::Served
    }

    async fn run(&self, build: &Build, scenario: &Scenario, name: &str) -> Option<Verdict> {
        let report = self.runner.run(build, scenario, name).await?;
        let verdict = Verdict::of(scenario, &report);
        println!(
            "{name} with {}: {} promised calls, exceptions {:?}",
            build.program.name, verdict.promised_calls, verdict.exceptions
        );
        if !verdict.wrong.is_empty() || !verdict.violations.is_empty() {
            println!("  {scenario:?}\n  {}", report.notes.join("; "));
            verdict.wrong.iter().for_each(|text| println!("    WRONG {text}"));
            verdict.violations.values().flatten().for_each(|text| println!("    {text}"));
        }
        Some(verdict)
    }

    /// Drops each fault that the outcome does not need.
    async fn shrink(&self, mut scenario: Scenario, mut name: String, outcome: Outcome) -> Scenario {
        for position in (0..scenario.faults.len()).rev() {
            let mut smaller = scenario.clone();
            smaller.faults.remove(position);
            let next_name = format!("{name}-without-{position}");
            if self.judge(&smaller, &next_name).await == outcome {
                scenario = smaller;
                name = next_name;
            }
        }
        scenario
    }
}

/// Returns the scenarios of one item in `QUORATE_SEEDS`, with their names.
fn scenarios(item: &str) -> Vec<(String, Scenario)> {
    let mut named = named::scenarios();
    named.retain(|(name, _)| item == "named" || item == name);
    if !named.is_empty() {
        return named;
    }
    let number = |text: &str| {
        text.parse::<u64>().expect("QUORATE_SEEDS is a list such as 7,100..120,Cut-Leader,named")
    };
    let seeds = item
        .split_once("..")
        .map_or_else(|| number(item)..number(item) + 1, |(from, to)| number(from)..number(to));
    seeds.map(|seed| (seed.to_string(), generated::scenario(seed))).collect()
}

async fn search(default_list: String) {
    let _limit = quorate_process::raise_open_files();
    let Some(etcd) = quorate_process::Program::current_etcd() else { return };
    let search = Search {
        runner: Runner::new(),
        subject: Build::new(quorate_process::subject()),
        etcd: Build::new(etcd),
    };
    let list = std::env::var("QUORATE_SEEDS").unwrap_or(default_list);
    let mut days = Vec::from_iter(list.split(',').flat_map(scenarios));
    days.retain(|(_, day)| day.neighbours.is_none_or(|(other, _)| other.program().is_some()));
    let outcomes = join_all(days.iter().map(|(name, scenario)| search.judge(scenario, name))).await;
    if let [outcome @ (Outcome::Violated | Outcome::Wrong)] = outcomes[..] {
        let (name, scenario) = days[0].clone();
        println!(
            "the smallest scenario has {:?}",
            search.shrink(scenario, name, outcome).await.faults
        );
    }
    let mut names = BTreeMap::<_, Vec<_>>::new();
    for ((name, _), outcome) in days.iter().zip(outcomes) {
        names.entry(outcome).or_default().push(name);
    }
    let served = names.remove(&Outcome::Served).unwrap_or_default().len();
    println!("the promise holds on {served} of {} days", days.len());
    assert!(names.is_empty(), "{names:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_healthy_majority_serves_on_generated_days() {
    // 42 consecutive days have all pairs of effects and roles (`generated.rs`).
    let count: u64 = testkit::scale::size(2, 42, 210);
    search(format!("0..{count}")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_healthy_majority_serves_on_named_days() {
    search("named".to_owned()).await;
}

#[test]
fn the_manual_explains_each_exception() {
    let manual = include_str!("../../../../docs/differences.md").to_lowercase();
    let manual = Vec::from_iter(manual.split_whitespace()).join(" ");
    for exception in exceptions::EXCEPTIONS {
        assert!(manual.contains(exception.cause), "{}", exception.cause);
    }
}

#[test]
fn the_manual_has_the_tested_balancer() {
    use balancer::{ALL_BACKUPS, CHECK, CHECK_TIMES, REDISPATCH};
    let manual = include_str!("../../../../docs/when-things-go-wrong.md");
    for line in [CHECK, CHECK_TIMES, ALL_BACKUPS, REDISPATCH] {
        assert!(manual.contains(line), "{line}");
    }
}
