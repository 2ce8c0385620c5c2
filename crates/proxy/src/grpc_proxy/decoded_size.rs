//! Estimates the memory of a request before it is decoded. An empty operation of a transaction has two bytes on the
//! wire, and a hundred times as many afterwards.

use api::schema::{Kind, MESSAGES, Message};
use prost::DecodeError;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};

/// An upper bound of the memory of a nested message, without its keys, values and lists.
const NESTED_MESSAGE_BYTES: usize = 256;

/// The depth at which `prost` rejects a message.
const DEPTH_MAX: u32 = 100;

/// Returns the memory that a decoded message needs in addition to `data`, of which its keys and values are slices.
pub(super) fn overhead(schema: &Message, data: &[u8]) -> Result<usize, DecodeError> {
    overhead_at(schema, data, 0)
}

fn overhead_at(schema: &Message, mut data: &[u8], depth: u32) -> Result<usize, DecodeError> {
    let mut bytes: usize = 0;
    while !data.is_empty() && depth <= DEPTH_MAX {
        let (number, wire_type) = decode_key(&mut data)?;
        let rest = data;
        skip_field(wire_type, number, &mut data, DecodeContext::default())?;
        let mut value = &rest[..rest.len() - data.len()];

        let Some(field) = schema.fields.iter().find(|field| field.number == number) else {
            continue;
        };
        bytes = bytes.saturating_add(match field.kind {
            Kind::Message(index) if wire_type == WireType::LengthDelimited => {
                decode_varint(&mut value)?;
                let nested = overhead_at(&MESSAGES[index], value, depth + 1)?;
                nested.saturating_add(NESTED_MESSAGE_BYTES)
            }
            _ if field.repeated => value.len() * size_of::<u64>(),
            _ => 0,
        });
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use client::pb::request_op::Request;
    use client::pb::{PutRequest, RequestOp, TxnRequest};
    use prost::Message as _;

    fn overhead_of(requests: Vec<Option<Request>>) -> usize {
        let success = requests.into_iter().map(|request| RequestOp { request }).collect();
        let data = TxnRequest { success, ..TxnRequest::default() }.encode_to_vec();
        overhead(Message::by_name("etcdserverpb.TxnRequest").unwrap(), &data).unwrap()
    }

    #[test]
    fn operations_count_at_any_depth_and_values_do_not() {
        let least = 1000 * size_of::<RequestOp>();
        assert!(overhead_of(vec![None; 1000]) >= least);

        let nested = TxnRequest { failure: vec![RequestOp::default(); 1000], ..<_>::default() };
        assert!(overhead_of(vec![Some(Request::RequestTxn(nested))]) >= least);

        let put = PutRequest { value: vec![0; 100_000].into(), ..PutRequest::default() };
        assert!(overhead_of(vec![Some(Request::RequestPut(put))]) < 1000);
    }
}
