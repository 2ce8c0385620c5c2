//! `cargo xtask <command>`: all commands for developing Quorate, each in its own file.

use anyhow::Result;
use clap::{Parser, Subcommand};
use runner::{peers, root, shell};
use std::process::ExitCode;
#[cfg(feature = "tools")]
use tools::run as run_tool;

mod bench;
mod budget;
mod catalogues;
mod chart;
mod check;
mod codegen;
mod coverage;
mod examples;
mod fix;
mod fuzz;
mod installed;
#[cfg(feature = "tools")]
mod mutants;
#[cfg(feature = "tools")]
mod package;
mod protoc;
#[cfg(feature = "tools")]
mod release;
mod tidy;
#[cfg(feature = "tools")]
mod tools;
mod verify;

#[derive(Parser)]
#[command(name = "cargo xtask", about = "Develop, check and measure Quorate")]
struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run all checks without changing any source
    Check {
        /// Skip the tests
        #[arg(long)]
        no_test: bool,
        /// Skip the tests, rustdoc, and clippy's pass with the default features, as CI does
        #[arg(long)]
        quick: bool,
    },
    /// Format the code, apply clippy's suggestions, and regenerate files
    Fix,
    /// Generate the message types from the .proto files, and the manual's catalogues from the code
    Codegen {
        /// Write nothing; fail if the committed files are outdated
        #[arg(long)]
        check: bool,
    },
    /// Install the real etcd in several versions, for the interoperability tests
    Peers,
    /// Replace protobuf's compiler for the build script of a dependency
    #[command(hide = true)]
    Protoc {
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<String>,
    },
    /// Run the tests, like ./test
    Test {
        /// `--all`, or arguments of `cargo test`; without any, the short tier runs
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<String>,
    },
    /// Check the rules of the repository that no compiler checks
    Tidy,
    /// Judge the files of `cargo xtask release` with all tests at their full sizes, or run another batch of checks
    Verify(verify::Options),
    /// List the tests that take too long for `./test`, or run one of them
    Long {
        /// Name of the test, such as kill
        name: Option<String>,
        /// Run even if there are uncommitted changes
        #[arg(long)]
        dirty: bool,
    },
    /// Run all benchmarks, or one of them; or compare Quorate with the real etcd
    Bench {
        /// The name of a benchmark; or `growth` or `--beside etcd`, which have their own --help
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<String>,
    },
    /// Generate the table, the picture and the README's figures from docs/benchmarks.json
    Picture,
    /// Build and test the examples as separate projects, which use the crates from git
    Outside,
    /// Build the archive, the Debian package and the container image in target/package
    Package,
    /// Build all files of a release in target/package/release
    Release(Unparsed),
    /// Run `quorate demo` in a debug build; with --replace, test that etcd and Quorate replace each other
    Cluster {
        /// Arguments of the demo; see --help
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<String>,
    },
    /// Count the instructions of frequent operations, and compare them with the committed numbers
    Budget {
        /// Write the present numbers
        #[arg(long)]
        write: bool,
    },
    /// Change the code in small ways, and list the changes that no test notices
    Mutants(Unparsed),
    /// Run tests, and report the lines that they and their servers execute
    Coverage {
        /// Arguments of ./test; without any, the short tier runs
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<String>,
    },
    /// Run a fuzzer that searches for input that breaks a parser
    Fuzz {
        /// The target; tests/fuzz/src/lib.rs lists all targets
        target: String,
        /// Duration in seconds
        #[arg(default_value_t = 60)]
        seconds: u64,
        /// Add inputs from earlier runs that reach new code to the committed corpus
        #[arg(long)]
        distill: bool,
    },
}

// The arguments of a command in `tools.rs`, which parses them.
#[derive(clap::Args)]
#[command(disable_help_flag = true)]
struct Unparsed {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    _args: Vec<String>,
}

fn main() -> ExitCode {
    shell::exit_code(run(Args::parse().command))
}

fn run(command: Command) -> Result<()> {
    match command {
        Command::Check { quick: true, .. } => check::run(check::Extent::Quick),
        Command::Check { no_test: true, .. } => check::run(check::Extent::Static),
        Command::Check { .. } => check::run(check::Extent::WithTests),
        Command::Fix => fix::run(),
        Command::Codegen { check: false } => codegen::run(),
        Command::Codegen { check: true } => codegen::check(),
        Command::Test { args } => runner::run(&args),
        Command::Peers => peers::run(),
        Command::Protoc { args } => protoc::run(&args),
        Command::Tidy => tidy::run(),
        Command::Verify(options) => verify::run(&options),
        Command::Long { name, dirty } => verify::run_long(name.as_deref(), dirty),
        Command::Picture => chart::run(),
        Command::Outside => examples::run(),
        Command::Cluster { args } if args.iter().any(|arg| arg == "--replace") => {
            let mut test = std::process::Command::new(root().join("test"));
            test.args(["-p", "quorate-interop", "replaced::"]);
            shell::run(test)
        }
        Command::Cluster { args } => {
            let run = ["run", "--quiet", "-p", "quorate", "--", "demo"];
            let mut cluster = shell::cargo(&run);
            cluster.args(args);
            shell::run(cluster)
        }
        Command::Budget { write } => budget::run(write),
        Command::Coverage { args } => coverage::run(&args),
        Command::Fuzz { target, distill: true, .. } => fuzz::distill(&target),
        Command::Fuzz { target, seconds, distill: false } => fuzz::run(&target, seconds),
        Command::Bench { args } => bench::run(&args),
        Command::Mutants(_) | Command::Package | Command::Release(_) => run_tool(),
    }
}

/// Builds this program with the commands of `tools.rs`, and runs it with the same arguments.
#[cfg(not(feature = "tools"))]
fn run_tool() -> Result<()> {
    use std::os::unix::process::CommandExt as _;
    let mut cargo = shell::cargo(&["run", "--quiet", "--package=xtask", "--features=tools", "--"]);
    Err(cargo.args(std::env::args_os().skip(1)).current_dir(".").exec().into())
}
