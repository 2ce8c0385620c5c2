//! Relays in front of the peer ports. They ask the kernel for the sender of a connection, so they also work with TLS.

use crate::scenario::Kind;
use parking_lot::Mutex;
use quorate_process::Rng;
use quorate_process::relay::{self, Chunk, Policy};
use rustix::process::{Pid, PidfdFlags, PidfdGetfdFlags, pidfd_getfd, pidfd_open};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

pub const THIN_LINK_BYTES_PER_SECOND: u64 = 512 << 10;
/// A transfer fills the queue of a thin uplink up to this time. All packets of the machine wait in that queue.
pub const QUEUE_TIME: Duration = Duration::from_millis(200);

const PACKET_BYTES: u16 = 1400;

/// One direction between two members. Blocked data arrives when the fault ends, as with TCP.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Link {
    pub delay: Duration,
    pub is_thin: bool,
    pub is_cut: bool,
    pub loses_packets: bool,
    pub drops_large_packets: bool,
}

/// The positions of the sender and the receiver.
pub type Direction = (usize, usize);

#[derive(Debug, Default, PartialEq, Eq)]
pub struct State {
    pub links: BTreeMap<Direction, Link>,
    pub processes: BTreeMap<usize, Pid>,
}

impl State {
    /// A machine without the process refuses connections, unless it is unreachable.
    fn refuses(&self, member: usize) -> bool {
        let is_reachable = |peer: &usize| !self.is_cut(member, *peer);
        !self.processes.contains_key(&member)
            && (self.processes.is_empty() || self.processes.keys().any(is_reachable))
    }

    fn is_cut(&self, one: usize, other: usize) -> bool {
        self.links[&(one, other)].is_cut || self.links[&(other, one)].is_cut
    }
}

#[derive(Debug, Default)]
pub struct Network {
    state: watch::Sender<State>,
    has_thin_links: bool,
    /// The time at which the uplink of each machine has sent its queue.
    busy_until: Mutex<BTreeMap<usize, Instant>>,
}

impl Network {
    pub fn new(has_thin_links: bool) -> Self {
        Self { has_thin_links, ..Self::default() }
    }

    pub fn set(&self, state: State) {
        if *self.state.borrow() != state {
            self.state.send_replace(state);
        }
    }

    async fn wait_for(&self, condition: impl FnMut(&State) -> bool) {
        drop(self.state.subscribe().wait_for(condition).await);
    }

    /// Forwards connections to a member.
    pub async fn serve(self: Arc<Self>, member: usize, address: SocketAddr, target: SocketAddr) {
        let mut connections = JoinSet::new();
        loop {
            self.wait_for(|state| !state.refuses(member)).await;
            let runs = self.state.borrow().processes.contains_key(&member);
            if runs && TcpStream::connect(target).await.is_err() {
                sleep(Duration::from_millis(20)).await;
                continue;
            }
            let listener = self.listen(address).expect("the port is reserved");
            loop {
                tokio::select! {
                    Ok((client, _)) = listener.accept() => drop(connections.spawn(Arc::clone(&self).forward(client, member, target))),
                    () = self.wait_for(|state| state.refuses(member)) => break,
                }
                while connections.try_join_next().is_some() {}
            }
        }
    }

    fn listen(&self, address: SocketAddr) -> std::io::Result<TcpListener> {
        let socket = TcpSocket::new_v4()?;
        socket.set_reuseaddr(true)?;
        if self.has_thin_links {
            // The buffers of the loopback interface would hold many seconds of a transfer.
            socket.set_recv_buffer_size(64 << 10)?;
            socket2::SockRef::from(&socket).set_tcp_mss(PACKET_BYTES.into())?;
        }
        socket.bind(address)?;
        socket.listen(1024)
    }

    async fn forward(
        self: Arc<Self>,
        client: TcpStream,
        to: usize,
        target: SocketAddr,
    ) -> Option<()> {
        let ends = (client.peer_addr().ok()?, client.local_addr().ok()?);
        let processes = self.state.borrow().processes.clone();
        let (from, pid) =
            processes.into_iter().find(|(_, pid)| has_connection(*pid, ends).is_some())?;
        if self.state.borrow().is_cut(from, to) {
            // No handshake passes a cut link, so a connection that the sender abandons never arrives.
            self.wait_for(|state| !state.is_cut(from, to)).await;
            has_connection(pid, ends)?;
        }
        let policies = [(from, to), (to, from)].map(|direction| LinkPolicy {
            network: Arc::clone(&self),
            direction,
            rng: Rng::new(ends.0.port().into()),
        });
        relay::forward(client, target, policies).await;
        Some(())
    }

    /// Adds data to the queue of a machine's uplink, and returns the time at which it is sent.
    fn enqueue(&self, machine: usize, bytes: usize) -> Instant {
        let time = Duration::from_secs_f64(bytes as f64 / THIN_LINK_BYTES_PER_SECOND as f64);
        let mut busy_until = self.busy_until.lock();
        let end = busy_until.entry(machine).or_insert_with(Instant::now);
        *end = Instant::now().max(*end) + time;
        *end
    }
}

struct LinkPolicy {
    network: Arc<Network>,
    direction: Direction,
    rng: Rng,
}

impl Policy for LinkPolicy {
    const QUEUE_LENGTH: usize = 64;

    fn chunk_bytes(&self) -> usize {
        if self.network.has_thin_links { 16 << 10 } else { 256 << 10 }
    }

    async fn apply(&mut self, chunk: &mut Chunk) {
        let direction = self.direction;
        let link = self.network.state.borrow().links[&direction];
        if link == Link::default() && !chunk.bytes.is_empty() {
            return;
        }
        let mut due = Instant::now();
        if link.is_thin {
            due = self.network.enqueue(direction.0, chunk.bytes.len());
            if due > Instant::now() + QUEUE_TIME {
                sleep_until(due - QUEUE_TIME).await;
            }
        }
        due += link.delay;
        if link.loses_packets && self.rng.one_in(10) {
            due += Duration::from_millis(Kind::LostPackets.delay_millis());
        }
        if chunk.bytes.is_empty() {
            // The port of a killed member must be closed when its peers notice the end of their connections.
            due += Duration::from_millis(50);
        }
        let is_large = chunk.bytes.len() > PACKET_BYTES.into();
        let blocks = move |link: Link| link.is_cut || (link.drops_large_packets && is_large);
        let network = Arc::clone(&self.network);
        chunk.transit = Some(Box::pin(async move {
            if due > Instant::now() + Duration::from_millis(1) {
                sleep_until(due).await;
            }
            network.wait_for(|state| !blocks(state.links[&direction])).await;
        }));
    }
}

/// Looks for a socket with this local and this remote address in a process.
fn has_connection(pid: Pid, ends: (SocketAddr, SocketAddr)) -> Option<()> {
    let process = pidfd_open(pid, PidfdFlags::empty()).ok()?;
    std::fs::read_dir(format!("/proc/{pid}/fd")).ok()?.find_map(|entry| {
        let number = entry.ok()?.file_name().to_str()?.parse().ok()?;
        let socket = std::net::TcpStream::from(
            pidfd_getfd(&process, number, PidfdGetfdFlags::empty()).ok()?,
        );
        (socket.local_addr().ok()? == ends.0 && socket.peer_addr().ok()? == ends.1).then_some(())
    })
}
