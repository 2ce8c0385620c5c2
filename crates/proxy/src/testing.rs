//! Helpers for the tests of the gRPC proxy and the TCP gateway: commands and listeners that must fail.

use crate::PROXY;
use cli::{CommandLine, Io};
use net::{Endpoint, Listener, Security, SocketOptions};
use nix::sys::socket::{Shutdown, shutdown};
use parking_lot::Mutex;
use std::future::poll_fn;
use std::io::Write;
use std::pin::pin;
use std::sync::Arc;
use std::sync::mpsc::sync_channel;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// Collects what a command prints.
#[derive(Clone, Default)]
struct Output(Arc<Mutex<Vec<u8>>>);

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// Runs a command that must fail, and returns the error.
pub(crate) fn error_of_command(words: &[&str]) -> String {
    let bytes = words.iter().map(|word| word.as_bytes().to_vec()).collect();
    let (output, (sender, exited)) = (Output::default(), sync_channel(1));
    let errors = output.clone();
    std::thread::spawn(move || {
        let io = Io {
            input: Box::new(std::io::empty()),
            output: Box::new(std::io::sink()),
            errors: Box::new(errors),
        };
        let program = "quorate".to_owned();
        let command_line = CommandLine { program, words: bytes, env: Vec::new() };
        sender.send(PROXY.run(command_line, io))
    });
    let code = exited.recv_timeout(Duration::from_secs(10));
    assert_ne!(code, Ok(0), "{words:?}");
    code.unwrap_or_else(|_| panic!("the proxy has started with {words:?}"));
    String::from_utf8_lossy(&output.0.lock()).into_owned()
}

/// Returns a listener that fails to accept connections, as with too many open files.
pub(crate) async fn failing_listener() -> Listener {
    let endpoint = Endpoint::Tcp("127.0.0.1:0".to_owned());
    let listener = Listener::bind(&endpoint, SocketOptions::default(), Security::Plain).await;
    let listener = listener.expect("a port is free");
    // `accept` fails on a socket that was shut down. `shutdown` needs the listener's file descriptor, so find that
    // descriptor through `/proc`.
    let address = listener.local_address().expect("it has an address");
    let port = address.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok());
    // The system lists its sockets with hexadecimal addresses, and the inode in the tenth column. `0100007F` is
    // 127.0.0.1 in little-endian order.
    let hex_address = format!("0100007F:{:04X}", port.expect("a port"));
    let sockets = std::fs::read_to_string("/proc/self/net/tcp").expect("a list of sockets");
    let mut sockets = sockets.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    let socket = sockets.find(|columns| columns[1] == hex_address).expect("the listener is open");
    let link = format!("socket:[{}]", socket[9]);
    let is_listener = |file: &i32| {
        std::fs::read_link(format!("/proc/self/fd/{file}")).is_ok_and(|found| found == *link)
    };
    let file = (0..1 << 16).find(is_listener).expect("the listener is open");
    shutdown(file, Shutdown::Both).expect("the listener is open");
    listener
}

/// Returns the times at which a future is polled, in milliseconds since the start. Runs the future for `time` on
/// tokio's paused clock.
pub(crate) async fn active_times(future: impl Future, time: Duration) -> Vec<u128> {
    let (start, mut future, mut times) = (Instant::now(), pin!(future), Vec::new());
    let running = poll_fn(|context| {
        times.push(start.elapsed().as_millis());
        future.as_mut().poll(context).map(drop)
    });
    drop(timeout(time, running).await);
    // `timeout` polls the future once more when the time is over. That poll does not count.
    times.retain(|polled| *polled < time.as_millis());
    times.dedup();
    times
}
