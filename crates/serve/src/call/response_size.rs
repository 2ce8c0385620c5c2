//! Estimates the size of responses to deletions and transactions. If the estimate is large, `resources.rs` reserves it
//! in the memory budget before the request is executed.
//!
//! A request can contain many ranges, and adding up the sizes of their records takes long. Invariant: the sizes
//! are not added up for a user who may not read these records. Such a request is rejected later, when it is executed.

use api::etcdserverpb::{DeleteRangeRequest, PutRequest, TxnRequest};
use apply::Permissions;
use mvcc::RangeQuery;
use server::{Identity, Server};

pub(crate) trait ResponseSize: Sync {
    /// Returns the approximate size of the response in bytes, for the current state of the store. Returns 0 if the
    /// response is known to be small, or if the user may not read its records. For a transaction, also returns 0 if the
    /// user may not write its keys. The result is at most `max`.
    fn response_bytes(&self, server: &Server, identity: &Identity, max: u64) -> u64;
}

impl ResponseSize for PutRequest {
    /// The response contains at most one previous value, so it counts as small.
    fn response_bytes(&self, _: &Server, _: &Identity, _: u64) -> u64 {
        0
    }
}

impl ResponseSize for DeleteRangeRequest {
    fn response_bytes(&self, server: &Server, identity: &Identity, max: u64) -> u64 {
        let Self { key, range_end, prev_kv } = self;
        let may_read = || server.auth().check_read(identity.info(), key, range_end).is_ok();
        if !prev_kv || (server.is_auth_enabled() && !may_read()) {
            return 0;
        }
        let (key, range_end) = (key.clone(), range_end.clone());
        let query = RangeQuery { key, range_end, ..RangeQuery::default() };
        apply::range_bytes_up_to(&server.view(), &query, max)
    }
}

impl ResponseSize for TxnRequest {
    fn response_bytes(&self, server: &Server, identity: &Identity, max: u64) -> u64 {
        let is_permitted = || {
            Permissions::without_lease_checks(&server.auth(), identity.info())
                .check_txn(self)
                .is_ok()
        };
        if server.is_auth_enabled() && !is_permitted() {
            return 0;
        }
        apply::response_bytes_up_to(&server.view(), self, max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::call::caller::Caller;
    use crate::testing::Member;
    use api::etcdserverpb::request_op::Request;
    use api::etcdserverpb::{RangeRequest, RequestOp};
    use server::Config;
    use server::config::AuthConfig;

    /// Counting the records of many ranges takes long, so a client without permission must not be able to cause it.
    #[tokio::test]
    async fn records_are_counted_only_for_users_who_may_read_them() {
        let config = Config {
            auth: AuthConfig { client_cert_auth: true, bcrypt_cost: 4, ..<_>::default() },
            ..Config::default()
        };
        let member = Member::start_with(config).await;
        member.put("a", 1000).await;
        let range = RangeRequest { key: "a".into(), range_end: "b".into(), ..<_>::default() };
        let ops = vec![RequestOp { request: Some(Request::RequestRange(range)) }];
        let txn = TxnRequest { failure: ops, ..TxnRequest::default() };
        let delete = DeleteRangeRequest { key: "a".into(), range_end: "b".into(), prev_kv: true };
        let without_values = DeleteRangeRequest { prev_kv: false, ..delete.clone() };
        // Returns for each request whether its estimate includes the stored value.
        let includes_value = async |caller: &Caller| {
            let identity = member
                .server
                .identify(&caller.credentials)
                .await
                .expect("the credentials are accepted");
            let requests: [&dyn ResponseSize; 3] = [&txn, &delete, &without_values];
            requests
                .map(|request| request.response_bytes(&member.server, &identity, u64::MAX) >= 1000)
        };
        assert_eq!(includes_value(&Caller::default()).await, [true, true, false]);
        let root = member.enable_auth().await;
        assert_eq!(includes_value(&Caller::default()).await, [false; 3]);
        assert_eq!(includes_value(&root).await, [true, true, false]);
        member.server.stop().await;
    }
}
