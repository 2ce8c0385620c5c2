//! Requests that the stages receive from each other and from tasks, and the queue of the driver.

use crate::stages::driver::Input;
use crate::sync::{Receiver, Sender, unbounded};
use apply::Image;
use backend::{Compactor, Flusher};
use bytes::Bytes;
use crossbeam_channel::{SendError, TrySendError};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, oneshot};

limits::limit! {
    /// Maximum number of requests and messages that wait for the driver. If the queue is full, requests are rejected,
    /// and messages of other members are dropped. With a higher limit, a client would wait longer than its timeout.
    /// With a limit below the number of members, votes that arrive together would be dropped in each election.
    const DRIVER_INPUTS_MAX: usize = 16_384, random_min 8;
}

/// The sending end of the driver's queue of requests and messages. The channel is unbounded, and `try_send` enforces
/// the limit, because a bounded channel would allocate all its memory at the start, even for an idle member.
#[derive(Debug)]
pub(crate) struct Inbox {
    inputs: Sender<Input>,
    inputs_max: usize,
    /// Wakes the driver. See [`DriverChannels::wake`](crate::stages::channels::DriverChannels::wake).
    wake: Arc<Notify>,
}

impl Inbox {
    #[allow(clippy::disallowed_methods, reason = "`try_send` has a limit")]
    pub(crate) fn channel(wake: Arc<Notify>) -> (Self, Receiver<Input>) {
        let (inputs, receiver) = unbounded();
        (Self { inputs, inputs_max: DRIVER_INPUTS_MAX.get(), wake }, receiver)
    }

    /// Sends an input, or returns it if the queue is full. Each thread that sends at the same time can exceed the limit
    /// by one.
    ///
    /// Two inputs are always accepted, because they are sent only once for each snapshot: the result of a transfer,
    /// without which raft sends no entries to the follower, and the request to remove entries from memory.
    pub(crate) fn try_send(&self, input: Input) -> Result<(), TrySendError<Input>> {
        let must_arrive = matches!(input, Input::SnapshotSent { .. } | Input::Compact { .. });
        if self.inputs.len() >= self.inputs_max && !must_arrive {
            return Err(TrySendError::Full(input));
        }
        self.inputs.send(input).map_err(|SendError(input)| TrySendError::Disconnected(input))?;
        self.wake.notify_one();
        Ok(())
    }
}

/// The sending end of the driver's second queue, in which the log stage and the apply stage return their results. The
/// channel needs no limit: there is one result for each append and each batch, and the driver limits their number.
#[derive(Clone, Debug)]
pub(crate) struct Results {
    results: Sender<Input>,
    wake: Arc<Notify>,
}

impl Results {
    #[allow(clippy::disallowed_methods, reason = "there is one result for each append and batch")]
    pub(crate) fn channel(wake: Arc<Notify>) -> (Self, Receiver<Input>) {
        let (results, receiver) = unbounded();
        (Self { results, wake }, receiver)
    }

    /// Sends a result. If the driver has exited, the result is dropped.
    pub(crate) fn send(&self, result: Input) {
        if self.results.send(result).is_ok() {
            self.wake.notify_one();
        }
    }
}

/// Requests to the apply stage, other than to apply entries.
pub(crate) enum ApplyRequest {
    /// Looks up a lease. The reply is `None` if the lease does not exist. Otherwise, it is the list of attached keys,
    /// which is empty unless `keys` is set.
    Lease { id: i64, keys: bool, reply: oneshot::Sender<Option<Vec<Bytes>>> },
    /// Requests the ids of all leases, each with its deadline if this member leads. A deadline is a time on the
    /// member's clock (`Shared::now`), not the remaining time.
    Leases { reply: oneshot::Sender<Vec<(Option<Duration>, i64)>> },
    /// Requests that the store is marked as checked, so that later starts skip the check. A store of the first Quorate
    /// version can contain writes that other members rejected, so `corruption/unchecked.rs` compares its keys with
    /// theirs. It sends this request if they are equal.
    Checked { reply: oneshot::Sender<()> },
    /// Requests the state after the entry `index`, for a comparison with other members.
    RecentState { index: u64, reply: oneshot::Sender<Option<apply::RecentState>> },
    /// Requests the content of a raft snapshot of the current state.
    Snapshot { reply: oneshot::Sender<SnapshotState> },
    /// Requests the present state as an image, from which a database file can be written, and the content of a raft
    /// snapshot for the same index.
    Image { reply: oneshot::Sender<(Image, SnapshotState)> },
    /// Waits for the end of a compaction in progress, and then sends `StoreRequest::Defragment` to the store.
    Defragment { reply: oneshot::Sender<()> },
    /// Ends the store's segment if it started before this index, or is damaged (`backend::Store::end_segment_before`).
    EndSegment { before: u64 },
}

/// The content of a raft snapshot.
#[derive(Debug, Clone)]
pub(crate) struct SnapshotState {
    /// The index of the last entry in the snapshot.
    pub index: u64,
    /// The term of that entry.
    pub term: u64,
    /// The members, as JSON in the format of etcd's v2 store. etcd 3.6 and earlier read them.
    pub data: Bytes,
    /// Raft's configuration at that index.
    pub conf_state: raftpb::ConfState,
    /// The value of `Shared::applied_bytes` at that index.
    pub applied_bytes: u64,
}

/// A request to the store's thread.
pub(crate) enum StoreRequest {
    /// Writes and syncs all records whose entries are durable in the log; the store must never be ahead of the log.
    /// The reply is the index up to which the store is durable.
    Sync(oneshot::Sender<u64>),
    /// Reclaims space: rewrites each segment file of the store that receives no more writes, and of which at least
    /// `THOROUGH_PERCENT` percent (crate `backend`) is unused. The reply is sent once no such segment remains.
    Defragment(oneshot::Sender<()>),
    /// Closes the store and opens another one.
    Replace(Replacing),
}

/// The two channels with which the store's thread switches to another store. The thread closes the old store, and the
/// apply stage then opens the new one.
pub(crate) struct Replacing {
    /// Notifies the apply stage that the old store is closed. From then on, nothing is written to the old store.
    pub closed: Sender<()>,
    /// Receives the parts of the new store that the store's thread runs. If the apply stage cannot open the store, it
    /// drops the sender. The store's thread then exits, and the member stops.
    pub next: Receiver<(Flusher, Compactor)>,
}

/// A snapshot to record in the log. Its file is already written.
#[derive(Debug)]
pub(crate) struct WalSnapshot {
    pub record: raftpb::wal::Snapshot,
    /// The index up to which the segments of the log are unlocked, so that they can be deleted
    /// (`Wal::release_lock_to`). Segments with entries after this index stay locked.
    pub lock_to: u64,
    /// Notified once the record is durable.
    pub done: oneshot::Sender<()>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Config;
    use crate::simulated::testing::{SingleMember, put};

    #[test]
    fn requests_that_exceed_the_drivers_queue_are_rejected() {
        let _limit = DRIVER_INPUTS_MAX.set(3);
        let mut single = SingleMember::start(Config::default());
        let results = ["a", "b", "c", "d"].map(|key| single.submit(put(key, "value")));
        let rejected = results[3].try_recv().expect("a full queue rejects the request immediately");
        assert_eq!(rejected, Err(api::Error::TooManyRequests.into()));
        single.settle();
        assert!(results[..3].iter().all(|result| matches!(result.try_recv(), Ok(Ok(_)))));
        single.put("d", "there is space again");
    }

    #[test]
    fn a_full_queue_of_the_driver_accepts_results_of_snapshots() {
        let _limit = DRIVER_INPUTS_MAX.set(1);
        let (inbox, inputs) = Inbox::channel(Arc::default());
        assert!(inbox.try_send(Input::Unreachable(2)).is_ok());
        assert!(inbox.try_send(Input::Unreachable(2)).is_err());
        let status = raft::SnapshotStatus::Failure;
        assert!(inbox.try_send(Input::SnapshotSent { to: 2, status }).is_ok());
        assert!(inbox.try_send(Input::Compact { snapshot: Box::default(), keep: 0 }).is_ok());
        assert_eq!(inputs.len(), 3);
    }
}
