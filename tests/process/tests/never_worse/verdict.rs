//! Compares what the clients of two twins have noticed.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The result of one twin. `tests/interop/go/day/report.go` describes the fields that the clients fill.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    pub lateness: f64,
    pub wrong: Vec<String>,
    pub figures: BTreeMap<String, BTreeMap<String, f64>>,
    pub timelines: BTreeMap<String, String>,
    pub errors: BTreeMap<String, BTreeMap<String, u64>>,
    pub events: Vec<String>,
    /// The operator's actions that have succeeded.
    pub actions: Vec<String>,
}

/// A figure in which one twin is clearly worse.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Finding {
    pub measure: String,
    pub client: String,
}

/// A figure is clearly worse if it exceeds the other one by this factor, and then by the margin of its measure.
const FACTOR: f64 = 1.25;

/// The margins cover the differences between two runs of etcd, which are mostly the random times of elections.
fn margin(measure: &str, client: &str) -> f64 {
    match (measure, client) {
        ("failed calls", "all endpoints, patient") => 4.0,
        ("failed calls", _) => 7.0,
        ("seconds without service" | "seconds to recover", _) => 6.0,
        ("old values" | "false alarms", _) => 2.0,
        // Chance decides at which member such a client renews its lease.
        ("lost locks", "all endpoints") => 1.0,
        _ => 0.0,
    }
}

const PERIOD_MARGIN: u32 = 8;

/// Returns the largest number of additional seconds with a failed call in any period. Totals would let a gain in one fault hide a
/// loss in another.
fn worst_period(timeline: &str, other: &str) -> u32 {
    let excess = timeline.bytes().zip(other.bytes()).scan(0_u32, |excess, (own, other)| {
        *excess = (*excess + u32::from(own == b'X')).saturating_sub(u32::from(other == b'X'));
        Some(*excess)
    });
    excess.max().unwrap_or_default()
}

impl Report {
    pub fn figure(&self, measure: &str, client: &str) -> f64 {
        self.figures
            .get(measure)
            .and_then(|figures| figures.get(client))
            .copied()
            .unwrap_or_default()
    }

    pub fn worse_than(&self, other: &Self) -> BTreeSet<Finding> {
        // Clusters with different members cannot be compared.
        if self
            .actions
            .iter()
            .any(|action| action.ends_with("Member") && !other.actions.contains(action))
        {
            return BTreeSet::new();
        }
        let figures = self.figures.iter().flat_map(|(measure, figures)| {
            figures.iter().map(move |(client, figure)| (measure, client, *figure))
        });
        let periods = self.timelines.iter().filter_map(|(client, ours)| {
            let is_worse = worst_period(ours, other.timelines.get(client)?) > PERIOD_MARGIN;
            is_worse.then(|| Finding { measure: "failed calls".to_owned(), client: client.clone() })
        });
        figures
            .filter(|(measure, client, figure)| {
                *figure > FACTOR * other.baseline(measure, client) + margin(measure, client)
            })
            .map(|(measure, client, _)| Finding {
                measure: measure.clone(),
                client: client.clone(),
            })
            .chain(periods)
            .collect()
    }

    fn baseline(&self, measure: &str, client: &str) -> f64 {
        match measure {
            // The end of a watch counts only if it would have received its events in time.
            "ended watches" if self.figure("seconds without service", client) > 1.25 => {
                f64::INFINITY
            }
            // Such an outage is about as long as a lease, so the time of its last renewal decides about a further one.
            "lost locks" if client == "one endpoint" && self.figure(measure, client) >= 2.0 => {
                self.figure(measure, client) + 0.5
            }
            _ => self.figure(measure, client),
        }
    }

    pub fn describe(&self, Finding { measure, client }: &Finding) -> String {
        let timeline = self
            .timelines
            .get(client)
            .or_else(|| self.timelines.get("one endpoint"))
            .map_or("", String::as_str);
        let error = self
            .errors
            .get(client)
            .and_then(|errors| errors.iter().max_by_key(|(_, count)| **count));
        format!(
            "{:5.1} |{timeline}| {:.90}",
            self.figure(measure, client),
            error.map_or("", |(text, _)| text)
        )
    }
}
