//! The audit log lines for reads: ranges, read-only transactions and new watchers. A read is logged only if a rule of
//! `--audit-log-rules` selects it, or if it is denied and no rule skips it.

use crate::audit::Requester;
use crate::audit::buffer::Importance;
use crate::audit::request::{Class, KeyRange, Subject, add_result, is_denied};
use crate::methods::Method;
use crate::overload::refusal_counts::CommonPrefix;
use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::{RangeRequest, TxnRequest};
use bytes::Bytes;
use grpc::Status;
use server::WatchOptions;

/// `key` and `range_end` of a request.
type KeyAndEnd = (Bytes, Bytes);

/// A read whose line is added when its result is known.
#[derive(Debug)]
pub(crate) struct PendingRead {
    requester: Requester,
    method: Method,
    /// The first key or range. It is separate from `others`, so that a read with a single one needs no vector.
    first: KeyAndEnd,
    /// The other keys and ranges.
    others: Vec<KeyAndEnd>,
}

impl Requester {
    /// Notes the keys of a range request for its line. The caller executes the request, and then calls `completed`.
    pub(crate) fn range(self, range: &RangeRequest) -> Box<PendingRead> {
        self.pending_read(Method::Range, range_of(range), Vec::new())
    }

    /// Same as `range`, for a read-only transaction. Its line has the compared keys, and the ranges of both branches.
    /// A read-only transaction has no nested transactions, because these count as writes.
    pub(crate) fn txn(self, txn: &TxnRequest) -> Box<PendingRead> {
        let compared =
            txn.compare.iter().map(|compare| (compare.key.clone(), compare.range_end.clone()));
        let ops = txn.success.iter().chain(&txn.failure);
        let mut keys = compared.chain(ops.filter_map(|op| match &op.request {
            Some(Request::RequestRange(range)) => Some(range_of(range)),
            _ => None,
        }));
        let first = keys.next().unwrap_or_default();
        self.pending_read(Method::Txn, first, keys.collect())
    }

    /// Adds the line of a new or rejected watcher immediately, because the result is already known.
    pub(crate) fn watch(self, options: &WatchOptions, error: Option<&Status>) {
        let key = (options.key.clone(), options.range_end.clone());
        self.pending_read(Method::Watch, key, Vec::new()).completed(error.map_or(Ok(()), Err));
    }

    fn pending_read(
        self,
        method: Method,
        first: KeyAndEnd,
        others: Vec<KeyAndEnd>,
    ) -> Box<PendingRead> {
        Box::new(PendingRead { requester: self, method, first, others })
    }
}

impl PendingRead {
    /// Adds the line of the finished read to the audit log, unless the rules omit it.
    pub(crate) fn completed(&self, result: Result<(), &Status>) {
        let is_denied = result.err().is_some_and(is_denied);
        let client = &self.requester.client;
        let rules = &client.log.rules;
        if rules.is_empty() && !is_denied {
            return;
        }
        let identity = self.requester.identity().unwrap_or_default();
        let user = identity.info().username.as_bytes();
        let method = self.method.short_name();
        let subject = Subject { user, method, class: Class::Read, is_denied };
        let mut decision = rules.decide(&subject);
        self.keys().for_each(|(key, range_end)| decision.add_key(key, range_end));
        if !decision.is_logged() {
            return;
        }
        if is_denied && let Err(error) = result {
            let mut prefix = CommonPrefix::default();
            self.keys().for_each(|(key, range_end)| prefix.add(key, range_end));
            if client.is_repetition(identity.info().username, self.method, &prefix, error) {
                return;
            }
        }
        client.log.buffer.add(Importance::Low, |fields| {
            fields.bytes("user", user).raw(&client.fields);
            fields.text("method", method).raw(b",\"keys\":[");
            for (key, range_end) in self.keys() {
                KeyRange::read(key, range_end).push(fields.out());
            }
            fields.raw(b"]");
            // 0 omits the revision from the line.
            add_result(fields, result.map(|()| 0));
        });
    }

    fn keys(&self) -> impl Iterator<Item = &KeyAndEnd> {
        std::iter::once(&self.first).chain(&self.others)
    }
}

fn range_of(range: &RangeRequest) -> KeyAndEnd {
    (range.key.clone(), range.range_end.clone())
}
