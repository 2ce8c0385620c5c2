//! The figures of a run, and the targets that they must meet.

use serde::{Deserialize, Serialize};
use std::path::Path;
use std::{fmt, fs};

const ANONYMOUS_MIB_MAX: u64 = 1024;

/// How much faster than the store a task's own processor time may grow.
const GROWTH_MAX: f64 = 1.5;
/// A task's own time is a difference of two measurements, and uncertain by about this much.
const OWN_CPU_SECONDS_MIN: f64 = 1.0;

/// In a smaller store, most tasks are too short for a comparison with etcd.
const COMPARED_GIGABYTES_MIN: f64 = 5.0;

/// One run of a program.
#[derive(Serialize, Deserialize)]
pub struct Report {
    pub program: String,
    pub members: usize,
    pub gigabytes: f64,
    pub phases: Vec<Phase>,
}

#[derive(Serialize, Deserialize)]
pub struct Phase {
    pub name: String,
    pub seconds: f64,
    pub is_finished: bool,
    pub cpu_seconds: f64,
    pub anonymous_mib: u64,
    pub p99_millis: f64,
    pub failed_updates: usize,
    pub elections: u64,
}

impl Report {
    pub fn save(&self, folder: &Path) {
        let file =
            folder.join(format!("{}x{} {}.json", self.members, self.gigabytes, self.program));
        fs::write(file, serde_json::to_vec(self).expect("a report is JSON"))
            .expect("the folder is writable");
    }

    /// Returns the saved reports, smallest store first.
    pub fn load_all(folder: &Path) -> Vec<Self> {
        let files =
            fs::read_dir(folder).expect("the folder exists").flatten().map(|file| file.path());
        let load = |file| {
            serde_json::from_slice(&fs::read(file).expect("the file is readable"))
                .expect("it is a report")
        };
        let mut reports: Vec<Self> = files
            .filter(|file| file.extension().is_some_and(|end| end == "json"))
            .map(load)
            .collect();
        reports.sort_by(|a, b| a.gigabytes.total_cmp(&b.gigabytes).then(b.program.cmp(&a.program)));
        reports
    }

    /// Returns the processor time of a phase without that of the updates, which the first phase has measured.
    fn own_cpu_seconds(&self, phase: &Phase) -> f64 {
        let updates = &self.phases[0];
        (phase.cpu_seconds - updates.cpu_seconds / updates.seconds * phase.seconds).max(0.0)
    }

    fn phase(&self, name: &str) -> Option<&Phase> {
        self.phases.iter().find(|phase| phase.name == name)
    }
}

/// Returns the targets that the largest cluster of Quorate misses.
pub fn misses(reports: &[Report]) -> Vec<String> {
    let (ours, etcd): (Vec<_>, Vec<_>) = reports
        .iter()
        .filter(|report| report.members > 1)
        .partition(|report| report.program == "quorate");
    let ([small, .., large], [.., etcd]) = (&ours[..], &etcd[..]) else {
        panic!("two sizes of Quorate and one of etcd are needed");
    };
    assert!(etcd.gigabytes.total_cmp(&large.gigabytes).is_eq(), "etcd has run with another size");
    let mut misses = Vec::new();
    for report in reports.iter().filter(|report| report.program == "quorate") {
        let unfinished = report.phases.iter().filter(|phase| !phase.is_finished);
        misses
            .extend(unfinished.map(|phase| {
                format!("{}: it does not end at {} GB", phase.name, report.gigabytes)
            }));
    }
    let compares_speed = large.gigabytes >= COMPARED_GIGABYTES_MIN;
    for phase in &large.phases {
        let theirs = etcd.phase(&phase.name).filter(|_| compares_speed);
        let smaller = small.phase(&phase.name);
        let cpu_max = |smaller: &Phase| {
            small.own_cpu_seconds(smaller).max(OWN_CPU_SECONDS_MIN) * GROWTH_MAX * large.gigabytes
                / small.gigabytes
        };
        let checks = [
            (phase.failed_updates > 0, "updates fail"),
            (phase.elections > 0, "there is an election"),
            (phase.anonymous_mib > ANONYMOUS_MIB_MAX, "a member needs too much memory"),
            (
                theirs.is_some_and(|theirs| phase.p99_millis > theirs.p99_millis),
                "the p99 is worse than etcd's",
            ),
            // The first phase has a fixed duration.
            (
                theirs.is_some_and(|theirs| phase.seconds > theirs.seconds + 0.1),
                "it takes longer than with etcd",
            ),
            (
                smaller.is_some_and(|smaller| large.own_cpu_seconds(phase) > cpu_max(smaller)),
                "the processor time grows too fast",
            ),
        ];
        misses.extend(
            checks
                .iter()
                .filter(|(is_miss, _)| *is_miss)
                .map(|(_, miss)| format!("{}: {miss}", phase.name)),
        );
    }
    misses
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, {} x {} GB", self.program, self.members, self.gigabytes)?;
        self.phases.iter().try_for_each(|phase| {
            write!(f, "\n{phase}, own CPU {:.1} s", self.own_cpu_seconds(phase))
        })
    }
}

impl fmt::Display for Phase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            name,
            seconds,
            is_finished,
            cpu_seconds,
            anonymous_mib,
            p99_millis,
            failed_updates,
            elections,
        } = self;
        write!(
            f,
            "{name:<18} {seconds:6.1} s, CPU {cpu_seconds:6.1} s, {anonymous_mib:5} MiB, p99 {p99_millis:7.1} ms, "
        )?;
        let end = if *is_finished { "" } else { ", unfinished" };
        write!(f, "{failed_updates} failed updates, {elections} elections{end}")
    }
}
