//! Read-only transactions. `kv.rs` starts them, and `read.rs` calls their two steps: `prepare`
//! checks the user and reserves memory for a large response, and `execute` reads the keys. They do
//! not go through the raft log.

use crate::call::caller::Caller;
use crate::call::connection::Connection;
use crate::call::count::{read_prefix, read_size, sender};
use crate::call::refusals::Failure;
use crate::call::request::Request;
use crate::call::resources::{BudgetedResponse, PreparedCall, Resources};
use crate::call::slow_requests::{self, ReadTimer, SlowRequestLog};
use crate::call::stats;
use crate::grpc::large_message::Delivered;
use crate::methods::Method;
use crate::overload::footprint::Footprint as _;
use crate::services::read::Read;
use crate::status::read_status;
use api::etcdserverpb::response_op::Response;
use api::etcdserverpb::{TxnRequest, TxnResponse};
use apply::Operations;
use grpc::Status;
use mvcc::DeferredRange;
use prost::Message as _;
use server::{Identity, describe};
use std::sync::Arc;

/// The cost of conditions and ranges, in puts of a small value, up to which a transaction runs on the thread of its caller.
const INLINE_SCAN_COST_MAX: u64 = 256;

/// A read-only transaction in progress.
pub(super) struct ReadOnlyTxn {
    request: TxnRequest,
    timer: ReadTimer,
    slow_log: SlowRequestLog,
}

impl ReadOnlyTxn {
    pub(super) fn new(request: TxnRequest, slow_log: SlowRequestLog) -> Self {
        Self { request, timer: ReadTimer::start(), slow_log }
    }

    /// Executes the transaction on the applied state.
    fn run(
        self,
        resources: &Resources,
        connection: &Connection,
        identity: &Identity,
        deferred: Option<&mut Vec<DeferredRange>>,
    ) -> Result<TxnResponse, Status> {
        let (server, request) = (&resources.server, self.request);
        let mut operations = Operations::default();
        let mut response =
            apply::read_or_defer(&server.view(), &request, &mut operations, deferred);
        if let Ok(response) = &mut response {
            let revision = response.header.map_or(0, |header| header.revision);
            response.header = Some(resources.headers.at(revision));
        }
        // Compat: the metrics and `log_read` use `reading`, the duration without the wait for the read index. Only
        // `slow_log` and the usage statistics use the total duration.
        let elapsed = self.timer.elapsed();
        let reading = elapsed.reading.unwrap_or_default();
        elapsed.record_txn(server, &operations, response.is_ok());
        let (sender, prefix) = (sender(connection, identity), read_prefix(&request));
        let (keys, bytes) = response.as_ref().map_or((0, 0), read_size);
        resources.usage.read(sender, prefix, keys, bytes);
        if self.slow_log.is_slow(elapsed.total) {
            resources.usage.slow(sender, prefix);
        }
        let error = response.as_ref().err().map(ToString::to_string);
        slow_requests::log_read(server, reading, "read-only txn ", error.as_deref(), || {
            let size = response.as_ref().map(|response| format!("size:{}", response.encoded_len()));
            (describe::txn(&request), size.unwrap_or_default())
        });
        self.slow_log.log(elapsed.total, || stats::txn(&request, response.as_ref().ok()));
        let response = response.map_err(|error| read_status(&error))?;
        // The permissions were checked before the read, and can have changed while it ran.
        server.check_auth_unchanged(identity)?;
        Ok(response)
    }
}

impl Read for ReadOnlyTxn {
    type Prepared = PreparedCall;
    type Response = Delivered<TxnResponse>;

    fn timer(&mut self) -> &mut ReadTimer {
        &mut self.timer
    }

    async fn prepare(
        &mut self,
        resources: &Resources,
        caller: &Caller,
    ) -> Result<PreparedCall, Status> {
        let (server, prepared) =
            (&resources.server, resources.prepare(&self.request, caller).await?);
        if server.is_auth_enabled() {
            apply::Permissions::without_lease_checks(&server.auth(), prepared.identity.info())
                .check_txn(&self.request)?;
        }
        Ok(prepared)
    }

    fn execute(
        self,
        resources: &Resources,
        caller: &Caller,
        prepared: Result<PreparedCall, Status>,
        done: impl FnOnce(Result<Self::Response, Status>) + Send + 'static,
    ) {
        let prepared = match prepared {
            Ok(prepared) => prepared,
            Err(error) => {
                let delay = Failure { resources, caller, method: Method::Txn, error: &error }
                    .log(Request::Txn(&self.request));
                return delay.then(move || done(Err(error)));
            }
        };
        if self.request.scan_cost(&resources.server) <= INLINE_SCAN_COST_MAX {
            return self.respond(resources, &caller.connection, prepared, done);
        }

        // Examining many keys would delay the other calls of this thread, even if the response is small.
        let (resources, connection) = (resources.clone(), Arc::clone(&caller.connection));
        resources.runtime.clone().spawn(net::boxed(async move {
            let turn = resources.turns.clone().acquire().await;
            resources.runtime.clone().spawn_blocking(move || {
                self.respond(&resources, &connection, prepared, done);
                drop(turn);
            });
        }));
    }
}

impl ReadOnlyTxn {
    fn respond(
        self,
        resources: &Resources,
        connection: &Arc<Connection>,
        prepared: PreparedCall,
        done: impl FnOnce(Result<Delivered<TxnResponse>, Status>) + Send + 'static,
    ) {
        // `share` is the memory that `prepare` has reserved for the response.
        let PreparedCall { identity, share, is_deferred, .. } = prepared;
        if is_deferred {
            let (resources, connection, mut ranges) =
                (resources.clone(), Arc::clone(connection), Vec::new());
            let outline = match self.run(&resources, &connection, &identity, Some(&mut ranges)) {
                Ok(outline) => Response::ResponseTxn(outline),
                Err(error) => return done(Err(error)),
            };
            DeferredRange::pin(&mut ranges);
            resources.runtime.clone().spawn(async move {
                done(
                    resources
                        .large_response(outline, ranges, &connection, &identity)
                        .await
                        .map(Delivered::Parts),
                );
            });
            return;
        }
        // A small response needs no reservation, and is read on this thread.
        if share.is_none() {
            let response = self.run(resources, connection, &identity, None);
            return done(
                response.map(|response| Delivered::Whole(BudgetedResponse { response, share })),
            );
        }
        let (resources, connection) = (resources.clone(), Arc::clone(connection));
        // Reading and encoding a large response takes long, so it must not block this thread.
        resources.runtime.clone().spawn_blocking(move || {
            let response = self.run(&resources, &connection, &identity, None);
            done(response.map(|response| Delivered::Whole(BudgetedResponse { response, share })));
        });
    }
}
