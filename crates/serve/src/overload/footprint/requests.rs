//! The footprint of each request.

use super::{Footprint, LeaseUse, Touch};
use api::etcdserverpb::request_op::Request;
use api::{etcdserverpb as etcd, healthpb, quoratepb, v3electionpb, v3lockpb};

/// Implements [`Footprint`] for requests with one part.
macro_rules! one_part {
    ($($type:ty: $request:ident => $touch:expr;)*) => {$(
        impl Footprint for $type {
            #[inline]
            fn visit<'a>(&'a self, visit: &mut impl FnMut(Touch<'a>)) {
                let $request = self;
                visit($touch);
            }
        }
    )*};
}

/// Implements [`Footprint`] for requests without any.
macro_rules! no_parts {
    ($($type:ty,)*) => {$(
        impl Footprint for $type {
            fn visit<'a>(&'a self, _: &mut impl FnMut(Touch<'a>)) {}
        }
    )*};
}

impl Footprint for etcd::PutRequest {
    #[inline]
    fn visit<'a>(&'a self, visit: &mut impl FnMut(Touch<'a>)) {
        visit(Touch::Put(self));
        if self.lease != 0 {
            visit(Touch::Lease(self.lease, LeaseUse::Attach));
        }
    }
}

impl Footprint for etcd::TxnRequest {
    fn visit<'a>(&'a self, visit: &mut impl FnMut(Touch<'a>)) {
        for compare in &self.compare {
            visit(Touch::Condition(compare));
        }
        for op in self.success.iter().chain(&self.failure) {
            match &op.request {
                Some(Request::RequestRange(range)) => range.visit(visit),
                Some(Request::RequestPut(put)) => put.visit(visit),
                Some(Request::RequestDeleteRange(delete)) => delete.visit(visit),
                Some(Request::RequestTxn(nested)) => nested.visit(visit),
                None => {}
            }
        }
    }
}

impl Footprint for etcd::WatchRequest {
    fn visit<'a>(&'a self, visit: &mut impl FnMut(Touch<'a>)) {
        if let Some(etcd::watch_request::RequestUnion::CreateRequest(create)) = &self.request_union
        {
            visit(Touch::Follow(&create.key));
        }
    }
}

/// Requests that pass the gate together.
impl<T: Footprint> Footprint for [T] {
    fn visit<'a>(&'a self, visit: &mut impl FnMut(Touch<'a>)) {
        for request in self {
            request.visit(visit);
        }
    }
}

one_part! {
    etcd::RangeRequest: range => Touch::Range(range);
    etcd::DeleteRangeRequest: delete => Touch::Delete(delete);
    etcd::LeaseGrantRequest: _grant => Touch::Leases;
    etcd::LeaseLeasesRequest: _list => Touch::Leases;
    etcd::LeaseTimeToLiveRequest: read => Touch::Lease(read.id, LeaseUse::Inspect);
    etcd::LeaseKeepAliveRequest: renewal => Touch::Lease(renewal.id, LeaseUse::Renew);
    etcd::LeaseRevokeRequest: revoke => Touch::Lease(revoke.id, LeaseUse::Revoke);
    quoratepb::LeasesRequest: _list => Touch::Leases;
    quoratepb::ListRequest: list => Touch::Follow(&list.prefix);
    quoratepb::SearchRequest: search => Touch::Follow(&search.prefix);
    quoratepb::HistoryRequest: history => Touch::Follow(&history.key);
    quoratepb::StorageRequest: storage => Touch::Follow(&storage.prefix);
    quoratepb::UndoRequest: undo => Touch::Rewrite { key: &undo.key, range_end: &undo.range_end };
    quoratepb::RestoreRequest: old => Touch::Rewrite { key: &old.key, range_end: &old.range_end };
}

// Locks and elections consist of other calls, which pass the gate themselves.
no_parts! {
    v3lockpb::LockRequest,
    v3lockpb::UnlockRequest,
    v3electionpb::CampaignRequest,
    v3electionpb::ProclaimRequest,
    v3electionpb::LeaderRequest,
    v3electionpb::ResignRequest,
}

// Only root may call these methods. They concern the whole cluster, and change no key.
no_parts! {
    etcd::CompactionRequest,
    etcd::DefragmentRequest,
    etcd::HashRequest,
    etcd::HashKvRequest,
    etcd::MoveLeaderRequest,
    etcd::DowngradeRequest,
    etcd::SnapshotRequest,
    etcd::MemberAddRequest,
    etcd::MemberRemoveRequest,
    etcd::MemberUpdateRequest,
    etcd::MemberPromoteRequest,
    quoratepb::ActivityRequest,
    quoratepb::LeaseClientsRequest,
    quoratepb::EffectsRequest,
    quoratepb::HoldRequest,
    quoratepb::ConfirmRequest,
    quoratepb::RaiseRequest,
    quoratepb::FactsRequest,
    quoratepb::SeriesRequest,
}

// These methods concern the cluster or its users, and neither keys nor leases.
no_parts! {
    etcd::StatusRequest,
    etcd::AlarmRequest,
    etcd::MemberListRequest,
    etcd::AuthenticateRequest,
    etcd::AuthEnableRequest,
    etcd::AuthDisableRequest,
    etcd::AuthStatusRequest,
    etcd::AuthUserAddRequest,
    etcd::AuthUserGetRequest,
    etcd::AuthUserListRequest,
    etcd::AuthUserDeleteRequest,
    etcd::AuthUserChangePasswordRequest,
    etcd::AuthUserGrantRoleRequest,
    etcd::AuthUserRevokeRoleRequest,
    etcd::AuthRoleAddRequest,
    etcd::AuthRoleGetRequest,
    etcd::AuthRoleListRequest,
    etcd::AuthRoleDeleteRequest,
    etcd::AuthRoleGrantPermissionRequest,
    etcd::AuthRoleRevokePermissionRequest,
    healthpb::HealthCheckRequest,
    healthpb::HealthListRequest,
    quoratepb::RulesRequest,
    quoratepb::TimesRequest,
}
