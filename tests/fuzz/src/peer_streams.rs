//! Fuzz targets for the streams between members: arbitrary bytes in pieces of various sizes.
//!
//! The result must not depend on the sizes of the pieces. Decoded messages must be equal after they are encoded and
//! decoded again.

use bytes::{BufMut, BytesMut};
use peer::internal::codec::{self, CodecError, msgappv2};
use raftpb::Message;

/// Reads a stream with messages of all types.
pub(crate) fn message(data: &[u8]) {
    let (whole, pieces) = decode_whole_and_split(data, || codec::message::decode);
    assert_eq!(whole, pieces, "the result depends on the sizes of the pieces");
    for message in whole.0 {
        let mut bytes = BytesMut::new();
        codec::message::encode(&mut bytes, &message);
        assert_eq!(codec::message::decode(&mut bytes), Ok(Some(message)));
    }
}

/// Reads a stream of appends.
pub(crate) fn msgappv2(data: &[u8]) {
    let decoder = || {
        let mut decoder = msgappv2::Decoder::new(2, 1);
        move |input: &mut BytesMut| decoder.decode(input)
    };
    let (whole, pieces) = decode_whole_and_split(data, decoder);
    assert_eq!(whole, pieces, "the result depends on the sizes of the pieces");
    // Encode the messages again and compare them. Skip those that member 2 never sends to member 1 on this stream:
    // after an append with a wrong order of entries, for example, encoder and decoder have different positions, as in
    // etcd.
    let is_valid_append = |message: &Message| {
        let indexes = message.entries.iter().map(raftpb::Entry::index);
        let first = message.index().wrapping_add(1);
        indexes.zip(0..).all(|(index, offset)| index == first.wrapping_add(offset))
            && (message.from(), message.to()) == (2, 1)
            && message.r#type() == raftpb::MessageType::MsgApp
            && message.entries.iter().all(|entry| entry.term() <= message.term())
    };
    let (mut encoder, mut decoder) = (msgappv2::Encoder::default(), decoder());
    for message in whole.0.iter().filter(|message| is_valid_append(message)) {
        let mut bytes = BytesMut::new();
        encoder.encode(&mut bytes, message);
        let decoded =
            decoder(&mut bytes).expect("the frame is valid").expect("the frame is complete");
        assert_eq!(decoded.entries, message.entries);
        assert_eq!(
            (decoded.index(), decoded.log_term(), decoded.commit(), decoded.term()),
            (message.index(), message.log_term(), message.commit(), message.term())
        );
    }
}

type Outcome = (Vec<Message>, Result<(), CodecError>);

/// Decodes `data` at once, and in pieces of increasing size.
fn decode_whole_and_split<D>(data: &[u8], decoder: impl Fn() -> D) -> (Outcome, Outcome)
where
    D: FnMut(&mut BytesMut) -> Result<Option<Message>, CodecError>,
{
    let whole = read(decoder(), [data].into_iter());
    let mut rest = data;
    let mut size = 0;
    let pieces = std::iter::from_fn(move || {
        size += 1;
        let (piece, remaining) = rest.split_at(size.min(rest.len()));
        rest = remaining;
        (!piece.is_empty()).then_some(piece)
    });
    (whole, read(decoder(), pieces))
}

fn read<'a>(
    mut decode: impl FnMut(&mut BytesMut) -> Result<Option<Message>, CodecError>,
    pieces: impl Iterator<Item = &'a [u8]>,
) -> Outcome {
    let (mut input, mut messages) = (BytesMut::new(), Vec::new());
    for piece in pieces {
        input.put_slice(piece);
        loop {
            match decode(&mut input) {
                Ok(Some(message)) => messages.push(message),
                Ok(None) => break,
                Err(error) => return (messages, Err(error)),
            }
        }
    }
    (messages, Ok(()))
}
