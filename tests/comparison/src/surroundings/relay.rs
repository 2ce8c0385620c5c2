//! A TCP relay that delays every byte. It knows no protocol, so it burdens both servers equally.
//!
//! Unlike the proxies of `tests/process`, it uses threads. Tokio rounds timers up to milliseconds, and the shortest delay is 1 ms.

use crate::slow::pause_until;
use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::sync_channel;
use std::thread;
use std::time::{Duration, Instant};

/// The reads that can be on their way in one direction of a connection. No load reaches this limit.
const READS_MAX: usize = 8192;

/// Dropping it closes its port. Its connections end with those of the target.
#[derive(Debug)]
pub struct Relay {
    address: SocketAddr,
    is_closed: Arc<AtomicBool>,
}

impl Relay {
    pub fn start(
        address: SocketAddr,
        target: SocketAddr,
        round_trip: Duration,
    ) -> io::Result<Self> {
        let listener = TcpListener::bind(address)?;
        let relay = Self { address: listener.local_addr()?, is_closed: Arc::default() };
        let is_closed = Arc::clone(&relay.is_closed);
        thread::spawn(move || {
            for near in
                listener.incoming().flatten().take_while(|_| !is_closed.load(Ordering::SeqCst))
            {
                // An error closes the connection, which is the expected result if the target is down.
                thread::spawn(move || connect(&near, target, round_trip).ok());
            }
        });
        Ok(relay)
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.is_closed.store(true, Ordering::SeqCst);
        // The connection only wakes the listener.
        TcpStream::connect(self.address).ok();
    }
}

fn connect(near: &TcpStream, target: SocketAddr, round_trip: Duration) -> io::Result<()> {
    // The handshake of TCP.
    pause_until(Instant::now() + round_trip);
    let far = TcpStream::connect(target)?;
    near.set_nodelay(true)?;
    far.set_nodelay(true)?;
    thread::scope(|scope| {
        scope.spawn(|| copy(&far, near, round_trip / 2));
        copy(near, &far, round_trip / 2);
    });
    Ok(())
}

/// Copies until the end of either socket, which it delays like data.
fn copy(mut from: &TcpStream, mut to: &TcpStream, delay: Duration) {
    let (sender, reads) = sync_channel::<(Instant, Vec<u8>)>(READS_MAX);
    thread::scope(|scope| {
        scope.spawn(move || {
            for (due, bytes) in reads {
                pause_until(due);
                if bytes.is_empty() || to.write_all(&bytes).is_err() {
                    break;
                }
            }
            // The other side may have closed it already.
            to.shutdown(Shutdown::Both).ok();
        });
        let mut buffer = vec![0; 256 << 10];
        loop {
            let len = from.read(&mut buffer).unwrap_or(0);
            if sender.send((Instant::now() + delay, buffer[..len].to_vec())).is_err() || len == 0 {
                break;
            }
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_directions_are_delayed_and_the_end_is_passed_on() {
        let target = TcpListener::bind("127.0.0.1:0").unwrap();
        let round_trip = Duration::from_millis(40);
        let relay =
            Relay::start("127.0.0.1:0".parse().unwrap(), target.local_addr().unwrap(), round_trip)
                .unwrap();
        let mut client = TcpStream::connect(relay.address).unwrap();
        let (mut server, _) = target.accept().unwrap();
        let (began, mut request, mut response) = (Instant::now(), [0; 4], String::new());
        client.write_all(b"ping").unwrap();
        server.read_exact(&mut request).unwrap();
        server.write_all(b"pong").unwrap();
        drop(server);
        client.read_to_string(&mut response).unwrap();
        assert_eq!((&request, &*response), (b"ping", "pong"));
        assert!(began.elapsed() >= round_trip);
    }
}
