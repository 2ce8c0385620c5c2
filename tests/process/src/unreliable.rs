//! A proxy between clients and a server that injects random faults, which a seed determines.
//!
//! Responses are delayed, split, or reordered between connections. Connections are closed right after a request or in
//! the middle of a message, or stay open without any response. The faults of a connection depend on the seed, the
//! number of earlier connections, and the number of forwarded bytes, not on the speed of the machine.

use crate::relay::{Chunk, Direction, Pipe, Policy, Relay};
use std::net::SocketAddr;
use std::time::Duration;
use testkit::Rng;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::sleep;

/// The proxy. All connections are closed when it is dropped.
#[derive(Debug)]
pub struct UnreliableProxy {
    relay: Relay,
    is_repaired: watch::Sender<bool>,
}

/// The faults of one connection.
#[derive(Clone, Copy, Debug)]
struct Faults {
    seed: u64,
    /// The maximum delay of a read in milliseconds, for data to the server and to the client.
    delay_max: [u64; 2],
    /// The largest number of bytes that are written at once, within the first [`SPLIT_BYTES`] of each direction.
    piece_max: usize,
    /// The direction and the number of its bytes after which the proxy stops forwarding in both directions.
    end: Option<(Direction, usize)>,
    /// Forwards the whole read that reaches the end, so that the other side receives a complete request or response.
    ends_after_read: bool,
    /// How long the connection stays open after the proxy has stopped forwarding.
    open_after_end: Duration,
}

/// The number of bytes after which reads are no longer split. Each piece costs a system call in every process on its
/// way, so megabytes in tiny pieces would take minutes on a busy machine. Connections with an `end` forward less.
const SPLIT_BYTES: usize = 128 << 10;

impl UnreliableProxy {
    /// Starts a proxy on a free port of this machine, in front of `server`.
    ///
    /// # Panics
    /// If no port is free.
    pub async fn start(server: SocketAddr, seed: u64) -> Self {
        Self::start_with(server, move |connection| Faults::random(seed, connection)).await
    }

    /// Starts a proxy that accepts connections and never sends a response.
    ///
    /// # Panics
    /// If no port is free.
    pub async fn start_silent(server: SocketAddr) -> Self {
        let end = Some((Direction::ToClient, 0));
        let open_after_end = Duration::MAX;
        let silent = Faults { end, open_after_end, ends_after_read: false, ..Faults::none() };
        Self::start_with(server, move |_| silent).await
    }

    async fn start_with(
        server: SocketAddr,
        faults: impl Fn(u64) -> Faults + Send + 'static,
    ) -> Self {
        let (is_repaired, repaired) = watch::channel(false);
        let relay = Relay::start(move |client, earlier| {
            let faults = if *repaired.borrow() { Faults::none() } else { faults(earlier + 1) };
            forward(client, server, faults, repaired.clone())
        });
        Self { relay: relay.await, is_repaired }
    }

    /// Returns the host and port where the proxy listens.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.relay.address()
    }

    /// Removes all faults. Connections on which the proxy no longer forwards data are closed.
    pub fn repair(&self) {
        self.is_repaired.send_replace(true);
    }
}

impl Faults {
    fn none() -> Self {
        Self {
            seed: 0,
            delay_max: [0, 0],
            piece_max: usize::MAX,
            end: None,
            ends_after_read: false,
            open_after_end: Duration::ZERO,
        }
    }

    fn random(seed: u64, connection: u64) -> Self {
        let mut rng = Rng::new(seed ^ connection.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        let direction = rng.pick(&[Direction::ToServer, Direction::ToClient]);
        // A random order of magnitude: from the first bytes of HTTP/2 to hundreds of requests.
        let magnitude = 1 << rng.between(4, 16);
        let end = (direction, magnitude + rng.below(magnitude));
        Self {
            seed: rng.next_u64(),
            delay_max: [rng.pick(&[0, 0, 1, 6]), rng.pick(&[0, 1, 3, 12])],
            piece_max: rng.pick(&[7, 60, 1000, usize::MAX, usize::MAX]),
            end: (!rng.one_in(8)).then_some(end),
            ends_after_read: rng.one_in(2),
            open_after_end: Duration::from_millis(rng.pick(&[0, 2, 10, 10, 150])),
        }
    }
}

async fn forward(
    client: TcpStream,
    server: SocketAddr,
    faults: Faults,
    mut repaired: watch::Receiver<bool>,
) {
    let Ok(mut pipes) = Pipe::connect(client, server).await else { return };
    let policies = Direction::BOTH.map(|direction| RandomPolicy {
        direction,
        faults,
        rng: Rng::new(faults.seed ^ direction as u64),
        forwarded: 0,
        repaired: repaired.clone(),
    });
    if Pipe::carry_both(&mut pipes, policies).await {
        // The connection to the server stays open, too: the server may execute the request, and the response is lost.
        tokio::select! {
            () = sleep(faults.open_after_end) => {}
            _ = repaired.wait_for(|repaired| *repaired) => {}
        }
    }
}

/// Applies the faults to one direction of a connection.
struct RandomPolicy {
    direction: Direction,
    faults: Faults,
    rng: Rng,
    forwarded: usize,
    repaired: watch::Receiver<bool>,
}

impl Policy for RandomPolicy {
    async fn apply(&mut self, chunk: &mut Chunk) {
        let delay = self.rng.below(self.faults.delay_max[self.direction as usize] + 1);
        if delay > 0 && !*self.repaired.borrow() {
            sleep(Duration::from_millis(delay)).await;
        }
        if let Some((direction, end)) = self.faults.end
            && direction == self.direction
            && self.forwarded + chunk.bytes.len() >= end
            && !*self.repaired.borrow()
        {
            chunk.is_last = true;
            if !self.faults.ends_after_read {
                chunk.bytes.truncate(end - self.forwarded);
            }
        }
        if self.forwarded < SPLIT_BYTES {
            chunk.piece_bytes = self.faults.piece_max;
        }
        self.forwarded += chunk.bytes.len();
    }
}
