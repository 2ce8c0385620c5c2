//! The sub-commands of the benchmark. Each generates a load: it sends requests, checks the responses, and prints the
//! results. `main.rs` calls their `run` functions.

pub(crate) mod concurrent;
pub(crate) mod k8s;
pub(crate) mod lease;
pub(crate) mod lease_storm;
pub(crate) mod list;
pub(crate) mod process;
pub(crate) mod put;
pub(crate) mod range;
pub(crate) mod stm;
pub(crate) mod txn;
pub(crate) mod watch;
pub(crate) mod watch_latency;
pub(crate) mod watchers;
