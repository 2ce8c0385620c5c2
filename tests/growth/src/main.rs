//! Prints what each operation costs in Quorate and in etcd, at a usual size and at ten times that size.
//!
//! A *scene* (`scenes/`) prepares a member, and then measures its *rows* in order. The cost of a row is the processor time
//! of the members, proxies and commands. This program's own client does not count. It needs Linux.

mod data;
mod http;
mod lab;
mod row;
mod scenes;
mod table;
mod watchers;

use anyhow::{Result, ensure};
use clap::Parser;
use lab::{Lab, Programs, Side};
use runner::{root, shell};
use scenes::Scene;
use std::path::PathBuf;
use std::process::ExitCode;
use table::Table;

/// The larger size of a scene is this multiple of the usual one.
const FACTOR: usize = 10;

/// Measure every operation beside etcd. All scenes take about 40 minutes, 3 GB of memory, and 3 GB in TMPDIR
#[derive(Parser)]
#[command(name = "cargo xtask bench growth")]
struct Options {
    /// The scenes to measure; by default all
    scenes: Vec<String>,
    /// Print the scenes, and measure nothing
    #[arg(long)]
    list: bool,
    /// The program of Quorate; by default a release build of the sources
    #[arg(long)]
    ours: Option<PathBuf>,
    /// The folder with etcd, etcdctl and etcdutl; by default that of `cargo xtask peers`
    #[arg(long)]
    etcd: Option<PathBuf>,
    /// Measure only Quorate
    #[arg(long)]
    alone: bool,
    /// Change all sizes to this percentage
    #[arg(long, default_value_t = 100)]
    percent: usize,
    /// The runs of a scene in which a row misses a goal. The table has their medians
    #[arg(long, default_value_t = 3)]
    runs: usize,
}

fn main() -> ExitCode {
    shell::exit_code(run(&Options::parse()))
}

#[tokio::main]
async fn run(options: &Options) -> Result<()> {
    let mut scenes = scenes::all();
    for name in &options.scenes {
        ensure!(scenes.iter().any(|scene| scene.name == name), "{name} is no scene: see --list");
    }
    let is_chosen = |scene: &Scene| options.scenes.iter().any(|name| name == scene.name);
    scenes.retain(|scene| options.scenes.is_empty() || is_chosen(scene));
    if options.list {
        for Scene { name, usual, unit, .. } in scenes {
            println!("{name}: {usual} and {} {unit}", usual * FACTOR);
        }
        return Ok(());
    }
    let programs = find_programs(options)?;
    let _ = process::raise_open_files();
    let sides = if options.alone { &[Side::Ours][..] } else { &[Side::Ours, Side::Etcd] };
    let mut table = Table::default();
    for (index, scene) in scenes.iter().enumerate() {
        let usual = (scene.usual * options.percent / 100).max(1);
        for run in 1..=options.runs {
            eprintln!("scene {} of {}, run {run}: {}", index + 1, scenes.len(), scene.name);
            for &side in sides {
                for (is_large, size) in [(false, usual), (true, usual * FACTOR)] {
                    let lab = Lab::new(&programs, side, size)?;
                    let result = (scene.play)(&lab).await;
                    table.add(scene, (side, is_large), usual * FACTOR, lab.into_costs(), result);
                }
            }
            if !table.has_miss(scene.name) {
                break;
            }
        }
    }
    println!("{}\n\n{table}", shell::heading()?);
    ensure!(table.failures.is_empty(), "these rows failed:\n{}", table.failures.join("\n"));
    Ok(())
}

fn find_programs(options: &Options) -> Result<Programs> {
    let etcd = options.etcd.clone().unwrap_or_else(|| root().join("target/peers/etcd-3.7.5"));
    ensure!(etcd.join("etcd").exists(), "etcd is not installed: run cargo xtask peers");
    if options.ours.is_none() {
        shell::run(shell::cargo(&["build", "--release", "-p", "quorate"]))?;
    }
    let ours = options.ours.clone().unwrap_or_else(|| root().join("target/release/quorate"));
    Ok(Programs { ours: std::path::absolute(ours)?, etcd: std::path::absolute(etcd)? })
}
