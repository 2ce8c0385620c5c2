//! Examines a cluster for `quoratectl doctor` and the console. It changes no data.
//!
//! [`examine`] collects the facts of all members, and [`Cluster::report`] judges them without any I/O. This crate is not
//! part of the API.

mod checks;
mod examine;
pub mod folder;
mod metrics;
mod overview;
mod texts;
mod thresholds;

pub use examine::{Access, Cluster, Member, Observation, examine, examine_with};
pub use go::shell_word;
pub use thresholds::Thresholds;

use serde_json::{Value, json};

/// A problem, or a piece of advice.
#[derive(Debug, Clone, PartialEq)]
pub struct Finding {
    /// False for advice.
    pub is_problem: bool,
    /// A stable name, for programs.
    pub check: &'static str,
    /// One sentence that says what is wrong.
    pub text: String,
    /// The figures or errors that show it.
    pub evidence: String,
    /// What the operator can do.
    pub remedy: String,
    /// The arguments of `quoratectl` for the remedy, quoted for a shell; empty if no command can help.
    pub command: String,
}

/// The result of all checks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// Every voter has shown that it works.
    Well,
    /// There is no problem in the facts, but some facts are missing.
    PartlyExamined,
    /// There is no problem, but the cluster is not what its prepared folder describes.
    DiffersFromFolder,
    /// At least one finding is a problem.
    Problems,
}

/// The findings and the verdict on a cluster.
#[derive(Debug)]
pub struct Report {
    /// Decides the exit code.
    pub verdict: Verdict,
    /// The verdict in one or two sentences.
    pub summary: String,
    /// The number of further voters that can fail.
    pub tolerated_failures: usize,
    /// The worst first.
    pub findings: Vec<Finding>,
}

impl Report {
    /// `program` starts each command.
    #[must_use]
    pub fn to_json(&self, program: &str) -> Value {
        let findings = self.findings.iter().map(
            |Finding { is_problem, check, text, evidence, remedy, command }| {
                json!({
                    "severity": if *is_problem { "problem" } else { "advice" },
                    "check": check,
                    "text": text,
                    "evidence": evidence,
                    "remedy": remedy,
                    "command": (!command.is_empty()).then(|| format!("{program} {command}")),
                })
            },
        );
        json!({
                    // Scripts use this field like the exit code.
                    "well": self.verdict != Verdict::Problems,
                    "verdict": match self.verdict {
                        Verdict::Well => "well",
                        Verdict::PartlyExamined => "partly-examined",
        Verdict::DiffersFromFolder => "differs-from-folder",
                        Verdict::Problems => "problems",
                    },
                    "summary": self.summary,
                    "tolerated_failures": self.tolerated_failures,
                    "findings": Vec::from_iter(findings),
                })
    }
}
