//! The commands for benchmarks, mutants and packages. They are compiled only when one of them is used (feature `tools`).

use crate::{bench, comparison, mutants, package, release};
use anyhow::Result;
use clap::Parser;

#[derive(Parser)]
#[command(name = "cargo xtask")]
enum Command {
    Bench {
        /// commits, append, store, compact, image, puts, server or auth; with --beside, a group such as cpu, or a row
        /// such as put
        name: Option<String>,
        #[command(flatten)]
        options: comparison::Options,
    },
    Package,
    Release {
        /// The processors, amd64 or arm64; by default, that of this machine
        platforms: Vec<package::Platform>,
        /// Build even if there are uncommitted changes
        #[arg(long)]
        dirty: bool,
    },
    Mutants(mutants::Options),
}

/// Runs the command in the arguments of the program.
pub fn run() -> Result<()> {
    match Command::parse() {
        Command::Package => package::run(),
        Command::Release { platforms, dirty } => release::run(platforms, dirty),
        Command::Mutants(options) => mutants::run(&options),
        Command::Bench { name, options } if options.beside.is_some() => {
            comparison::run(name.as_deref(), &options)
        }
        Command::Bench { name, .. } => bench::run(name.as_deref()),
    }
}
