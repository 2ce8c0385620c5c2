//! The formats of raft messages in the streams between members.
//!
//! There are two codecs, as in etcd: [`message`] and [`msgappv2`]. Both write to a buffer, and decode complete messages
//! from a buffer. An announced length reserves at most `RESERVED_BYTES_MAX` before the data is received.

pub mod message;
pub mod msgappv2;

use bytes::{Buf, Bytes, BytesMut};
use prost::Message as _;
use raftpb::{Message, MessageType};

/// The default maximum size of a message in a stream, in bytes. The limit protects against invalid data, as in etcd.
/// The codecs use `STREAM_MESSAGE_BYTES_MAX`, which has this value unless a test changes it.
pub const MESSAGE_BYTES_MAX: u64 = 512 << 20;

limits::limit! {
    /// Maximum size in bytes of a message in a stream; a longer one ends the stream, as in etcd. In invalid data, the
    /// announced length can be any number.
    const STREAM_MESSAGE_BYTES_MAX: u64 = MESSAGE_BYTES_MAX, random_min 64 << 20;
}

/// More than an entry has with the default of `--max-request-bytes`.
const RESERVED_BYTES_MAX: usize = 2 << 20;

/// The bytes are not a stream of messages. The stream must be closed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CodecError {
    /// The announced length exceeds the limit.
    #[error("message of {length} bytes exceeds the limit of {max}")]
    TooLong {
        /// The announced length.
        length: u64,
        /// The maximum length.
        max: u64,
    },
    /// The bytes are not a valid protobuf message.
    #[error("stream contains an invalid protobuf message")]
    Malformed(#[from] prost::DecodeError),
    /// In the stream for appends, each message starts with a byte for its kind. This byte has an unknown value.
    #[error("stream contains a frame of unknown kind {kind}")]
    UnknownKind {
        /// The value of the byte.
        kind: u8,
    },
}

/// Returns true if the message is a link heartbeat, which only keeps the connection alive. Unlike a heartbeat of raft,
/// it has neither a sender nor a receiver.
pub fn is_link_heartbeat(message: &Message) -> bool {
    message.r#type() == MessageType::MsgHeartbeat && message.from() == 0 && message.to() == 0
}

/// Returns a link heartbeat, see [`is_link_heartbeat`].
pub fn link_heartbeat() -> Message {
    Message { r#type: Some(MessageType::MsgHeartbeat.into()), ..Message::default() }
}

/// Appends a frame: the length of the message as 8 bytes in big-endian order, and then the message.
fn put_message(out: &mut BytesMut, message: &impl prost::Message) {
    use bytes::BufMut;
    let length = message.encoded_len();
    out.reserve(8 + length);
    out.put_u64(length as u64);
    message.encode(out).expect("the buffer has been made large enough");
}

/// Removes `skip` bytes and the frame after them from `input`, and returns the frame without its 8 bytes of length.
/// If the frame is incomplete, reserves space for its rest, and returns `None`.
fn take_frame(input: &mut BytesMut, skip: usize) -> Result<Option<Bytes>, CodecError> {
    let Some(head) = input.get(skip..skip + 8) else { return Ok(None) };
    let length = u64::from_be_bytes(head.try_into().expect("eight bytes"));
    let max = STREAM_MESSAGE_BYTES_MAX.get();
    let too_long = CodecError::TooLong { length, max };
    if length > max {
        return Err(too_long);
    }
    let length = usize::try_from(length).map_err(|_| too_long)?;
    if input.len() - skip - 8 < length {
        input.reserve((skip + 8 + length).min(RESERVED_BYTES_MAX).saturating_sub(input.len()));
        return Ok(None);
    }
    input.advance(skip + 8);
    Ok(Some(input.split_to(length).freeze()))
}

fn decode_message(frame: Bytes) -> Result<Message, CodecError> {
    Ok(Message::decode(frame)?)
}

#[cfg(test)]
mod tests;
