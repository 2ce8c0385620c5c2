//! Carries the bytes of connections for all tests that break links. Each kind of fault is a [`Policy`].
//!
//! ```text
//!   sender ---> read ---> Policy::apply ---> queue ---> Chunk::transit ---> write ---> receiver
//! ```
//!
//! A [`Relay`] accepts connections. [`forward`] carries both directions of one, and a [`Pipe`] a single direction.

use futures_util::future::BoxFuture;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream, ToSocketAddrs};
use tokio::sync::mpsc;
use tokio::task::{JoinHandle, JoinSet, yield_now};

/// The faults of one direction of a connection.
pub trait Policy: Send {
    /// The number of chunks that can wait behind one in transit.
    const QUEUE_LENGTH: usize = 1;

    /// Returns the maximum size of a chunk.
    fn chunk_bytes(&self) -> usize {
        64 << 10
    }

    /// Changes or delays a chunk. The next one is read after this returns, so a delay also limits the throughput.
    fn apply(&mut self, chunk: &mut Chunk) -> impl Future<Output = ()> + Send;
}

/// The policy without faults.
#[derive(Clone, Copy, Debug)]
pub struct Unchanged;

impl Policy for Unchanged {
    async fn apply(&mut self, _: &mut Chunk) {}
}

/// The result of one read, and how to deliver it.
pub struct Chunk {
    /// The data, which is empty if the sender has closed this direction.
    pub bytes: Vec<u8>,
    /// The maximum size of a write. Other connections can send between two writes.
    pub piece_bytes: usize,
    /// Delays the delivery while further chunks are read, like the latency of a link.
    pub transit: Option<BoxFuture<'static, ()>>,
    /// Ends this direction after the delivery.
    pub is_last: bool,
}

/// A direction of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// From the side that has opened the connection.
    ToServer,
    /// To that side.
    ToClient,
}

impl Direction {
    /// The order of the directions in [`forward`] and [`Pipe::connect`].
    pub const BOTH: [Self; 2] = [Self::ToServer, Self::ToClient];
}

/// A port with a task for each connection. Dropping it closes the port and all connections.
#[derive(Debug)]
pub struct Relay {
    address: SocketAddr,
    accepted: Arc<AtomicU64>,
    accepting: JoinHandle<()>,
}

impl Relay {
    /// Listens on a free port, and calls `serve` with each connection and the number of earlier ones.
    ///
    /// # Panics
    /// If no port is free.
    pub async fn start<F>(mut serve: impl FnMut(TcpStream, u64) -> F + Send + 'static) -> Self
    where
        F: Future<Output: Send> + Send + 'static,
    {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
        let address = listener.local_addr().expect("a bound socket has an address");
        let accepted = Arc::<AtomicU64>::default();
        let counter = Arc::clone(&accepted);
        let accepting = tokio::spawn(async move {
            let mut connections = JoinSet::new();
            loop {
                let (client, _) = listener.accept().await.expect("the relay can accept");
                while connections.try_join_next().is_some() {}
                connections.spawn(serve(client, counter.fetch_add(1, Ordering::Relaxed)));
            }
        });
        Self { address, accepted, accepting }
    }

    /// Returns the address of the port.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the number of accepted connections.
    #[must_use]
    pub fn accepted_connections(&self) -> u64 {
        self.accepted.load(Ordering::Relaxed)
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

/// Connects a client to `server`, until one direction ends. The client is disconnected if the server is unreachable.
pub async fn forward(client: TcpStream, server: SocketAddr, policies: [impl Policy; 2]) {
    if let Ok(mut pipes) = Pipe::connect(client, server).await {
        Pipe::carry_both(&mut pipes, policies).await;
    }
}

/// One direction of a connection. Dropping it closes this direction, while the other one can remain open.
#[derive(Debug)]
pub struct Pipe {
    from: OwnedReadHalf,
    to: OwnedWriteHalf,
}

impl Pipe {
    /// Connects to `server`, and returns both directions.
    ///
    /// # Errors
    /// If the server is unreachable.
    pub async fn connect(client: TcpStream, server: impl ToSocketAddrs) -> io::Result<[Self; 2]> {
        let server = TcpStream::connect(server).await?;
        // All delays should be intentional.
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        let (from_client, to_client) = client.into_split();
        let (from_server, to_server) = server.into_split();
        Ok([Self { from: from_client, to: to_server }, Self { from: from_server, to: to_client }])
    }

    pub(crate) fn receiver(&self) -> &TcpStream {
        self.to.as_ref()
    }

    /// Like [`Pipe::carry`] for both directions, until one of them ends.
    pub async fn carry_both(pipes: &mut [Self; 2], policies: [impl Policy; 2]) -> bool {
        let [to_server, to_client] = pipes;
        let [requests, responses] = policies;
        tokio::select! {
            is_fault = to_server.carry(requests) => is_fault,
            is_fault = to_client.carry(responses) => is_fault,
        }
    }

    /// Forwards data until this direction ends. Returns true if the policy has ended it, and false if a side has.
    pub async fn carry<P: Policy>(&mut self, mut policy: P) -> bool {
        let Self { from, to } = self;
        let (queue, mut queued) = mpsc::channel(P::QUEUE_LENGTH);
        let read = async move {
            let mut buffer = vec![0; policy.chunk_bytes()];
            loop {
                let slot = queue.reserve().await.map_err(io::Error::other)?;
                let length = from.read(&mut buffer).await.unwrap_or(0);
                let bytes = buffer[..length].to_vec();
                let is_closed = bytes.is_empty();
                let mut chunk =
                    Chunk { bytes, piece_bytes: usize::MAX, transit: None, is_last: is_closed };
                policy.apply(&mut chunk).await;
                let is_last = is_closed || chunk.is_last;
                slot.send(chunk);
                if is_last {
                    return io::Result::Ok(!is_closed);
                }
            }
        };
        let write = async {
            while let Some(Chunk { bytes, piece_bytes, transit, .. }) = queued.recv().await {
                if let Some(transit) = transit {
                    transit.await;
                }
                for piece in bytes.chunks(piece_bytes) {
                    to.write_all(piece).await?;
                    if piece.len() < bytes.len() {
                        yield_now().await;
                    }
                }
            }
            io::Result::Ok(())
        };
        matches!(tokio::try_join!(biased; read, write), Ok((true, ())))
    }
}
