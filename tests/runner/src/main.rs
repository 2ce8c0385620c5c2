//! The program that `./test` starts.

use quorate_runner::{run, shell};
use std::process::ExitCode;

fn main() -> ExitCode {
    shell::exit_code(run(&Vec::from_iter(std::env::args().skip(1))))
}
