//! `bridge`: a proxy between clients and a server, or between two members, that breaks some of their connections. It
//! has the flags of the bridge in etcd's `tools/local-tester`.

use anyhow::{Context as _, Result, ensure};
use clap::{Args, Parser};
use process::relay::{Chunk, Pipe, Policy};
use std::net::SocketAddr;
use std::time::Duration;
use testkit::Rng;
use tokio::net::TcpListener;
use tokio::time::sleep;

/// Forwards connections, and breaks some of them
///
/// --conn-fault-rate is the share of the connections to break. Each broken connection has one of the given faults,
/// which is chosen at random.
#[derive(Debug, Clone, Parser)]
#[command(name = "quorate-tester bridge")]
pub struct Bridge {
    /// Address to listen on
    pub listen: String,
    /// Address to forward connections to
    pub target: String,
    /// Faults of the connections
    #[command(flatten)]
    pub faults: Faults,
}

/// The faults that the bridge can cause.
#[derive(Debug, Clone, Default, Args)]
#[allow(clippy::struct_excessive_bools, reason = "each field is a flag")]
pub struct Faults {
    /// Accept some connections three seconds late
    #[arg(long)]
    pub delay_accept: bool,
    /// Close the port sometimes, and open it again
    #[arg(long)]
    pub reset_listen: bool,
    /// Share of the connections to break, from 0 to 1
    #[arg(long, default_value_t = 0.0)]
    pub conn_fault_rate: f64,
    /// Close connections immediately
    #[arg(long)]
    pub immediate_close: bool,
    /// Read all data, and forward nothing
    #[arg(long)]
    pub blackhole: bool,
    /// Close connections after one to five seconds
    #[arg(long)]
    pub time_close: bool,
    /// Forward only data from clients
    #[arg(long)]
    pub write_remote_only: bool,
    /// Forward only data from the server
    #[arg(long)]
    pub read_remote_only: bool,
    /// Close connections after some messages
    #[arg(long)]
    pub random_blackhole: bool,
    /// Change one byte per 16 KiB of data from the server
    #[arg(long)]
    pub corrupt_receive: bool,
    /// Change one byte per 16 KiB of data from clients
    #[arg(long)]
    pub corrupt_send: bool,
    /// Forward all data in small pieces, mixed with those of other connections
    #[arg(long)]
    pub reorder: bool,
    /// Delay for data from clients, as in 50ms
    #[arg(long, default_value = "0s", value_parser = duration)]
    pub tx_delay: Duration,
    /// Delay for data from the server
    #[arg(long, default_value = "0s", value_parser = duration)]
    pub rx_delay: Duration,
    /// Seed for the choice of connections and faults
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
}

/// The fault of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    Close,
    /// All data is read, and nothing is forwarded.
    Discard,
    CloseLater,
    OnlySend,
    OnlyReceive,
    CloseAfterMessages,
    CorruptReceived,
    CorruptSent,
    Delay,
}

impl Fault {
    fn description(self) -> &'static str {
        match self {
            Self::Close => "closed immediately",
            Self::Discard => "all data from the client is discarded",
            Self::CloseLater => "closed after one to five seconds",
            Self::OnlySend => "only data from the client is forwarded",
            Self::OnlyReceive => "only data from the server is forwarded",
            Self::CloseAfterMessages => "closed after some messages",
            Self::CorruptReceived => "some bytes from the server are changed",
            Self::CorruptSent => "some bytes from the client are changed",
            Self::Delay => "data is delayed",
        }
    }
}

/// The delay of connections that are accepted late.
const ACCEPT_DELAY: Duration = Duration::from_secs(3);

/// The precision of --conn-fault-rate.
const RATE_STEPS: u32 = 1_000_000;

/// The maximum number of bytes to forward at once.
const BUFFER_BYTES: usize = 4096;

/// The average number of bytes between two changed bytes.
const CORRUPTION_INTERVAL: u64 = 16 << 10;

/// The size of the pieces that are mixed with pieces of other connections.
const PIECE_BYTES: usize = 32;

/// The maximum time for which a direction collects data before it sends the pieces, and the maximum size of this data.
const COLLECT_MILLIS_MAX: u64 = 100;
const COLLECT_BYTES_MAX: usize = 1 << 20;

impl Faults {
    /// Returns the requested faults of connections.
    fn connection_faults(&self) -> Vec<Fault> {
        let has_delay = self.tx_delay + self.rx_delay > Duration::ZERO;
        let requested = [
            (self.immediate_close, Fault::Close),
            (self.blackhole, Fault::Discard),
            (self.time_close, Fault::CloseLater),
            (self.write_remote_only, Fault::OnlySend),
            (self.read_remote_only, Fault::OnlyReceive),
            (self.random_blackhole, Fault::CloseAfterMessages),
            (self.corrupt_receive, Fault::CorruptReceived),
            (self.corrupt_send, Fault::CorruptSent),
            (has_delay, Fault::Delay),
        ];
        requested
            .into_iter()
            .filter(|(is_requested, _)| *is_requested)
            .map(|(_, fault)| fault)
            .collect()
    }
}

/// Forwards connections until an error occurs.
///
/// # Errors
/// If the port cannot be opened, or the flags contradict each other.
pub async fn bridge(settings: Bridge) -> Result<()> {
    let listener = TcpListener::bind(&settings.listen).await;
    let listener = listener.with_context(|| format!("listening on {}", settings.listen))?;
    println!("listening on {}, forwarding to {}", listener.local_addr()?, settings.target);
    forward(listener, &settings.target, &settings.faults).await
}

/// Like [`bridge`], with a port that is already open.
///
/// # Errors
/// As [`bridge`].
pub async fn forward(mut listener: TcpListener, target: &str, faults: &Faults) -> Result<()> {
    let requested = faults.connection_faults();
    ensure!(
        (0.0..=1.0).contains(&faults.conn_fault_rate),
        "--conn-fault-rate={}: the rate must be from 0 to 1",
        faults.conn_fault_rate
    );
    ensure!(
        requested.is_empty() || faults.conn_fault_rate > 0.0,
        "--conn-fault-rate must be above 0 if there are faults of connections"
    );
    let (address, mut rng) = (listener.local_addr()?, Rng::new(faults.seed));
    for number in 0.. {
        if faults.delay_accept && rng.one_in(3) {
            println!("the next connection is accepted late");
            sleep(ACCEPT_DELAY).await;
        }
        if faults.reset_listen && rng.one_in(3) {
            println!("the port is closed and opened again");
            drop(listener);
            listener = reopen(address).await?;
        }
        let (client, from) = listener.accept().await.context("accepting a connection")?;
        let is_broken =
            f64::from(rng.below(RATE_STEPS)) < faults.conn_fault_rate * f64::from(RATE_STEPS);
        let fault = (is_broken && !requested.is_empty()).then(|| rng.pick(&requested));
        let connection = Connection {
            number,
            fault,
            rng: Rng::new(rng.next_u64()),
            delays: [faults.tx_delay, faults.rx_delay],
            reorders: faults.reorder,
        };
        let target = target.to_owned();
        // An unreachable target must not delay the next client.
        tokio::spawn(async move {
            match Pipe::connect(client, &target).await {
                Err(error) => println!(
                    "connection {number} from {from}: connecting to {target} failed: {error}"
                ),
                Ok(pipes) => {
                    let fault = fault.map_or("forwarded without a fault", Fault::description);
                    println!("connection {number} from {from}: {fault}");
                    connection.forward(pipes).await;
                }
            }
        });
    }
    Ok(())
}

async fn reopen(address: SocketAddr) -> Result<TcpListener> {
    // Previous connections may occupy the port for a moment.
    for _ in 0..100 {
        match TcpListener::bind(address).await {
            Ok(listener) => return Ok(listener),
            Err(_) => sleep(Duration::from_millis(20)).await,
        }
    }
    TcpListener::bind(address).await.with_context(|| format!("listening on {address} again"))
}

struct Connection {
    number: u64,
    fault: Option<Fault>,
    rng: Rng,
    /// Delays for data to the server, and for data from it.
    delays: [Duration; 2],
    /// Whether data is sent in small pieces, mixed with pieces of other connections.
    reorders: bool,
}

impl Connection {
    async fn forward(mut self, [to_server, to_client]: [Pipe; 2]) {
        let fault = self.fault;
        let direction = |index: usize, rng: Rng, corrupts: Fault| Direction {
            delay: if fault == Some(Fault::Delay) { self.delays[index] } else { Duration::ZERO },
            discards: fault == Some(Fault::Discard),
            corrupts: fault == Some(corrupts),
            closes: fault == Some(Fault::CloseAfterMessages),
            reorders: self.reorders,
            rng,
        };
        let sent = direction(0, Rng::new(self.rng.next_u64()), Fault::CorruptSent);
        let received = direction(1, Rng::new(self.rng.next_u64()), Fault::CorruptReceived);
        match fault {
            Some(Fault::Close) => {}
            Some(Fault::Discard | Fault::OnlySend) => sent.forward(to_server).await,
            Some(Fault::OnlyReceive) => received.forward(to_client).await,
            _ => {
                let close_timer = async {
                    match fault {
                        Some(Fault::CloseLater) => {
                            sleep(Duration::from_secs(self.rng.between(1, 5).unsigned_abs())).await
                        }
                        _ => std::future::pending().await,
                    }
                };
                let both_directions =
                    async { tokio::join!(sent.forward(to_server), received.forward(to_client)) };
                tokio::select! {
                    _ = both_directions => {}
                    () = close_timer => println!("connection {} is closed", self.number),
                }
            }
        }
    }
}

/// One direction of a connection.
struct Direction {
    delay: Duration,
    discards: bool,
    corrupts: bool,
    /// Whether the direction is closed after some messages.
    closes: bool,
    reorders: bool,
    rng: Rng,
}

impl Direction {
    /// Forwards data until this direction ends, and then closes it.
    async fn forward(self, mut pipe: Pipe) {
        pipe.carry(self).await;
    }
}

impl Policy for Direction {
    fn chunk_bytes(&self) -> usize {
        if self.reorders { COLLECT_BYTES_MAX } else { BUFFER_BYTES }
    }

    async fn apply(&mut self, chunk: &mut Chunk) {
        chunk.is_last |= self.closes && self.rng.one_in(10);
        if self.discards {
            chunk.bytes.clear();
        }
        if self.reorders {
            sleep(Duration::from_millis(self.rng.below(COLLECT_MILLIS_MAX))).await;
            chunk.piece_bytes = PIECE_BYTES;
        }
        if self.corrupts {
            let is_selected = |_: &&mut u8| self.rng.below(CORRUPTION_INTERVAL) == 0;
            chunk
                .bytes
                .iter_mut()
                .filter(is_selected)
                .for_each(|byte| *byte = byte.wrapping_add(1));
        }
        if !self.delay.is_zero() {
            sleep(self.delay).await;
        }
    }
}

/// Parses a duration in Go's format: `50ms`, `1m30s`, or 0.
fn duration(text: &str) -> Result<Duration, String> {
    let nanos = u64::try_from(go::parse_duration(text)?);
    nanos.map(Duration::from_nanos).map_err(|_| "a duration cannot be negative".to_owned())
}
