//! Range requests: the permission check, the memory budget (`budget.rs`), the read, metrics and logs. `kv.rs` creates a
//! [`PendingRange`], and `read.rs` calls its two steps: `prepare`, which may wait, and `execute`.
//!
//! `prepare` can run twice for one request. `read.rs` first polls it once. If it has to wait, `read.rs` drops the
//! future, and calls `prepare` again in a task.

use crate::call::budget::{MemoryNeed, MemoryShare, SMALL_RESPONSE_BYTES};
use crate::call::caller::Caller;
use crate::call::connection::Connection;
use crate::call::count::{range_prefix, sender, visited_keys};
use crate::call::encode::{EncodedRange, range_len};
use crate::call::refusals::Failure;
use crate::call::request::Request;
use crate::call::resources::{BudgetedResponse, Resources};
use crate::call::slow_requests::{self, ReadTimer, SlowRequestLog};
use crate::call::stats::{self, RangeResponseSize};
use crate::grpc::large_message::{Delivered, LargeResponse};
use crate::methods::Method;
use crate::services::read::Read;
use crate::status::{read_status, status};
use api::etcdserverpb::{RangeRequest, RangeResponse};
use grpc::Status;
use http2::Turn;
use mvcc::{LocatedRange, RangeMemory, RangeOutcome, RangeResult, Read as _, View};
use server::{Identity, describe};
use std::sync::Arc;
use tokio::sync::OwnedSemaphorePermit;

/// Keys of a range that are visited without waiting for a turn.
const QUICK_KEYS_MAX: i64 = 10_000;

type RangeReply = Delivered<EncodedRange>;

/// A range request in progress.
pub(super) struct PendingRange {
    request: RangeRequest,
    /// The user who sent the request. `prepare` sets this field.
    identity: Identity,
    /// The memory that a large response needs; `None` before it was computed. `bytes_if_read_in_parts` is `Some`
    /// only if the response is sent in parts. That number is the size of the locations of all records, plus twice the
    /// size of the largest record, because reading a record needs a copy of it.
    memory: Option<RangeMemory>,
    timer: ReadTimer,
    slow_log: SlowRequestLog,
}

/// The result of the first step, before a large response is read.
pub(super) enum PreparedRange {
    /// A small response, or an error.
    Result(mvcc::Result<RangeResult>),
    /// The permit to wait for the disk, for a small response.
    Cold(OwnedSemaphorePermit),
    /// A share of the memory budget for a large response. If the response is sent in parts, there is also a `Turn`: a
    /// permit of the semaphore that limits concurrent work on such responses. It is held while the records are located.
    Memory(MemoryShare, Option<Turn>),
}

impl PendingRange {
    pub(super) fn new(request: RangeRequest, slow_log: SlowRequestLog) -> Self {
        let (identity, timer) = (Identity::default(), ReadTimer::start());
        Self { request, identity, memory: None, timer, slow_log }
    }
}

impl Read for PendingRange {
    type Prepared = PreparedRange;
    type Response = RangeReply;

    fn timer(&mut self) -> &mut ReadTimer {
        &mut self.timer
    }

    async fn prepare(
        &mut self,
        resources: &Resources,
        caller: &Caller,
    ) -> Result<PreparedRange, Status> {
        self.identity = resources.server.identify(&caller.credentials).await.map_err(status)?;
        if resources.server.is_auth_enabled() {
            caller.connection.account.set_user(self.identity.info().username);
            let RangeRequest { key, range_end, .. } = &self.request;
            resources.server.auth().check_read(self.identity.info(), key, range_end)?;
        }
        let memory = match self.memory {
            // This is the second call of `prepare`. The first call has computed the size, and its future was dropped
            // because it had to wait for memory or a turn.
            Some(memory) => memory,
            None => {
                let query = apply::range_query(&self.request);
                let is_long = |view: View| view.count(query.keys()) > QUICK_KEYS_MAX;
                // Even the size of such a range takes milliseconds, so many of them in a row would delay small calls.
                let _turn = if !query.range_end.is_empty()
                    && !query.count_only
                    && query.visits_all_keys()
                    && is_long(resources.server.view())
                {
                    Some(net::boxed(resources.turns.clone().acquire()).await)
                } else {
                    None
                };
                let cached =
                    resources.server.view().cached_range_within(&query, SMALL_RESPONSE_BYTES.get());
                let Some(outcome) = cached else {
                    let permit =
                        net::boxed(Arc::clone(&resources.cold_reads).acquire_owned()).await;
                    return Ok(PreparedRange::Cold(permit.expect("the semaphore is never closed")));
                };
                match outcome {
                    Ok(RangeOutcome::NeedsMemory(memory)) => memory,
                    Ok(RangeOutcome::Complete(range)) => {
                        return Ok(PreparedRange::Result(Ok(range)));
                    }
                    Err(error) => return Ok(PreparedRange::Result(Err(error))),
                }
            }
        };
        let bytes_if_read_in_parts = memory.bytes_if_read_in_parts.filter(|_| caller.accepts_parts);
        self.memory = Some(RangeMemory { bytes_if_read_in_parts, ..memory });
        let need = match bytes_if_read_in_parts {
            // The "index" of `index_bytes` is the list of the locations of the records.
            Some(index_bytes) => MemoryNeed::Parts { bytes: memory.complete_bytes, index_bytes },
            None => MemoryNeed::Whole(memory.complete_bytes),
        };
        let share = resources.reserve_memory(need, &caller.connection).await?;
        // Many large reads at the same time would delay small calls. `next` waits for a permit of the semaphore.
        let turn = match bytes_if_read_in_parts {
            Some(_) => Some(resources.turns.clone().acquire().await),
            None => None,
        };
        Ok(PreparedRange::Memory(share, turn))
    }

    fn execute(
        self,
        resources: &Resources,
        caller: &Caller,
        prepared: Result<PreparedRange, Status>,
        done: impl FnOnce(Result<RangeReply, Status>) + Send + 'static,
    ) {
        match prepared {
            Ok(PreparedRange::Result(range)) => {
                done(self.complete(resources, &caller.connection, range, None));
            }
            Ok(PreparedRange::Cold(permit)) => {
                let resources = resources.clone();
                let connection = Arc::clone(&caller.connection);
                resources.runtime.clone().spawn_blocking(move || {
                    let range = resources.server.view().range(&apply::range_query(&self.request));
                    drop(permit);
                    done(self.complete(&resources, &connection, range, None));
                });
            }
            Ok(PreparedRange::Memory(share, turn)) => {
                let (resources, connection) = (resources.clone(), Arc::clone(&caller.connection));
                // Reading a large range takes long, so it must not block this thread. The response can be larger than
                // its share of the memory, if keys were written to the range while `prepare` waited.
                resources.runtime.clone().spawn_blocking(move || {
                    let (view, query) =
                        (resources.server.view(), apply::range_query(&self.request));
                    done(match self.memory.and_then(|memory| memory.bytes_if_read_in_parts) {
                        Some(_) => {
                            let range = view.locate_range(&query);
                            self.complete_in_parts(&resources, &connection, range, share)
                        }
                        None => {
                            let range = view.range(&query);
                            self.complete(&resources, &connection, range, Some(share))
                        }
                    });
                    drop(turn);
                });
            }
            Err(error) => {
                let delay = Failure { resources, caller, method: Method::Range, error: &error }
                    .log(Request::Range(&self.request));
                let measure = |(): &()| unreachable!("a failed range has no size");
                let result = Err::<&(), _>(&error);
                self.record_and_log(resources, &caller.connection, 0, 0, result, measure);
                delay.then(move || done(Err(error)));
            }
        }
    }
}

impl PendingRange {
    /// Completes a request with a response that was read as a whole.
    fn complete(
        self,
        resources: &Resources,
        connection: &Connection,
        result: mvcc::Result<RangeResult>,
        share: Option<MemoryShare>,
    ) -> Result<RangeReply, Status> {
        let result = self.check_auth_unchanged(resources, result).map(|result| {
            if let Some(revision_reads) = connection.revision_reads.get() {
                revision_reads.completed(&self.request, result.revision);
            }
            let header = resources.headers.at(result.revision);
            EncodedRange { header, result }
        });
        let (keys, bytes) = result.as_ref().map_or((0, 0), |range| {
            let RangeResult { records, count, .. } = &range.result;
            let bytes = records.iter().map(|record| record.len() as u64).sum();
            (visited_keys(&self.request, records.len(), *count), bytes)
        });
        let measure = |range: &EncodedRange| RangeResponseSize {
            records: range.result.records.len(),
            count: range.result.count,
            bytes: range_len(range),
        };
        self.record_and_log(resources, connection, keys, bytes, result.as_ref(), measure);
        result.map(|range| RangeReply::Whole(BudgetedResponse { response: range, share }))
    }

    /// Completes a request with a response whose records are located, and are read when the response is sent.
    fn complete_in_parts(
        self,
        resources: &Resources,
        connection: &Connection,
        result: mvcc::Result<LocatedRange>,
        share: MemoryShare,
    ) -> Result<RangeReply, Status> {
        let result = self.check_auth_unchanged(resources, result).map(|records| {
            let outline = RangeResponse {
                header: Some(resources.headers.at(records.revision)),
                ..<_>::default()
            };
            (records.len(), records.count, LargeResponse::of_range(outline, records, Some(share)))
        });
        let measure = |&(records, count, ref response): &(_, _, LargeResponse)| RangeResponseSize {
            records,
            count,
            bytes: response.encoded_len(),
        };
        let (keys, bytes) = result.as_ref().map(measure).map_or((0, 0), |size| {
            (visited_keys(&self.request, size.records, size.count), size.bytes as u64)
        });
        self.record_and_log(resources, connection, keys, bytes, result.as_ref(), measure);
        result.map(|(.., response)| RangeReply::Parts(Box::new(response)))
    }

    /// Returns the result, or an error if permissions have changed since `prepare` checked them.
    fn check_auth_unchanged<T>(
        &self,
        resources: &Resources,
        result: mvcc::Result<T>,
    ) -> Result<T, Status> {
        let result = result.map_err(|error| read_status(&error))?;
        resources.server.check_auth_unchanged(&self.identity)?;
        Ok(result)
    }

    /// Records metrics, counts the request, and logs it if it was slow. `keys` is the number of visited keys, and
    /// `bytes` is the size of the records. For a response in parts, `bytes` is the size of the whole encoded
    /// message. `measure` returns the sizes of a successful response for the log.
    fn record_and_log<T>(
        self,
        resources: &Resources,
        connection: &Connection,
        keys: u64,
        bytes: u64,
        result: Result<&T, &Status>,
        measure: impl Fn(&T) -> RangeResponseSize,
    ) {
        let (server, elapsed) = (&resources.server, self.timer.elapsed());
        let (sender, prefix) = (sender(connection, &self.identity), range_prefix(&self.request));
        resources.usage.read(sender, prefix, keys, bytes);
        if self.slow_log.is_slow(elapsed.total) {
            resources.usage.slow(sender, prefix);
        }
        elapsed.record_range(server, result.is_ok());
        let error = result.err().map(|status| &*status.message);
        // There are two log lines: this one has the threshold `--warning-apply-duration`, and that of `slow_log` has
        // `--warning-unary-request-duration`.
        slow_requests::log_read(server, elapsed.total, "read-only range ", error, || {
            let sizes = result.map(|range| {
                let RangeResponseSize { records, bytes, .. } = measure(range);
                format!("range_response_count:{records} size:{bytes}")
            });
            (describe::range(&self.request), sizes.unwrap_or_default())
        });
        self.slow_log.log(elapsed.total, || stats::range(&self.request, result.ok().map(measure)));
    }
}
