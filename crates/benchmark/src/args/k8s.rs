//! The flags of the loads that imitate Kubernetes.

use crate::values::rate;
use clap::Args;

#[derive(Clone, Debug, Args)]
pub(crate) struct K8s {
    /// Number of objects, which are created before the measurement
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) objects: u64,
    /// Number of resource types, each with its own key prefix and watch
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) kinds: u64,
    /// Size of an object
    #[arg(long, default_value_t = 1024)]
    pub(crate) val_size: usize,
    /// Percentage of operations that list a resource type in pages of 500; those not in --lists or --leases are updates
    #[arg(long, default_value_t = 1.0)]
    pub(crate) lists: f64,
    /// Percentage of operations that put an event with its own lease
    #[arg(long, default_value_t = 1.0)]
    pub(crate) leases: f64,
    /// Percentage of updates that expect an outdated revision of the object
    #[arg(long, default_value_t = 1.0)]
    pub(crate) conflicts: f64,
    /// Do not watch
    #[arg(long)]
    pub(crate) no_watch: bool,
    /// Operations per second, sent at fixed times (0: each client sends a request after each response)
    #[arg(long, default_value_t = 0.0, value_parser = rate)]
    pub(crate) rate: f64,
    /// Total number of operations
    #[arg(long, default_value_t = 10_000)]
    pub(crate) total: u64,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct K8sNodes {
    /// Number of nodes. Each has an object of 400 bytes, and every second one an object of 15 kB.
    #[arg(long, default_value_t = 130_000, value_parser = clap::value_parser!(u64).range(2..))]
    pub(crate) nodes: u64,
    /// Seconds between two compactions.
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) compact_seconds: u64,
}
