//! The figures of a load: their positions in the output of the load generator, and their targets.
//!
//! A target limits the ratio of Quorate's figure to etcd's, which is calculated for each pair of runs.

use std::fmt;

/// A figure of a load.
#[derive(Debug)]
pub struct Figure {
    pub title: &'static str,
    /// The JSON pointer to the figure in the output of the load generator.
    pub pointer: &'static str,
    /// The divisor for the displayed unit.
    pub divisor: f64,
    pub unit: &'static str,
    /// The target for the ratio of Quorate to etcd.
    pub target: Option<Target>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Target {
    AtMost(f64),
    AtLeast(f64),
}

impl Target {
    pub fn is_reached(self, ratio: f64) -> bool {
        match self {
            Self::AtMost(max) => ratio <= max,
            Self::AtLeast(min) => ratio >= min,
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AtMost(max) => write!(f, "<= {max}"),
            Self::AtLeast(min) => write!(f, ">= {min}"),
        }
    }
}

impl Figure {
    /// Sets the highest permitted ratio of Quorate to etcd.
    pub const fn at_most(self, ratio: f64) -> Self {
        Self { target: Some(Target::AtMost(ratio)), ..self }
    }

    /// Sets the lowest permitted ratio of Quorate to etcd.
    pub const fn at_least(self, ratio: f64) -> Self {
        Self { target: Some(Target::AtLeast(ratio)), ..self }
    }

    /// Sets another title.
    pub const fn with_title(self, title: &'static str) -> Self {
        Self { title, ..self }
    }
}

/// A displayed unit, with its size in the unit of the load generator.
type Unit = (&'static str, f64);

const MIB: Unit = ("MiB", 1_048_576.0);

pub const fn figure(title: &'static str, pointer: &'static str, (unit, divisor): Unit) -> Figure {
    Figure { title, pointer, divisor, unit, target: None }
}

pub const CPU: Figure = figure("server CPU, us per operation", "/cost/server_cpu_us", ("us", 1.0));
pub const P50: Figure = figure("p50, ms", "/reports/0/latency_us/p50", ("ms", 1e3));
pub const P99: Figure = figure("p99, ms", "/reports/0/latency_us/p99", ("ms", 1e3));
pub const SWITCHES: Figure =
    figure("context switches per operation", "/cost/server_switches", ("switches", 1.0));
pub const BYTES_WRITTEN: Figure =
    figure("bytes written per operation", "/cost/server_written", ("bytes", 1.0));
pub const ANON_MAX: Figure = figure("highest anonymous memory, MiB", "/cost/server_anon/1", MIB);
pub const ANON_AFTER: Figure = figure("anonymous memory, MiB", "/cost/server_anon/2", MIB);
pub const FIRST_RESPONSE: Figure = figure("first response, ms", "/seconds", ("ms", 1e-3));
pub const WRITE_GAP: Figure =
    figure("time without a write, ms", "/write_gap_seconds", ("ms", 1e-3));

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn targets_limit_the_ratio_from_above_or_below() {
        assert!(Target::AtMost(0.5).is_reached(0.5) && !Target::AtMost(0.5).is_reached(0.51));
        assert!(Target::AtLeast(2.5).is_reached(2.5) && !Target::AtLeast(2.5).is_reached(2.4));
        // A ratio that cannot be calculated does not reach the target.
        assert!(!Target::AtMost(0.5).is_reached(f64::NAN));
        assert!(!Target::AtLeast(2.5).is_reached(f64::NAN));
    }
}
