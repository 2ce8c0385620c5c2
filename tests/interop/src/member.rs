//! The installed releases of etcd, and a member of one with a blocking client.

use crate::gateway::Gateway;
use process::{Options, Program, Server};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The releases that tests use if `cargo xtask peers` has installed them.
pub const VERSIONS: [&str; 2] = ["3.5.1", api::version::VERSION];

/// The time limit for a request to a member.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

/// Returns the directory with the programs of the first release in [`VERSIONS`].
///
/// # Panics
/// If this release is not installed: run `cargo xtask peers`.
#[must_use]
pub fn etcd_home() -> PathBuf {
    let home = etcd_home_of(VERSIONS[0]);
    home.unwrap_or_else(|| panic!("no etcd {}: run cargo xtask peers", VERSIONS[0]))
}

/// Returns the directory with the programs of a release, if they are installed.
#[must_use]
pub fn etcd_home_of(version: &str) -> Option<PathBuf> {
    testkit::installed::peer(&format!("etcd-{version}"))
}

/// Returns the installed releases of [`VERSIONS`]. The first must be installed.
///
/// # Panics
/// If the first release is not installed.
#[must_use]
pub fn versions() -> Vec<&'static str> {
    let _ = etcd_home();
    VERSIONS.into_iter().filter(|version| etcd_home_of(version).is_some()).collect()
}

/// Returns the server of an installed release.
pub(crate) fn program(version: &str) -> Program {
    Program::etcd(version).expect("the release is one of `versions()`")
}

/// Returns the options of a server with these flags.
pub(crate) fn options(flags: &[&str]) -> Options {
    flags.iter().fold(Options::default(), |options, flag| options.flag(flag))
}

fn client_url(server: &Server) -> String {
    format!("http://{}", server.client_address())
}

/// A running member, which is killed when this value is dropped.
#[derive(Debug)]
pub struct Member {
    server: Server,
    gateway: Gateway,
}

impl Member {
    /// Starts a server on `data_dir`, and waits until it serves clients.
    #[must_use]
    pub fn start(mut server: Server, data_dir: &Path) -> Self {
        server.set_data_dir(data_dir);
        server.restart();
        Self { gateway: Gateway::new(&client_url(&server), REQUEST_TIMEOUT), server }
    }

    /// Returns the URL for clients.
    #[must_use]
    pub fn client_url(&self) -> String {
        client_url(&self.server)
    }

    /// Returns the JSON gateway.
    #[must_use]
    pub fn gateway(&self) -> &Gateway {
        &self.gateway
    }

    /// Kills the process.
    pub fn kill(mut self) {
        self.server.kill();
    }

    /// Stops the member with SIGTERM, and waits until it has exited.
    pub fn stop(mut self) {
        self.server.stop();
    }
}
