//! The loads of the comparison, with their targets.
//!
//! A load is a command line of the load generator, to which the runner adds the duration, rate, endpoints and process
//! ids. A load with `--total` has no duration, so both servers end with the same amount of data.

use crate::failover::Fault;
use crate::figures::{
    ANON_AFTER, ANON_MAX, BYTES_WRITTEN, CPU, FIRST_RESPONSE, Figure, P50, P99, SWITCHES,
    WRITE_GAP, figure,
};

/// A row of the comparison: a load on a server.
#[derive(Debug)]
pub struct Row {
    /// The name of the group, whose rows can run together.
    pub group: &'static str,
    pub name: &'static str,
    pub title: &'static str,
    /// Loads that run first, on the same server.
    pub prepare: &'static [&'static str],
    pub load: &'static str,
    /// The number of members. The clients connect to all of them.
    pub members: usize,
    pub server_setup: ServerSetup,
    /// For an open load: the rate, as a share of the highest rate that etcd sustains.
    pub rate_share: Option<f64>,
    /// The printed figures. The file with the results has all others.
    pub figures: &'static [Figure],
}

/// The way in which a load runs on its server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServerSetup {
    /// On a running server.
    Running,
    /// On a running server with TLS.
    Secure { has_users: bool },
    /// On a running server, with a delay for every sync of one member. In a cluster, that member is a follower.
    SlowDisk,
    /// The load generator starts the server. The data comes from an earlier server, which was stopped, or killed if
    /// `killed`.
    StartedByLoad { killed: bool },
    /// On a cluster whose leader fails. The load is that of [`crate::failover`].
    LostLeader(Fault),
    /// On the members of a real control plane. The load is that of [`crate::consistent_lists`].
    ControlPlane,
}

/// Returns the rows with and without TLS.
pub fn all() -> impl Iterator<Item = &'static Row> {
    crate::production::ROWS.iter().chain(ROWS)
}

/// The seconds of load before the measurement.
pub const WARMUP_SECONDS: u32 = 1;

/// 10,000 keys for loads that read.
pub const KEYS: &str = "put --batch 100 --total 10000 --sequential-keys --key-space-size 10000 \
                    --val-size 256 --conns 1 --clients 1";

/// 1,000,000 keys with a common prefix.
const MILLION_WITH_PREFIX: &str = "put --batch 100 --total 1000000 --sequential-keys --prefix list/ \
                             --key-space-size 1000000 --val-size 256 --conns 4 --clients 16";

/// 1,000,000 keys without a prefix.
const MILLION: &str = "put --batch 100 --total 1000000 --sequential-keys \
                       --key-space-size 1000000 --val-size 256 --conns 4 --clients 16";

/// The same keys, with a request for each.
const MILLION_PUTS: &str = "put --total 1000000 --sequential-keys --key-space-size 1000000 \
                            --val-size 256 --conns 100 --clients 1000";

/// 1,000,000 revisions of 10,000 keys, of which a compaction removes 99 out of 100.
const REVISIONS: &str = "put --batch 100 --total 1000000 --sequential-keys \
                         --key-space-size 10000 --val-size 256 --conns 4 --clients 16";

/// The default values of a row.
pub const ROW: Row = Row {
    group: "",
    name: "",
    title: "",
    prepare: &[],
    load: "",
    members: 1,
    server_setup: ServerSetup::Running,
    rate_share: None,
    figures: &[],
};

/// The rows without TLS, by group.
const ROWS: &[Row] = &[
    Row {
        group: "cpu",
        name: "put",
        title: "put of 256 bytes, 500 clients on 100 connections",
        load: "put --conns 100 --clients 500 --key-space-size 100000 --val-size 256",
        figures: &[CPU.at_most(0.35)],
        ..ROW
    },
    Row {
        group: "cpu",
        name: "k8s-txn",
        title: "compare of the revision, put of 256 bytes or range, 500 clients on 100 connections",
        load: "k8s --lists 0 --leases 0 --no-watch --objects 10000 --val-size 256 \
               --conns 100 --clients 500",
        figures: &[CPU.at_most(0.35)],
        ..ROW
    },
    Row {
        group: "cpu",
        name: "range-linearizable",
        title: "linearizable range of one of 10,000 keys, 500 clients on 100 connections",
        prepare: &[KEYS],
        load: "range --consistency l --key-space-size 10000 --conns 100 --clients 500",
        figures: &[CPU.at_most(0.4)],
        ..ROW
    },
    Row {
        group: "cpu",
        name: "range-serializable",
        title: "serializable range of one of 10,000 keys, 500 clients on 100 connections",
        prepare: &[KEYS],
        load: "range --consistency s --key-space-size 10000 --conns 100 --clients 500",
        figures: &[CPU.at_most(0.5)],
        ..ROW
    },
    Row {
        group: "cpu",
        name: "keepalive",
        title: "lease renewals, each on its own stream like in etcd's benchmark, \
                500 clients on 100 connections",
        load: "lease-keepalive --conns 100 --clients 500",
        figures: &[CPU.at_most(0.4)],
        ..ROW
    },
    Row {
        group: "cpu",
        name: "keepalive-stream",
        title: "lease renewals on one open stream per client, \
                500 clients on 100 connections",
        load: "lease-keepalive --stream --conns 100 --clients 500",
        figures: &[CPU.at_most(0.4)],
        ..ROW
    },
    Row {
        group: "memory",
        name: "equal-puts",
        title: "100,000 puts of 256 bytes, 500 clients on 100 connections",
        load: "put --total 100000 --conns 100 --clients 500 --key-space-size 100000 --val-size 256",
        figures: &[ANON_MAX.at_most(1.0)],
        ..ROW
    },
    Row {
        group: "memory",
        name: "equal-txns",
        title: "100,000 transactions that compare the revision, 500 clients on 100 connections",
        load: "k8s --total 100000 --lists 0 --leases 0 --no-watch --objects 10000 --val-size 256 \
               --conns 100 --clients 500",
        figures: &[ANON_MAX.at_most(1.0)],
        ..ROW
    },
    Row {
        group: "memory",
        name: "equal-k8s",
        title: "40,000 requests of a Kubernetes API server, 500 clients on 100 connections",
        load: "k8s --total 40000 --conns 100 --clients 500",
        figures: &[ANON_MAX.at_most(1.0)],
        ..ROW
    },
    Row {
        group: "latency",
        name: "put-half",
        title: "put of 256 bytes at half of the highest rate that etcd sustains, on 100 connections",
        load: "put --conns 100 --clients 500 --key-space-size 100000 --val-size 256",
        rate_share: Some(0.5),
        figures: &[P99.at_most(0.5)],
        ..ROW
    },
    Row {
        group: "latency",
        name: "range-half",
        title: "linearizable range at half of the highest rate that etcd sustains, on 100 connections",
        prepare: &[KEYS],
        load: "range --consistency l --key-space-size 10000 --conns 100 --clients 500",
        rate_share: Some(0.5),
        figures: &[P99.at_most(0.5)],
        ..ROW
    },
    Row {
        group: "latency",
        name: "put-one",
        title: "put of 256 bytes, one client",
        load: "put --conns 1 --clients 1 --key-space-size 100000 --val-size 256",
        figures: &[P50.at_most(0.9)],
        ..ROW
    },
    Row {
        group: "lists",
        name: "list",
        title: "lists of 10,000 keys of 1 KiB, 10 clients on 10 connections",
        load: "list --keys 10000 --val-size 1024 --conns 10 --clients 10",
        figures: &[
            figure("MB per second", "/mb_per_second", ("MB/s", 1.0)).at_least(2.5),
            ANON_MAX.at_most(0.4),
        ],
        ..ROW
    },
    Row {
        group: "lists",
        name: "list-one",
        title: "the first of 1,000,000 keys and their count, one client",
        prepare: &[MILLION_WITH_PREFIX],
        load: "list --no-fill --keys 1000000 --limit 1 --conns 1 --clients 1",
        figures: &[CPU.at_most(0.02), P50.at_most(0.02)],
        ..ROW
    },
    Row {
        group: "watches",
        name: "watch-fanout",
        title: "100 puts of 256 bytes per second to 1,000 watchers of one key, 10 streams",
        load: "watch-fanout --watchers 1000 --streams 10 --rate 100 --conns 10",
        figures: &[CPU.with_title("server CPU, us per event").at_most(0.33)],
        ..ROW
    },
    Row {
        group: "watches",
        name: "watch-streams",
        title: "100 puts of 256 bytes per second to 1,000 watchers of one key, one stream each, \
                100 connections",
        load: "watch-fanout --watchers 1000 --streams 1000 --rate 100 --conns 100",
        figures: &[CPU.with_title("server CPU, us per event").at_most(0.33)],
        ..ROW
    },
    Row {
        group: "watches",
        name: "lease-storm",
        title: "100,000 leases with one key each that expire in one second",
        load: "lease-storm --leases 100000 --after 40s --conns 100 --clients 500",
        figures: &[
            figure("latest expiry, ms", "/reports/0/latency_us/max", ("ms", 1e3)).at_most(0.1)
        ],
        ..ROW
    },
    Row {
        group: "slow-disk",
        name: "read-slow-disk",
        title: "100 linearizable reads per second while 10 clients write, every sync delayed by 120 ms",
        load: "read-under-write --rate 100 --conns 10 --clients 10",
        server_setup: ServerSetup::SlowDisk,
        figures: &[P99.at_most(0.02)],
        ..ROW
    },
    Row {
        group: "slow-disk",
        name: "compaction",
        title: "1,000 puts of 256 bytes per second while 1,000,000 revisions are compacted",
        prepare: &[REVISIONS],
        load: "compact-under-load --rate 1000 --conns 10",
        figures: &[P99.at_most(0.3)],
        ..ROW
    },
    Row {
        group: "resources",
        name: "idle",
        title: "a server without data and requests",
        load: "idle",
        figures: &[ANON_AFTER.at_most(0.5)],
        ..ROW
    },
    Row {
        group: "resources",
        name: "keys-from-transactions",
        title: "a server that has received 1,000,000 keys in transactions of 100 puts",
        prepare: &[MILLION],
        load: "idle",
        figures: &[ANON_AFTER.at_most(0.4)],
        ..ROW
    },
    Row {
        group: "resources",
        name: "keys-from-puts",
        title: "a server that has received 1,000,000 keys in single puts",
        prepare: &[MILLION_PUTS],
        load: "idle",
        figures: &[ANON_AFTER.at_most(0.4)],
        ..ROW
    },
    Row {
        group: "resources",
        name: "start",
        title: "from the start without data to the first linearizable read",
        load: "restart",
        server_setup: ServerSetup::StartedByLoad { killed: false },
        figures: &[FIRST_RESPONSE.at_most(0.2)],
        ..ROW
    },
    Row {
        group: "resources",
        name: "restart",
        title: "from the start with 1,000,000 keys to the first linearizable read, \
                after SIGTERM",
        prepare: &[MILLION],
        load: "restart --filled 1000000",
        server_setup: ServerSetup::StartedByLoad { killed: false },
        figures: &[FIRST_RESPONSE.at_most(0.2)],
        ..ROW
    },
    Row {
        group: "resources",
        name: "restart-killed",
        title: "from the start with 1,000,000 keys to the first linearizable read, \
                after SIGKILL",
        prepare: &[MILLION],
        load: "restart --filled 1000000",
        server_setup: ServerSetup::StartedByLoad { killed: true },
        figures: &[FIRST_RESPONSE.at_most(0.2)],
        ..ROW
    },
    Row {
        group: "resources",
        name: "written",
        title: "3,000 puts of 256 bytes per second",
        load: "put --rate 3000 --conns 100 --clients 500 --key-space-size 100000 --val-size 256",
        figures: &[BYTES_WRITTEN.at_most(1.0)],
        ..ROW
    },
    Row {
        group: "resources",
        name: "written-one",
        title: "put of 256 bytes, one client",
        load: "put --conns 1 --clients 1 --key-space-size 100000 --val-size 256",
        figures: &[BYTES_WRITTEN.at_most(1.0)],
        ..ROW
    },
    Row {
        group: "three-members",
        name: "three-put",
        title: "put of 256 bytes to three members, 500 clients on 99 connections",
        load: "put --conns 99 --clients 500 --key-space-size 100000 --val-size 256",
        members: 3,
        figures: &[CPU.with_title("CPU of all members, us per call").at_most(0.4)],
        ..ROW
    },
    Row {
        group: "three-members",
        name: "three-range",
        title: "linearizable range of one of 10,000 keys from three members, \
                500 clients on 99 connections",
        prepare: &[KEYS],
        load: "range --consistency l --key-space-size 10000 --conns 99 --clients 500",
        members: 3,
        figures: &[CPU.with_title("CPU of all members, us per call").at_most(0.4)],
        ..ROW
    },
    Row {
        group: "three-members",
        name: "three-quiet",
        title: "500 puts of 256 bytes per second to three members",
        load: "put --rate 500 --conns 9 --clients 9 --key-space-size 100000 --val-size 256",
        members: 3,
        figures: &[
            CPU.with_title("CPU of all members, us per call").at_most(0.6),
            SWITCHES.at_most(0.6),
            P99,
        ],
        ..ROW
    },
    Row {
        group: "three-members",
        name: "three-slow-follower",
        title: "500 puts per second, every sync of one follower delayed by 120 ms",
        load: "put --rate 500 --conns 9 --clients 9 --key-space-size 100000 --val-size 256",
        members: 3,
        server_setup: ServerSetup::SlowDisk,
        figures: &[P99.at_most(1.0)],
        ..ROW
    },
    Row {
        group: "failover",
        name: "leader-killed",
        title: "the leader's process is killed",
        members: 3,
        server_setup: ServerSetup::LostLeader(Fault::Killed),
        figures: &[WRITE_GAP.at_most(1.0)],
        ..ROW
    },
    Row {
        group: "failover",
        name: "leader-silent",
        title: "the leader's machine goes silent",
        members: 3,
        server_setup: ServerSetup::LostLeader(Fault::Silent),
        figures: &[WRITE_GAP.at_most(1.0)],
        ..ROW
    },
];

#[cfg(test)]
mod tests {
    use super::{ROWS, ServerSetup};

    #[test]
    fn rows_and_groups_have_unique_names_and_figures() {
        for (number, row) in ROWS.iter().enumerate() {
            assert!(ROWS[..number].iter().all(|other| other.name != row.name), "{}", row.name);
            // The command line accepts a group or a row as the same argument.
            assert!(ROWS.iter().all(|other| other.name != row.group), "{}", row.group);
            assert!(!row.figures.is_empty(), "{}", row.name);
        }
    }

    #[test]
    fn no_figure_is_shown_twice() {
        for row in ROWS {
            let mut pointers: Vec<_> = row.figures.iter().map(|figure| figure.pointer).collect();
            pointers.sort_unstable();
            assert!(pointers.windows(2).all(|pair| pair[0] != pair[1]), "{}", row.name);
        }
    }

    #[test]
    fn a_load_that_starts_its_server_has_no_rate() {
        let started =
            ROWS.iter().filter(|row| matches!(row.server_setup, ServerSetup::StartedByLoad { .. }));
        for row in started {
            assert!(row.rate_share.is_none(), "{}", row.name);
        }
    }
}
