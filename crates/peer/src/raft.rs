//! The interface between the transport and the local member.

use bytes::Bytes;
use futures_util::Stream;
use raftpb::Message;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::time::Duration;

/// A future that a trait object can return.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The bytes of a snapshot, in order. After an error there are no more bytes, and the snapshot is incomplete.
pub type SnapshotBody = Pin<Box<dyn Stream<Item = io::Result<Bytes>> + Send>>;

/// The result of sending a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SnapshotOutcome {
    /// The peer has received the snapshot.
    Finished,
    /// The peer has not confirmed the snapshot. It may have received it nevertheless.
    Failed,
}

/// An event in the communication with a peer, for metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs, reason = "the variants describe their fields")]
pub enum Traffic {
    /// Messages, or a part of a snapshot, were passed to the connection.
    Sent { bytes: u64 },
    /// Bytes of messages or of a snapshot were received.
    Received { bytes: u64 },
    /// Messages to the peer were dropped, or sending them has failed.
    SendFailed { messages: u64 },
    /// A received message was dropped because too many messages were waiting for raft.
    ReceiveFailed,
    /// Contact with the peer was lost: it has changed from active to inactive. Either a stream from the peer has
    /// failed, or a request that sends it a message or a snapshot has failed.
    Lost,
    /// The peer responded to a probe, a periodic request that measures the round-trip time.
    RoundTrip { took: Duration },
    /// This member starts to send a snapshot.
    SnapshotSending,
    /// Sending a snapshot has ended. `good` is true if it succeeded.
    SnapshotSent { took: Duration, good: bool },
    /// This member starts to receive a snapshot.
    SnapshotReceiving,
    /// Receiving a snapshot has ended. `good` is true if it succeeded.
    SnapshotReceived { took: Duration, good: bool },
}

/// The member could not process a message. The sender can try again.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("cannot process raft message: {reason}")]
pub struct ProcessError {
    /// The reason.
    pub reason: String,
}

/// The local member, as the transport sees it. The methods that report an event must not block or call the
/// transport, because the transport can hold its lock while it calls them.
pub trait Raft: Send + Sync + 'static {
    /// Processes a message from a peer. An implementation may wait while the member is busy. If the message is a
    /// proposal, it may also wait while there is no leader.
    fn process(&self, message: Message) -> BoxFuture<'_, Result<(), ProcessError>>;

    /// Saves the bytes of a snapshot, before its message is processed. The snapshot must be durable when the future
    /// completes. If `body` yields an error, all received bytes must be deleted.
    fn save_snapshot(&self, message: &Message, body: SnapshotBody)
    -> BoxFuture<'_, io::Result<()>>;

    /// Returns true if a member was removed from the cluster. Its id is never used again.
    fn is_id_removed(&self, id: u64) -> bool;

    /// Reports that a message to `id` was dropped or could not be sent.
    fn report_unreachable(&self, id: u64);

    /// Reports that the process of the member `id` has probably stopped: connections to it are refused, or closed
    /// before any response. The report is repeated as long as this continues.
    fn report_gone(&self, id: u64) {
        let _ = id;
    }

    /// Reports the result of sending a snapshot to `id`.
    fn report_snapshot(&self, id: u64, outcome: SnapshotOutcome);

    /// Notifies this member that, according to a peer, it was removed from the cluster.
    fn removed(&self);

    /// Returns a text that the transport adds to each request and response for the member `to`, in a header that etcd
    /// ignores. It must be visible ASCII.
    fn greeting(&self, to: u64) -> Option<String> {
        let _ = to;
        None
    }

    /// Checks the [`Raft::greeting`] in a request of the member `from`, before the request has any effect.
    /// `is_connected` is true if that member is an active peer.
    ///
    /// # Errors
    /// The reason to reject the request.
    fn check_request(
        &self,
        from: u64,
        greeting: Option<&[u8]>,
        is_connected: bool,
    ) -> Result<(), &'static str> {
        let _ = (from, greeting, is_connected);
        Ok(())
    }

    /// Checks the [`Raft::greeting`] in a response from a URL of the member `from`, before the response has any effect.
    ///
    /// # Errors
    /// The reason to treat the request as failed.
    fn check_response(&self, from: u64, greeting: Option<&[u8]>) -> Result<(), &'static str> {
        let _ = (from, greeting);
        Ok(())
    }

    /// Records an event in the communication with `peer` in the metrics. The transport does not depend on its effect.
    fn note(&self, peer: u64, traffic: Traffic) {
        let _ = (peer, traffic);
    }
}
