//! Relays in front of the peer ports. They ask the kernel for the sender of a connection, so they also work with TLS.

use parking_lot::Mutex;
use quorate_process::Rng;
use rustix::process::{Pid, PidfdFlags, PidfdGetfdFlags, pidfd_getfd, pidfd_open};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

const PACKET_BYTES: usize = 1400;
const READ_BYTES: usize = 64 << 10;
/// The time after which TCP sends a lost packet again.
const RETRANSMISSION: Duration = Duration::from_millis(200);

/// One direction between two members. Blocked data arrives when the fault ends, as with TCP.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Link {
    pub delay: Duration,
    pub bytes_per_second: Option<u64>,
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

#[derive(Debug, Default)]
pub struct Network {
    state: watch::Sender<State>,
    busy_until: Mutex<BTreeMap<Direction, Instant>>,
}

impl Network {
    pub fn set(&self, state: State) {
        if *self.state.borrow() != state {
            self.state.send_replace(state);
        }
    }

    async fn wait_for(&self, condition: impl FnMut(&State) -> bool) {
        drop(self.state.subscribe().wait_for(condition).await);
    }

    /// Forwards connections to a member. The port is closed while the member does not run.
    pub async fn serve(self: Arc<Self>, member: usize, address: SocketAddr, target: SocketAddr) {
        let mut connections = JoinSet::new();
        loop {
            self.wait_for(|state| state.processes.contains_key(&member)).await;
            let listener = TcpListener::bind(address).await.expect("the port is reserved");
            loop {
                tokio::select! {
                    Ok((client, _)) = listener.accept() => drop(connections.spawn(Arc::clone(&self).forward(client, member, target))),
                    () = self.wait_for(|state| !state.processes.contains_key(&member)) => break,
                }
                while connections.try_join_next().is_some() {}
            }
        }
    }

    async fn forward(
        self: Arc<Self>,
        client: TcpStream,
        to: usize,
        target: SocketAddr,
    ) -> Option<()> {
        let server = TcpStream::connect(target).await.ok()?;
        let ends = (client.peer_addr().ok()?, client.local_addr().ok()?);
        let from = *self
            .state
            .borrow()
            .processes
            .iter()
            .find(|(_, pid)| has_connection(**pid, ends).is_some())?
            .0;
        client.set_nodelay(true).and(server.set_nodelay(true)).ok()?;
        let ((from_client, to_client), (from_server, to_server)) =
            (client.into_split(), server.into_split());
        tokio::select! {
            () = self.copy((from, to), from_client, to_server) => None,
            () = self.copy((to, from), from_server, to_client) => None,
        }
    }

    async fn copy(
        &self,
        direction: Direction,
        mut from: tokio::net::tcp::OwnedReadHalf,
        mut to: tokio::net::tcp::OwnedWriteHalf,
    ) {
        let (sender, mut pieces) = mpsc::channel(64);
        let receive = async move {
            let (mut rng, mut buffer) = (Rng::new(0), vec![0; READ_BYTES]);
            loop {
                let length = from.read(&mut buffer).await.unwrap_or_default();
                let link = self.state.borrow().links[&direction];
                if let Some(rate) = link.bytes_per_second.filter(|_| length > PACKET_BYTES) {
                    sleep_until(
                        self.occupy(
                            direction,
                            Duration::from_secs_f64(length as f64 / rate as f64),
                        ),
                    )
                    .await;
                }
                let delay =
                    link.delay + RETRANSMISSION * u32::from(link.loses_packets && rng.one_in(10));
                if sender.send((Instant::now() + delay, buffer[..length].to_vec())).await.is_err()
                    || length == 0
                {
                    std::future::pending::<()>().await;
                }
            }
        };
        let send = async {
            while let Some((due, bytes)) = pieces.recv().await {
                if due > Instant::now() {
                    sleep_until(due).await;
                }
                let blocks = |link: Link| {
                    link.is_cut || (link.drops_large_packets && bytes.len() > PACKET_BYTES)
                };
                self.wait_for(|state| !blocks(state.links[&direction])).await;
                if bytes.is_empty() || to.write_all(&bytes).await.is_err() {
                    break;
                }
            }
        };
        tokio::select! {
            biased;
            () = receive => {}
            () = send => {}
        }
    }

    /// Reserves a link for some time, and returns the end of that time.
    fn occupy(&self, direction: Direction, time: Duration) -> Instant {
        let mut busy_until = self.busy_until.lock();
        let end = busy_until.entry(direction).or_insert_with(Instant::now);
        *end = Instant::now().max(*end) + time;
        *end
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
