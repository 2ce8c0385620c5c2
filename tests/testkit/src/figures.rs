//! Records the figures of a test run, for example how many bit flips were tested.
//!
//! A result such as "all bit flips were detected" means little without the number of cases, but Cargo hides the output
//! of passing tests. Tests therefore write their figures into a directory, and `./test` collects them in
//! `target/test-figures.txt`.

use std::fs;
use std::path::PathBuf;

/// Records the figures of the test or suite `name`, and replaces those of an earlier run.
///
/// # Panics
/// If the file cannot be written.
pub fn note(name: &str, figures: impl std::fmt::Display) {
    let line = format!("{name}: {figures}");
    println!("{line}");
    let folder = folder();
    fs::create_dir_all(&folder).expect("the directory can be created");
    fs::write(folder.join(name), line + "\n").expect("the file can be written");
}

/// Returns `target/figures` in the target directory of the build under test, next to the directory of its profile.
fn folder() -> PathBuf {
    let program = std::env::current_exe().expect("the path of the test program is known");
    let profile = program.ancestors().skip(1).find(|folder| !folder.ends_with("deps"));
    let profile = profile.expect("the program is below target/<profile>");
    profile.parent().expect("the profile's directory is in the target directory").join("figures")
}
