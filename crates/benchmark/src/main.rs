//! The load generator. It has the sub-commands, flags and summaries of etcd's `benchmark`, and additional loads.
//!
//! The program often shares a machine with the servers, so it uses little CPU time: one thread, its own HTTP/2 client
//! (`wire`), and responses that are only scanned for the needed fields (`scan`).
//!
//! Read `engine.rs` first. It runs the workloads of the module `loads`, and measures the throughput or, if requests are
//! sent at a fixed rate, the latency. To compare Quorate with etcd, `cargo xtask bench --beside etcd` starts both
//! servers, and runs this program against each.

mod args;
mod bench;
mod credentials;
mod empty_server;
mod engine;
mod heatmaps;
mod keys;
mod loads;
mod meter;
mod recorder;
mod scan;
mod values;
mod wire;

use anyhow::Result;
use args::{Cli, SubCommand};
use bench::Bench;
use clap::Parser as _;
use std::process::ExitCode;

fn main() -> ExitCode {
    let mut cli = Cli::parse();
    match cli.common.credentials.complete().and_then(|()| run(&cli)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("quorate-benchmark: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(cli: &Cli) -> Result<()> {
    let start = |name: &str| Bench::start(name, &cli.common);
    match &cli.load {
        SubCommand::Put(flags) => loads::put::run(start("put")?, flags),
        SubCommand::Range(flags) => loads::range::run(start("range")?, flags),
        SubCommand::TxnPut(flags) => loads::txn::run_put(start("txn-put")?, flags),
        SubCommand::TxnMixed(flags) => loads::txn::run_mixed(start("txn-mixed")?, flags),
        SubCommand::Stm(flags) => loads::stm::run(start("stm")?, flags),
        SubCommand::LeaseKeepalive(flags) => loads::lease::run(start("lease-keepalive")?, flags),
        SubCommand::K8s(flags) => loads::k8s::run(start("k8s")?, flags),
        SubCommand::K8sNodes(flags) => loads::k8s_nodes::run(start("k8s-nodes")?, flags),
        SubCommand::Watch(flags) => loads::watch::run(start("watch")?, flags),
        SubCommand::WatchLatency(flags) => {
            loads::watch_latency::run(start("watch-latency")?, flags)
        }
        SubCommand::WatchGet(flags) => loads::watch_latency::run_get(start("watch-get")?, flags),
        SubCommand::List(flags) => loads::list::run(start("list")?, flags),
        SubCommand::LeaseStorm(flags) => loads::lease_storm::run(start("lease-storm")?, flags),
        SubCommand::LeaseSurvival(flags) => {
            loads::lease::run_survival(start("lease-survival")?, flags)
        }
        SubCommand::WatchFanout(flags) => loads::watch::run_fanout(start("watch-fanout")?, flags),
        SubCommand::ReadUnderWrite(flags) => {
            loads::concurrent::run_reads(start("read-under-write")?, flags)
        }
        SubCommand::CompactUnderLoad(flags) => {
            loads::concurrent::run_compaction(start("compact-under-load")?, flags)
        }
        SubCommand::RwHeatmaps(flags) => heatmaps::run(&cli.common, flags),
        SubCommand::Restart(flags) => loads::process::run_restart(&cli.common, flags),
        SubCommand::Idle(flags) => loads::process::run_idle(&cli.common, flags),
        SubCommand::EmptyServer(flags) => empty_server::run(flags),
    }
}
