//! A view of a store that is restricted to the keys with a prefix.

use crate::kv::{Kv, prefix_end};
use crate::{Error, EtcdError, IntoBytes, Result, Watcher};
use api::etcdserverpb as pb;
use api::mvccpb::KeyValue;
use bytes::{Buf as _, Bytes};
use pb::request_op::Request;
use pb::response_op::Response;

/// A view of the keys with a prefix. The view adds the prefix to the keys of requests, and removes it from the keys in
/// responses and events.
///
/// ```no_run
/// # async fn run(client: quorate_client::Client) -> quorate_client::Result<()> {
/// use quorate_client::{Kv as _, Namespace};
///
/// let settings = Namespace::new(client, "app/settings/");
/// // This sets the key `app/settings/color`.
/// settings.put("color", "red").await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct Namespace<K> {
    store: K,
    prefix: Bytes,
}

impl<K: Kv> Namespace<K> {
    /// Returns a view of the keys with a prefix.
    pub fn new(store: K, prefix: impl IntoBytes) -> Namespace<K> {
        Namespace { store, prefix: prefix.into_bytes().into() }
    }

    fn add_prefix(&self, key: &mut Bytes) -> Result<()> {
        if key.is_empty() {
            // An empty key would select the key that is equal to the prefix, which this view does not contain.
            return Err(Error::Refused(EtcdError::EmptyKey));
        }
        *key = [&*self.prefix, key].concat().into();
        Ok(())
    }

    fn add_prefix_to_range(&self, key: &mut Bytes, end: &mut Bytes) -> Result<()> {
        self.add_prefix(key)?;
        match &**end {
            // An empty end selects a single key.
            [] => {}
            // In etcd's API, the end `\0` selects all keys from `key` on. In the view, the range must stop after the
            // last key with the prefix.
            [0] => *end = prefix_end(&self.prefix),
            _ => *end = [&*self.prefix, end].concat().into(),
        }
        Ok(())
    }

    fn add_prefix_to_txn(&self, txn: &mut pb::TxnRequest) -> Result<()> {
        for compare in &mut txn.compare {
            self.add_prefix_to_range(&mut compare.key, &mut compare.range_end)?;
        }
        for op in txn.success.iter_mut().chain(&mut txn.failure) {
            match &mut op.request {
                Some(Request::RequestRange(it)) => {
                    self.add_prefix_to_range(&mut it.key, &mut it.range_end)?
                }
                Some(Request::RequestPut(it)) => self.add_prefix(&mut it.key)?,
                Some(Request::RequestDeleteRange(it)) => {
                    self.add_prefix_to_range(&mut it.key, &mut it.range_end)?;
                }
                Some(Request::RequestTxn(it)) => self.add_prefix_to_txn(it)?,
                None => {}
            }
        }
        Ok(())
    }

    fn strip_prefix<'a>(&self, kvs: impl IntoIterator<Item = &'a mut KeyValue>) {
        for kv in kvs {
            kv.key.advance(self.prefix.len().min(kv.key.len()));
        }
    }

    fn strip_prefix_from_txn(&self, txn: &mut pb::TxnResponse) {
        for op in &mut txn.responses {
            match &mut op.response {
                Some(Response::ResponseRange(it)) => self.strip_prefix(&mut it.kvs),
                Some(Response::ResponsePut(it)) => self.strip_prefix(&mut it.prev_kv),
                Some(Response::ResponseDeleteRange(it)) => self.strip_prefix(&mut it.prev_kvs),
                Some(Response::ResponseTxn(it)) => self.strip_prefix_from_txn(it),
                None => {}
            }
        }
    }
}

impl<K: Kv> Kv for Namespace<K> {
    async fn range(&self, mut request: pb::RangeRequest) -> Result<pb::RangeResponse> {
        self.add_prefix_to_range(&mut request.key, &mut request.range_end)?;
        let mut response = self.store.range(request).await?;
        self.strip_prefix(&mut response.kvs);
        Ok(response)
    }

    async fn put_request(&self, mut request: pb::PutRequest) -> Result<pb::PutResponse> {
        self.add_prefix(&mut request.key)?;
        let mut response = self.store.put_request(request).await?;
        self.strip_prefix(&mut response.prev_kv);
        Ok(response)
    }

    async fn delete_range(
        &self,
        mut request: pb::DeleteRangeRequest,
    ) -> Result<pb::DeleteRangeResponse> {
        self.add_prefix_to_range(&mut request.key, &mut request.range_end)?;
        let mut response = self.store.delete_range(request).await?;
        self.strip_prefix(&mut response.prev_kvs);
        Ok(response)
    }

    async fn txn_request(&self, mut request: pb::TxnRequest) -> Result<pb::TxnResponse> {
        self.add_prefix_to_txn(&mut request)?;
        let mut response = self.store.txn_request(request).await?;
        self.strip_prefix_from_txn(&mut response);
        Ok(response)
    }

    async fn watch_request(&self, mut request: pb::WatchCreateRequest) -> Result<Watcher> {
        self.add_prefix_to_range(&mut request.key, &mut request.range_end)?;
        Ok(self.store.watch_request(request).await?.strip_prefix(self.prefix.len()))
    }
}

#[cfg(test)]
mod tests;
