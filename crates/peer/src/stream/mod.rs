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

/// Bytes that are buffered at once before the length of the next frame is known.
const UNANNOUNCED_BYTES_MAX: usize = 4 << 10;

impl Decoder {
    /// Returns the next message, and moves bytes from `received` to `buffer` as it needs them.
    ///
    /// Entries are slices of the buffer, and stay in raft's log. So the buffer gets no more than the codec has reserved: a
    /// large entry is then copied once, and keeps only its own memory alive.
    fn decode(
        &mut self,
        buffer: &mut BytesMut,
        received: &mut &[u8],
    ) -> Result<Option<Message>, CodecError> {
        loop {
            let message = match self {
                Decoder::Append(decoder) => decoder.decode(buffer)?,
                Decoder::Message => message::decode(buffer)?,
            };
            if message.is_some() || received.is_empty() {
                return Ok(message);
            }
            let reserved = buffer.capacity() - buffer.len();
            let count =
                received.len().min(if reserved > 0 { reserved } else { UNANNOUNCED_BYTES_MAX });
            buffer.extend_from_slice(&received[..count]);
            *received = &received[count..];
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftpb::Entry;

    #[test]
    fn a_large_entry_keeps_only_its_own_memory_alive() {
        for (value_bytes, read_bytes) in [(15_000, 1), (15_000, 128 << 10), (600_000, 50_000)] {
            let entry = Entry { data: Some(vec![7; value_bytes].into()), ..Entry::default() };
            let append = Message { entries: vec![entry; 5], ..Message::default() };
            let (mut sent, mut buffer) = (BytesMut::new(), BytesMut::new());
            Encoder::new(StreamKind::Append).encode(&mut sent, &append);
            let mut decoder = Decoder::Append(msgappv2::Decoder::new(1, 2));
            let decode = |mut read| decoder.decode(&mut buffer, &mut read).unwrap();
            let entries = sent.chunks(read_bytes).find_map(decode).unwrap().entries;
            assert_eq!(entries, append.entries);
            for entry in entries {
                let mut memory =
                    entry.data.unwrap().try_into_mut().expect("the memory is not shared");
                memory.clear();
                assert!(!memory.try_reclaim(value_bytes + 100));
            }
        }
    }
}
