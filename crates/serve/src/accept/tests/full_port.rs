//! A full port closes connections of its largest holder.

use super::{Port, TIMEOUT, bind, with_json};
use crate::testing::Member;
use net::Security;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

const RANGE: &str =
    "POST /v3/kv/range HTTP/1.1\r\nHost: localhost\r\nContent-Length: 14\r\n\r\n{\"key\":\"YQ==\"}";
const WATCH: &str = "POST /v3/watch HTTP/1.1\r\nHost: localhost\r\nContent-Length: 33\r\n\r\n\
                     {\"create_request\":{\"key\":\"YQ==\"}}";

async fn send(address: &str, request: &str) -> TcpStream {
    let mut stream = TcpStream::connect(address).await.expect("the server listens");
    stream.write_all(request.as_bytes()).await.expect("an open connection");
    stream
}

async fn served(mut stream: TcpStream) -> TcpStream {
    let mut status = [0; 12];
    timeout(TIMEOUT, stream.read_exact(&mut status)).await.expect("a permit").expect("a response");
    assert_eq!(&status, b"HTTP/1.1 200");
    stream
}

#[tokio::test]
async fn a_new_client_replaces_an_idle_connection_and_not_a_watch() {
    let member = Member::start().await;
    let (listener, address) = bind(Security::Plain).await;
    let port = Port::with_limit(listener, with_json(&member), 2);
    let watch = served(send(&address, WATCH).await).await;
    let mut idle = served(send(&address, RANGE).await).await;

    let new = served(send(&address, RANGE).await).await;

    let mut rest = Vec::new();
    let closed = timeout(TIMEOUT, idle.read_to_end(&mut rest)).await;
    closed.expect("the idle connection is closed").expect("without a reset");
    drop((watch, new));
    port.close().await;
    member.server.stop().await;
}

#[tokio::test]
async fn the_only_client_waits_while_all_its_connections_are_in_use() {
    let member = Member::start().await;
    let (listener, address) = bind(Security::Plain).await;
    let port = Port::with_limit(listener, with_json(&member), 2);
    let first = served(send(&address, WATCH).await).await;
    let second = served(send(&address, WATCH).await).await;

    let waiting = send(&address, RANGE).await;
    let blocked = async {
        while !port.permits.is_blocked() {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(TIMEOUT, blocked).await.expect("no watch is closed");

    drop((first, second));
    drop(served(waiting).await);
    port.close().await;
    member.server.stop().await;
}
