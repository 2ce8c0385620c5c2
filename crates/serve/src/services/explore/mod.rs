//! Explore, a gRPC service that only Quorate has: it lists and searches keys, returns their history, and undoes
//! changes. The crate `mvcc` finds the keys in its index.
//!
//! All reads run on threads for blocking work. Each read is limited to a page. A read first reserves memory for its
//! page, and then waits for a *turn*: a permit of the semaphore that limits concurrent large reads, so that they do not
//! delay small calls.

mod history;
mod list;
mod search;
mod times;
mod undo;

pub(crate) use history::history;
pub(crate) use list::list;
pub(crate) use search::search;
pub(crate) use times::times;
pub(crate) use undo::{restore, undo};

use crate::call::budget::MemoryShare;
use crate::call::connection::Connection;
use crate::call::count::sender;
use crate::call::gate::Call;
use crate::call::resources::Resources;
use crate::status::{read_status, status};
use api::quoratepb;
use grpc::Status;
use mvcc::{KeyRanges, View};
use server::Identity;
use std::sync::Arc;

limits::limit! {
    /// Maximum bytes of a page of a list or search, and of the changes that an undo lists, so that no response is
    /// large. If the keys are long, a page therefore has fewer entries than the client has requested.
    const KEYS_PAGE_BYTES: u64 = 256 << 10, random_min 1;
}

/// The default for the `limit` of a request: the number of entries in one page of a list, or in all responses of a
/// search. An undo has no `limit`, and lists at most this number of changes in its response.
const KEYS_PAGE_ENTRIES: usize = 1000;

/// Runs the reads of one call, with the permissions of its caller.
struct Reader {
    resources: Resources,
    connection: Arc<Connection>,
    identity: Identity,
}

/// The result of a read, with its share of the memory budget.
struct ReadResult<T> {
    /// The view of the store from which the result was read.
    view: View,
    result: T,
    /// The size of the result in bytes.
    bytes: u64,
    /// The memory that is reserved for the result; `None` for a small page, which needs no reservation.
    share: Option<MemoryShare>,
}

impl Reader {
    /// Identifies the caller. Unless the request is serializable, waits until this member has all acknowledged changes.
    async fn new(call: Call<'_>, serializable: bool) -> Result<Self, Status> {
        if serializable { Self::identify(call).await } else { Self::linearizable(call).await }
    }

    async fn linearizable(call: Call<'_>) -> Result<Self, Status> {
        call.server().linearizable().await.map_err(status)?;
        Self::identify(call).await
    }

    async fn identify(call: Call<'_>) -> Result<Self, Status> {
        let (server, caller) = (call.server(), call.caller());
        let identity = server.identify(&caller.credentials).await.map_err(status)?;
        let (resources, connection) = (call.resources().clone(), Arc::clone(&caller.connection));
        Ok(Self { resources, connection, identity })
    }

    /// Returns all keys that the user may read, also those outside of `prefix`. Fails with `PermissionDenied` if the
    /// user may read no key with this prefix.
    fn readable_ranges(&self, prefix: &[u8]) -> Result<KeyRanges, Status> {
        let auth = self.resources.server.auth();
        let ranges = match auth.readable_ranges(self.identity.info())? {
            Some(ranges) => KeyRanges::new(ranges),
            None => KeyRanges::all(),
        };
        match ranges.overlap_prefix(prefix) {
            true => Ok(ranges),
            false => Err(api::Error::PermissionDenied.into()),
        }
    }

    /// Reads a page of at most `page_bytes` bytes, or a single larger entry. `read` receives the maximum size in bytes,
    /// and returns the result with its size. Fails if users or roles have changed since the caller was identified.
    async fn page<T: Send + 'static>(
        &self,
        page_bytes: u64,
        read: impl Fn(&View, u64) -> mvcc::Result<(T, u64)> + Send + Sync + 'static,
    ) -> Result<ReadResult<T>, Status> {
        let (read, mut bytes_max) = (Arc::new(read), page_bytes);
        loop {
            let share = self.resources.reserve_if_large(bytes_max, &self.connection).await?;
            let (server, read) = (self.resources.server.clone(), Arc::clone(&read));
            let reading = self.in_turn(move || {
                let view = server.view();
                let result = read(&view, bytes_max);
                (view, result)
            });
            let (view, result) = reading.await?;
            let (result, bytes) = result.map_err(|error| read_status(&error))?;
            if bytes <= bytes_max {
                self.resources.server.check_auth_unchanged(&self.identity)?;
                return Ok(ReadResult { view, result, bytes, share });
            }
            // The page is a single entry that exceeds the reservation. Reserve its full size, and read it again.
            bytes_max = bytes;
        }
    }

    /// Records a completed read in the usage statistics (`count.rs`). `keys` is the number of keys that were read with
    /// this prefix, and `bytes` is the size of the result.
    fn count(&self, prefix: &[u8], keys: u64, bytes: u64) {
        let sender = sender(&self.connection, &self.identity);
        self.resources.usage.read(sender, usage::prefix::of_key(prefix), keys, bytes);
    }

    /// Waits for a turn, and runs `work` on a thread for blocking work.
    async fn in_turn<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Status> {
        let turn = self.resources.turns.clone().acquire().await;
        let task = self.resources.runtime.spawn_blocking(move || {
            let result = work();
            drop(turn);
            result
        });
        // The runtime cancels the task if the member is stopping.
        Ok(task.await.map_err(|_| api::Error::Stopped)?)
    }
}

/// Returns the maximum number of entries for the `limit` of a request: `default` if the limit is 0 or negative.
fn entries_max(limit: i64, default: usize) -> usize {
    match usize::try_from(limit) {
        Ok(0) | Err(_) => default,
        Ok(limit) => limit,
    }
}

fn key_entry(entry: mvcc::KeyEntry) -> quoratepb::KeyEntry {
    quoratepb::KeyEntry {
        key: entry.key,
        create_revision: entry.create_revision,
        mod_revision: entry.mod_revision,
        version: entry.version,
        bytes: signed(entry.value_bytes),
        deleted: entry.is_deleted,
        ..quoratepb::KeyEntry::default()
    }
}

fn signed(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests;
