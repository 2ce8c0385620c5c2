//! The frames of an HTTP/2 client, for tests that need more control than a library permits.
#![allow(missing_docs, reason = "the names are those of RFC 9113")]
#![allow(clippy::missing_panics_doc, reason = "a panic fails the test")]

use bytes::{Buf as _, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt as _};

pub const DATA: u8 = 0;
pub const HEADERS: u8 = 1;
pub const PRIORITY: u8 = 2;
pub const RST_STREAM: u8 = 3;
pub const SETTINGS: u8 = 4;
pub const PUSH_PROMISE: u8 = 5;
pub const PING: u8 = 6;
pub const GOAWAY: u8 = 7;
pub const WINDOW_UPDATE: u8 = 8;
pub const CONTINUATION: u8 = 9;

pub const END_STREAM: u8 = 1;
pub const ACK: u8 = 1;
pub const END_HEADERS: u8 = 4;
pub const PADDED: u8 = 8;

pub const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// A received frame.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Frame {
    pub kind: u8,
    pub flags: u8,
    pub id: u32,
    pub payload: Bytes,
}

impl Frame {
    /// Removes and returns the first frame of `input`, if it is complete.
    pub fn take(input: &mut BytesMut) -> Option<Self> {
        let head: [u8; 9] = *input.first_chunk()?;
        let len = u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize;
        if input.len() < 9 + len {
            return None;
        }
        input.advance(9);
        let payload = input.split_to(len).freeze();
        let id = u32::from_be_bytes(head[5..].try_into().expect("four bytes"));
        Some(Self { kind: head[3], flags: head[4], id, payload })
    }

    /// Reads the next frame. Returns `None` at the end of the connection.
    pub async fn read(stream: &mut (impl AsyncRead + Unpin)) -> Option<Self> {
        let mut input = BytesMut::zeroed(9);
        stream.read_exact(&mut input).await.ok()?;
        let len = u32::from_be_bytes([0, input[0], input[1], input[2]]) as usize;
        input.resize(9 + len, 0);
        stream.read_exact(&mut input[9..]).await.ok()?;
        Self::take(&mut input)
    }

    /// Returns the number at position `position` of the payload.
    #[must_use]
    pub fn number(&self, position: usize) -> u32 {
        u32::from_be_bytes(self.payload[position..position + 4].try_into().expect("four bytes"))
    }

    #[must_use]
    pub fn ends(&self) -> bool {
        matches!(self.kind, DATA | HEADERS) && self.flags & END_STREAM != 0
    }
}

#[must_use]
pub fn frame(kind: u8, flags: u8, id: u32, payload: &[u8]) -> Vec<u8> {
    let len = u32::try_from(payload.len()).expect("a frame is short").to_be_bytes();
    let mut bytes = vec![len[1], len[2], len[3], kind, flags];
    bytes.extend_from_slice(&id.to_be_bytes());
    bytes.extend_from_slice(payload);
    bytes
}

#[must_use]
pub fn setting(id: u16, value: u32) -> Vec<u8> {
    [&id.to_be_bytes()[..], &value.to_be_bytes()].concat()
}

/// Encodes a header block with literals only.
#[must_use]
pub fn block(fields: &[(&str, &str)]) -> Vec<u8> {
    let mut block = Vec::new();
    for (name, value) in fields {
        block.push(0);
        for text in [name, value] {
            let len = u8::try_from(text.len()).ok().filter(|len| *len < 127);
            block.push(len.expect("a test's texts are short"));
            block.extend_from_slice(text.as_bytes());
        }
    }
    block
}

/// Encodes the header block of a gRPC call.
#[must_use]
pub fn call(path: &str) -> Vec<u8> {
    call_with(path, &[])
}

#[must_use]
pub fn call_with(path: &str, more: &[(&str, &str)]) -> Vec<u8> {
    let mut fields = vec![
        (":method", "POST"),
        (":scheme", "http"),
        (":path", path),
        (":authority", "x"),
        ("content-type", "application/grpc"),
        ("te", "trailers"),
    ];
    fields.extend_from_slice(more);
    block(&fields)
}

/// Returns a gRPC message with its prefix.
#[must_use]
pub fn message(text: &[u8]) -> Vec<u8> {
    let len = u32::try_from(text.len()).expect("a message is short").to_be_bytes();
    [&[0], &len[..], text].concat()
}

/// Returns the preface, empty settings, and the acknowledgement of the server's settings.
#[must_use]
pub fn opening() -> Vec<u8> {
    [PREFACE, &frame(SETTINGS, 0, 0, &[]), &frame(SETTINGS, ACK, 0, &[])].concat()
}
