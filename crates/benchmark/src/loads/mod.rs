//! Sub-commands of the benchmark. Most generate a load: they send requests, check the responses, and print the results.
//! Those in `concurrent` run two loads at once, and those in `process` measure a server without a load. A module can
//! contain several sub-commands; `main.rs` calls a `run` or `run_*` function for each.

pub(crate) mod concurrent;
pub(crate) mod k8s;
pub(crate) mod k8s_nodes;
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
