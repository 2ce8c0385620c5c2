//! The tests of etcd's Go client, applied to Quorate's Rust client. `tests/CLIENTV3.md` lists the equivalent tests.

mod connections;
mod keys;
mod leases;
mod leasing;
mod locks;
mod watches;

use client::{Client, Config, Error, EtcdError, Result};
use quorate_process::proxy::Proxy;
use quorate_process::{Options, Server, TIMEOUT, subject};
use std::future::Future;
use std::time::{Duration, Instant};
use tokio::time::timeout;

/// Starts a member with these flags, and returns it with a client.
fn member(flags: &[&str]) -> (Server, Client) {
    let options = flags.iter().fold(Options::without_sync(), |options, flag| options.flag(flag));
    let member = Server::start(&subject(), options);
    let client = connect([url(&member)], TIMEOUT);
    (member, client)
}

fn url(member: &Server) -> String {
    format!("http://{}", member.client_address())
}

/// Creates a client whose calls have this time limit.
fn connect(urls: impl IntoIterator<Item = String>, call_timeout: Duration) -> Client {
    Config::new(urls).timeout(call_timeout).connect().expect("the URLs are valid")
}

/// Starts a proxy in front of a member's client port, which can inject faults.
async fn proxy_to(member: &Server) -> Proxy {
    Proxy::start(&member.client_address().to_string()).await
}

async fn within_deadline<T>(future: impl Future<Output = T>) -> T {
    timeout(TIMEOUT, future).await.expect("the result arrives within the deadline")
}

/// Returns the error with which the server has rejected a request.
fn expect_refusal<T: std::fmt::Debug>(result: Result<T>) -> EtcdError {
    match result {
        Err(Error::Refused(refusal) | Error::Interrupted(refusal)) => refusal,
        other => panic!("the request is not rejected: {other:?}"),
    }
}

/// Repeats a call until it succeeds. It may fail because a member is unreachable, or because the leader changes.
async fn retry<T>(call: impl AsyncFn() -> Result<T>) -> T {
    // Two tries are usually enough. A busy machine may cause elections, which need more.
    const TRIES: usize = 10;
    let deadline = Instant::now() + TIMEOUT;
    let mut tries = 0;
    loop {
        tries += 1;
        match call().await {
            Ok(result) => return result,
            Err(error) => {
                let may_repeat = error.is_uncertain() && tries < TRIES && Instant::now() < deadline;
                assert!(may_repeat, "{error} after {tries} tries");
            }
        }
    }
}
