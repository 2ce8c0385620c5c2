//! The format of the stream for appends (`MsgApp`). An append that continues the previous one is sent as a
//! continuation, which has only the entries and the commit index, and omits the member ids, the terms and the previous
//! index:
//!
//! ```text
//! u8 0                                             link heartbeat
//! u8 1, u64 count, count x (u64 length, entry), u64 commit    continues the last append
//! u8 2, u64 length, message                        any other append
//! ```
//!
//! Numbers are big-endian. Both sides store the term of the last append and the index of its last entry. Both numbers
//! are 0 at the start of a connection. Source: etcd rafthttp/msgappv2_codec.go.

use super::{
    CodecError, STREAM_MESSAGE_BYTES_MAX, decode_message, link_heartbeat, put_message, take_frame,
};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use prost::Message as _;
use raftpb::{Entry, Message, MessageType};

const HEARTBEAT: u8 = 0;
const CONTINUATION: u8 = 1;
const FULL: u8 = 2;

/// The term of the last append, and the index of its last entry. The encoder and the decoder both track them.
#[derive(Debug, Default)]
struct Position {
    term: u64,
    index: u64,
}

impl Position {
    /// Returns the position after an append that was sent in full. If the append has no entries, the index is that of
    /// the preceding entry, `message.index`.
    fn after_full(message: &Message) -> Position {
        let index = message.entries.last().map_or(message.index(), Entry::index);
        Position { term: message.term(), index }
    }
}

/// Encodes the messages of one stream.
#[derive(Debug, Default)]
pub struct Encoder(Position);

impl Encoder {
    /// Writes a `MsgApp`, or a link heartbeat, to the end of the buffer. A link heartbeat only shows that the
    /// connection is alive, and is not a raft message.
    pub fn encode(&mut self, out: &mut BytesMut, message: &Message) {
        if super::is_link_heartbeat(message) {
            out.put_u8(HEARTBEAT);
            return;
        }
        // The decoder uses the stored term for both `term` and `log_term`, so all three must be equal.
        let continues = self.0.index == message.index()
            && self.0.term == message.log_term()
            && message.log_term() == message.term();
        if continues {
            let entry_bytes: usize =
                message.entries.iter().map(|entry| 8 + entry.encoded_len()).sum();
            out.reserve(1 + 8 + entry_bytes + 8);
            out.put_u8(CONTINUATION);
            out.put_u64(message.entries.len() as u64);
            for entry in &message.entries {
                put_message(out, entry);
            }
            out.put_u64(message.commit());
            self.0.index += message.entries.len() as u64;
        } else {
            out.put_u8(FULL);
            put_message(out, message);
            self.0 = Position::after_full(message);
        }
    }
}

/// Decodes the messages of one stream, and restores the omitted fields of continuations.
#[derive(Debug)]
pub struct Decoder {
    position: Position,
    from: u64,
    to: u64,
    /// A continuation whose entries are not completely received.
    partial: Option<Partial>,
}

#[derive(Debug)]
struct Partial {
    /// The number of entries that are not received yet.
    missing: u64,
    entries: Vec<Entry>,
    /// The encoded length of the received entries in bytes, including the 8 bytes of each length field.
    bytes: u64,
}

impl Decoder {
    /// Creates a decoder for a stream from member `from` to member `to`.
    pub fn new(from: u64, to: u64) -> Decoder {
        Decoder { position: Position::default(), from, to, partial: None }
    }

    /// Removes and returns the first message in `input`. Returns `None` if the message is incomplete. If the incomplete
    /// message is a continuation, the decoder removes the complete entries from `input`, and keeps them for the next
    /// call.
    ///
    /// # Errors
    /// If the bytes are not a valid frame, or the message exceeds `STREAM_MESSAGE_BYTES_MAX`.
    pub fn decode(&mut self, input: &mut BytesMut) -> Result<Option<Message>, CodecError> {
        if let Some(partial) = self.partial.take() {
            return self.decode_continuation(partial, input);
        }
        match input.first() {
            None => Ok(None),
            Some(&HEARTBEAT) => {
                input.advance(1);
                Ok(Some(link_heartbeat()))
            }
            Some(&CONTINUATION) => {
                let Some(mut count) = input.get(1..9) else { return Ok(None) };
                let partial = Partial { missing: count.get_u64(), entries: Vec::new(), bytes: 0 };
                input.advance(9);
                self.decode_continuation(partial, input)
            }
            Some(&FULL) => {
                let Some(frame) = take_frame(input, 1)? else { return Ok(None) };
                let message = decode_message(frame)?;
                self.position = Position::after_full(&message);
                Ok(Some(message))
            }
            Some(&kind) => Err(CodecError::UnknownKind { kind }),
        }
    }

    fn decode_continuation(
        &mut self,
        mut partial: Partial,
        input: &mut BytesMut,
    ) -> Result<Option<Message>, CodecError> {
        while partial.missing > 0 {
            let Some(frame) = take_frame(input, 0)? else {
                self.partial = Some(partial);
                return Ok(None);
            };
            // The limit applies to the whole message, not to each entry.
            partial.bytes += frame.len() as u64 + 8;
            let max = STREAM_MESSAGE_BYTES_MAX.get();
            if partial.bytes > max {
                let length = partial.bytes;
                return Err(CodecError::TooLong { length, max });
            }
            partial.entries.push(decode_entry(frame)?);
            partial.missing -= 1;
        }
        if input.len() < 8 {
            self.partial = Some(partial);
            return Ok(None);
        }
        let commit = input.get_u64();
        let index = self.position.index;
        self.position.index = index.wrapping_add(partial.entries.len() as u64);
        Ok(Some(Message {
            r#type: Some(MessageType::MsgApp.into()),
            to: Some(self.to),
            from: Some(self.from),
            term: Some(self.position.term),
            log_term: Some(self.position.term),
            index: Some(index),
            commit: Some(commit),
            entries: partial.entries,
            ..Message::default()
        }))
    }
}

fn decode_entry(frame: Bytes) -> Result<Entry, CodecError> {
    Ok(Entry::decode(frame)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_length_of_continuations_is_limited() {
        let _limit = STREAM_MESSAGE_BYTES_MAX.set(1000);
        let entry = Entry { index: Some(1), term: Some(1), ..Entry::default() };
        let mut encoded_entry = BytesMut::new();
        put_message(&mut encoded_entry, &entry);
        // Decodes the last entry of a continuation whose earlier entries had `before` bytes.
        let decodes_after = |before: u64| {
            let mut decoder = Decoder::new(1, 2);
            decoder.partial = Some(Partial { missing: 1, entries: Vec::new(), bytes: before });
            let mut input = encoded_entry.clone();
            let commit = 1;
            input.put_u64(commit);
            decoder.decode(&mut input).map(|message| message.is_some())
        };
        let before_max = 1000 - encoded_entry.len() as u64;
        assert_eq!(decodes_after(before_max), Ok(true));
        for before in [before_max + 1, 1000] {
            assert!(matches!(decodes_after(before), Err(CodecError::TooLong { .. })), "{before}");
        }
    }
}
