//! The preface of HTTP/2 (RFC 9113, section 3.4). The server and the proxy read it to serve HTTP/2
//! and HTTP/1 on the same port.

use bytes::{Bytes, BytesMut};
use std::io;
use tokio::io::{AsyncRead, AsyncReadExt as _};

/// The first bytes that a client sends on every HTTP/2 connection.
pub const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// The value of `SETTINGS_MAX_CONCURRENT_STREAMS` by which a client requests service from a member that has not caught up since
/// its start. A client's setting limits only pushed streams, which gRPC does not use, so it has no effect on other servers.
pub const ALLOWS_OLD_DATA: u32 = u32::from_be_bytes(*b"Qold");

/// Reads until the received bytes are the whole preface, or differ from it. Returns these bytes;
/// all later ones stay in `stream`. If the client closes the connection before that, returns the
/// bytes so far, which can be none.
///
/// # Errors
/// The connection has failed.
pub async fn read_preface(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Bytes> {
    let mut first_bytes = BytesMut::with_capacity(PREFACE.len());
    while first_bytes.len() < PREFACE.len() && PREFACE.starts_with(&first_bytes) {
        let mut rest = (&mut *stream).take((PREFACE.len() - first_bytes.len()) as u64);
        if rest.read_buf(&mut first_bytes).await? == 0 {
            break;
        }
    }
    Ok(first_bytes.freeze())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn reading_the_preface_loses_no_bytes_of_the_connection() {
        // `expected` is `None` for HTTP/1, where the number of returned bytes depends on `cut`, the position at which
        // the data is split into two reads.
        for (sent, expected) in [
            (&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0"[..], Some(&PREFACE[..])),
            (b"PRI * HTTP/2.0\r\n\r\nSM", Some(b"PRI * HTTP/2.0\r\n\r\nSM")),
            (b"", Some(b"")),
            (b"PUT /v3/kv/put HTTP/1.1\r\nHost: a\r\n\r\n", None),
        ] {
            for cut in 0..=sent.len() {
                let mut stream = sent[..cut].chain(&sent[cut..]);
                let first_bytes = read_preface(&mut stream).await.expect("the stream is in memory");
                assert!(expected.is_none_or(|expected| first_bytes == expected), "cut at {cut}");
                let mut rest = Vec::new();
                stream.read_to_end(&mut rest).await.expect("the stream is in memory");
                assert_eq!([&first_bytes[..], &rest].concat(), sent);
            }
        }
    }
}
