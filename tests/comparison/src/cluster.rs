//! The members of a run, each a process on this machine. Most clusters have one member.

use anyhow::{Context as _, Result};
use process::{Cluster, Options, Program, Server};
use std::fs;
use std::path::{Path, PathBuf};

/// Returns the folder for the data of a run. The system's temporary folder could be in memory, where syncs cost nothing.
pub fn empty_folder() -> Result<PathBuf> {
    let folder = runner::root().join("target/beside-run");
    if folder.exists() {
        fs::remove_dir_all(&folder).context("removing an earlier run's data")?;
    }
    fs::create_dir_all(&folder)?;
    Ok(folder)
}

/// Returns members with their data in `folder`, which do not run yet.
pub fn prepare(program: &Program, count: usize, options: &Options, folder: &Path) -> Vec<Server> {
    let mut members = Cluster::prepare(&vec![program.clone(); count], options);
    for member in &mut members {
        member.set_data_dir(&folder.join(member.name()));
    }
    members
}

/// Returns a flag with one value for each member.
pub fn list_flag<T: ToString>(name: &str, cluster: &Cluster, value: fn(&Server) -> T) -> String {
    let values = cluster.members.iter().map(|member| value(member).to_string());
    format!("--{name}={}", Vec::from_iter(values).join(","))
}

/// Waits for a request. No runtime remains that could disturb the measurement.
pub fn block_on<T>(request: impl Future<Output = T>) -> Result<T> {
    Ok(tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(request))
}
