//! Forwards a connection, for proxies that change or delay its bytes.

use std::io;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpStream, ToSocketAddrs};

/// One direction of a forwarded connection. Dropping it closes this direction, while the other one can remain open.
#[derive(Debug)]
pub struct Relay {
    from: OwnedReadHalf,
    to: OwnedWriteHalf,
}

impl Relay {
    /// Connects to `server`, and returns the directions to the server and to the client.
    ///
    /// # Errors
    /// If the server is unreachable.
    pub async fn connect(client: TcpStream, server: impl ToSocketAddrs) -> io::Result<[Self; 2]> {
        let server = TcpStream::connect(server).await?;
        // All delays should be intentional.
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        let ((from_client, to_client), (from_server, to_server)) =
            (client.into_split(), server.into_split());
        Ok([Self { from: from_client, to: to_server }, Self { from: from_server, to: to_client }])
    }

    /// Waits for up to `max` bytes. Returns `None` once the sender has closed this direction.
    pub async fn receive(&mut self, max: usize) -> Option<Vec<u8>> {
        let mut bytes = Vec::with_capacity(max);
        matches!(self.from.read_buf(&mut bytes).await, Ok(1..)).then_some(bytes)
    }

    /// Appends data that is already received to `bytes`, until its length is about `max`.
    pub fn receive_more(&mut self, bytes: &mut Vec<u8>, max: usize) {
        while bytes.len() < max && matches!(self.from.try_read_buf(bytes), Ok(1..)) {}
    }

    /// Sends `bytes` in pieces, between which other connections can send. Returns false if the receiver is gone.
    pub async fn send(&mut self, bytes: &[u8], piece_bytes: usize) -> bool {
        for piece in bytes.chunks(piece_bytes) {
            if self.to.write_all(piece).await.is_err() {
                return false;
            }
            tokio::task::yield_now().await;
        }
        true
    }
}
