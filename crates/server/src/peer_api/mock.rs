//! A mock of another member: an HTTP server that replies to requests as a test specifies.

use crate::config::{BootstrapConfig, Config, RaftConfig};
use crate::server::Server;
use member::InitialCluster;
use prost::Message;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// A function that receives the path and body of a request, and returns the HTTP status and body of the reply.
pub(crate) type Replies = dyn FnMut(&str, &[u8]) -> (u16, Vec<u8>) + Send;

/// A member that only has a peer port.
pub(crate) struct MockMember {
    pub url: String,
}

impl MockMember {
    /// Starts a mock whose responses have the cluster id `c1`.
    pub(crate) fn start(
        replies: impl FnMut(&str, &[u8]) -> (u16, Vec<u8>) + Send + 'static,
    ) -> Self {
        Self::start_in("c1", replies)
    }

    /// Starts a mock in the cluster with the hexadecimal id `cluster_id`. Each response contains this id.
    pub(crate) fn start_in(
        cluster_id: &'static str,
        replies: impl FnMut(&str, &[u8]) -> (u16, Vec<u8>) + Send + 'static,
    ) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let url = format!("http://{}", listener.local_addr().expect("it is bound"));
        let replies: Arc<Mutex<Replies>> = Arc::new(Mutex::new(replies));
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let replies = Arc::clone(&replies);
                // Errors are ignored, because the client may close a connection at any time.
                std::thread::spawn(move || drop(serve(stream, cluster_id, &replies)));
            }
        });
        Self { url }
    }

    /// Returns a member that never replies. The caller must keep the listener alive: once it is dropped, connections
    /// are refused.
    pub(crate) fn silent() -> (Self, TcpListener) {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let url = format!("http://{}", listener.local_addr().expect("it is bound"));
        (Self { url }, listener)
    }

    /// Starts a real member of a cluster of two, whose leader is this mock. Also returns the member's data directory.
    pub(crate) async fn start_real_follower(&self) -> (tempfile::TempDir, Server) {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let urls = format!("follower=http://follower:1,leader={}", self.url);
        let config = Config {
            name: "follower".to_owned(),
            data_dir: dir.path().to_owned(),
            advertise_peer_urls: vec!["http://follower:1".to_owned()],
            bootstrap: BootstrapConfig {
                initial_cluster: InitialCluster::parse(&urls).expect("the URLs are valid"),
                ..<_>::default()
            },
            raft: RaftConfig {
                // There is no election while the test runs.
                heartbeat_interval: Duration::from_secs(10),
                ..<_>::default()
            },
            ..Config::default()
        };
        let server = Server::start(config).await.expect("the directory is new");
        while server.cluster().members().len() < 2 {
            tokio::task::yield_now().await;
        }
        // The mock does not run raft, so set the follower's leader id directly. The mock is the follower's only peer.
        server.shared.raft.lead.send_replace(server.peers()[0].0);
        (dir, server)
    }

    /// Starts a real member of a cluster of two, in which this mock is a learner. Also returns the member's data
    /// directory.
    pub(crate) async fn start_real_leader(&self) -> (tempfile::TempDir, Server) {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let config = Config { data_dir: dir.path().to_owned(), ..Config::default() };
        let server = Server::start(config).await.expect("the directory is new");
        assert!(server.ready().await);
        let learner = member::Member::new("", vec![self.url.clone()], "", None);
        let learner = member::Member { is_learner: true, ..learner };
        server.add_member(&learner).await.expect("the URL is new");
        (dir, server)
    }
}

/// Replies to one request, and closes the connection. `replies` receives the path in lower case.
fn serve(stream: TcpStream, cluster_id: &str, replies: &Mutex<Replies>) -> std::io::Result<()> {
    let mut reader = BufReader::new(stream);
    let (mut head, mut length) = (Vec::new(), 0);
    loop {
        let mut line = String::new();
        if reader.read_line(&mut line)? == 0 {
            return Ok(());
        }
        let line = line.trim_end().to_ascii_lowercase();
        if line.is_empty() {
            break;
        }
        if let Some(value) = line.strip_prefix("content-length: ") {
            length = value.parse().expect("a length is a number");
        }
        head.push(line);
    }
    let mut body = vec![0; length];
    reader.read_exact(&mut body)?;
    let path = head[0].split(' ').nth(1).expect("the path follows the method");
    let (status, body) = replies.lock().expect("no reply function has panicked")(path, &body);
    let head = format!(
        "HTTP/1.1 {status} x\r\nx-etcd-cluster-id: {cluster_id}\r\nx-quorate-version: 1\r\n\
         connection: close\r\ncontent-length: {}\r\n\r\n",
        body.len()
    );
    reader.get_mut().write_all(&[head.as_bytes(), &body].concat())
}

/// Pads the JSON `text` with spaces to a length of `bytes`.
pub(crate) fn padded_json(bytes: usize, text: &str) -> Vec<u8> {
    format!("{text:bytes$}").into_bytes()
}

/// Encodes a message, and adds an unknown field so that the result has the length `bytes`. The padding must be
/// shorter than 128 bytes, because its length is written as a varint of one byte.
pub(crate) fn padded_message(bytes: usize, message: &impl Message) -> Vec<u8> {
    // The tag of field 15 with wire type 2 (length-delimited). The tag and the length take one byte each.
    const FIELD_15: u8 = 15 << 3 | 2;
    let mut encoded = message.encode_to_vec();
    let padding = bytes - encoded.len() - 2;
    encoded.extend([FIELD_15, u8::try_from(padding).expect("a short message")]);
    encoded.resize(bytes, 0);
    encoded
}
