//! Encodes the responses of the frequent calls in `fast_calls`. A *record* is an encoded `KeyValue` from the store.
//! Records are inserted into responses without decoding them.
//!
//! Fields are written in ascending order, without zero values, like in Go and prost.

use api::etcdserverpb::{
    DeleteRangeResponse, LeaseKeepAliveResponse, PutResponse, RangeResponse, ResponseHeader,
    TxnResponse, WatchResponse,
};
use bytes::{BufMut, Bytes, BytesMut};
use http2::Buffer;
use mvcc::RangeResult;
use prost::Message;
use prost::encoding::{encode_varint, encoded_len_varint};
use server::{WatchEvent, WatchEvents};
use std::sync::Arc;

/// A message to a client.
pub(crate) enum CallResponse {
    Put(PutResponse),
    DeleteRange(DeleteRangeResponse),
    Range(EncodedRange),
    Txn(TxnResponse),
    KeepAlive(LeaseKeepAliveResponse),
    /// A watch response without events, or a fragment of a large one.
    Watch(WatchResponse),
    Events(EventsResponse),
    /// A large message that was encoded in advance, so that the connection's task need not encode it.
    Encoded(Bytes),
}

/// The result of a range, with encoded records.
pub(crate) struct EncodedRange {
    pub header: ResponseHeader,
    pub result: RangeResult,
}

/// The events of a watcher. Their encoded form is shared by all watchers with the same events.
pub(crate) struct EventsResponse {
    pub header: ResponseHeader,
    pub watch_id: i64,
    /// The events, encoded as fields of the message.
    pub events: Bytes,
    /// The number of events.
    pub count: usize,
}

impl From<EncodedRange> for RangeResponse {
    fn from(range: EncodedRange) -> Self {
        let header = Some(range.header);
        RangeResponse { header, ..apply::range_response(range.result) }
    }
}

impl CallResponse {
    /// Returns the number of watch events in the message.
    pub(crate) fn events(&self) -> usize {
        match self {
            Self::Watch(response) => response.events.len(),
            Self::Events(response) => response.count,
            _ => 0,
        }
    }
}

// Protobuf tags. A tag is `field number << 3 | wire type`, where the wire type is 2 (with a length) or 0 (varint). All
// these field numbers are below 16, so each tag has one byte.
const HEADER: u8 = 1 << 3 | 2;
const RANGE_KVS: u8 = 2 << 3 | 2;
const RANGE_MORE: u8 = 3 << 3;
const RANGE_COUNT: u8 = 4 << 3;
const WATCH_ID: u8 = 2 << 3;
const WATCH_EVENTS: u8 = 11 << 3 | 2;
const EVENT_TYPE: u8 = 1 << 3;
const EVENT_KV: u8 = 2 << 3 | 2;
const EVENT_PREV_KV: u8 = 3 << 3 | 2;
/// The value of `EventType::Delete`; not a tag.
const DELETE: u8 = 1;

impl http2::ResponseMessage for CallResponse {
    fn encoded_len(&self) -> usize {
        match self {
            Self::Put(response) => response.encoded_len(),
            Self::DeleteRange(response) => response.encoded_len(),
            Self::Range(response) => range_len(response),
            Self::Txn(response) => response.encoded_len(),
            Self::KeepAlive(response) => response.encoded_len(),
            Self::Watch(response) => response.encoded_len(),
            Self::Events(response) => {
                field_len(response.header.encoded_len())
                    + number_len(response.watch_id)
                    + response.events.len()
            }
            Self::Encoded(bytes) => bytes.len(),
        }
    }

    /// Appends the message to `out`. Writes to `out.tail()` copy their bytes, but `out.put` does not copy large ones.
    fn encode(self, out: &mut Buffer) {
        match self {
            Self::Put(response) => response.encode_raw(out.tail()),
            Self::DeleteRange(response) => response.encode_raw(out.tail()),
            Self::Range(EncodedRange { header, result }) => {
                put_header(&header, out.tail());
                put_range(result, out);
            }
            Self::Txn(response) => response.encode_raw(out.tail()),
            Self::KeepAlive(response) => response.encode_raw(out.tail()),
            Self::Watch(response) => response.encode_raw(out.tail()),
            Self::Events(EventsResponse { header, watch_id, events, .. }) => {
                put_header(&header, out.tail());
                put_number(WATCH_ID, watch_id, out.tail());
                out.put(events);
            }
            Self::Encoded(bytes) => out.put(bytes),
        }
    }
}

/// Encodes a range response into one contiguous buffer, which copies the records.
pub(crate) fn range_bytes(response: EncodedRange) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(range_len(&response));
    put_header(&response.header, &mut bytes);
    for record in &response.result.records {
        put_record(record, &mut bytes);
    }
    put_range_end(response.result.more, response.result.count, &mut bytes);
    bytes
}

/// Returns the length of the encoded response in bytes.
pub(crate) fn range_len(EncodedRange { header, result }: &EncodedRange) -> usize {
    let records_len: usize = result.records.iter().map(|record| field_len(record.len())).sum();
    // The tag and the value 1.
    let more_len = if result.more { 2 } else { 0 };
    field_len(header.encoded_len()) + records_len + more_len + number_len(result.count)
}

fn put_range(mut result: RangeResult, out: &mut Buffer) {
    for record in std::mem::take(&mut result.records) {
        let tail = out.tail();
        tail.put_u8(RANGE_KVS);
        encode_varint(record.len() as u64, tail);
        out.put(record);
    }
    put_range_end(result.more, result.count, out.tail());
}

/// Encodes the fields after the records.
fn put_range_end(more: bool, count: i64, out: &mut impl BufMut) {
    if more {
        out.put_slice(&[RANGE_MORE, 1]);
    }
    put_number(RANGE_COUNT, count, out);
}

/// Encodes a record as a field of a range response.
fn put_record(record: &[u8], out: &mut impl BufMut) {
    put_field(RANGE_KVS, record, out);
}

/// Encodes events as fields of a watch response, once for all watchers with these events.
pub(crate) fn events_bytes(events: &Arc<WatchEvents>) -> Bytes {
    events.encoded(|list| {
        let len = list.iter().map(|event| field_len(event_len(event))).sum();
        let mut bytes = BytesMut::with_capacity(len);
        for event in list {
            bytes.put_u8(WATCH_EVENTS);
            encode_varint(event_len(event) as u64, &mut bytes);
            if event.tombstone {
                bytes.put_slice(&[EVENT_TYPE, DELETE]);
            }
            put_field(EVENT_KV, &event.record, &mut bytes);
            if let Some(previous) = &event.previous {
                put_field(EVENT_PREV_KV, previous, &mut bytes);
            }
        }
        bytes.freeze()
    })
}

fn event_len(event: &WatchEvent) -> usize {
    // The tag and the value `DELETE`. A put has the type 0, which is not encoded.
    let type_len = if event.tombstone { 2 } else { 0 };
    let previous_len = event.previous.as_ref().map_or(0, |previous| field_len(previous.len()));
    type_len + field_len(event.record.len()) + previous_len
}

pub(crate) fn put_header(header: &ResponseHeader, out: &mut impl BufMut) {
    out.put_u8(HEADER);
    encode_varint(header.encoded_len() as u64, out);
    header.encode_raw(out);
}

/// Returns the length of a field with `len` bytes, including its tag and length prefix.
pub(crate) fn field_len(len: usize) -> usize {
    1 + encoded_len_varint(len as u64) + len
}

pub(crate) fn put_field(tag: u8, bytes: &[u8], out: &mut impl BufMut) {
    out.put_u8(tag);
    encode_varint(bytes.len() as u64, out);
    out.put_slice(bytes);
}

/// Returns the length of a varint field including its tag, or 0 for the value 0, which is not encoded.
fn number_len(number: i64) -> usize {
    if number == 0 { 0 } else { 1 + encoded_len_varint(number.cast_unsigned()) }
}

fn put_number(tag: u8, number: i64, out: &mut impl BufMut) {
    if number != 0 {
        out.put_u8(tag);
        encode_varint(number.cast_unsigned(), out);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::mvccpb::{Event, KeyValue, event::EventType};

    fn record(size: usize) -> (KeyValue, Bytes) {
        let kv = KeyValue {
            key: Bytes::from_static(b"key"),
            mod_revision: 300,
            value: vec![7; size].into(),
            ..KeyValue::default()
        };
        let bytes = kv.encode_to_vec().into();
        (kv, bytes)
    }

    fn header() -> ResponseHeader {
        ResponseHeader { cluster_id: u64::MAX, member_id: 2, revision: 300, raft_term: 4 }
    }

    fn encoded(response: CallResponse) -> Vec<u8> {
        let mut out = Buffer::default();
        let len = http2::ResponseMessage::encoded_len(&response);
        http2::ResponseMessage::encode(response, &mut out);
        assert_eq!(out.len(), len);
        out.to_vec()
    }

    #[test]
    fn ranges_are_encoded_like_prost() {
        for (sizes, more, count) in
            [(vec![], false, 0), (vec![0, 5, 10_000, 200], true, 4000), (vec![1], false, 1)]
        {
            let (kvs, records): (Vec<_>, Vec<_>) = sizes.into_iter().map(record).unzip();
            let result = RangeResult { records, more, count, revision: 300 };
            let expected = RangeResponse { header: Some(header()), kvs, more, count };
            let response = || EncodedRange { header: header(), result: result.clone() };
            assert_eq!(CallResponse::Range(response()).events(), 0);
            assert_eq!(encoded(CallResponse::Range(response())), expected.encode_to_vec());
            assert_eq!(range_bytes(response()), expected.encode_to_vec());
        }
    }

    #[test]
    fn events_are_encoded_like_prost() {
        let (kv, bytes) = record(300);
        let (prev_kv, previous) = record(5000);
        let put = WatchEvent { tombstone: false, record: bytes.clone(), previous: None };
        let delete = WatchEvent { tombstone: true, record: bytes, previous: Some(previous) };
        let events = vec![
            Event { kv: Some(kv.clone()), ..Event::default() },
            Event { r#type: EventType::Delete as i32, kv: Some(kv), prev_kv: Some(prev_kv) },
        ];
        let expected =
            WatchResponse { header: Some(header()), watch_id: 0, events, ..Default::default() };
        for watch_id in [0, 7, -1] {
            let events = events_bytes(&WatchEvents::new(vec![put.clone(), delete.clone()]));
            let response = EventsResponse { header: header(), watch_id, events, count: 2 };
            let expected = WatchResponse { watch_id, ..expected.clone() };
            let response = CallResponse::Events(response);
            assert_eq!(response.events(), 2);
            assert_eq!(encoded(response), expected.encode_to_vec());
        }
    }
}
