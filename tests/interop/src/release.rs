//! The installed releases of etcd, and their command line programs.
//!
//! 3.5.1 is required; `cargo xtask peers` installs it. The newest release is used if it is installed too.

use crate::Member;
use crate::hash::KvHash;
use crate::member::{options, program};
use process::{Options, Server};
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::Command;

/// An installed release of etcd.
#[derive(Clone, Debug)]
pub struct Release {
    /// The directory of its programs.
    pub home: PathBuf,
    /// The version, for example `3.5.1`.
    pub version: String,
}

/// Returns the installed releases, the oldest first.
///
/// # Panics
/// If 3.5.1 is missing: run `cargo xtask peers`.
#[must_use]
pub fn releases() -> Vec<Release> {
    let release = |version: &str| {
        Some(Release { home: crate::etcd_home_of(version)?, version: version.to_owned() })
    };
    crate::versions().into_iter().filter_map(release).collect()
}

impl Release {
    /// Returns true if databases of this release contain the storage version, as since 3.6.
    #[must_use]
    pub fn has_storage_version(&self) -> bool {
        self.version != "3.5.1"
    }

    /// Returns the cluster version of its members.
    ///
    /// # Panics
    /// If the version does not have three numbers.
    #[must_use]
    pub fn cluster_version(&self) -> String {
        let (minor, _) = self.version.rsplit_once('.').expect("the version has three numbers");
        format!("{minor}.0")
    }

    /// Returns a server of this release that has not started yet.
    #[must_use]
    pub fn server(&self, name: &str, flags: &[&str]) -> Server {
        Server::prepare(
            &program(&self.version),
            Options { name: name.to_owned(), ..options(flags) },
        )
    }

    /// Starts a cluster with a single member.
    #[must_use]
    pub fn start(&self, data: &Path, flags: &[&str]) -> Member {
        Member::start(self.server("m", flags), data)
    }

    /// Runs `etcdctl` with a member, and returns its output as JSON.
    ///
    /// # Panics
    /// If the command fails. The message contains the output.
    pub fn ctl(&self, member: &Member, words: &[&str]) -> Value {
        let endpoint = format!("--endpoints={}", member.client_url());
        let mut ctl = Command::new(self.home.join("etcdctl"));
        // A physical compaction can take longer than the default of five seconds.
        run(ctl.args([&endpoint, "-w=json", "--command-timeout=60s"]).args(words))
    }

    /// Runs `etcdutl`, and returns its output as JSON.
    ///
    /// # Panics
    /// If the command fails. The message contains the output.
    pub fn utl(&self, words: &[&str]) -> Value {
        run(Command::new(self.home.join("etcdutl")).arg("-w=json").args(words))
    }

    /// Returns the hash that a member reports at a revision, or at the latest one if `revision` is 0.
    ///
    /// # Panics
    /// If the response is invalid.
    #[must_use]
    pub fn hash(&self, member: &Member, revision: i64) -> KvHash {
        let rev = format!("--rev={revision}");
        let response = self.ctl(member, &["endpoint", "hashkv", &rev]);
        let response = &response[0]["HashKV"];
        let number = |value: &Value| value.as_i64().unwrap_or_else(|| panic!("{response}"));
        let current = number(&response["header"]["revision"]);
        KvHash {
            hash: u32::try_from(number(&response["hash"])).expect("the hash has 32 bits"),
            compact_revision: number(&response["compact_revision"]),
            revision: if revision == 0 { current } else { revision },
        }
    }
}

/// Runs a program and returns its output as JSON, or `Null` if it is not JSON.
fn run(command: &mut Command) -> Value {
    let output = command.output().expect("the program can be started");
    let response = String::from_utf8_lossy(&output.stdout);
    assert!(
        output.status.success(),
        "{command:?}: {response}{}",
        String::from_utf8_lossy(&output.stderr)
    );
    serde_json::from_str(&response).unwrap_or(Value::Null)
}
