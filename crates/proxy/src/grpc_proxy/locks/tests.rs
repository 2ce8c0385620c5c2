//! Tests that a proxy with a namespace adds the namespace to the names and keys in Lock and Election requests, and
//! removes it from the responses.

use super::super::proxy::Port;
use super::super::testing::{account, open, proxy};
use super::*;
use api::etcdserverpb::ResponseHeader;
use api::mvccpb::KeyValue;
use grpc::gzip;
use h2::client::SendRequest;
use std::sync::Arc;
use tokio::io::{DuplexStream, duplex};

/// The path of a call, and its four gRPC frames: the request as the client sends it, the request as the member must
/// receive it, the response as the member sends it, and the response as the client must receive it.
type Conversion = (&'static str, [Bytes; 4]);

fn header() -> Option<ResponseHeader> {
    Some(ResponseHeader { revision: 7, ..ResponseHeader::default() })
}

/// Returns two frames of a message: as the client sees it, and as the member sees it, with the prefix `ns/`. `message`
/// builds the message for a prefix.
fn frame_pair<M: Message>(message: impl Fn(&'static str) -> M) -> [Bytes; 2] {
    [frame(&message("")), frame(&message("ns/"))]
}

fn key(prefix: &str, key: &str) -> Bytes {
    format!("{prefix}{key}").into()
}

fn leader(prefix: &'static str) -> LeaderKey {
    LeaderKey { name: key(prefix, "a"), key: key(prefix, "a/1"), rev: 5, lease: 1 }
}

/// Returns a `Conversion` for each method of the two services.
fn conversions() -> Vec<Conversion> {
    let mut all = Vec::new();
    let mut add = |path, [request, ns_request]: [Bytes; 2], [response, ns_response]: [Bytes; 2]| {
        all.push((path, [request, ns_request, ns_response, response]));
    };
    let header = header();
    add(
        "/v3lockpb.Lock/Lock",
        frame_pair(|prefix| LockRequest { name: key(prefix, "a"), lease: 1 }),
        frame_pair(|prefix| LockResponse { key: key(prefix, "a/1"), header }),
    );
    add(
        "/v3lockpb.Lock/Unlock",
        frame_pair(|prefix| UnlockRequest { key: key(prefix, "a/1") }),
        frame_pair(|_| UnlockResponse { header }),
    );
    let value = Bytes::from("value");
    add(
        "/v3electionpb.Election/Campaign",
        frame_pair(|prefix| CampaignRequest {
            name: key(prefix, "a"),
            lease: 1,
            value: value.clone(),
        }),
        frame_pair(|prefix| CampaignResponse { leader: Some(leader(prefix)), header }),
    );
    add(
        "/v3electionpb.Election/Proclaim",
        frame_pair(|prefix| ProclaimRequest { leader: Some(leader(prefix)), value: value.clone() }),
        frame_pair(|_| ProclaimResponse { header }),
    );
    add(
        "/v3electionpb.Election/Resign",
        frame_pair(|prefix| ResignRequest { leader: Some(leader(prefix)) }),
        frame_pair(|_| ResignResponse { header }),
    );
    let response = |prefix, value: &'static str| {
        let kv = KeyValue { key: key(prefix, "a/1"), value: value.into(), ..KeyValue::default() };
        LeaderResponse { kv: Some(kv), header }
    };
    let request = || frame_pair(|prefix| LeaderRequest { name: key(prefix, "a") });
    add("/v3electionpb.Election/Leader", request(), frame_pair(|prefix| response(prefix, "1")));
    // `Observe` returns a stream, so its response here consists of two messages.
    let [first, second] = ["1", "2"].map(|value| frame_pair(|prefix| response(prefix, value)));
    let joined = [0, 1].map(|nth| Bytes::from([&*first[nth], &*second[nth]].concat()));
    add("/v3electionpb.Election/Observe", request(), joined);
    all
}

/// Returns all data of a body.
async fn read(body: &mut RecvStream) -> Bytes {
    let mut all = Vec::new();
    while let Some(data) = body.data().await {
        all.extend_from_slice(&data.expect("the stream is open"));
    }
    all.into()
}

/// Runs a mock member, which checks that each request has the namespace, and sends the prepared response.
async fn member(stream: DuplexStream, conversions: Arc<Vec<Conversion>>) {
    let mut member = h2::server::handshake(stream).await.expect("the HTTP/2 handshake succeeds");
    while let Some(call) = member.accept().await {
        let (request, responder) = call.expect("the proxy sends a valid request");
        let conversions = Arc::clone(&conversions);
        tokio::spawn(async move {
            let (head, mut body) = request.into_parts();
            // The request must be uncompressed. Otherwise, a member may compress its response too, and the proxy must
            // parse that response to remove the namespace.
            assert!(!head.headers.contains_key("grpc-encoding"), "the request is uncompressed");
            let has_path = |conversion: &&Conversion| conversion.0 == head.uri.path();
            let (path, [_, expected, response, _]) =
                conversions.iter().find(has_path).expect("a known path");
            assert_eq!(read(&mut body).await, expected, "{path}");
            messages::respond(responder, Ok(response.clone()), &account()).await;
        });
    }
}

/// Compresses the message in a gRPC frame, as some clients do, and returns the new frame.
fn compress(plain_frame: &[u8]) -> Bytes {
    let message = &plain_frame[grpc::PREFIX_LEN..];
    let compressed = gzip::compress([message].into_iter()).expect("the message fits into memory");
    let mut frame = grpc::frame(&[&compressed]).to_vec();
    // The first byte of a gRPC frame is the flag for a compressed message.
    frame[0] = 1;
    frame.into()
}

/// Sends a request, and returns the body of the response and its status.
async fn call(
    client: &mut SendRequest<Bytes>,
    path: &str,
    encoding: &str,
    message: Bytes,
) -> (Bytes, Option<Bytes>) {
    let request =
        Request::post(format!("http://local.test{path}")).header("grpc-encoding", encoding);
    let request = request.header("content-type", "application/grpc").body(());
    let sent = client.send_request(request.expect("the request is valid"), false);
    let (response, mut body) = sent.expect("the stream is open");
    body.send_data(message, true).expect("the stream is open");
    let mut body = response.await.expect("the proxy responds").into_body();
    let data = read(&mut body).await;
    let trailers = body.trailers().await.expect("the stream is open");
    let status = trailers.and_then(|trailers| trailers.get("grpc-status").cloned());
    (data, status.map(|status| Bytes::copy_from_slice(status.as_bytes())))
}

#[tokio::test]
async fn clients_do_not_see_the_namespace_of_their_locks_and_elections() {
    let conversions = Arc::new(conversions());
    let member_conversions = Arc::clone(&conversions);
    let dial = move || {
        let (near, far) = duplex(1 << 16);
        tokio::spawn(member(far, Arc::clone(&member_conversions)));
        near
    };
    let proxy = proxy(dial, |proxy| proxy.keys.namespace = "ns/".to_owned());
    let handshake = h2::client::handshake(open(&proxy, Port::Clients)).await;
    let (mut client, connection) = handshake.expect("the HTTP/2 handshake succeeds");
    tokio::spawn(connection);
    for (path, [request, _, _, expected]) in conversions.iter() {
        for (encoding, request) in [("identity", request.clone()), ("gzip", compress(request))] {
            let (response, status) = call(&mut client, path, encoding, request).await;
            assert_eq!(response, expected, "{path}");
            assert_eq!(status.as_deref(), Some(&b"0"[..]), "{path}");
        }
    }
}
