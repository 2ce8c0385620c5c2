//! Describes what a request touches, in any branch, and its estimated cost. The gate applies its rules to this description
//! (`call/border.rs`), and accepts no request without one.

mod requests;

use api::etcdserverpb::compare::CompareTarget;
use api::etcdserverpb::range_request::{SortOrder, SortTarget};
use api::etcdserverpb::{Compare, DeleteRangeRequest, PutRequest, RangeRequest};
use auth::{Access, AuthInfo, AuthStore};
use bytes::Bytes;
use mvcc::{KeyRange, Read as _};
use server::Server;

/// Bytes and keys that cost as much as a put of a small value, as in the load of `quoratectl top`.
const BYTES_PER_PUT: u64 = 5000;
const KEYS_PER_PUT: u64 = 4;

/// Like `KEYS_PER_PUT`, for keys whose records are not read.
const INDEX_KEYS_PER_PUT: u64 = 64;

/// The memory for a call that waits, without its request.
const WAITING_TASK_BYTES: u64 = 1024;

/// Keys above which a deletion costs no more. It then needs a narrow window for itself anyway, and its client has already
/// paid for the put of each key.
const DELETED_KEYS_MAX: u64 = 1000;

static NO_KEY: Bytes = Bytes::new();

/// A request, as the rules of the gate see it.
pub(crate) trait Footprint: Sync {
    /// Passes each part of the request to `visit`.
    fn visit<'a>(&'a self, visit: &mut impl FnMut(Touch<'a>));

    /// Checks the parts up to the first error.
    #[inline]
    fn try_visit<'a, E>(
        &'a self,
        mut check: impl FnMut(Touch<'a>) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut result = Ok(());
        self.visit(&mut |touch| {
            if result.is_ok() {
                result = check(touch);
            }
        });
        result
    }

    #[inline]
    fn any<'a>(&'a self, matches: impl Fn(Touch<'a>) -> bool) -> bool {
        let mut is_found = false;
        self.visit(&mut |touch| is_found |= matches(touch));
        is_found
    }

    fn has_put(&self) -> bool {
        self.any(|touch| matches!(touch, Touch::Put(_)))
    }

    /// Returns the cost of the ranges that conditions and reads examine, in puts of a small value.
    fn scan_cost(&self, server: &Server) -> u64 {
        let mut cost = 0;
        self.visit(&mut |touch| cost += touch.scan_cost(server));
        cost
    }

    /// Returns the cost in puts of a small value, and the memory for the request and a task that waits with it.
    fn cost_and_bytes(&self, server: &Server) -> (u64, u64)
    where
        Self: prost::Message,
    {
        let mut changed_keys = 0;
        self.visit(&mut |touch| changed_keys += touch.changed_keys(server));

        let bytes = self.encoded_len() as u64;
        let change_cost = changed_keys.min(DELETED_KEYS_MAX) / KEYS_PER_PUT + bytes / BYTES_PER_PUT;
        (1 + change_cost + self.scan_cost(server), bytes + WAITING_TASK_BYTES)
    }
}

/// One part of a request.
#[derive(Clone, Copy)]
pub(crate) enum Touch<'a> {
    /// Reads keys, at the present revision or an earlier one.
    Range(&'a RangeRequest),
    /// Reads a key or a prefix, with its history or its later changes. The method selects the keys that the user may read.
    Follow(&'a Bytes),
    Condition(&'a Compare),
    Put(&'a PutRequest),
    Delete(&'a DeleteRangeRequest),
    /// Can change all keys of a range, in steps that pass the gate themselves.
    Rewrite {
        key: &'a Bytes,
        range_end: &'a Bytes,
    },
    /// Grants a lease, or lists leases.
    Leases,
    Lease(i64, LeaseUse),
}

/// What a request does with a lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LeaseUse {
    Inspect,
    Renew,
    Attach,
    /// Also deletes the keys of the lease.
    Revoke,
}

impl LeaseUse {
    pub(crate) fn access(self) -> Access {
        match self {
            Self::Inspect => Access::Read,
            Self::Renew | Self::Attach | Self::Revoke => Access::Write,
        }
    }

    /// Returns true if the request enters the log, where no member checks the owner.
    pub(crate) fn is_proposed(self) -> bool {
        matches!(self, Self::Attach | Self::Revoke)
    }
}

impl<'a> Touch<'a> {
    /// Returns the key and the end of the range, as in a request. Both are empty for leases.
    #[inline]
    pub(crate) fn range(self) -> (&'a Bytes, &'a Bytes) {
        match self {
            Self::Follow(key) | Self::Put(PutRequest { key, .. }) => (key, &NO_KEY),
            Self::Range(RangeRequest { key, range_end, .. })
            | Self::Condition(Compare { key, range_end, .. })
            | Self::Delete(DeleteRangeRequest { key, range_end, .. })
            | Self::Rewrite { key, range_end } => (key, range_end),
            Self::Leases | Self::Lease(..) => (&NO_KEY, &NO_KEY),
        }
    }

    #[inline]
    pub(crate) fn keys(self) -> KeyRange<'a> {
        let (key, range_end) = self.range();
        KeyRange::new(key, range_end)
    }

    /// Returns true for a put and a deletion.
    #[inline]
    pub(crate) fn is_change(self) -> bool {
        matches!(self, Self::Put(_) | Self::Delete(_))
    }

    /// Checks the user's permission for [`Touch::range`].
    pub(crate) fn check_keys(self, auth: &AuthStore, user: AuthInfo<'_>) -> Result<(), api::Error> {
        let (key, range_end) = self.range();
        match self.is_change() {
            true => auth.check_write(user, key, range_end),
            false => auth.check_read(user, key, range_end),
        }
    }

    /// Returns about the bytes that this part adds to the entry of its request.
    pub(crate) fn entry_bytes(self) -> u64 {
        let (key, range_end) = self.range();
        let bytes = match self {
            Self::Put(put) => key.len() + put.value.len(),
            Self::Condition(compare) => prost::Message::encoded_len(compare),
            _ => key.len() + range_end.len(),
        };
        bytes as u64
    }

    #[inline]
    fn changed_keys(self, server: &Server) -> u64 {
        match self {
            Self::Delete(delete) if !delete.range_end.is_empty() => {
                server.view().count(self.keys()).cast_unsigned()
            }
            _ => self.is_change().into(),
        }
    }

    /// See [`Footprint::scan_cost`]. The records of a response do not count, because a large one is read later.
    #[inline]
    fn scan_cost(self, server: &Server) -> u64 {
        let reads_records = match self {
            Self::Condition(compare) if !compare.range_end.is_empty() => {
                matches!(compare.target(), CompareTarget::Value | CompareTarget::Lease)
            }
            Self::Range(range) if !range.range_end.is_empty() && examines_all_keys(range) => {
                range.sort_target() == SortTarget::Value
            }
            _ => return 0,
        };

        let space = server.view().space(self.keys());
        let keys = space.keys.cast_unsigned();
        match reads_records {
            true => keys / KEYS_PER_PUT + space.bytes.cast_unsigned() / BYTES_PER_PUT,
            false => keys / INDEX_KEYS_PER_PUT,
        }
    }
}

/// Returns false for a count, and for a short page in the order of the index.
fn examines_all_keys(range: &RangeRequest) -> bool {
    let filters = [
        range.min_mod_revision,
        range.max_mod_revision,
        range.min_create_revision,
        range.max_create_revision,
    ];
    let has_order_of_index =
        range.sort_target() == SortTarget::Key && range.sort_order() != SortOrder::Descend;
    let is_short_page =
        (1..=1000).contains(&range.limit) && has_order_of_index && filters == [0; 4];
    !range.count_only && !is_short_page
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Member;
    use api::etcdserverpb::request_op::Request;
    use api::etcdserverpb::{RequestOp, TxnRequest};

    #[tokio::test]
    async fn conditions_and_ranges_cost_what_they_examine_in_any_branch() {
        let member = Member::start().await;
        member.put("a/1", 50_000).await;
        let (key, range_end) = (Bytes::from("a/"), Bytes::from("a0"));
        let condition = |target: CompareTarget| TxnRequest {
            compare: vec![Compare {
                key: key.clone(),
                range_end: range_end.clone(),
                target: target.into(),
                ..Compare::default()
            }],
            ..TxnRequest::default()
        };
        let unused_branch = |op| TxnRequest {
            failure: vec![RequestOp { request: Some(op) }],
            ..TxnRequest::default()
        };
        let sorted = RangeRequest {
            key: key.clone(),
            range_end: range_end.clone(),
            limit: 1,
            sort_target: SortTarget::Value.into(),
            ..RangeRequest::default()
        };

        let costs = [
            condition(CompareTarget::Value),
            condition(CompareTarget::Mod),
            unused_branch(Request::RequestTxn(condition(CompareTarget::Lease))),
            unused_branch(Request::RequestRange(sorted.clone())),
            unused_branch(Request::RequestRange(RangeRequest { count_only: true, ..sorted })),
        ]
        .map(|txn| txn.cost_and_bytes(&member.server).0);
        assert_eq!(costs, [11, 1, 11, 11, 1]);
        member.server.stop().await;
    }
}
