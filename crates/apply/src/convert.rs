//! Converts between messages of the client API and types of `mvcc`.

use crate::reply::header;
use api::etcdserverpb::{RangeRequest, RangeResponse, range_request};
use api::mvccpb::KeyValue;
use bytes::Bytes;
use mvcc::{RangeQuery, RangeResult, SortOrder, SortTarget};
use prost::Message as _;

/// Decodes a record, which is one revision of a key as the store contains it. The key and the value are not copied.
///
/// # Panics
/// If the record is invalid. The store has already verified its checksum, so only a bug can have written it.
#[must_use]
pub fn decode_record(record: Bytes) -> KeyValue {
    KeyValue::decode(record).expect("a stored record is an encoded KeyValue")
}

/// Converts a range request to a query. The caller must first reject unknown sort orders and targets.
#[must_use]
pub fn range_query(request: &RangeRequest) -> RangeQuery {
    use range_request::{SortOrder as Order, SortTarget as Target};
    RangeQuery {
        key: request.key.clone(),
        range_end: request.range_end.clone(),
        limit: request.limit,
        revision: request.revision,
        sort_order: match request.sort_order() {
            Order::None => SortOrder::None,
            Order::Ascend => SortOrder::Ascend,
            Order::Descend => SortOrder::Descend,
        },
        sort_target: match request.sort_target() {
            Target::Key => SortTarget::Key,
            Target::Version => SortTarget::Version,
            Target::Create => SortTarget::Create,
            Target::Mod => SortTarget::Mod,
            Target::Value => SortTarget::Value,
        },
        keys_only: request.keys_only,
        count_only: request.count_only,
        min_mod_revision: request.min_mod_revision,
        max_mod_revision: request.max_mod_revision,
        min_create_revision: request.min_create_revision,
        max_create_revision: request.max_create_revision,
    }
}

/// Converts the result of a query to a response.
#[must_use]
pub fn range_response(result: RangeResult) -> RangeResponse {
    RangeResponse {
        header: header(result.revision),
        kvs: result.records.into_iter().map(decode_record).collect(),
        more: result.more,
        count: result.count,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_query_has_all_options_of_its_request() {
        let request = RangeRequest {
            key: "a".into(),
            range_end: "b".into(),
            limit: 1,
            revision: 2,
            sort_order: range_request::SortOrder::Descend.into(),
            sort_target: range_request::SortTarget::Mod.into(),
            serializable: true,
            keys_only: true,
            count_only: false,
            min_mod_revision: 3,
            max_mod_revision: 4,
            min_create_revision: 5,
            max_create_revision: 6,
        };
        let query = range_query(&request);
        let expected = RangeQuery {
            key: "a".into(),
            range_end: "b".into(),
            limit: 1,
            revision: 2,
            sort_order: SortOrder::Descend,
            sort_target: SortTarget::Mod,
            keys_only: true,
            count_only: false,
            min_mod_revision: 3,
            max_mod_revision: 4,
            min_create_revision: 5,
            max_create_revision: 6,
        };
        assert_eq!(query, expected);
        let count_only = RangeRequest { keys_only: false, count_only: true, ..request };
        let query = range_query(&count_only);
        assert!(query.count_only && !query.keys_only);
    }
}
