//! Responses whose records are read after the request. Such a response is an *outline*: it has a [`PLACEHOLDER`] in
//! the place of each list of records, and there is one [`DeferredRange`] for each, in the same order.

use crate::convert::range_query;
use crate::kv::{self, Failure};
use crate::op::Operations;
use crate::reply::header;
use api::etcdserverpb::{
    DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse, RangeRequest, RangeResponse,
};
use api::mvccpb::KeyValue;
use bytes::Bytes;
use mvcc::{DeferredRange, RangeQuery, Read as _, Txn, View};

/// Stands for records in an outline. No stored record has a negative version.
pub const PLACEHOLDER: KeyValue = KeyValue {
    key: Bytes::new(),
    create_revision: 0,
    mod_revision: 0,
    version: -1,
    value: Bytes::new(),
    lease: 0,
};

/// The time at which the records of a response are read.
pub(crate) enum Reads<'a> {
    /// No client of this member waits for the response.
    Never,
    Now,
    Later(&'a mut Vec<DeferredRange>),
}

impl<'a> Reads<'a> {
    pub(crate) fn new(
        has_waiting_client: bool,
        deferred: Option<&'a mut Vec<DeferredRange>>,
    ) -> Self {
        if has_waiting_client { deferred.map_or(Self::Now, Self::Later) } else { Self::Never }
    }

    pub(crate) fn range(
        &mut self,
        txn: &Txn<'_>,
        request: &RangeRequest,
    ) -> Result<RangeResponse, Failure> {
        match self {
            Self::Later(ranges) => Ok(range_outline(txn.view(), request, ranges)),
            _ => kv::range(txn, request),
        }
    }

    pub(crate) fn put(
        &mut self,
        txn: &mut Txn<'_>,
        request: &PutRequest,
        operations: &mut Operations,
    ) -> Result<PutResponse, Failure> {
        let is_deferred = request.prev_kv && self.defer_previous(txn, &request.key, &Bytes::new());
        let mut response = kv::put(txn, request, matches!(self, Self::Now), operations)?;
        if is_deferred {
            response.prev_kv = Some(PLACEHOLDER);
        }
        Ok(response)
    }

    pub(crate) fn delete_range(
        &mut self,
        txn: &mut Txn<'_>,
        request: &DeleteRangeRequest,
        operations: &mut Operations,
    ) -> Result<DeleteRangeResponse, Failure> {
        let is_deferred =
            request.prev_kv && self.defer_previous(txn, &request.key, &request.range_end);
        let mut response = kv::delete_range(txn, request, matches!(self, Self::Now), operations)?;
        if is_deferred {
            response.prev_kvs.push(PLACEHOLDER);
        }
        Ok(response)
    }

    fn defer_previous(&mut self, txn: &Txn<'_>, key: &Bytes, range_end: &Bytes) -> bool {
        let Self::Later(ranges) = self else { return false };
        let query = RangeQuery { key: key.clone(), range_end: range_end.clone(), ..<_>::default() };
        // Each further view makes the next change copy a path of the index. So a key that has not changed since the last
        // view is read from that.
        let is_unchanged = |view: &&View| range_end.is_empty() && view.meta(key) == txn.meta(key);
        let earlier = ranges.last().map(|last| &last.view).filter(is_unchanged);
        ranges.push(DeferredRange::new(earlier.cloned().unwrap_or_else(|| txn.view()), query));
        true
    }
}

/// Defers a range. Its outline also lacks `count` and `more`.
pub(crate) fn range_outline(
    view: View,
    request: &RangeRequest,
    ranges: &mut Vec<DeferredRange>,
) -> RangeResponse {
    let header = header(view.revision());
    ranges.push(DeferredRange::new(view, range_query(request)));
    RangeResponse { header, kvs: vec![PLACEHOLDER], ..RangeResponse::default() }
}
