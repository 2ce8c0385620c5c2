//! Implements the requests for keys and values, for all transports.
//!
//! `put`, `txn`, `delete_range` and `range` are for the frequent calls, which the module `fast_calls` serves. They
//! never block, and call `done` with the response on any thread. They start a task only if a request must wait.
//! `put_async`, `txn_async`, `delete_range_async` and `range_async` are the async versions for all other callers.

use crate::call::encode::EncodedRange;
use crate::call::gate::Call;
use crate::call::refusals::Delay;
use crate::call::request::Request;
use crate::call::resources::BudgetedResponse;
use crate::call::sending_on::is_serializable;
use crate::grpc::large_message::Delivered;
use crate::methods::Method;
use crate::services::range::PendingRange;
use crate::services::read_only_txn::ReadOnlyTxn;
use crate::services::{check, fill_revision};
use crate::status::status;
use api::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, PutRequest,
    PutResponse, RangeRequest, RangeResponse, TxnRequest, TxnResponse,
};
use grpc::Status;
use server::{CancelOnDrop, Cancellation, Server};
use tokio::sync::oneshot;

/// Puts a key.
pub(crate) fn put(
    call: Call<'_>,
    request: PutRequest,
    cancellation: Option<Cancellation>,
    done: impl FnOnce(Result<Delivered<PutResponse>, Status>) + Send + 'static,
) {
    // Compat: the quota is checked before the request is validated.
    let quota = call.server().check_quota(apply::put_cost(&request)).map_err(status);
    if let Err(error) = quota.and_then(|()| Ok(check::put(&request)?)) {
        let delay = call.refused(Method::Put, Request::Put(&request), &error);
        return reject(call.server(), error, delay, done);
    }
    call.resources().write(request, call.caller(), cancellation, done);
}

/// Deletes keys.
pub(crate) fn delete_range(
    call: Call<'_>,
    request: DeleteRangeRequest,
    cancellation: Option<Cancellation>,
    done: impl FnOnce(Result<Delivered<DeleteRangeResponse>, Status>) + Send + 'static,
) {
    if let Err(error) = check::delete_range(&request) {
        return done(Err(error.into()));
    }
    call.resources().write(request, call.caller(), cancellation, done);
}

/// Executes a transaction.
pub(crate) fn txn(
    call: Call<'_>,
    request: TxnRequest,
    cancellation: Option<Cancellation>,
    done: impl FnOnce(Result<Delivered<TxnResponse>, Status>) + Send + 'static,
) {
    let (resources, server, caller) = (call.resources(), call.server(), call.caller());
    let quota = server.check_quota(apply::txn_cost(&request)).map_err(status);
    let ops_max = server.config().requests.max_txn_ops;
    if let Err(error) = quota.and_then(|()| Ok(check::txn(&request, ops_max)?)) {
        let delay = call.refused(Method::Txn, Request::Txn(&request), &error);
        return reject(server, error, delay, done);
    }
    if !apply::is_read_only(&request) {
        return resources.write(request, caller, cancellation, done);
    }
    let slow_log = resources.slow_log(Method::Txn, &caller.connection);
    let serializable = is_serializable(&request);
    let audit = caller.audit_requester().map(|requester| requester.txn(&request));
    let done = move |result: Result<_, _>| {
        if let Some(audit) = audit {
            audit.completed(result.as_ref().map(|_| ()));
        }
        done(result);
    };
    resources.read(ReadOnlyTxn::new(request, slow_log), serializable, caller, done);
}

/// Reads keys. A large response can be returned as `Delivered::Parts`: it is still one gRPC message,
/// but is read from the store and encoded piece by piece while it is sent.
pub(crate) fn range(
    call: Call<'_>,
    request: RangeRequest,
    done: impl FnOnce(Result<Delivered<EncodedRange>, Status>) + Send + 'static,
) {
    if let Err(error) = check::range(&request) {
        return done(Err(error.into()));
    }
    let (resources, caller, serializable) = (call.resources(), call.caller(), request.serializable);
    let slow_log = resources.slow_log(Method::Range, &caller.connection);
    let audit = caller.audit_requester().map(|requester| requester.range(&request));
    let done = move |result: Result<_, _>| {
        if let Some(audit) = audit {
            audit.completed(result.as_ref().map(|_| ()));
        }
        done(result);
    };
    resources.read(PendingRange::new(request, slow_log), serializable, caller, done);
}

/// The async version of [`put`].
pub(crate) async fn put_async(call: Call<'_>, request: PutRequest) -> Result<PutResponse, Status> {
    let ((done, response), client) = (callback(), CancelOnDrop::default());
    put(call, request, Some(client.cancellation()), done);
    Ok(receive(response).await?.into_whole())
}

/// The async version of [`delete_range`].
pub(crate) async fn delete_range_async(
    call: Call<'_>,
    request: DeleteRangeRequest,
) -> Result<Delivered<DeleteRangeResponse>, Status> {
    let ((done, response), client) = (callback(), CancelOnDrop::default());
    delete_range(call, request, Some(client.cancellation()), done);
    receive(response).await
}

/// The async version of [`txn`].
pub(crate) async fn txn_async(
    call: Call<'_>,
    request: TxnRequest,
) -> Result<Delivered<TxnResponse>, Status> {
    let ((done, response), client) = (callback(), CancelOnDrop::default());
    txn(call, request, Some(client.cancellation()), done);
    receive(response).await
}

/// The async version of [`range`].
pub(crate) async fn range_async(
    call: Call<'_>,
    request: RangeRequest,
) -> Result<Delivered<RangeResponse>, Status> {
    let (done, response) = callback();
    range(call, request, done);
    Ok(match receive(response).await? {
        Delivered::Whole(BudgetedResponse { response, share }) => {
            Delivered::Whole(BudgetedResponse { response: response.into(), share })
        }
        Delivered::Parts(parts) => Delivered::Parts(parts),
    })
}

/// Removes the history before a revision.
pub(crate) async fn compact(
    call: Call<'_>,
    request: CompactionRequest,
) -> Result<CompactionResponse, Status> {
    let mut response = call.server().compact(request).await.map_err(status)?;
    fill_revision(call.server(), &mut response.header);
    Ok(response)
}

/// The receiver of a response.
type ResponseReceiver<T> = oneshot::Receiver<Result<T, Status>>;

/// Returns a callback to pass as `done`, and a receiver for the result with which the callback is called.
fn callback<T: Send + 'static>()
-> (impl FnOnce(Result<T, Status>) + Send + 'static, ResponseReceiver<T>) {
    let (sender, receiver) = oneshot::channel();
    // An error means that the waiting task was dropped and needs no response.
    (move |result| drop(sender.send(result)), receiver)
}

async fn receive<T>(response: ResponseReceiver<T>) -> Result<T, Status> {
    response.await.unwrap_or_else(|_| Err(api::Error::Stopped.into()))
}

/// Rejects a request. If the database is full, the client receives the error only after the attempt to activate the
/// NOSPACE alarm.
fn reject<T>(
    server: &Server,
    error: Status,
    delay: Delay,
    done: impl FnOnce(Result<T, Status>) + Send + 'static,
) {
    let is_full = error.message == api::Error::NoSpace.text();
    let respond = move || delay.then(move || done(Err(error)));
    if is_full {
        server.after_nospace_alarm(respond);
    } else {
        respond();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::call::budget::{MemoryNeed, SMALL_RESPONSE_BYTES};
    use crate::call::caller::Caller;
    use crate::services::auth;
    use crate::testing::Member;
    use api::etcdserverpb::request_op::Request as Op;
    use api::etcdserverpb::response_op::Response;
    use api::etcdserverpb::{AuthRoleAddRequest, RequestOp};
    use futures_util::FutureExt as _;
    use server::Config;
    use server::config::AuthConfig;
    use std::pin::pin;
    use std::sync::Arc;

    /// Takes the whole memory budget, so that `response` must wait. Then changes the key `a`, releases the budget, and
    /// returns the response.
    async fn wait_for_memory<T>(
        member: &Member,
        response: impl Future<Output = Result<T, Status>>,
    ) -> T {
        let (other_client, mut response) = (Arc::default(), pin!(response));
        let all =
            member.resources().budget().reserve(&other_client, MemoryNeed::Whole(u64::MAX)).await;
        let all = all.expect("the budget has free memory");
        assert!(response.as_mut().now_or_never().is_none(), "the request must wait for memory");
        // Change the value to 300 bytes during the wait. The callers check that the response has this new value.
        member.put("a", 300).await;
        drop(all);
        response.await.expect("the memory was released")
    }

    #[test]
    fn a_transaction_is_serializable_only_if_all_its_ranges_are() {
        let op = |serializable| {
            let range = RangeRequest { key: "a".into(), serializable, ..RangeRequest::default() };
            RequestOp { request: Some(Op::RequestRange(range)) }
        };
        let check = |success: &[bool], failure: &[bool], expected| {
            let [success, failure] =
                [success, failure].map(|ranges| ranges.iter().map(|range| op(*range)).collect());
            let txn = TxnRequest { success, failure, ..TxnRequest::default() };
            assert_eq!(is_serializable(&txn), expected, "{txn:?}");
        };
        check(&[], &[], true);
        let conditions = TxnRequest { compare: vec![<_>::default()], ..TxnRequest::default() };
        assert!(!is_serializable(&conditions), "the client has not accepted old data");
        assert!(is_serializable(&TxnRequest { success: vec![op(true)], ..conditions }));
        check(&[true, true], &[true], true);
        check(&[true, false], &[], false);
        check(&[], &[false], false);
        check(&[true], &[true, false], false);
        let inner = TxnRequest { success: vec![op(true)], ..TxnRequest::default() };
        let inner = RequestOp { request: Some(Op::RequestTxn(inner)) };
        let outer = TxnRequest { success: vec![inner], ..TxnRequest::default() };
        assert!(!is_serializable(&outer), "a nested transaction is never serializable, as in etcd");
    }

    #[tokio::test]
    async fn a_dropped_callback_fails_the_request_with_the_error_stopped() {
        let (done, response) = callback::<()>();
        drop(done);
        assert_eq!(receive(response).await, Err(api::Error::Stopped.into()));
    }

    /// A client must not receive a value after its permission was revoked, however long the response waits. So any
    /// change of users or roles during the wait rejects the range, even an unrelated one such as this new role.
    #[tokio::test]
    async fn a_change_of_permissions_rejects_a_waiting_range() {
        let _limit = SMALL_RESPONSE_BYTES.set(100);
        let config = Config {
            auth: AuthConfig { client_cert_auth: true, bcrypt_cost: 4, ..<_>::default() },
            ..Config::default()
        };
        let member = Member::start_with(config).await;
        member.put("a", 200).await;
        let root = member.enable_auth().await;
        let (budget, other_client) = (member.resources().budget(), Arc::default());
        let all = budget
            .reserve(&other_client, MemoryNeed::Whole(u64::MAX))
            .await
            .expect("the budget has free memory");
        let range = RangeRequest { key: "a".into(), ..RangeRequest::default() };
        let call = member.call(&root, Method::Range).await;
        let mut response = pin!(range_async(call, range));
        assert!(response.as_mut().now_or_never().is_none(), "the request must wait for memory");
        // The range continues in a task, which first identifies the user and records the current auth revision. Let it
        // do so now, so that the new role makes this revision outdated.
        tokio::task::yield_now().await;
        let role = AuthRoleAddRequest { name: "a".into() };
        auth::role_add(call, role).await.expect("the role is new");
        drop(all);
        let rejected = response.await.map(drop).expect_err("the permissions have changed");
        assert_eq!(rejected, api::Error::AuthOldRevision.into());
        member.server.stop().await;
    }

    /// The request timeout also limits the wait for memory. A deletion must not take effect later, because its client
    /// would have given up by then, and may have put the keys again.
    #[tokio::test]
    async fn a_deletion_that_waits_for_memory_times_out_without_deleting() {
        let _limit = SMALL_RESPONSE_BYTES.set(100);
        let (member, caller) = (Member::start().await, Caller::default());
        member.put("a", 200).await;
        let (budget, other_client) = (member.resources().budget(), Arc::default());
        let all = budget
            .reserve(&other_client, MemoryNeed::Whole(u64::MAX))
            .await
            .expect("the budget has free memory");
        let delete =
            DeleteRangeRequest { key: "a".into(), prev_kv: true, ..DeleteRangeRequest::default() };
        let call = member.call(&caller, Method::DeleteRange).await;
        tokio::time::pause();
        let rejected = delete_range_async(call, delete).await.map(drop);
        tokio::time::resume();
        assert_eq!(rejected, Err(api::Error::Timeout.into()));
        drop(all);
        assert_eq!(member.server.revision(), 2, "the key was not deleted");
        member.server.stop().await;
    }

    /// Building a large response from the store takes long, and would delay the other calls on the caller's thread.
    /// So only a small response is built there.
    #[tokio::test]
    async fn a_large_transaction_response_is_built_on_another_thread() {
        let _limit = SMALL_RESPONSE_BYTES.set(600);
        let (member, caller) = (Member::start().await, Caller::default());
        member.put("a", 300).await;
        member.put("b", 300).await;
        let call = member.call(&caller, Method::Txn).await;
        // Returns true if this thread builds the response. One key is below the limit, and two are above it.
        let builds_here = async |range_end: &'static str| {
            let (key, range_end) = ("a".into(), range_end.into());
            let range = RangeRequest { key, range_end, ..RangeRequest::default() };
            let success = vec![RequestOp { request: Some(Op::RequestRange(range)) }];
            let (done, thread_id) = callback();
            txn(call, TxnRequest { success, ..TxnRequest::default() }, None, |response| {
                done(response.map(|_| std::thread::current().id()));
            });
            receive(thread_id).await.expect("the range succeeds") == std::thread::current().id()
        };
        assert_eq!((builds_here("b").await, builds_here("c").await), (true, false));
        member.server.stop().await;
    }

    #[tokio::test]
    async fn requests_that_wait_for_memory_return_the_value_from_after_the_wait() {
        let _limit = SMALL_RESPONSE_BYTES.set(100);
        let (member, caller) = (Member::start().await, Caller::default());
        member.put("a", 200).await;
        // This range has an end, although it contains only one key: a transaction with a few operations reserves no
        // memory for reads of single keys (`UNCOUNTED_READS_MAX` in the crate `apply`), and would not wait.
        let range =
            RangeRequest { key: "a".into(), range_end: "b".into(), ..RangeRequest::default() };

        let call = member.call(&caller, Method::Range).await;
        let found = wait_for_memory(&member, range_async(call, range.clone())).await.into_whole();
        assert_eq!((found.count, found.kvs[0].value.len()), (1, 300));

        let success = vec![RequestOp { request: Some(Op::RequestRange(range)) }];
        let read = TxnRequest { success, ..TxnRequest::default() };
        let call = member.call(&caller, Method::Txn).await;
        let found = wait_for_memory(&member, txn_async(call, read)).await.into_whole();
        let Some(Response::ResponseRange(found)) = &found.responses[0].response else {
            panic!("the first response is not a range response");
        };
        assert_eq!((found.count, found.kvs[0].value.len()), (1, 300));

        let delete =
            DeleteRangeRequest { key: "a".into(), prev_kv: true, ..DeleteRangeRequest::default() };
        let call = member.call(&caller, Method::DeleteRange).await;
        let deleted = wait_for_memory(&member, delete_range_async(call, delete)).await.into_whole();
        assert_eq!((deleted.deleted, deleted.prev_kvs[0].value.len()), (1, 300));
        member.server.stop().await;
    }
}
