//! Executes the requests that only read keys: ranges (`range.rs`) and read-only transactions (`read_only_txn.rs`). They
//! do not go through the log.
//!
//! A read that does not have to wait is executed by the thread that has received the request. A task is started only
//! for a read that must wait: for the read index, for memory, or to find the user of a token that the member does not
//! know yet.

use crate::call::caller::Caller;
use crate::call::resources::Resources;
use crate::call::slow_requests::ReadTimer;
use crate::status::status;
use futures_util::FutureExt as _;
use grpc::Status;
use net::boxed;

/// A request that reads keys, in two steps.
pub(super) trait Read: Send + 'static {
    /// The result of the first step.
    type Prepared: Send;
    type Response: Send + 'static;

    fn timer(&mut self) -> &mut ReadTimer;

    /// Does the work that may wait, such as identifying the user. Must be safe to repeat: `Resources::read` polls the
    /// future once, and if it is not ready, drops it and calls this function again in a task.
    fn prepare(
        &mut self,
        resources: &Resources,
        caller: &Caller,
    ) -> impl Future<Output = Result<Self::Prepared, Status>> + Send;

    /// Reads the applied state, and calls `done` with the result, possibly on another thread. `prepared` is an error if
    /// `prepare` or the wait for the read index has failed.
    fn execute(
        self,
        resources: &Resources,
        caller: &Caller,
        prepared: Result<Self::Prepared, Status>,
        done: impl FnOnce(Result<Self::Response, Status>) + Send + 'static,
    );
}

impl Resources {
    /// Executes a read. Unless it is serializable, the response includes everything that was acknowledged before this
    /// call.
    pub(super) fn read<R: Read>(
        &self,
        mut read: R,
        serializable: bool,
        caller: &Caller,
        done: impl FnOnce(Result<R::Response, Status>) + Send + 'static,
    ) {
        // A single voter needs no other member to confirm that its state is recent. After a restart,
        // `is_single_voter_leader` is false until the member has applied the entries that were committed before.
        if !serializable && !self.server.has_local_reads() {
            return self.clone().read_after_index(read, caller.clone(), done);
        }
        read.timer().read_index_skipped();
        if let Some(prepared) = read.prepare(self, caller).now_or_never() {
            return read.execute(self, caller, prepared, done);
        }
        let (resources, caller) = (self.clone(), caller.clone());
        self.runtime.spawn(boxed(async move {
            let prepared = read.prepare(&resources, &caller).await;
            read.execute(&resources, &caller, prepared, done);
        }));
    }

    /// Executes a read when the member has reached the read index.
    fn read_after_index<R: Read>(
        self,
        mut read: R,
        caller: Caller,
        done: impl FnOnce(Result<R::Response, Status>) + Send + 'static,
    ) {
        let server = self.server.clone();
        // `submit_linearizable_read` requests a read index. It calls the callback when this member has applied the
        // entries up to that index, or when the request has failed. `outcome.answer` is `Ok` in the first case.
        server.submit_linearizable_read(Box::new(move |outcome| {
            let runtime = self.runtime.clone();
            // This callback runs in the thread that notifies all waiting reads. Reading here would delay the other
            // reads, so a task does it.
            runtime.spawn(boxed(async move {
                let prepared = match outcome.answer {
                    Ok(_) => {
                        read.timer().read_index_reached();
                        read.prepare(&self, &caller).await
                    }
                    Err(error) => Err(status(error)),
                };
                read.execute(&self, &caller, prepared, done);
            }));
        }));
    }
}
