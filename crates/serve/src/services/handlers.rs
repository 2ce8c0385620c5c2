//! The handlers for keys, watches and leases. Locks and elections consist of these calls (`direct.rs`).

use crate::call::gate::OpenCall;
use crate::call::request::Request;
use crate::call::session::StreamMethod;
use crate::grpc::handler::{Handler, Messages, Reply, ResponseFuture, Responses, decode};
use crate::grpc::response_queue::PolledSession;
use crate::services::{kv, lease, watch};

/// Wraps a function with one request and one response. `$reply` is `Reply::from` for a `BudgetedResponse`.
macro_rules! unary {
    ($function:path) => {
        unary!($function, Reply::new)
    };
    ($function:path, $reply:path) => {
        Handler::Unary(|call, message| {
            Box::pin(async move {
                let request = decode(message.clone())?;
                let call = call.enter(Request::Other(&message)).await?.authorize(&request).await?;
                $function(call, request).await.map($reply)
            })
        })
    };
}
pub(super) use unary;

/// Like `unary!`, for a request that has its own variant of [`Request`].
macro_rules! keys {
    ($variant:ident, $function:path, $reply:path) => {
        Handler::Unary(|call, message| {
            Box::pin(async move {
                let request = decode(message)?;
                let call = call.enter(Request::$variant(&request)).await?.authorize_by_keys();
                $function(call, request).await.map($reply)
            })
        })
    };
}

/// Starts a method with a stream of requests.
fn session<M: StreamMethod>(
    call: &mut OpenCall,
    requests: Messages,
) -> ResponseFuture<'_, Box<dyn Responses>> {
    Box::pin(async move {
        let call = call.enter(Request::Stream).await?.authorize_by_keys();
        Ok(Box::new(PolledSession::<M>::open(call, requests)) as Box<dyn Responses>)
    })
}

pub(super) const PUT: Handler = keys!(Put, kv::put_async, Reply::new);
pub(super) const RANGE: Handler = keys!(Range, kv::range_async, Reply::from);
pub(super) const TXN: Handler = keys!(Txn, kv::txn_async, Reply::from);
pub(super) const DELETE_RANGE: Handler = keys!(DeleteRange, kv::delete_range_async, Reply::from);
pub(super) const WATCH: Handler = Handler::Stream(session::<watch::Watch>);
pub(super) const KEEP_ALIVE: Handler = Handler::Stream(session::<lease::KeepAlive>);
pub(super) const LEASE_GRANT: Handler = unary!(lease::grant);
