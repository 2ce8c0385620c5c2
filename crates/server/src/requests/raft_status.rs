//! Returns the state of raft as JSON, for the debugging endpoints.
//!
//! Source: etcd-io/raft `status.go: MarshalJSON`.

use crate::error::Error;
use crate::queues::driver::Input;
use crate::server::Server;
use identity::format_id;
use raft::Status;
use std::fmt::Write as _;
use tokio::sync::oneshot;

impl Server {
    /// Returns the state of raft, and on the leader the progress of each member.
    ///
    /// # Errors
    /// [`api::Error::Stopped`], or `TooManyRequests` if the queue of the driver (the stage that runs raft) is full.
    pub async fn raft_status_json(&self) -> Result<String, Error> {
        let (reply, status) = oneshot::channel();
        self.send_to_driver(Input::Status { reply })?;
        let status = status.await.map_err(|_| api::Error::Stopped)?;
        Ok(json(&status, self.shared.applied_index()))
    }
}

/// Formats the status. `applied` is the index of the last applied entry.
///
/// Compat: the format and the order of the fields equal etcd's.
fn json(status: &Status, applied: u64) -> String {
    let basic = &status.basic;
    let (hard, soft) = (&basic.hard_state, &basic.soft_state);
    let mut text = format!(
        r#"{{"id":"{}","term":{},"vote":"{}","commit":{},"lead":"{}","raftState":"{}","applied":{applied},"progress":{{"#,
        format_id(basic.id),
        hard.term(),
        format_id(hard.vote()),
        hard.commit(),
        format_id(soft.lead),
        soft.state,
    );
    for (at, (id, progress)) in status.progress.iter().enumerate() {
        let comma = if at == 0 { "" } else { "," };
        // Writing to a string cannot fail.
        let _ = write!(
            text,
            r#"{comma}"{}":{{"match":{},"next":{},"state":"{}"}}"#,
            format_id(*id),
            progress.matched,
            progress.next,
            progress.state,
        );
    }
    let transferee = format_id(basic.lead_transferee.unwrap_or_default());
    let _ = write!(text, r#"}},"leadtransferee":"{transferee}"}}"#);
    text
}
