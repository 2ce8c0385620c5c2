//! The format of etcd's stream `message`, which can carry all kinds of messages, unlike the stream `msgappv2`. Each
//! message follows its length, which has 8 bytes in big-endian order.
//!
//! Source: etcd `server/etcdserver/api/rafthttp/msg_codec.go`.

use super::{CodecError, decode_message, put_message, take_frame};
use bytes::BytesMut;
use raftpb::Message;

/// Appends a message to the buffer.
pub fn encode(out: &mut BytesMut, message: &Message) {
    put_message(out, message);
}

/// Removes and returns the first message in `input`, or `None` if it is incomplete.
///
/// # Errors
/// If the bytes are not a message.
pub fn decode(input: &mut BytesMut) -> Result<Option<Message>, CodecError> {
    // 0: no type byte precedes the length.
    take_frame(input, 0)?.map(decode_message).transpose()
}
