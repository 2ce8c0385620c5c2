//! Long-lived streams of messages. The receiver opens a stream: member A sends a request to member B, and B writes its
//! messages for A to the response as long as the connection exists.
//!
//! There are two kinds: one for appends (`MsgApp`, in etcd's format msgappv2), which are most of the traffic, and one
//! for all other messages except snapshots.

mod reader;
mod writer;

pub(crate) use reader::read_streams;
pub(crate) use writer::{StreamQueue, stream_queue};

use crate::codec::msgappv2;
use crate::codec::{CodecError, message};
use bytes::BytesMut;
use raftpb::Message;

/// The kind of a stream, which determines its format and the messages that it carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StreamKind {
    /// Appends.
    Append,
    /// All other messages except snapshots, and also appends while the stream for appends is not open.
    Message,
}

impl StreamKind {
    /// Returns the path below `/raft/stream/`.
    pub(crate) fn path(self) -> &'static str {
        match self {
            StreamKind::Append => "msgapp",
            StreamKind::Message => "message",
        }
    }

    pub(crate) fn of_path(path: &str) -> Option<StreamKind> {
        [StreamKind::Append, StreamKind::Message].into_iter().find(|kind| kind.path() == path)
    }
}

/// Number of link heartbeats that a stream sends during one read timeout, so that the receiver does not close an idle
/// stream. Unlike raft's heartbeats, they are not passed to raft.
const HEARTBEATS_PER_TIMEOUT: u32 = 3;

limits::limit! {
    /// Maximum number of messages that wait to be written to one stream, as in etcd. Further messages are dropped; raft
    /// sends them again, except proposals. The limit is high enough for a burst of appends, and bounds the memory usage
    /// if the connection is dead.
    pub(crate) const STREAM_MESSAGES_MAX: usize = 4096, random_min 1;
}

enum Encoder {
    Append(msgappv2::Encoder),
    Message,
}

impl Encoder {
    fn new(kind: StreamKind) -> Encoder {
        match kind {
            StreamKind::Append => Encoder::Append(msgappv2::Encoder::default()),
            StreamKind::Message => Encoder::Message,
        }
    }

    fn encode(&mut self, out: &mut BytesMut, message: &Message) {
        match self {
            Encoder::Append(encoder) => encoder.encode(out, message),
            Encoder::Message => message::encode(out, message),
        }
    }
}

enum Decoder {
    Append(msgappv2::Decoder),
    Message,
}

impl Decoder {
    fn decode(&mut self, input: &mut BytesMut) -> Result<Option<Message>, CodecError> {
        match self {
            Decoder::Append(decoder) => decoder.decode(input),
            Decoder::Message => message::decode(input),
        }
    }
}
