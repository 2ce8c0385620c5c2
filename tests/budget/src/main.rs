//! Runs an operation a fixed number of times, so that the test `counts` can count its instructions with callgrind:
//! `quorate-budget <path> <folder>`. A path is the name of an operation in [`paths`]. The directory must be empty.
//!
//! callgrind counts only the instructions within [`measured`], which it finds by its name, and not those of the setup.
//! A path uses one thread, the same input in every run and no clock, so two runs of the same build have the same count.
//!
//! This program does not measure time; `cargo xtask bench` does.

mod authentication;
mod cluster;
mod paths;
mod secure_link;

use std::hint::black_box;
use std::path::Path;
use std::process::ExitCode;

/// The server's allocator. With that of the C library, a count varies by 2 % with the length of the folder's name.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [name, folder] = &arguments[..] else {
        eprintln!("quorate-budget <path> <folder>");
        return ExitCode::FAILURE;
    };
    let Some((_, path)) = paths::PATHS.iter().find(|(path, _)| path == name) else {
        eprintln!(
            "unknown path {name}; the paths are: {}",
            paths::PATHS.map(|(name, _)| name).join(", ")
        );
        return ExitCode::FAILURE;
    };
    println!("operations: {}", path(Path::new(folder)));
    ExitCode::SUCCESS
}

/// Runs the counted work. callgrind counts while this function runs, so it must not be inlined or end with a tail call.
#[inline(never)]
fn measured(work: &mut dyn FnMut()) {
    let mut is_finished = false;
    work();
    *black_box(&mut is_finished) = true;
    assert!(is_finished, "the work is not finished");
}
