//! An audit log for unit tests.

use super::{AuditLog, AuditedClient};
use crate::call::caller::Caller;
use crate::call::connection::Connection;
use crate::config::AuditSettings;
use crate::config::log::Rotation;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tempfile::TempDir;

/// An audit log in a temporary folder. `text` and `lines` close the log, so a test must call them after its last
/// request.
pub(crate) struct TestLog {
    pub log: Arc<AuditLog>,
    path: PathBuf,
    _folder: TempDir,
}

impl TestLog {
    /// Opens a log for a member with the name `m`. `rules` is a value of `--audit-log-rules`; `""` selects the default.
    pub(crate) fn open(rules: &str) -> Self {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let path = folder.path().join("audit.log");
        let log = AuditLog::open(settings(&path, rules), "m").expect("a new file");
        Self { log, path, _folder: folder }
    }

    /// Returns a client at the address `127.0.0.1:7`, whose certificate has the common name `gateway`.
    pub(crate) fn client(&self) -> Arc<AuditedClient> {
        self.log.client(Some(([127, 0, 0, 1], 7).into()), Some("gateway"))
    }

    /// Returns a caller whose requests are recorded in this log.
    pub(crate) fn caller(&self) -> Caller {
        let connection = Connection::default().with_audit_log(Some(self.client()));
        Caller { connection: Arc::new(connection), ..Caller::default() }
    }

    /// Closes the log, and returns its text.
    pub(crate) fn text(&self) -> String {
        self.log.close();
        std::fs::read_to_string(&self.path).expect("a log")
    }

    /// Closes the log, and returns the lines that record requests, each without the part up to and including
    /// `"method":`.
    pub(crate) fn lines(&self) -> Vec<String> {
        let text = self.text();
        let lines = text.lines().filter_map(|line| line.split_once("\"method\":"));
        lines.map(|(_, line)| line.to_owned()).collect()
    }
}

/// Returns settings with which the server rejects write requests while the audit log's file cannot be written.
pub(super) fn settings(path: &Path, rules: &str) -> AuditSettings {
    let rotation = Rotation::parse("{}").expect("the default");
    AuditSettings {
        path: path.to_owned(),
        rules: rules.to_owned(),
        rejects_on_error: true,
        rotation,
    }
}
