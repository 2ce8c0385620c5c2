//! Examines a cluster for `quoratectl doctor` and the console. It changes no data.
//!
//! [`examine`] collects the facts of all members, and [`Cluster::report`] judges them without any I/O. This crate is not
//! part of the API.

mod checks;
mod examine;
pub mod folder;
mod freezes;
mod metrics;
mod overview;
mod texts;
mod thresholds;

pub use examine::{Access, Cluster, Member, Observation, examine, examine_with};
pub use go::shell_word;
pub use thresholds::Thresholds;

use serde_json::{Value, json};

/// A problem, or a piece of advice.
#[derive(Debug, Clone, Default, PartialEq)]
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
    /// For one of [`Report::causes`]: the findings that it explains, each with its evidence.
    pub effects: Vec<String>,
    /// The ids at both ends of each affected link. A trouble of one member has its id twice.
    pub(crate) links: Vec<[u64; 2]>,
}

impl Finding {
    fn to_json(&self, program: &str) -> Value {
        let Self { is_problem, check, text, evidence, remedy, command, effects, links: _ } = self;
        let mut json = json!({
            "severity": if *is_problem { "problem" } else { "advice" },
            "check": check,
            "text": text,
            "evidence": evidence,
            "remedy": remedy,
            "command": (!command.is_empty()).then(|| format!("{program} {command}")),
        });
        if !effects.is_empty() {
            json["effects"] = json!(effects);
        }
        json
    }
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
    /// The results of all checks, the worst first.
    pub findings: Vec<Finding>,
    /// The same for people: each cause replaces the findings that it explains.
    pub causes: Vec<Finding>,
}

impl Report {
    /// `program` starts each command.
    #[must_use]
    pub fn to_json(&self, program: &str) -> Value {
        let list = |findings: &[Finding]| {
            Vec::from_iter(findings.iter().map(|finding| finding.to_json(program)))
        };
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
            "findings": list(&self.findings),
            "causes": list(&self.causes),
        })
    }
}
