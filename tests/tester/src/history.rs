//! The history of a run: requests, responses and watch events, with their times.

use api::etcdserverpb::{InternalRaftRequest, RangeRequest};
use apply::Reply;
use checks::KeyEvent;
use std::time::Duration;

/// A request of a client, with its response.
#[derive(Debug, Clone)]
pub(crate) struct Operation {
    pub client: usize,
    /// The member that received the request.
    pub member: usize,
    pub request: ClientRequest,
    /// The times of the request and of the response, since the start of the run.
    pub from: Duration,
    pub to: Duration,
    pub response: ClientResponse,
}

#[derive(Debug, Clone)]
pub(crate) enum ClientRequest {
    Write(Box<InternalRaftRequest>),
    /// A linearizable read.
    Read(RangeRequest),
    /// A serializable read.
    Serializable(RangeRequest),
    /// The renewal of a lease: its id and its TTL in seconds.
    Renew(i64, i64),
}

#[derive(Debug, Clone)]
pub(crate) enum ClientResponse {
    /// The response to a write, and its revision.
    Write(Reply, i64),
    /// The result of a read, and its revision.
    Read(api::etcdserverpb::RangeResponse, i64),
    Renewed,
    /// The request had no effect. Contains the error.
    Rejected(String),
    /// The request may have had an effect or not. Contains the error.
    Unknown(String),
}

/// A message that a watcher received.
#[derive(Debug, Clone)]
pub(crate) struct ReceivedMessage {
    /// The time of arrival.
    pub at: Duration,
    /// The revision in the header.
    pub revision: i64,
    /// Events of one or more revisions. A progress notification has none.
    pub events: Vec<KeyEvent>,
}

/// Everything that one watcher received.
#[derive(Debug, Clone)]
pub(crate) struct WatchLog {
    pub settings: checks::WatchSettings,
    /// The start revision.
    pub start: i64,
    pub messages: Vec<ReceivedMessage>,
    /// The error that ended the watcher.
    pub error: Option<String>,
}

/// All operations and events of a run.
#[derive(Debug, Default)]
pub(crate) struct History {
    pub operations: Vec<Operation>,
    /// Watchers that were active during the whole run. The first one receives all events.
    pub watch_logs: Vec<WatchLog>,
    /// Watchers that were active for a short time.
    pub short_watch_logs: Vec<WatchLog>,
    /// The revisions before and after the run.
    pub first: i64,
    pub last: i64,
}

impl Operation {
    pub(crate) fn has_succeeded(&self) -> bool {
        !matches!(self.response, ClientResponse::Rejected(_) | ClientResponse::Unknown(_))
    }

    /// Formats the request without the empty fields of its message.
    pub(crate) fn describe(&self) -> String {
        let text = match &self.request {
            ClientRequest::Write(request) => format!("{request:?}"),
            ClientRequest::Read(range) => format!("read {range:?}"),
            ClientRequest::Serializable(range) => format!("serializable read {range:?}"),
            ClientRequest::Renew(id, _) => return format!("renew lease {id:x}"),
        };
        let is_set = |field: &&str| {
            !["None", "0", "false", "b\"\"", "[]"].iter().any(|empty| {
                field.trim_end_matches([' ', '}', ')']).ends_with(&format!(": {empty}"))
            })
        };
        text.split(", ").filter(is_set).collect::<Vec<_>>().join(", ")
    }
}
