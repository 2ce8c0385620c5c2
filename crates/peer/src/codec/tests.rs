//! Tests of the two stream codecs, `message` and `msgappv2`: their exact bytes, round trips, and invalid input.
//!
//! In `msgappv2`, the first byte is the kind: 0 for a link heartbeat, which only keeps the connection alive, 1 for a
//! continuation, and 2 for a full message. A continuation is an append that directly follows the previous one in the
//! same term. It is encoded as only its entries and the commit index.

use super::*;
use proptest::prelude::*;
use raftpb::Entry;

fn entry(term: u64, index: u64, data: &'static str) -> Entry {
    Entry {
        r#type: Some(0),
        term: Some(term),
        index: Some(index),
        data: Some(Bytes::from_static(data.as_bytes())),
    }
}

/// Returns an append from member 1 to member 2. `log_term` and `index` belong to the entry that precedes `entries`.
fn append(term: u64, log_term: u64, index: u64, commit: u64, entries: Vec<Entry>) -> Message {
    Message {
        r#type: Some(MessageType::MsgApp.into()),
        to: Some(2),
        from: Some(1),
        term: Some(term),
        log_term: Some(log_term),
        index: Some(index),
        commit: Some(commit),
        entries,
        ..Message::default()
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[test]
fn link_heartbeats_match_etcds_wire_format() {
    let mut out = BytesMut::new();
    message::encode(&mut out, &link_heartbeat());
    assert_eq!(hex(&out), "00000000000000020808"); // as etcd 3.7 sends it
    let decoded =
        message::decode(&mut out).expect("the heartbeat decodes").expect("the frame is complete");
    assert!(is_link_heartbeat(&decoded));
    // etcd 3.5 sends all fields, including zeros and an empty snapshot.
    let old: &[u8] = &[
        0, 0, 0, 0, 0, 0, 0, 30, 0x08, 8, 0x10, 0, 0x18, 0, 0x20, 0, 0x28, 0, 0x30, 0, 0x40, 0,
        0x4a, 8, 0x12, 6, 0x0a, 0, 0x10, 0, 0x18, 0, 0x50, 0, 0x58, 0, 0x68, 0,
    ];
    let mut old = BytesMut::from(old);
    // The header of 8 bytes contains the length of the body. The computed length equals the 30 in the bytes above.
    let announced = old.len() - 8;
    old[7] = u8::try_from(announced).expect("the length fits in one byte");
    let decoded =
        message::decode(&mut old).expect("the heartbeat decodes").expect("the frame is complete");
    assert!(is_link_heartbeat(&decoded));
    let mut out = BytesMut::new();
    msgappv2::Encoder::default().encode(&mut out, &link_heartbeat());
    assert_eq!(hex(&out), "00");
}

#[test]
fn appends_are_encoded_as_full_messages_or_continuations() {
    let mut encoder = msgappv2::Encoder::default();
    let mut out = BytesMut::new();
    // The first append cannot be a continuation.
    encoder.encode(&mut out, &append(1, 1, 4, 4, vec![entry(1, 5, "a")]));
    // Expected: kind 2, the length of the message, its fields from type to index (12 bytes), the tag and length of the
    // entry (`3a09`), the entry with index 5 (9 bytes), and the commit index (`4004`).
    let leading_fields = "080310021801200128013004";
    // The space is not part of the encoding: the last byte is `61`, the data `a`.
    let entry_5 = "08001001180522016 1".replace(' ', "");
    assert_eq!(hex(&out), format!("02{:016x}{leading_fields}3a09{entry_5}4004", 12 + 2 + 9 + 2));
    out.clear();
    // The second append continues the first, and an empty one continues the second.
    encoder.encode(&mut out, &append(1, 1, 5, 5, vec![entry(1, 6, "b")]));
    encoder.encode(&mut out, &append(1, 1, 6, 6, vec![]));
    // Expected for each: kind 1, the number of entries, each entry after its length, and the commit index. `pad`
    // extends a hex digit to 8 bytes.
    let entry_6 = "080010011806220162";
    let pad = "0".repeat(15);
    let want = format!("01{pad}1{pad}9{entry_6}{pad}5{end}", end = format_args!("01{pad}0{pad}6"));
    assert_eq!(hex(&out), want);
    out.clear();
    // An append after a gap or with a new term is not a continuation.
    encoder.encode(&mut out, &append(1, 1, 9, 6, vec![]));
    assert_eq!(out[0], 2);
    out.clear();
    encoder.encode(&mut out, &append(2, 1, 9, 6, vec![entry(2, 10, "c")]));
    assert_eq!(out[0], 2);
    out.clear();
    encoder.encode(&mut out, &append(2, 2, 10, 6, vec![entry(2, 11, "d")]));
    assert_eq!(out[0], 1);
}

/// Returns appends as a leader sends them: most continue the previous one, some do not.
fn appends() -> impl Strategy<Value = Vec<Message>> {
    // For each append: its relation to the previous one (0 starts a new term, 1 leaves a gap, others continue), its
    // number of entries, and its commit index.
    let step = (0..4u8, 0..4usize, 0..5u64);
    prop::collection::vec(step, 1..20).prop_map(|steps| {
        let (mut term, mut index) = (1, 0);
        let mut log_term = 0;
        let mut messages = Vec::new();
        for (relation, count, commit) in steps {
            match relation {
                0 => term += 1,
                1 => index += 7,
                _ => {}
            }
            let entries = (1..=count as u64).map(|i| entry(term, index + i, "payload")).collect();
            messages.push(append(term, log_term, index, commit, entries));
            index += count as u64;
            log_term = term;
        }
        messages
    })
}

proptest! {
    #[test]
    fn decoded_appends_equal_encoded_ones(messages in appends(), chunk in 1..50usize) {
        let mut encoder = msgappv2::Encoder::default();
        let mut bytes = BytesMut::new();
        for message in &messages {
            encoder.encode(&mut bytes, message);
        }
        let mut decoder = msgappv2::Decoder::new(1, 2);
        let (mut input, mut decoded) = (BytesMut::new(), Vec::new());
        for part in bytes.chunks(chunk) {
            input.extend_from_slice(part);
            while let Some(message) = decoder.decode(&mut input).expect("the encoder's output decodes") {
                decoded.push(message);
            }
        }
        prop_assert_eq!(decoded, messages);
    }

    #[test]
    fn invalid_bytes_do_not_panic(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        let mut input = BytesMut::from(&bytes[..]);
        while let Ok(Some(_)) = message::decode(&mut input) {}
        let mut input = BytesMut::from(&bytes[..]);
        let mut decoder = msgappv2::Decoder::new(1, 2);
        while let Ok(Some(_)) = decoder.decode(&mut input) {}
    }
}

#[test]
fn the_length_of_streamed_messages_is_limited() {
    let message = append(1, 1, 4, 4, vec![entry(1, 5, "payload")]);
    let length = prost::Message::encoded_len(&message) as u64;
    for (max, is_good) in [(length, true), (length - 1, false)] {
        let _limit = STREAM_MESSAGE_BYTES_MAX.set(max);
        let mut input = BytesMut::new();
        message::encode(&mut input, &message);
        let expected = if is_good {
            Ok(Some(message.clone()))
        } else {
            Err(CodecError::TooLong { length, max })
        };
        assert_eq!(message::decode(&mut input), expected);
        let mut input = BytesMut::new();
        msgappv2::Encoder::default().encode(&mut input, &message);
        assert_eq!(msgappv2::Decoder::new(1, 2).decode(&mut input), expected);
    }
}

/// A decoder must reject an excessive length or an unknown kind as soon as it reads it, without waiting for more data.
#[test]
fn excessive_lengths_and_unknown_kinds_are_rejected_without_more_input() {
    let mut input = BytesMut::from(&u64::MAX.to_be_bytes()[..]);
    assert!(matches!(message::decode(&mut input), Err(CodecError::TooLong { .. })));
    let mut input = BytesMut::from(&[9u8][..]);
    let error = msgappv2::Decoder::new(1, 2).decode(&mut input);
    assert_eq!(error, Err(CodecError::UnknownKind { kind: 9 }));
}
