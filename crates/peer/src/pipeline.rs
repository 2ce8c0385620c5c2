//! The pipeline of a peer: sends messages in separate POST requests. It is used for messages for which the peer has no
//! stream open.
//!
//! There are two ways to send a snapshot. `Transport::send` posts only the `MsgSnap` message, and always uses the
//! pipeline for it, because a large message would block a stream. `Transport::send_snapshot`, which the server uses,
//! sends the message followed by the database. It does not use the pipeline (`snapshot.rs`).

use crate::local::{CLUSTER_ID_MISMATCH, INCOMPATIBLE_VERSION};
use crate::peer_state::PeerState;
use crate::raft::{SnapshotOutcome, Traffic};
use crate::url::PeerUrl;
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Body;
use hyper::{Response, StatusCode};
use net::boxed;
use prost::Message as _;
use raftpb::{Message, MessageType};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// Time limit for posting a message. If the machine of the peer fails, TCP can take 15 minutes to report it.
/// Without this limit, `PIPELINE_POSTS_MAX` such requests would block all later messages for that long.
const PIPELINE_POST_TIMEOUT: Duration = Duration::from_secs(60);

limits::limit! {
    /// Maximum number of messages that wait to be posted to one member, as in etcd. Further messages are dropped. Raft
    /// repeats dropped messages, except for proposals.
    pub(crate) const PIPELINE_MESSAGES_MAX: usize = 64, random_min 1;
    /// Maximum number of messages that are posted to one member at the same time, each on its own connection, as in
    /// etcd.
    const PIPELINE_POSTS_MAX: usize = 4, random_min 1;
}

/// The reason why a POST request failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PostError {
    #[error("the peer reports that this member's version is incompatible")]
    IncompatibleVersion,
    #[error("the peer belongs to another cluster")]
    ClusterIdMismatch,
    #[error("this member was removed from the cluster")]
    Removed,
    #[error("the peer returned status {status}{}{text}", if text.is_empty() { "" } else { ": " })]
    Status { status: StatusCode, text: String },
    #[error("{0}")]
    Failed(String),
}

/// Sends queued messages, up to `PIPELINE_POSTS_MAX` at the same time, until the queue is closed.
pub(crate) async fn run_pipeline(peer: Arc<PeerState>, mut queue: mpsc::Receiver<Message>) {
    let mut posts = JoinSet::new();
    loop {
        tokio::select! {
            message = queue.recv(), if posts.len() < PIPELINE_POSTS_MAX.get() => match message {
                Some(message) => {
                    posts.spawn(boxed(post_and_report(peer.clone(), message)));
                }
                None => break,
            },
            Some(_) = posts.join_next() => {}
        }
    }
    while posts.join_next().await.is_some() {}
}

/// Posts one message, and updates the state of the peer. Reports to raft a lost message, the outcome of a snapshot, and
/// a response which says that this member was removed.
async fn post_and_report(peer: Arc<PeerState>, message: Message) {
    let is_snapshot = message.r#type() == MessageType::MsgSnap;
    let Some(url) = peer.pick_url() else { return peer.report_lost_messages(1, is_snapshot) };
    let body = Bytes::from(message.encode_to_vec());
    let bytes = body.len() as u64;
    let Ok(result) = timeout(PIPELINE_POST_TIMEOUT, post(&peer, &url, body)).await else {
        // The request has timed out. The peer may still respond on other connections, so it is not marked as inactive.
        return peer.report_lost_messages(1, is_snapshot);
    };
    match result {
        Ok(()) => {
            peer.set_active();
            peer.report_traffic(Traffic::Sent { bytes });
            if is_snapshot {
                peer.raft.report_snapshot(peer.id, SnapshotOutcome::Finished);
            }
        }
        Err(error) => {
            peer.set_inactive(&url, &go::error_text(&error));
            peer.report_lost_messages(1, is_snapshot);
            if matches!(error, PostError::Removed) {
                peer.raft.removed();
            }
        }
    }
}

async fn post(peer: &PeerState, url: &PeerUrl, body: Bytes) -> Result<(), PostError> {
    let mut request = peer.local.post("/raft", "application/protobuf", Full::new(body));
    peer.greet(request.headers_mut());
    let response =
        peer.pool.request(&peer.settings, url, request).await.map_err(PostError::Failed)?;
    check_response(peer, &mut response.map(Full::new)).await
}

/// Returns an error unless the response confirms that the peer has accepted the message or snapshot.
pub(crate) async fn check_response<B: Body<Data = Bytes> + Unpin>(
    peer: &PeerState,
    response: &mut Response<B>,
) -> Result<(), PostError>
where
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    peer.check_greeting(response.headers()).map_err(PostError::Failed)?;
    let (status, text) = (response.status(), error_body(response.body_mut()).await);
    match (status, &*text) {
        (StatusCode::NO_CONTENT, _) => Ok(()),
        (StatusCode::PRECONDITION_FAILED, INCOMPATIBLE_VERSION) => {
            Err(PostError::IncompatibleVersion)
        }
        (StatusCode::PRECONDITION_FAILED, CLUSTER_ID_MISMATCH) => Err(PostError::ClusterIdMismatch),
        _ if peer.local.is_removal(status, response.headers(), &text) => Err(PostError::Removed),
        _ => Err(PostError::Status { status, text }),
    }
}

/// Reads the body of a response, which is at most a short error text. One of more than 1024 bytes is treated as empty.
pub(crate) async fn error_body<B: Body<Data = Bytes>>(body: B) -> String
where
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let body = Limited::new(body, 1024).collect().await;
    let body = body.map(|body| body.to_bytes()).unwrap_or_default();
    String::from_utf8_lossy(&body).trim().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{
        NullRaft, member_for, member_with_responses, message, unresponsive_member,
        unresponsive_server,
    };
    use std::sync::atomic::Ordering;
    use tokio::time::Instant;

    #[tokio::test]
    async fn the_number_of_concurrent_posts_is_limited() {
        let _limit = PIPELINE_POSTS_MAX.set(3);
        let (_listener, url) = unresponsive_server().await;
        let member = Arc::new(member_for(Arc::default(), vec![url]));
        let (sender, queue) = mpsc::channel(10);
        for length in 0..10 {
            sender.try_send(message(2, length)).expect("the queue has capacity");
        }
        let posting = tokio::spawn(run_pipeline(member, queue));
        // The requests never finish, so the free capacity of the queue is the number of concurrent requests. The task
        // starts all of them without yielding.
        while sender.capacity() == 0 {
            tokio::task::yield_now().await;
        }
        assert_eq!(sender.capacity(), 3);
        posting.abort();
    }

    #[tokio::test]
    async fn etcds_errors_are_recognized() {
        for (status, body, expected) in [
            (204, "", None),
            (412, "incompatible version\n", Some("is incompatible")),
            (412, "cluster ID mismatch\n", Some("the peer belongs to another cluster")),
            (412, "to field mismatch\n", Some("the peer returned status 412")),
            (403, "removed member\n", Some("this member was removed from the cluster")),
            (500, "the disk is full\n", Some("500 Internal Server Error: the disk is full")),
            (200, "", Some("the peer returned status 200")),
        ] {
            let response = Response::builder().status(status).header("x-etcd-cluster-id", "1");
            let mut response = response.body(Full::<Bytes>::from(body)).expect("a valid status");
            let result =
                check_response(&member_for(Arc::default(), Vec::new()), &mut response).await;
            let error = result.err().map(|error| error.to_string());
            let is_expected = match (&error, expected) {
                (Some(error), Some(expected)) => error.contains(expected),
                (error, expected) => error.is_none() && expected.is_none(),
            };
            assert!(is_expected, "{status} {body}: {error:?}");
        }
    }

    #[tokio::test]
    async fn a_failed_message_is_reported_and_the_next_one_uses_another_url() {
        let raft = Arc::<NullRaft>::default();
        let responses = [
            // A proxy, which cannot know of a removal.
            "HTTP/1.1 403 Forbidden\r\nContent-Length: 0\r\n\r\n",
            "HTTP/1.1 204 No Content\r\n\r\n",
            "HTTP/1.1 403 Forbidden\r\nX-Etcd-Cluster-ID: 1\r\nContent-Length: 14\r\n\r\nremoved member",
        ];
        let (member, _) = member_with_responses(&raft, responses);
        let member = Arc::new(member);
        let urls =
            ["http://a:1", "http://b:1"].map(|url| PeerUrl::parse(url).expect("the URL is valid"));
        member.update_urls(urls.to_vec());
        let snapshot = Message { r#type: Some(MessageType::MsgSnap.into()), ..message(2, 0) };
        let mut states = Vec::new();
        for _ in responses {
            post_and_report(Arc::clone(&member), snapshot.clone()).await;
            let url_index = urls.iter().position(|url| member.pick_url().as_ref() == Some(url));
            states.push((url_index, member.active_since().is_some(), member.dropped()));
        }
        let expected = [(Some(1), false, 1), (Some(1), true, 1), (Some(0), false, 2)];
        assert_eq!(states, expected, "(index of the current URL, is active, dropped messages)");
        use SnapshotOutcome::{Failed, Finished};
        assert_eq!(*raft.snapshots.lock(), [Failed, Finished, Failed]);
        assert_eq!(raft.unreachable.load(Ordering::SeqCst), 2);
        assert_eq!(raft.removals.load(Ordering::SeqCst), 1, "this member was removed");
    }

    #[tokio::test(start_paused = true)]
    async fn posts_without_a_response_time_out_so_that_later_ones_start() {
        let limit = PIPELINE_POST_TIMEOUT;
        let _limit = PIPELINE_POSTS_MAX.set(2);
        let (member, _) = unresponsive_member();
        let (member, (sender, queue)) = (Arc::new(member), mpsc::channel(10));
        for _ in 0..3 {
            sender.try_send(message(2, 0)).expect("the queue has capacity");
        }
        drop(sender);
        let start = Instant::now();
        run_pipeline(Arc::clone(&member), queue).await;
        // The first two messages time out together, and then the third one is posted and times out.
        assert_eq!((member.dropped(), start.elapsed()), (3, 2 * limit));
    }
}
