//! Decides whether a write fits into the limits of a prefix.
//!
//! Invariant: each accepted write is either applied, and so in the index, or counted as pending. The exception is a write
//! that is applied after its request has timed out.

use api::etcdserverpb::PutRequest;
use api::mvccpb::KeyValue;
use mvcc::{KeyRange, Read as _, Space, View};
use prost::Message as _;
use usage::rule::{Limit, Rule};

/// The largest size of a record, beyond its key and its value.
const RECORD_BYTES_MAX: i64 = 64;

#[derive(Debug, Default)]
pub(super) struct PrefixSpace {
    /// The growth by the writes that this member has accepted, and that have not ended.
    pub pending: Space,
    /// The latest measurement, minus [`View::added_space`] at that time. With the present sum, it gives an upper bound.
    offset: Option<Space>,
}

impl PrefixSpace {
    /// Returns the growth by some puts, and the limit that it would exceed. `view` must be newer than the last change of
    /// `pending`.
    pub(super) fn check<'a>(
        &mut self,
        view: &View,
        (rule, keys): (&Rule, KeyRange<'_>),
        puts: impl Iterator<Item = &'a PutRequest> + Clone,
        counts_history: bool,
    ) -> (Space, Option<Limit>) {
        let exceeded = |stored: Space, growth: Space, factor: i64| {
            let total = stored + self.pending + growth;
            let bytes = if counts_history {
                (total.all_bytes, growth.all_bytes)
            } else {
                (total.bytes, growth.bytes)
            };
            let amounts = [(Limit::Bytes, bytes), (Limit::Keys, (total.keys, growth.keys))];
            amounts.into_iter().find_map(|(limit, (total, growth))| {
                (growth > 0 && (total * factor).cast_unsigned() > rule.max(limit)?).then_some(limit)
            })
        };
        let bound = self.offset.map(|offset| offset + view.added_space());
        // Most prefixes are far from their limits, and need no search in the index. The margin keeps these high
        // estimates in `pending` from rejecting a later write.
        if let Some((bound, growth)) = bound.zip(puts.clone().map(largest_growth).sum())
            && exceeded(bound, growth, 2).is_none()
        {
            return (growth, None);
        }
        let (growth, stored) = (puts.map(|put| exact_growth(view, put)).sum(), view.space(keys));
        let limit = exceeded(stored, growth, 1);
        self.offset = Some(stored - view.added_space());
        (growth, limit)
    }
}

/// Returns `None` if the put keeps the present value.
fn largest_growth(put: &PutRequest) -> Option<Space> {
    let bytes = signed(put.key.len() + put.value.len()) + RECORD_BYTES_MAX;
    (!put.ignore_value).then_some(Space { keys: 1, bytes, all_bytes: bytes })
}

/// A smaller value makes no room, because its branch of a transaction may not run.
fn exact_growth(view: &View, put: &PutRequest) -> Space {
    let present = view.meta(&put.key);
    // With the numbers of the present record, a value of the same size is no growth.
    let record = KeyValue {
        key: put.key.clone(),
        value: put.value.clone(),
        lease: put.lease,
        create_revision: present.map_or(view.revision(), |meta| meta.create_revision),
        mod_revision: present.map_or(view.revision(), |meta| meta.mod_revision),
        version: present.map_or(1, |meta| meta.version),
    };
    let before = present.map_or(0, |meta| signed(meta.location.value_len()));
    let after = signed(record.encoded_len()).max(if put.ignore_value { before } else { 0 });
    Space { keys: present.is_none().into(), bytes: (after - before).max(0), all_bytes: after }
}

fn signed(bytes: usize) -> i64 {
    (bytes as u64).cast_signed()
}
