//! Runs servers as processes and tests them through their ports, like users do.
//!
//! [`Program`] selects the program: Quorate, or an etcd as the reference. [`Server`] is a running server, [`Cluster`]
//! several that form a cluster, and [`Run`] a program with any command line. `users` logs in to servers with
//! authentication. [`LatencyProbe`] is a client whose requests must always succeed. [`ConsistencyLoad`] are clients
//! that check the consistency of their reads and writes, and [`Watchers`] watch these writes.
//!
//! Tests do not access the internals of a server, so all of them run with any program that accepts etcd's flags.

mod archive;
mod calm_load;
mod cluster;
mod consistency_load;
mod demo;
mod failpoints;
mod files;
mod fill;
mod latency_probe;
mod log;
mod migration;
mod program;
pub mod proxy;
pub mod raw_client;
pub mod relay;
mod run;
mod server;
mod unreliable;
mod usage;
pub mod users;
mod watchers;
mod whitespace;
mod workers;

pub use archive::unpack_archive;
pub use cluster::{Cluster, MemberFault, equal_hashes, equal_hashes_at, status, wait_for_status};
pub use consistency_load::ConsistencyLoad;
pub use demo::Demo;
pub use files::raise_open_files;
pub use fill::{fill, fill_at_random};
pub use latency_probe::{Latencies, LatencyProbe};
pub use log::is_panic_line;
pub use program::{Program, coverage_variable, require_quorate, subject};
pub use run::Run;
pub use server::{Options, Server};
pub use testkit::{Rng, TIMEOUT, ports::free_address};
pub use unreliable::UnreliableProxy;
pub use usage::Usage;
pub use watchers::Watchers;
pub use whitespace::fold;
pub use workers::{WORKERS_VARIABLE, draw_workers};
