//! Clients of a fake server, for the tests of all modules.

use crate::{Client, Config, Snapshot};
use bytes::Bytes;
use fake_server::FakeServer;
use h2::SendStream;
use std::sync::Mutex;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// Returns the settings of a client of `server`.
pub(crate) fn config(server: &FakeServer) -> Config {
    let server = server.clone();
    Config::in_process(move || server.open())
}

/// Returns a client of `server`.
pub(crate) fn connect(server: &FakeServer) -> Client {
    config(server).connect().expect("the settings are valid")
}

/// Returns the milliseconds from `start` to the time at which `server` received each message of `method`.
pub(crate) fn times(server: &FakeServer, method: &str, start: Instant) -> Vec<u128> {
    server.times(method).iter().map(|time| (*time - start).as_millis()).collect()
}

pub(crate) const fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// Starts the download of a snapshot, and returns it with the stream on which the test sends the response. The
/// connection closes when the returned [`JoinSet`] is dropped.
pub(crate) async fn download() -> (Snapshot, SendStream<Bytes>, JoinSet<()>) {
    let (client_end, server_end) = tokio::io::duplex(1 << 20);
    let client_end = Mutex::new(Some(client_end));
    let connector =
        move || client_end.lock().expect("no panic").take().expect("the client connects once");
    let client = Config::in_process(connector).connect().expect("valid settings");
    let snapshot = tokio::spawn(async move { client.snapshot().await });
    let mut connection = h2::server::handshake(server_end).await.expect("HTTP/2");
    let accepted = connection.accept().await.expect("the client sends a call");
    let (_, mut respond) = accepted.expect("the call is valid");
    let mut serving = JoinSet::new();
    serving.spawn(async move { while connection.accept().await.is_some() {} });
    let stream = respond.send_response(http::Response::new(()), false).expect("it is open");
    (snapshot.await.expect("no panic").expect("the server accepts it"), stream, serving)
}
