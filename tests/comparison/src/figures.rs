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
    pub unit: f64,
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

const MIB: f64 = 1_048_576.0;

pub const fn figure(title: &'static str, pointer: &'static str, unit: f64) -> Figure {
    Figure { title, pointer, unit, target: None }
}

pub const CPU: Figure = figure("server CPU, us per operation", "/cost/server_cpu_us", 1.0);
pub const THROUGHPUT: Figure = figure("operations per second", "/reports/0/per_second", 1.0);
pub const P50: Figure = figure("p50, ms", "/reports/0/latency_us/p50", 1e3);
pub const P99: Figure = figure("p99, ms", "/reports/0/latency_us/p99", 1e3);
pub const P999: Figure = figure("p99.9, ms", "/reports/0/latency_us/p999", 1e3);
pub const CLIENT_CPU: Figure = figure("client CPU, us per operation", "/cost/client_cpu_us", 1.0);
pub const CORES: Figure = figure("busy processors of the server", "/cost/server_cores", 1.0);
pub const CLIENT_CORES: Figure = figure("busy processors of the client", "/cost/client_cores", 1.0);
pub const SWITCHES: Figure = figure("context switches per operation", "/cost/server_switches", 1.0);
pub const BYTES_WRITTEN: Figure =
    figure("bytes written per operation", "/cost/server_written", 1.0);
pub const ANON_MAX: Figure = figure("highest anonymous memory, MiB", "/cost/server_anon/1", MIB);
pub const ANON_AFTER: Figure = figure("anonymous memory, MiB", "/cost/server_anon/2", MIB);
pub const PEAK: Figure = figure("highest memory usage, MiB", "/cost/server_peak", MIB);
/// The operations of an open load that completed during the measurement, per second.
pub const IN_TIME: Figure = figure("responses in time per second", "/in_time_per_second", 1.0);

/// The figures of closed loads.
pub const CLOSED_LOAD: &[Figure] = &[
    CPU,
    THROUGHPUT,
    P50,
    P99,
    P999,
    CORES,
    CLIENT_CPU,
    CLIENT_CORES,
    SWITCHES,
    BYTES_WRITTEN,
    ANON_MAX,
    PEAK,
];

/// The figures of open loads.
pub const OPEN_LOAD: &[Figure] = &[
    CPU,
    THROUGHPUT,
    IN_TIME,
    P50,
    P99,
    P999,
    CORES,
    CLIENT_CPU,
    CLIENT_CORES,
    SWITCHES,
    BYTES_WRITTEN,
    ANON_MAX,
    PEAK,
];

const EVENT_P50: Figure = figure("p50 from put to event, ms", "/reports/1/latency_us/p50", 1e3);
const EVENT_P99: Figure = figure("p99 from put to event, ms", "/reports/1/latency_us/p99", 1e3);
const EVENT_P999: Figure = figure("p99.9 from put to event, ms", "/reports/1/latency_us/p999", 1e3);

/// The figures of loads that measure watch events. The first report of the load generator is about the puts.
pub const EVENTS: &[Figure] = &[
    figure("events per second", "/reports/1/per_second", 1.0),
    EVENT_P50,
    EVENT_P99,
    EVENT_P999,
    P99.with_title("p99 of puts, ms"),
    CORES,
    CLIENT_CORES,
    BYTES_WRITTEN.with_title("bytes written per event"),
    ANON_MAX,
    PEAK,
];

/// The figures of a single start of a server.
pub const START: &[Figure] = &[
    CPU.with_title("server CPU until response, us"),
    BYTES_WRITTEN.with_title("bytes written until response"),
    ANON_AFTER.with_title("anonymous memory after it, MiB"),
    PEAK,
];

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
