//! Transactions that set many keys, for `import` and `make-mirror`. One request for each key would take much longer.

use super::key_note::KeyNote;
use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::response_op::Response;
use api::etcdserverpb::{PutRequest, RequestOp, TxnRequest};
use api::mvccpb::KeyValue;
use client::{Client, Compare, Error, EtcdError, Get, Kv as _, Put};

/// The maximum number of keys in a transaction. Servers accept 128 operations by default (`--max-txn-ops`).
pub(super) const KEYS_MAX: usize = 100;

/// The maximum total size of the keys and values in a transaction with several keys. Servers accept requests of 1.5 MiB
/// by default (`--max-request-bytes`).
pub(super) const BYTES_MAX: usize = 512 << 10;

/// Keys and values that are sent together.
pub(super) struct PutBatch {
    keys_max: usize,
    puts: Vec<PutRequest>,
    /// The total size of the keys and values.
    bytes: usize,
    /// Whether a key that has a lease keeps it. An ordinary put replaces the lease.
    keeps_leases: bool,
    /// The keys that have kept another lease than that of their put.
    pub(super) kept_leases: KeyNote,
}

impl PutBatch {
    /// Returns an empty batch for at most `keys_max` keys.
    pub(super) fn new(keys_max: usize) -> Self {
        Self {
            keys_max,
            puts: Vec::new(),
            bytes: 0,
            keeps_leases: false,
            kept_leases: KeyNote::default(),
        }
    }

    /// Makes keys that have a lease keep it.
    pub(super) fn keeping_leases(self) -> Self {
        Self { keeps_leases: true, ..self }
    }

    /// Returns false if the batch must be sent before this key is added: it would exceed a limit, or already has the
    /// key. An empty batch accepts a key and value of any size.
    pub(super) fn can_add(&self, key: &[u8], value: &[u8]) -> bool {
        let has_space =
            || self.puts.len() < self.keys_max && self.bytes + key.len() + value.len() <= BYTES_MAX;
        // Servers reject a transaction that sets a key twice.
        self.puts.is_empty() || has_space() && self.puts.iter().all(|put| put.key != key)
    }

    pub(super) fn add(&mut self, put: Put) {
        let put = put.into_request();
        self.bytes += put.key.len() + put.value.len();
        self.puts.push(put);
    }

    /// Puts all keys, and empties the batch, even after an error. Returns how many keys were certainly set, counted
    /// from the start of the batch, and the error that prevented the remaining puts. If the outcome of the failed
    /// request is uncertain, as after a timeout, its keys may have been set too.
    pub(super) async fn send(&mut self, client: &Client) -> (usize, client::Result<()>) {
        self.bytes = 0;
        let puts = std::mem::take(&mut self.puts);
        if puts.len() > 1 {
            match self.send_together(client, &puts).await {
                Ok(true) => return (puts.len(), Ok(())),
                Err(error) if error.is_uncertain() => return (0, Err(error)),
                // The transaction had no effect: it exceeds the limits of this server, or the server rejects one of the
                // keys. The separate puts below then succeed, or show which key is rejected.
                Ok(false) | Err(_) => {}
            }
        }
        let mut count = 0;
        for put in puts {
            if let Err(error) = self.send_single(client, put).await {
                return (count, Err(error));
            }
            count += 1;
        }
        (count, Ok(()))
    }

    /// Sends puts in one transaction. Returns false if it had no effect, because other clients keep changing the leases
    /// of the keys.
    async fn send_together(
        &mut self,
        client: &Client,
        puts: &[PutRequest],
    ) -> client::Result<bool> {
        // The first attempt assumes that no key has a lease. If that is wrong, it returns the leases for the second one.
        let mut leases = vec![0; puts.len()];
        for _ in 0..2 {
            let mut txn = TxnRequest::default();
            for (put, lease) in puts.iter().zip(&leases) {
                txn.success
                    .push(RequestOp { request: Some(Request::RequestPut(keeping(put, *lease))) });
                if self.keeps_leases {
                    txn.compare.push(Compare::lease(&put.key[..]).equal(*lease));
                    txn.failure.push(Get::new(&put.key[..]).into());
                }
            }
            let response = client.txn_request(txn).await?;
            if response.succeeded {
                puts.iter().zip(leases).for_each(|(put, lease)| self.record(put, lease));
                return Ok(true);
            }
            for (lease, operation) in leases.iter_mut().zip(response.responses) {
                if let Some(Response::ResponseRange(range)) = operation.response {
                    *lease = lease_of(&range.kvs);
                }
            }
        }
        Ok(false)
    }

    /// Sends a put without a transaction, which could be too large for the server.
    async fn send_single(&mut self, client: &Client, put: PutRequest) -> client::Result<()> {
        if !self.keeps_leases {
            return client.put_request(put).await.map(drop);
        }
        loop {
            let lease = match client.get(&put.key[..]).await {
                // A user can have the permission to write a key, but not to read it.
                Err(Error::Refused(EtcdError::PermissionDenied)) => 0,
                found => lease_of(&found?.kvs),
            };
            match client.put_request(keeping(&put, lease)).await {
                // The key was deleted after the read.
                Err(Error::Refused(EtcdError::KeyNotFound)) => {}
                // The lease has just ended, which would also have deleted the key after an earlier put.
                Err(Error::Refused(EtcdError::LeaseNotFound)) => return Ok(()),
                result => return result.map(|_| self.record(&put, lease)),
            }
        }
    }

    fn record(&mut self, put: &PutRequest, present_lease: i64) {
        if present_lease != 0 && present_lease != put.lease {
            self.kept_leases.add(&put.key);
        }
    }
}

/// Returns a put that keeps the present lease of its key, unless that is 0.
fn keeping(put: &PutRequest, present_lease: i64) -> PutRequest {
    match present_lease {
        0 => put.clone(),
        _ => PutRequest { lease: 0, ignore_lease: true, ..put.clone() },
    }
}

fn lease_of(found: &[KeyValue]) -> i64 {
    found.first().map_or(0, |kv| kv.lease)
}
