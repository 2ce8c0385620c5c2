//! One member of a deployment: its process, its client, and the log of all its starts.

use super::client::{Client, Payload};
use api::etcdserverpb as pb;
use process::{Server, is_panic_line};
use std::io::Write as _;
use std::path::PathBuf;
use std::time::Duration;
use testkit::until;

/// A member. When this value is dropped, the process is killed and its log is saved.
pub(super) struct Member {
    pub server: Server,
    pub client: Client,
    pub id: u64,
    pub is_learner: bool,
    pub is_started: bool,
    /// The flags that differ between members.
    pub flags: Vec<String>,
    pub log_file: PathBuf,
}

impl Member {
    pub(super) fn label(&self) -> String {
        format!("{} ({})", self.server.name(), self.server.program().name)
    }

    pub(super) fn client_url(&self) -> String {
        format!("http://{}", self.server.client_address())
    }

    /// Repeats a call until it succeeds.
    pub(super) fn call<R: Payload>(&self, method: &str, request: &impl Payload) -> R {
        until(&format!("{} accepts {method}", self.label()), || {
            self.assert_runs();
            self.client.call(method, request)
        })
    }

    pub(super) fn status(&self) -> pb::StatusResponse {
        self.call("Maintenance/Status", &())
    }

    /// Returns the members that this member knows.
    pub(super) fn list(&self) -> Vec<pb::Member> {
        self.call::<pb::MemberListResponse>("Cluster/MemberList", &()).members
    }

    pub(super) fn has_received_snapshot(&self) -> bool {
        self.server.log().contains("applied snapshot")
    }

    pub(super) fn assert_runs(&self) {
        if self.server.exits_within(Duration::ZERO) {
            let log = self.server.log();
            let cause = log.lines().find(|line| is_panic_line(line)).or(log.lines().last());
            panic!("{} has exited: {}", self.label(), cause.unwrap_or_default());
        }
    }

    pub(super) fn stop(&mut self) {
        self.assert_runs();
        // etcd would wait for the open connection.
        self.client = Client::new(&self.server);
        self.server.stop();
        self.is_started = false;
    }

    pub(super) fn kill(&mut self) {
        self.assert_runs();
        self.server.kill();
        self.is_started = false;
    }

    /// Appends the log of the last process to the member's file.
    pub(super) fn save_log(&self) {
        let file = std::fs::File::options().create(true).append(true).open(&self.log_file);
        writeln!(file.unwrap(), "{}\n", self.server.log()).unwrap();
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.save_log();
    }
}
