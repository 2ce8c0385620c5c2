//! An external program that uses the public functions of Quorate's crates as they were in commit 218204b.
//!
//! Do not adapt it to changed functions: a change that breaks this program breaks others too. Calls of new functions
//! may be added.

#![allow(deprecated, reason = "programs can still use the old names")]
#![allow(
    clippy::disallowed_methods,
    reason = "our rules for channels do not apply to other projects"
)]

mod config;
mod member;
mod messages;
mod peer;
mod raft;
mod server;
mod wal;

use std::error::Error;
use std::path::Path;

/// The result of each part.
type Outcome = Result<(), Box<dyn Error>>;

#[tokio::main]
async fn main() -> Outcome {
    let folder = std::env::args().nth(1).ok_or("give me an empty folder")?;
    let folder = Path::new(&folder);
    messages::run();
    raft::run()?;
    wal::run(folder)?;
    peer::run().await?;
    server::run(&folder.join("member")).await?;
    config::run(&folder.join("configured")).await?;
    member::run(&folder.join("whole")).await?;
    println!("all of it works");
    Ok(())
}
