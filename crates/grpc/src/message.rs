//! The framing of gRPC messages: a compression flag of one byte, a length of four bytes, and the content.
//! [`MessageReader`] finds the requests in the data that a server receives, and the responses in the data that a client
//! receives.
//!
//! - A message that arrives in one piece is returned as a slice of the received data. Only a message in several pieces
//!   is copied.
//! - Memory is allocated for received bytes, not for the announced length, except with [`MessageReader::with_reserve`].
//!
//! Compat: the error texts for invalid or oversized messages are those of grpc-go.

use crate::{Code, Status, gzip};
use bytes::{Buf as _, Bytes, BytesMut};

/// Bytes of the flag and the length before each message.
pub const PREFIX_LEN: usize = 5;

/// Finds the messages in received data.
#[derive(Debug, Default)]
pub struct MessageReader {
    prefix: [u8; PREFIX_LEN],
    /// The number of received bytes in `prefix`.
    prefix_len: usize,
    /// The received content of an incomplete message, without the prefix.
    body: BytesMut,
    /// See [`MessageReader::with_reserve`].
    reserve_max: usize,
}

/// A message with its flag: 1 if it is compressed.
#[derive(Debug, PartialEq, Eq)]
struct Message {
    flag: u8,
    body: Bytes,
}

/// The error for a message that exceeds the limit. Contains the announced length in bytes.
#[derive(Debug, PartialEq, Eq)]
struct TooLarge(usize);

impl MessageReader {
    /// Returns a reader that allocates memory for an incomplete message before its content arrives, up to `reserve_max`
    /// bytes. This avoids copies while a large message grows, but the memory is wasted if the sender announces a long
    /// message and does not send it.
    #[must_use]
    pub fn with_reserve(reserve_max: usize) -> Self {
        Self { reserve_max, ..Self::default() }
    }

    /// Removes the next message from `data`, and returns its content, decompressed if necessary. If the message is
    /// incomplete, stores all of `data` for the next call, and returns `None`.
    ///
    /// A message may have at most `max` bytes, both before and after decompression. `allows_compression` is true if the
    /// header fields of the call announced compression; otherwise, a compressed message is invalid.
    ///
    /// # Errors
    /// The message is too large or invalid. The rest of the stream is unusable.
    #[inline]
    pub fn next_message(
        &mut self,
        data: &mut Bytes,
        allows_compression: bool,
        max: usize,
    ) -> Result<Option<Bytes>, Status> {
        self.next_message_with(data, allows_compression, max, |body| gzip::decompress(&body, max))
    }

    /// Like [`MessageReader::next_message`], but passes a compressed message to `decompress`.
    ///
    /// # Errors
    /// Those of `next_message` and of `decompress`.
    #[inline]
    pub fn next_message_with(
        &mut self,
        data: &mut Bytes,
        allows_compression: bool,
        max: usize,
        decompress: impl FnOnce(Bytes) -> Result<Bytes, Status>,
    ) -> Result<Option<Bytes>, Status> {
        match self.split_message(data, max) {
            Ok(None) => Ok(None),
            Ok(Some(Message { flag: 0, body })) => Ok(Some(body)),
            Ok(Some(Message { flag: 1, body })) if allows_compression => decompress(body).map(Some),
            Ok(Some(message)) => Err(unsupported_flag(message.flag)),
            Err(TooLarge(len)) => Err(message_too_large(len, max)),
        }
    }

    #[inline]
    fn split_message(&mut self, data: &mut Bytes, max: usize) -> Result<Option<Message>, TooLarge> {
        if self.prefix_len < PREFIX_LEN {
            let count = data.len().min(PREFIX_LEN - self.prefix_len);
            self.prefix[self.prefix_len..][..count].copy_from_slice(&data[..count]);
            self.prefix_len += count;
            data.advance(count);
            if self.prefix_len < PREFIX_LEN {
                return Ok(None);
            }
        }
        let [flag, len @ ..] = self.prefix;
        let len = u32::from_be_bytes(len) as usize;
        if len > max {
            return Err(TooLarge(len));
        }
        let missing_bytes = len - self.body.len();
        let body = if data.len() < missing_bytes {
            if self.body.is_empty() {
                self.body.reserve(len.min(self.reserve_max));
            }
            self.body.extend_from_slice(data);
            data.clear();
            return Ok(None);
        } else if self.body.is_empty() {
            data.split_to(len)
        } else {
            self.body.extend_from_slice(&data.split_to(missing_bytes));
            std::mem::take(&mut self.body).freeze()
        };
        self.prefix_len = 0;
        Ok(Some(Message { flag, body }))
    }

    /// Returns true if the reader has received only a part of a message.
    #[must_use]
    pub fn is_incomplete(&self) -> bool {
        self.prefix_len > 0
    }

    /// Returns the announced length of an incomplete message, or 0.
    #[must_use]
    #[inline]
    pub fn announced_len(&self) -> usize {
        let [_, len @ ..] = self.prefix;
        if self.prefix_len == PREFIX_LEN { u32::from_be_bytes(len) as usize } else { 0 }
    }

    /// Returns the memory that is allocated for an incomplete message, in bytes.
    #[must_use]
    pub fn capacity(&self) -> usize {
        self.body.capacity()
    }
}

/// Returns the error for an unknown flag, or for a compressed message that the header fields did not announce.
fn unsupported_flag(flag: u8) -> Status {
    if flag == 1 {
        let text = "grpc: compressed flag set with identity or empty encoding";
        return Status::new(Code::Internal, text);
    }
    Status::new(Code::Internal, format!("grpc: received unexpected payload format {flag}"))
}

/// Returns the error for a message of `len` bytes that exceeds the limit.
#[must_use]
pub fn message_too_large(len: usize, max: usize) -> Status {
    let text = format!("grpc: received message larger than max ({len} vs. {max})");
    Status::new(Code::ResourceExhausted, text)
}

/// Returns the prefix of an uncompressed message of `len` bytes, or `None` if this is too long for gRPC.
#[inline]
#[must_use]
pub fn prefix(len: usize) -> Option<[u8; PREFIX_LEN]> {
    let [a, b, c, d] = u32::try_from(len).ok()?.to_be_bytes();
    Some([0, a, b, c, d])
}

/// Joins `parts` to an uncompressed gRPC message, and returns it with its prefix. The result is not an HTTP/2 frame.
///
/// If the message is too long for gRPC, the prefix announces the maximum length, so that the receiver rejects the
/// message.
#[must_use]
pub fn frame(parts: &[&[u8]]) -> Bytes {
    let len = parts.iter().map(|part| part.len()).sum();
    let mut frame = BytesMut::with_capacity(PREFIX_LEN + len);
    frame.extend_from_slice(&prefix(len).unwrap_or([0, 0xff, 0xff, 0xff, 0xff]));
    parts.iter().for_each(|part| frame.extend_from_slice(part));
    frame.freeze()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn messages_are_reassembled_however_the_input_is_split(
            messages in prop::collection::vec(
                (any::<u8>(), prop::collection::vec(any::<u8>(), 0..40)), 0..8),
            // The length of each piece of input, minus one.
            cuts in prop::collection::vec(0..20_usize, 1..20),
            // The stream ends with this many bytes of an incomplete prefix.
            trailing_bytes in 0..5_usize,
            reserve_max in 0..50_usize,
        ) {
            let mut stream = Vec::new();
            for (flag, body) in &messages {
                let start = stream.len();
                stream.extend_from_slice(&frame(&[body]));
                stream[start] = *flag;
            }
            stream.extend_from_slice(&vec![0; trailing_bytes]);
            let mut remaining = Bytes::from(stream);
            let mut reader = MessageReader::with_reserve(reserve_max);
            let mut messages_read = Vec::new();
            let mut cuts = cuts.iter().cycle();
            while !remaining.is_empty() {
                let mut piece = remaining.split_to((cuts.next().unwrap() + 1).min(remaining.len()));
                while let Some(message) = reader.split_message(&mut piece, 40).unwrap() {
                    messages_read.push((message.flag, message.body.to_vec()));
                }
                prop_assert!(piece.is_empty());
            }
            prop_assert_eq!(messages_read, messages);
            prop_assert_eq!(reader.is_incomplete(), trailing_bytes > 0);
        }
    }

    #[test]
    fn a_message_that_decompresses_to_the_limit_can_arrive_in_pieces() {
        let (text, max) = ([7; 1000], 1000);
        let compressed = gzip::compress([&text[..]].into_iter()).expect("the output is in memory");
        let len = u32::try_from(compressed.len()).unwrap().to_be_bytes();
        let stream = [&[1][..], &len, &compressed].concat();
        for cut in 1..stream.len() {
            let mut reader = MessageReader::default();
            let [mut first, mut second] =
                [&stream[..cut], &stream[cut..]].map(Bytes::copy_from_slice);
            assert_eq!(reader.next_message(&mut first, true, max), Ok(None));
            assert_eq!(
                reader.next_message(&mut second, true, max),
                Ok(Some(text[..].to_vec().into()))
            );
            assert!(!reader.is_incomplete());
        }
    }

    #[test]
    fn a_complete_message_is_not_copied_and_a_large_one_is_rejected() {
        // A message of 3 bytes, which is the limit below, and the prefix of a message of 4 bytes.
        let mut data = Bytes::from_static(b"\0\0\0\0\x03abc\0\0\0\0\x04");
        let start = data.as_ptr();
        let mut reader = MessageReader::default();
        let message = reader.split_message(&mut data, 3).unwrap().unwrap();
        assert_eq!(
            (&message.body[..], message.body.as_ptr()),
            (&b"abc"[..], start.wrapping_add(5))
        );
        assert_eq!(reader.split_message(&mut data, 3), Err(TooLarge(4)));
    }

    #[test]
    fn memory_for_an_announced_message_is_limited() {
        for (announced, reserve_max, expected) in
            [(500_usize, 500, 500), (501, 500, 500), (1 << 30, 500, 500), (95, 500, 95)]
        {
            let mut reader = MessageReader::with_reserve(reserve_max);
            let prefix = prefix(announced).expect("a valid length");
            let mut data = Bytes::from([&prefix[..], b"abc"].concat());
            assert_eq!(reader.next_message(&mut data, false, usize::MAX), Ok(None));
            assert_eq!(reader.capacity(), expected, "{announced}");
            // An idle stream needs no memory, however large its last message was.
            if expected == announced {
                let mut rest = vec![0; announced - 3].into();
                let message = reader.next_message(&mut rest, false, usize::MAX);
                assert_eq!(
                    message.map(|message| message.map_or(0, |body| body.len())),
                    Ok(announced)
                );
                assert_eq!(reader.capacity(), 0, "{announced}");
            }
        }
    }
}
