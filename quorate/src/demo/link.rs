//! The network between the demo's members: a relay in front of each peer port.

use std::net::SocketAddr;
use std::sync::OnceLock;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// A blocked connection closes after this time. Otherwise, the members' new attempts would use up the open files.
const BLOCKED_TIME_MAX: Duration = Duration::from_secs(15);

/// The state of one member's network.
#[derive(Clone, Copy, Default)]
pub(super) struct Link {
    pub member_id: u64,
    pub is_deaf: bool,
    pub is_mute: bool,
    pub delay: Duration,
}

/// By the position of the member.
pub(super) type Links = watch::Sender<Vec<Link>>;

/// Forwards connections to the member at `position`, until the future is dropped.
pub(super) async fn relay(
    listener: TcpListener,
    target: SocketAddr,
    position: usize,
    links: Links,
) {
    let mut connections = JoinSet::new();
    while let Ok((caller, _)) = listener.accept().await {
        while connections.try_join_next().is_some() {}
        connections.spawn(connect(caller, target, position, links.clone()));
    }
}

async fn connect(
    mut caller: TcpStream,
    target: SocketAddr,
    position: usize,
    links: Links,
) -> std::io::Result<()> {
    let mut member = TcpStream::connect(target).await?;
    caller.set_nodelay(true)?;
    member.set_nodelay(true)?;
    let (from_caller, to_caller) = caller.split();
    let (from_member, to_member) = member.split();
    let caller_id = OnceLock::new();
    let of_caller = |links: &[Link]| {
        links
            .iter()
            .find(|link| Some(&link.member_id) == caller_id.get())
            .copied()
            .unwrap_or_default()
    };
    let request_ends = |bytes: &[u8], links: &[Link]| {
        if caller_id.get().is_none()
            && let Some(id) = sender(bytes)
        {
            caller_id.get_or_init(|| id);
        }
        (of_caller(links), links[position])
    };
    tokio::select! {
        result = forward(from_caller, to_member, &links, request_ends) => result,
        result = forward(from_member, to_caller, &links, |_, links| (links[position], of_caller(links))) => result,
    }
}

/// Returns the member that has sent a request.
fn sender(head: &[u8]) -> Option<u64> {
    let head = String::from_utf8_lossy(head).to_ascii_lowercase();
    u64::from_str_radix(head.lines().find_map(|line| line.strip_prefix("x-server-from: "))?, 16)
        .ok()
}

/// `ends` returns the links of the sender and the receiver of some bytes.
async fn forward(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    links: &Links,
    ends: impl Fn(&[u8], &[Link]) -> (Link, Link),
) -> std::io::Result<()> {
    let mut links = links.subscribe();
    let mut buffer = vec![0; 64 << 10];
    while let length @ 1.. = from.read(&mut buffer).await? {
        let mut delay = Duration::ZERO;
        let is_open = |links: &Vec<Link>| {
            let (sender, receiver) = ends(&buffer[..length], links);
            delay = sender.delay + receiver.delay;
            !sender.is_mute && !receiver.is_deaf
        };
        drop(tokio::time::timeout(BLOCKED_TIME_MAX, links.wait_for(is_open)).await?);
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        to.write_all(&buffer[..length]).await?;
    }
    Ok(())
}
