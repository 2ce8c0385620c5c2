//! Reads the bodies of requests from peers.
//!
//! Reading fails if a raft message is too long, or if no data arrives for some time. The database of a snapshot can
//! have any size. A raft message is kept completely in memory, so a semaphore limits the number of large messages that
//! are received at the same time.

use crate::codec;
use crate::raft::SnapshotBody;
use bytes::{Bytes, BytesMut};
use futures_util::{StreamExt as _, stream};
use http_body_util::BodyExt;
use hyper::body::{Body, Incoming};
use parking_lot::Mutex;
use raftpb::Message;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

limits::limit! {
    /// Maximum size in bytes of a raft message in a POST request; longer ones are rejected. etcd has no limit. A posted
    /// message is rarely much larger than one client request, because batches of entries are sent on streams.
    const POSTED_MESSAGE_BYTES_MAX: usize = 64 << 20, random_min 4 << 20;
    /// Size in bytes above which a posted message counts towards `LARGE_MESSAGES_MAX`.
    const LARGE_MESSAGE_BYTES: usize = 1 << 20, random_min 1;
    /// Maximum number of large messages that are received at the same time; others wait. They are in memory, and any
    /// program that can connect to the peer port can send them.
    pub(crate) const LARGE_MESSAGES_MAX: usize = 2, random_min 1;
}

/// The body of a request.
pub(crate) trait PostedBody: Body<Data = Bytes, Error: std::error::Error> + Unpin {}

impl<B: Body<Data = Bytes, Error: std::error::Error> + Unpin> PostedBody for B {}

/// Reads a complete body. Fails if the body is too long, or if no data arrives for `idle_timeout`. A large body holds
/// one of `permits` while it is read.
pub(crate) async fn read_body(
    mut body: impl PostedBody,
    idle_timeout: Duration,
    permits: &Semaphore,
) -> Result<Bytes, String> {
    let (mut received, mut permit) = (BytesMut::new(), None);
    while let Some(data) = next_part(&mut body, idle_timeout).await? {
        let bytes = received.len() + data.len();
        let bytes_max = POSTED_MESSAGE_BYTES_MAX.get();
        if bytes > bytes_max {
            return Err(format!("it is longer than {bytes_max} bytes"));
        }
        wait_if_large(bytes, permits, &mut permit).await;
        received.extend_from_slice(&data);
    }
    Ok(received.freeze())
}

/// Reads the raft message at the start of a snapshot's body, after the 8 bytes with the length of the message. Also
/// returns the first bytes of the database, if they arrived together with the message. The limits of [`read_body`]
/// apply to the message.
pub(crate) async fn read_snapshot_message(
    body: &mut impl PostedBody,
    idle_timeout: Duration,
    permits: &Semaphore,
) -> Result<(Message, Bytes), String> {
    let (mut received, mut permit) = (BytesMut::new(), None);
    loop {
        if let Some(head) = received.get(..8) {
            let length = u64::from_be_bytes(head.try_into().expect("eight bytes"));
            if length > POSTED_MESSAGE_BYTES_MAX.get() as u64 {
                return Err("rafthttp: error limit exceeded".to_owned());
            }
        }
        match codec::message::decode(&mut received) {
            Ok(Some(message)) => return Ok((message, received.freeze())),
            Ok(None) => {}
            Err(error) => return Err(go::error_text(&error)),
        }
        match next_part(body, idle_timeout).await? {
            Some(data) => {
                wait_if_large(received.len() + data.len(), permits, &mut permit).await;
                received.extend_from_slice(&data);
            }
            None if received.is_empty() => return Err("EOF".to_owned()),
            None => return Err("unexpected EOF".to_owned()),
        }
    }
}

/// Waits for a permit and stores it in `permit`, if the `bytes` received so far make the message large and it has no
/// permit yet.
async fn wait_if_large<'a>(
    bytes: usize,
    permits: &'a Semaphore,
    permit: &mut Option<SemaphorePermit<'a>>,
) {
    if bytes > LARGE_MESSAGE_BYTES.get() && permit.is_none() {
        *permit = permits.acquire().await.ok();
    }
}

/// Returns the bytes of a snapshot: `first`, which were received together with the message, and the rest of `body`.
pub(crate) fn snapshot_body(first: Bytes, body: Incoming, idle_timeout: Duration) -> SnapshotBody {
    Box::pin(stream::unfold((first, Some(body)), move |(first, body)| async move {
        if !first.is_empty() {
            return Some((Ok(first), (Bytes::new(), body)));
        }
        let mut body = body?;
        match next_part(&mut body, idle_timeout).await {
            Ok(Some(data)) => Some((Ok(data), (Bytes::new(), Some(body)))),
            Ok(None) => None,
            Err(why) => Some((Err(io::Error::other(why)), (Bytes::new(), None))),
        }
    }))
}

/// Returns `body`, and a future that discards its unread rest for at most `limit`. Closing a connection with unread data
/// resets it, and the sender can then lose the response.
pub(crate) fn with_drain(
    body: SnapshotBody,
    limit: Duration,
) -> (SnapshotBody, impl Future<Output = ()> + Send) {
    let body = Arc::new(Mutex::new(body.fuse()));
    let [parts, rest] = [Arc::clone(&body), body]
        .map(|body| stream::poll_fn(move |context| body.lock().poll_next_unpin(context)));
    let drain = async move {
        // A sender normally closes the connection when it has read the response.
        let _ = timeout(limit, rest.count()).await;
    };
    (Box::pin(parts), drain)
}

/// Returns the next bytes of a body, or `None` at its end. Fails if no data arrives for `idle_timeout`.
async fn next_part(
    body: &mut impl PostedBody,
    idle_timeout: Duration,
) -> Result<Option<Bytes>, String> {
    loop {
        return match timeout(idle_timeout, body.frame()).await {
            Err(_) => Err(format!("no data received for {idle_timeout:?}")),
            Ok(None) => Ok(None),
            Ok(Some(Err(error))) => Err(go::error_text(&error)),
            Ok(Some(Ok(frame))) => match frame.into_data() {
                Ok(data) => Ok(Some(data)),
                // Skip trailers.
                Err(_) => continue,
            },
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{message, transport};
    use futures_util::FutureExt as _;
    use http_body_util::{Full, StreamBody};
    use hyper::HeaderMap;
    use hyper::body::Frame;
    use prost::Message as _;

    const IDLE_TIMEOUT: Duration = Duration::from_secs(20);

    #[tokio::test]
    async fn the_length_of_posted_messages_is_limited() {
        let _limit = POSTED_MESSAGE_BYTES_MAX.set(40);
        let permits = Semaphore::new(1);
        let read = |bytes| read_body(Full::new(vec![7; bytes].into()), IDLE_TIMEOUT, &permits);
        assert_eq!(read(40).await, Ok(vec![7; 40].into()));
        assert_eq!(read(41).await, Err("it is longer than 40 bytes".to_owned()));
        // The same limit applies to the message at the start of a snapshot's body, without its length prefix. With 32
        // bytes in its field `context`, the message just fits.
        for (context_bytes, fits) in [(32, true), (33, false)] {
            let message = message(1, context_bytes);
            assert_eq!(message.encoded_len() <= 40, fits);
            let mut body = BytesMut::new();
            codec::message::encode(&mut body, &message);
            body.extend_from_slice(b"snapshot");
            let read =
                read_snapshot_message(&mut Full::new(body.freeze()), IDLE_TIMEOUT, &permits).await;
            let expected = if fits {
                Ok((message, Bytes::from_static(b"snapshot")))
            } else {
                Err("rafthttp: error limit exceeded".to_owned())
            };
            assert_eq!(read, expected);
        }
    }

    #[tokio::test]
    async fn a_large_message_needs_one_permit_for_all_its_parts() {
        let _limit = LARGE_MESSAGE_BYTES.set(10);
        let permits = Semaphore::new(1);
        let message = message(1, 40);
        let mut encoded = BytesMut::new();
        codec::message::encode(&mut encoded, &message);
        let encoded = encoded.freeze();
        let body = || {
            let parts = encoded.chunks(7).map(Bytes::copy_from_slice);
            StreamBody::new(stream::iter(parts.map(|part| io::Result::Ok(Frame::data(part)))))
        };
        // The permit is available again after each message.
        for _ in 0..2 {
            let read = read_body(body(), IDLE_TIMEOUT, &permits).now_or_never();
            assert_eq!(read, Some(Ok(encoded.clone())));
            let read = read_snapshot_message(&mut body(), IDLE_TIMEOUT, &permits).now_or_never();
            assert_eq!(read, Some(Ok((message.clone(), Bytes::new()))));
        }
    }

    #[tokio::test]
    async fn trailers_after_a_body_are_ignored() {
        let data = Frame::data(Bytes::from_static(b"message"));
        let frames = [data, Frame::trailers(HeaderMap::new())].map(io::Result::Ok);
        let body = StreamBody::new(stream::iter(frames));
        let read = read_body(body, IDLE_TIMEOUT, &Semaphore::new(1)).await;
        assert_eq!(read, Ok(Bytes::from_static(b"message")));
    }

    #[tokio::test(start_paused = true)]
    async fn reading_a_stalled_body_fails_after_the_idle_timeout() {
        let pending = StreamBody::new(stream::pending::<io::Result<Frame<Bytes>>>());
        let read = read_body(pending, IDLE_TIMEOUT, &Semaphore::new(1)).await;
        assert_eq!(read, Err("no data received for 20s".to_owned()));
    }

    #[tokio::test]
    async fn the_number_of_concurrently_received_large_messages_is_limited() {
        let _limits = (LARGE_MESSAGES_MAX.set(2), LARGE_MESSAGE_BYTES.set(100));
        let transport = transport();
        let semaphore = &transport.shared.large_message_permits;
        let mut permits = [const { None }; 5];
        let mut can_proceed = Vec::new();
        for (bytes, permit) in [101, 100, 500, 7, 101].into_iter().zip(&mut permits) {
            can_proceed.push(wait_if_large(bytes, semaphore, permit).now_or_never().is_some());
        }
        // Only sizes above 100 need a permit, so the third of them must wait.
        assert_eq!(can_proceed, [true, true, true, true, false]);
        permits[0] = None;
        let [.., last] = &mut permits;
        assert!(wait_if_large(101, semaphore, last).now_or_never().is_some());
    }
}
