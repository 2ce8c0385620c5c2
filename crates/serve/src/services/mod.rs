//! Implements the calls of the client API. Each service has a module, such as `kv`, `lease` or `auth`. The other
//! modules contain parts of these services, or code that several of them share.
//!
//! Each function validates the fields of its request, passes the request to the member, and completes the response
//! header. The state machine (crate `apply`) implements the semantics of requests. `call/gate.rs` implements the
//! checks that all calls need.
//!
//! `grpc_service.rs` calls these functions for gRPC and JSON requests, by the table in `dispatch.rs`.
//! For the frequent calls, `fast_calls` calls `kv.rs`, `lease.rs` and `watch.rs` directly.

pub(crate) mod auth;
mod check;
pub(crate) mod cluster;
mod deferred;
mod direct;
pub(crate) mod dispatch;
pub(crate) mod doctor;
pub(crate) mod explore;
mod handlers;
pub(crate) mod health;
pub(crate) mod kv;
pub(crate) mod lease;
pub(crate) mod lock;
pub(crate) mod maintenance;
mod peers;
pub(crate) mod range;
mod range_stream;
mod read;
mod read_only_txn;
mod repetition;
pub(crate) mod revisions;
pub(crate) mod rules;
pub(crate) mod usage;
pub(crate) mod watch;
mod write;
mod written_keys;

use api::etcdserverpb::ResponseHeader;
use server::{Headers, Server};

/// Adds the cluster id, the member id and the raft term to a header from the state machine, which contains only the
/// revision. A missing header is created with revision 0. The request must have needed a leader.
pub(crate) fn complete_header(headers: &Headers, header: &mut Option<ResponseHeader>) {
    *header = Some(headers.at(header.as_ref().map_or(0, |header| header.revision)));
}

/// Completes a header like [`complete_header`], and sets a missing revision to the current one
/// (etcd `header.go`).
pub(crate) fn fill_revision(server: &Server, header: &mut Option<ResponseHeader>) {
    complete_header(&server.headers(), header);
    if let Some(header) = header
        && header.revision == 0
    {
        header.revision = mvcc::Read::revision(&server.view());
    }
}
