//! The limit of open files and connections of a test.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Raises the limit of open files to the maximum, and returns it. Programs that are started later inherit the
/// raised limit.
///
/// # Panics
/// If the limit cannot be raised.
#[must_use]
pub fn raise_open_files() -> u64 {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    if current != maximum {
        setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum })
            .expect("the limit can be raised to the maximum");
    }
    maximum.unwrap_or(u64::MAX)
}
