//! The runner behind `./test`. It installs the programs that the selected tests need, builds the tests, and runs each in
//! its own process. `TESTING.md` describes its use. `xtask` also builds on this library.

mod declarations;
pub mod peers;
mod programs;
pub mod release;
mod report;
mod run;
mod schedule;
mod selection;
pub mod shell;
pub mod time_limit;
mod times;

pub use declarations::Workspace;
pub use run::{SAME_FEATURES, run};
use std::path::{Path, PathBuf};

/// Returns the root of the checkout from which this program was built.
pub fn root() -> PathBuf {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2);
    root.expect("the package is two directories below the root").to_path_buf()
}
