//! The comparisons that the manual publishes, in its order. Lower is better in each.

use crate::figures::{
    ANON_AFTER, ANON_MAX, BYTES_WRITTEN, CPU, FIRST_RESPONSE, Figure, P50, P99, WRITE_GAP,
};

/// A published figure of a row.
#[derive(Debug)]
pub struct Comparison {
    pub section: &'static str,
    pub row: &'static str,
    pub figure: Figure,
    pub title: &'static str,
}

const fn of(
    section: &'static str,
    row: &'static str,
    figure: Figure,
    title: &'static str,
) -> Comparison {
    Comparison { section, row, figure, title }
}

/// The name that selects the rows of all comparisons.
pub const GROUP: &str = "published";

const TLS: &str = "Three members with TLS";
const FAULT: &str = "Three members with a fault";
const SINGLE: &str = "One member";

/// A page that names a row quotes the first of its comparisons.
pub const COMPARISONS: &[Comparison] = &[
    of(TLS, "tls-k8s", CPU, "Kubernetes' mix, 100 clients: CPU per request"),
    of(TLS, "tls-k8s", P99, "Kubernetes' mix, 100 clients: p99"),
    of(TLS, "consistent-lists", P50, "API server, lists of a quiet resource 20 ms apart: median"),
    of(TLS, "tls-pods", CPU, "30,000 puts of 15 kB, 200 clients: CPU per put"),
    of(TLS, "tls-pods", ANON_MAX, "30,000 puts of 15 kB, 200 clients: peak memory"),
    of(TLS, "tls-pods-quiet", CPU, "500 puts of 15 kB a second: CPU per put"),
    of(TLS, "tls-pods-quiet", P99, "500 puts of 15 kB a second: p99"),
    of(TLS, "tls-reads-quiet", CPU, "500 linearizable reads a second: CPU per read"),
    of(TLS, "tls-renewals", CPU, "500 lease renewals a second: CPU per renewal"),
    of(TLS, "tls-renewals", P50, "500 lease renewals a second: median latency"),
    of(FAULT, "leader-killed", WRITE_GAP, "The leader's process is killed: time without a write"),
    of(FAULT, "leader-silent", WRITE_GAP, "The leader's machine goes silent: time without a write"),
    of(FAULT, "three-slow-follower", P99, "A follower's disk is slow, 500 puts a second: p99"),
    of(SINGLE, "read-slow-disk", P99, "The disk is slow, 10 clients write: p99 of reads"),
    of(SINGLE, "put", CPU, "Puts, 500 clients: CPU per put"),
    of(SINGLE, "written", BYTES_WRITTEN, "3,000 puts a second: written to disk per put"),
    of(SINGLE, "equal-txns", ANON_MAX, "100,000 transactions, 500 clients: peak memory"),
    of(SINGLE, "watch-fanout", CPU, "100 puts a second to 1,000 watchers: CPU per event"),
    of(SINGLE, "list", P50, "10 clients list 10,000 keys of 1 KiB: median latency"),
    of(SINGLE, "list", ANON_MAX, "10 clients list 10,000 keys of 1 KiB: peak memory"),
    of(SINGLE, "start", FIRST_RESPONSE, "Start without data"),
    of(SINGLE, "restart", FIRST_RESPONSE, "Start with a million keys"),
    of(SINGLE, "restart", ANON_AFTER, "Memory after a start with a million keys"),
];

const _: () = assert!(COMPARISONS.len() <= 25, "each release measures all of them");
