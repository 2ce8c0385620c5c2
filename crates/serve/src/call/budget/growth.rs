//! Estimates the memory that decoding adds to a request, before it is decoded.
//!
//! Only lists matter: an element of two bytes can become a struct of more than a hundred. The schema has the lists of all
//! methods, so a new method needs no code here.

use super::{SMALL_REQUEST_BYTES, UNCOUNTED_BYTES};
use crate::methods::Method;
use api::etcdserverpb::RequestOp;
use api::schema::{self, Kind, MESSAGES, Message};
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use std::sync::LazyLock;

/// The memory for a message in a list. No request has a list of larger ones.
const MESSAGE_BYTES: usize = size_of::<RequestOp>();

/// The number of elements for which a `Vec` allocates at first.
const LIST_CAPACITY_MIN: usize = 4;

/// The decoder rejects a message with more levels.
const DEPTH_MAX: usize = 101;

/// The type of each method's request, by `Method::index`.
static REQUEST_TYPES: LazyLock<Vec<Option<&'static Message>>> = LazyLock::new(|| {
    let request_type = |method: Method| {
        schema::Method::by_name(method.name()).map(|types| &MESSAGES[types.request])
    };
    Method::all().map(request_type).collect()
});

/// Returns the bytes that decoding adds to a request of `method`, or 0 if they are those of a small request at most.
#[inline]
pub(crate) fn growth(method: Method, message: &[u8]) -> usize {
    if message.len() <= UNCOUNTED_BYTES {
        return 0;
    }
    let Some(request_type) = REQUEST_TYPES[method.index()] else { return 0 };

    // The decoder stops at an invalid field too, but has allocated the earlier elements.
    let mut bytes = 0;
    add_lists(request_type, message, DEPTH_MAX, &mut bytes);
    if bytes > SMALL_REQUEST_BYTES { bytes } else { 0 }
}

/// Adds the memory for the lists in a message to `bytes`. Returns `None` at the first invalid field.
fn add_lists(schema: &Message, mut message: &[u8], depth: usize, bytes: &mut usize) -> Option<()> {
    let depth = depth.checked_sub(1)?;
    let mut previous_number = 0;
    while !message.is_empty() {
        let (number, wire_type) = decode_key(&mut message).ok()?;
        let content = take_content(number, wire_type, &mut message)?;
        let Some(field) = schema.fields.iter().find(|field| field.number == number) else {
            continue;
        };

        if field.repeated {
            let elements = if number == previous_number { 1 } else { LIST_CAPACITY_MIN };
            *bytes += match field.kind {
                Kind::Message(_) => elements * MESSAGE_BYTES,
                Kind::String | Kind::Bytes => elements * size_of::<bytes::Bytes>(),
                // Each byte of a packed list can be a number.
                _ => elements.max(content.len()) * size_of::<u64>(),
            };
            previous_number = number;
        }
        if let Kind::Message(index) = field.kind
            && may_have_lists(&MESSAGES[index])
        {
            add_lists(&MESSAGES[index], content, depth, bytes)?;
        }
    }
    Some(())
}

/// Removes the value of a field from `message`. Returns its content if it has a length, and otherwise no bytes.
fn take_content<'a>(number: u32, wire_type: WireType, message: &mut &'a [u8]) -> Option<&'a [u8]> {
    if wire_type != WireType::LengthDelimited {
        skip_field(wire_type, number, message, DecodeContext::default()).ok()?;
        return Some(&[]);
    }

    let len = usize::try_from(decode_varint(message).ok()?).ok()?;
    let (content, rest) = message.split_at_checked(len)?;
    *message = rest;
    Some(content)
}

fn may_have_lists(schema: &Message) -> bool {
    schema.fields.iter().any(|field| field.repeated || matches!(field.kind, Kind::Message(_)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::etcdserverpb::request_op::Request;
    use api::etcdserverpb::{Compare, MemberAddRequest, PutRequest, TxnRequest};
    use api::quoratepb::TimesRequest;
    use prost::Message as _;

    fn txn_of(request: Option<Request>, count: usize) -> TxnRequest {
        TxnRequest { success: vec![RequestOp { request }; count], ..TxnRequest::default() }
    }

    #[test]
    fn the_largest_flat_transaction_has_no_growth() {
        let put = PutRequest { key: "a".into(), value: vec![0; 4000].into(), ..<_>::default() };
        let mut txn = txn_of(Some(Request::RequestPut(put)), 128);
        txn.failure = txn.success.clone();
        txn.compare = vec![Compare::default(); 128];
        assert_eq!(growth(Method::Txn, &txn.encode_to_vec()), 0);
    }

    #[test]
    fn the_elements_of_all_lists_count() {
        let flat = txn_of(None, 10_000).encode_to_vec();
        let nested = txn_of(Some(Request::RequestTxn(txn_of(None, 100))), 100).encode_to_vec();
        // The decoder skips an unknown group, which is the field 15 here.
        let after_group = [&[0x7b, 0x7c][..], &flat].concat();
        let before_invalid = [&flat[..], &[0xff]].concat();
        let urls = MemberAddRequest { peer_urls: vec![String::new(); 10_000], ..<_>::default() };
        let revisions = TimesRequest { revisions: vec![1; 100_000], ..<_>::default() };

        let operations = 10_000 * size_of::<RequestOp>();
        for (method, message, decoded) in [
            (Method::Txn, flat, operations),
            (Method::Txn, nested, operations),
            (Method::Txn, after_group, operations),
            (Method::Txn, before_invalid, operations),
            (Method::MemberAdd, urls.encode_to_vec(), 10_000 * size_of::<String>()),
            (Method::PastTimes, revisions.encode_to_vec(), 100_000 * size_of::<i64>()),
        ] {
            let growth = growth(method, &message);
            assert!((decoded..2 * decoded).contains(&growth), "{method:?}: {growth} for {decoded}");
        }
    }
}
