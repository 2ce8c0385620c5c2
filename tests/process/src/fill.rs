//! Fills a server with many keys quickly.

use crate::{Rng, Server, TIMEOUT};
use api::etcdserverpb::kv_client::KvClient;
use api::etcdserverpb::{PutRequest, RequestOp, TxnRequest, request_op::Request};
use bytes::Bytes;
use std::time::{Duration, Instant};
use tonic::Code;

/// The number of puts in a transaction.
const PUTS: usize = 100;

/// The number of connections.
const CONNECTIONS: usize = 4;

/// The time between a failed transaction and its repetition.
const RETRY_PERIOD: Duration = Duration::from_millis(20);

/// Puts the keys `fill/00000000` and following. Repeats transactions that fail because the leader changes.
///
/// # Panics
/// If a transaction fails for another reason, or for longer than [`TIMEOUT`].
pub async fn fill(server: &Server, keys: usize, value_bytes: usize) {
    fill_in_turns(server, keys, &[vec![b'v'; value_bytes].into()]).await;
}

/// Like [`fill`], with values that a transfer cannot compress.
pub async fn fill_at_random(server: &Server, keys: usize, value_bytes: usize) {
    let mut rng = Rng::new(1);
    let value = |_| (0..value_bytes).map(|_| rng.below(u8::MAX)).collect();
    fill_in_turns(server, keys, &(0..PUTS).map(value).collect::<Vec<_>>()).await;
}

async fn fill_in_turns(server: &Server, keys: usize, values: &[Bytes]) {
    let writers = (0..CONNECTIONS).map(|writer| {
        let mut client = KvClient::new(server.channel());
        let values = values.to_vec();
        tokio::spawn(async move {
            for first in (writer * PUTS..keys).step_by(CONNECTIONS * PUTS) {
                let success = (first..keys.min(first + PUTS)).map(|key| {
                    let (key, value) =
                        (format!("fill/{key:08}").into(), values[key % values.len()].clone());
                    let put = PutRequest { key, value, ..PutRequest::default() };
                    RequestOp { request: Some(Request::RequestPut(put)) }
                });
                let txn = TxnRequest { success: success.collect(), ..TxnRequest::default() };
                let deadline = Instant::now() + TIMEOUT;
                while let Err(error) = client.txn(txn.clone()).await {
                    let is_unavailable = error.code() == Code::Unavailable;
                    assert!(is_unavailable && Instant::now() < deadline, "{error}");
                    tokio::time::sleep(RETRY_PERIOD).await;
                }
            }
        })
    });
    for writer in writers.collect::<Vec<_>>() {
        writer.await.expect("the writer succeeds");
    }
}
