//! Helpers for unit tests: a stub of raft, mock peers, and servers that send fixed responses.

use crate::local::Local;
use crate::peer_state::PeerState;
use crate::raft::{BoxFuture, ProcessError, Raft, SnapshotBody, SnapshotOutcome, Traffic};
use crate::settings::Settings;
use crate::transport::Transport;
use crate::url::PeerUrl;
use net::Dialer;
use parking_lot::Mutex;
use raftpb::{Message, MessageType};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, DuplexStream};
use tokio::net::TcpListener;

/// A stub of raft that only counts the messages and the reports from the transport.
#[derive(Default)]
pub(crate) struct NullRaft {
    /// Received messages that were not rejected.
    pub processed: AtomicUsize,
    /// Set by a test: the number of messages to reject. Each rejection decrements it.
    pub rejections: AtomicUsize,
    /// Messages that were dropped on their way to raft.
    pub dropped: AtomicUsize,
    /// Reports that messages to a peer may be lost.
    pub unreachable: AtomicUsize,
    /// The results of sent snapshots.
    pub snapshots: Mutex<Vec<SnapshotOutcome>>,
    /// Reports that this member was removed from the cluster.
    pub removals: AtomicUsize,
}

impl Raft for NullRaft {
    fn note(&self, _: u64, traffic: Traffic) {
        if traffic == Traffic::ReceiveFailed {
            self.dropped.fetch_add(1, Ordering::SeqCst);
        }
    }

    fn process(&self, _: Message) -> BoxFuture<'_, Result<(), ProcessError>> {
        if self.rejections.load(Ordering::SeqCst) > 0 {
            self.rejections.fetch_sub(1, Ordering::SeqCst);
            let error = ProcessError { reason: "the member is busy".to_owned() };
            return Box::pin(std::future::ready(Err(error)));
        }
        self.processed.fetch_add(1, Ordering::SeqCst);
        Box::pin(std::future::ready(Ok(())))
    }

    fn save_snapshot(&self, _: &Message, _: SnapshotBody) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(std::future::ready(Ok(())))
    }

    fn is_id_removed(&self, _: u64) -> bool {
        false
    }

    fn report_unreachable(&self, _: u64) {
        self.unreachable.fetch_add(1, Ordering::SeqCst);
    }

    fn report_snapshot(&self, _: u64, outcome: SnapshotOutcome) {
        self.snapshots.lock().push(outcome);
    }

    fn removed(&self) {
        self.removals.fetch_add(1, Ordering::SeqCst);
    }
}

/// Returns peer 2 from the view of member 1.
pub(crate) fn member() -> PeerState {
    member_for(Arc::default(), Vec::new())
}

/// Returns peer 2 with these URLs, from the view of member 1.
pub(crate) fn member_for(raft: Arc<NullRaft>, urls: Vec<PeerUrl>) -> PeerState {
    let local = Local { id: 1, cluster_id: 1, urls: Vec::new() };
    PeerState::new(2, urls, Arc::new(local), raft, Settings::plain(Duration::from_secs(1)))
}

/// Returns peer 2 from the view of member 1, and its URL. All connections succeed, but the peer never responds, and
/// accepts little data. Needs no network, so that tests can pause the time.
pub(crate) fn unresponsive_member() -> (PeerState, PeerUrl) {
    member_with_response(&Arc::default(), "")
}

/// Same as [`unresponsive_member`], but the peer first sends `response`.
pub(crate) fn member_with_response(
    raft: &Arc<NullRaft>,
    response: &'static str,
) -> (PeerState, PeerUrl) {
    member_served_by(raft, move |mut peer_end| async move {
        respond(&mut peer_end, response).await;
        // The connection remains open.
        std::future::pending::<()>().await;
    })
}

/// Returns peer 2 from the view of member 1, and its URL. The peer sends the n-th response on the n-th connection, and
/// closes it. It closes further connections without a response.
pub(crate) fn member_with_responses<const N: usize>(
    raft: &Arc<NullRaft>,
    responses: [&'static str; N],
) -> (PeerState, PeerUrl) {
    let connections = AtomicUsize::new(0);
    member_served_by(raft, move |mut peer_end| {
        let response = responses.get(connections.fetch_add(1, Ordering::SeqCst)).copied();
        async move {
            respond(&mut peer_end, response.unwrap_or_default()).await;
        }
    })
}

/// Returns peer 2 from the view of member 1, and its URL. `serve` receives the peer's end of each connection.
pub(crate) fn member_served_by<F: Future<Output = ()> + Send + 'static>(
    raft: &Arc<NullRaft>,
    serve: impl Fn(DuplexStream) -> F + Send + Sync + 'static,
) -> (PeerState, PeerUrl) {
    let dialer = Dialer::in_process(move || {
        let (stream, peer_end) = tokio::io::duplex(1024);
        tokio::spawn(serve(peer_end));
        stream
    });
    let url = PeerUrl::parse("http://peer:1").unwrap();
    let settings = Settings { dialer, ..Settings::plain(Duration::from_secs(1)) };
    let local = Local { id: 1, cluster_id: 1, urls: Vec::new() };
    (PeerState::new(2, vec![url.clone()], Arc::new(local), raft.clone(), settings), url)
}

/// Reads the head of a request, and sends `response`. Returns false if the client has closed the connection.
async fn respond(stream: &mut (impl AsyncRead + AsyncWrite + Unpin), response: &str) -> bool {
    let mut received = Vec::new();
    let mut is_open = true;
    while is_open && !received.windows(4).any(|bytes| bytes == b"\r\n\r\n") {
        is_open = stream.read_buf(&mut received).await.is_ok_and(|count| count > 0);
    }
    is_open && stream.write_all(response.as_bytes()).await.is_ok()
}

/// Returns the transport of member 1, without peers.
pub(crate) fn transport() -> Transport {
    let local = Local { id: 1, cluster_id: 1, urls: Vec::new() };
    Transport::new(local, Arc::<NullRaft>::default(), Settings::plain(Duration::from_secs(1)))
}

/// Returns a port that accepts connections and never responds.
pub(crate) async fn unresponsive_server() -> (TcpListener, PeerUrl) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = PeerUrl::parse(&format!("http://{}", listener.local_addr().unwrap())).unwrap();
    (listener, url)
}

/// Returns a message to member `to` with a context of the given size.
pub(crate) fn message(to: u64, bytes: usize) -> Message {
    let (r#type, context) = (Some(MessageType::MsgHeartbeat.into()), Some(vec![7; bytes].into()));
    Message {
        r#type,
        from: Some(if to == 1 { 2 } else { 1 }),
        to: Some(to),
        context,
        ..Message::default()
    }
}

/// Starts a server that sends the same response to every request. Requests must have no body. Returns the URL and a
/// counter of connections.
pub(crate) async fn server(status: u16, body: &'static str) -> (PeerUrl, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = PeerUrl::parse(&format!("http://{}", listener.local_addr().unwrap())).unwrap();
    let connections = Arc::<AtomicUsize>::default();
    let made = Arc::clone(&connections);
    let answer = format!("HTTP/1.1 {status} x\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    tokio::spawn(async move {
        loop {
            let (mut stream, _) = listener.accept().await.expect("the port stays open");
            made.fetch_add(1, Ordering::SeqCst);
            let answer = answer.clone();
            tokio::spawn(async move { while respond(&mut stream, &answer).await {} });
        }
    });
    (url, connections)
}
