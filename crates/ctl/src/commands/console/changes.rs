//! Distinguishes the console's reads from its changes.

use api::etcdserverpb::alarm_request::AlarmAction;
use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::{AlarmRequest, TxnRequest};
use api::quoratepb::UndoRequest;
use prost::Message as _;

/// The paths below `/v3/` whose calls never change the cluster.
const READS: [&str; 22] = [
    "auth/role/get",
    "auth/role/list",
    "auth/user/get",
    "auth/user/list",
    "cluster/member/list",
    "doctor/collect",
    "doctor/facts",
    "doctor/series",
    "explore/history",
    "explore/list",
    "explore/search",
    "kv/range",
    "lease/leases",
    "lease/timetolive",
    "limits/effects",
    "limits/list",
    "maintenance/snapshot",
    "maintenance/status",
    "past/times",
    "usage/lease-clients",
    "usage/leases",
    "watch",
];

/// Returns true unless a call with this encoded request is known to change nothing.
pub(super) fn is_change(path: &str, request: &[u8]) -> bool {
    let is_read = match path.trim_start_matches("/v3/") {
        "kv/txn" => TxnRequest::decode(request).is_ok_and(|txn| {
            let mut ops = txn.success.iter().chain(&txn.failure);
            ops.all(|op| matches!(op.request, Some(Request::RequestRange(_))))
        }),
        "maintenance/alarm" => AlarmRequest::decode(request)
            .is_ok_and(|alarm| alarm.action == i32::from(AlarmAction::Get)),
        "explore/undo" => UndoRequest::decode(request).is_ok_and(|undo| undo.dry_run),
        path => READS.contains(&path),
    };
    !is_read
}
