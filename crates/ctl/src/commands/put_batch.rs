//! Transactions that set many keys, for `import` and `make-mirror`. One request for each key would take much longer.

use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::{PutRequest, RequestOp, TxnRequest};
use client::{Client, Kv as _, Put};

/// The maximum number of keys in a transaction. Servers accept 128 operations by default (`--max-txn-ops`).
pub(super) const KEYS_MAX: usize = 100;

/// The maximum total size of the keys and values in a transaction with several keys. Servers accept requests of 1.5 MiB
/// by default (`--max-request-bytes`).
const BYTES_MAX: usize = 512 << 10;

/// Keys and values that are sent together.
pub(super) struct PutBatch {
    keys_max: usize,
    puts: Vec<PutRequest>,
    /// The total size of the keys and values.
    bytes: usize,
}

impl PutBatch {
    /// Returns an empty batch for at most `keys_max` keys.
    pub(super) fn new(keys_max: usize) -> Self {
        Self { keys_max, puts: Vec::new(), bytes: 0 }
    }

    /// Returns false if the batch must be sent before this key is added: it would exceed a limit, or already has the
    /// key. An empty batch accepts a key and value of any size.
    pub(super) fn can_add(&self, key: &[u8], value: &[u8]) -> bool {
        let has_space =
            || self.puts.len() < self.keys_max && self.bytes + key.len() + value.len() <= BYTES_MAX;
        // Servers reject a transaction that sets a key twice.
        self.puts.is_empty() || has_space() && self.puts.iter().all(|put| put.key != key)
    }

    pub(super) fn add(&mut self, key: Vec<u8>, value: Vec<u8>) {
        self.bytes += key.len() + value.len();
        self.puts.push(Put::new(key, value).into_request());
    }

    /// Puts all keys, and empties the batch, even after an error. Returns how many keys were certainly set, counted
    /// from the start of the batch, and the error that prevented the remaining puts. If the outcome of the failed
    /// request is uncertain, as after a timeout, its keys may have been set too.
    pub(super) async fn send(&mut self, client: &Client) -> (usize, client::Result<()>) {
        self.bytes = 0;
        let puts = std::mem::take(&mut self.puts);
        if puts.len() > 1 {
            let operation =
                |put: &PutRequest| RequestOp { request: Some(Request::RequestPut(put.clone())) };
            let success = puts.iter().map(operation).collect();
            match client.txn_request(TxnRequest { success, ..TxnRequest::default() }).await {
                Ok(_) => return (puts.len(), Ok(())),
                Err(error) if error.is_uncertain() => return (0, Err(error)),
                // The transaction had no effect: it exceeds the limits of this server, or the server rejects one of the
                // keys. The separate puts below then succeed, or show which key is rejected.
                Err(_) => {}
            }
        }
        let mut count = 0;
        for put in puts {
            if let Err(error) = client.put_request(put).await {
                return (count, Err(error));
            }
            count += 1;
        }
        (count, Ok(()))
    }
}
