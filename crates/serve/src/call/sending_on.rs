//! Sends clients on to another member while this one is cut off.
//!
//! Compat: etcd responds to a write that has found no leader with `DeadlineExceeded`, after seven seconds. Its Go client
//! then repeats the call at its next endpoint. Only the time of that response differs here, and only for clients that are
//! known to repeat. Such a call waits before it starts, so it has no effect.

use crate::methods::{Load, Method};
use api::etcdserverpb::request_op::Request as Op;
use api::etcdserverpb::{RequestOp, TxnRequest};
use grpc::{Code, Status};
use server::Server;
use std::time::Duration;
use tokio::time::sleep;

/// The Go client gives up after 100 attempts. With this pause, one with a single endpoint tries for longer than the
/// timeout of a request.
pub(crate) const PAUSE: Duration = Duration::from_millis(100);

/// A client that repeats a call at its next endpoint after the response of this file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RepeatingClient {
    Go,
    Quorate,
}

impl RepeatingClient {
    pub(crate) fn of(user_agent: &[u8], has_api_version: bool) -> Option<Self> {
        let mut products = user_agent.split(|byte| *byte == b' ');
        if products.clone().any(|product| product == api::REPEATS_CALLS.as_bytes()) {
            Some(Self::Quorate)
        } else {
            (has_api_version && products.any(|product| product.starts_with(b"grpc-go/")))
                .then_some(Self::Go)
        }
    }

    /// Waits until the member can serve. Fails if the client should try another one.
    pub(crate) async fn wait_for_service(self, server: &Server) -> Result<(), Status> {
        let cut_off = async {
            server.cut_off().await;
            sleep(PAUSE).await;
        };
        tokio::select! {
            biased;
            () = server.serving() => return Ok(()),
            // The call gets the usual error of a member that stops.
            () = server.stopping() => return Ok(()),
            () = cut_off => {}
            () = sleep(server.config().request_timeout()) => {}
        }
        let message =
            if self == Self::Go { "context deadline exceeded" } else { api::NOT_EXECUTED };
        Err(Status::new(Code::DeadlineExceeded, message))
    }
}

/// Returns true for the unary methods that wait for a leader, unless their request is serializable. Changes of the members
/// and of the leader are left out: an operator sends them to a certain member, and needs its own error.
pub(crate) fn needs_leader(method: Method) -> bool {
    use Method::{
        Campaign, Downgrade, Leader, LeaseTimeToLive, Lock, MemberAdd, MemberPromote, MemberRemove,
        MemberUpdate, MoveLeader, Proclaim, Resign, Unlock,
    };
    match method {
        Downgrade | MemberAdd | MemberPromote | MemberRemove | MemberUpdate | MoveLeader => false,
        Campaign | Leader | LeaseTimeToLive | Lock | Proclaim | Resign | Unlock => true,
        _ => method.is_key_request() || method.load() == Load::Write,
    }
}

/// Returns true if all operations in both branches are serializable ranges. Compat: a transaction without operations is
/// serializable, even if it compares keys.
pub(crate) fn is_serializable(txn: &TxnRequest) -> bool {
    let serializable = |op: &RequestOp| match &op.request {
        Some(Op::RequestRange(range)) => range.serializable,
        _ => false,
    };
    txn.success.iter().all(serializable) && txn.failure.iter().all(serializable)
}
