//! Compression of single messages with gzip, the only compression that etcd supports.
//!
//! Invariant: decompression stops at the maximum length of a message, so that a small compressed
//! message cannot exhaust the memory.

use crate::{Code, Status};
use bytes::Bytes;
use flate2::Compression;
use flate2::bufread::MultiGzDecoder;
use flate2::write::GzEncoder;
use std::io::{self, Read as _, Write as _};

/// The value of `grpc-encoding`.
pub const NAME: &str = "gzip";

/// Validates the value of the header field `grpc-encoding`. Returns true if it announces gzip, and
/// false if the messages are not compressed. `encoding` is empty if the field is missing.
///
/// # Errors
/// `Unimplemented` for any encoding other than `gzip` and `identity`.
pub fn is_announced(encoding: &[u8]) -> Result<bool, Status> {
    match encoding {
        b"" | b"identity" => Ok(false),
        encoding if encoding == NAME.as_bytes() => Ok(true),
        encoding => {
            let encoding = String::from_utf8_lossy(encoding);
            let text =
                format!("grpc: Decompressor is not installed for grpc-encoding {encoding:?}");
            Err(Status::new(Code::Unimplemented, text))
        }
    }
}

/// Decompresses a message. `max` is the maximum length of the result in bytes.
///
/// # Errors
/// The message is too large or invalid. The error texts are those of grpc-go.
pub fn decompress(compressed: &[u8], max: usize) -> Result<Bytes, Status> {
    let mut message = Vec::new();
    let read = MultiGzDecoder::new(compressed).take(max as u64 + 1).read_to_end(&mut message);
    if let Err(error) = read {
        return Err(Status::new(Code::Internal, error_text(&error.to_string())));
    }
    if message.len() > max {
        let text = format!("grpc: received message after decompression larger than max {max}");
        return Err(Status::new(Code::ResourceExhausted, text));
    }
    Ok(message.into())
}

/// Translates the error text of [`flate2`] into the text that grpc-go reports for the same problem.
fn error_text(error: &str) -> &'static str {
    match error {
        "invalid gzip header" => "grpc: failed to decompress the message: gzip: invalid header",
        "unexpected end of file" | "incomplete deflate stream" => {
            "grpc: failed to read decompressed data: unexpected EOF"
        }
        "corrupt gzip stream does not have a matching checksum" => {
            "grpc: failed to read decompressed data: gzip: invalid checksum"
        }
        _ => "grpc: failed to read decompressed data: flate: corrupt input",
    }
}

/// Compresses a message that consists of several slices. Uses the fastest compression level, because the HTTP/2 server
/// calls this function in the task of the connection, and all other calls on that connection wait until it returns.
///
/// # Errors
/// No error is expected, because the output stays in memory.
pub fn compress<'a>(message: impl Iterator<Item = &'a [u8]>) -> io::Result<Bytes> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    for piece in message {
        encoder.write_all(piece)?;
    }
    encoder.finish().map(Bytes::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn compressed(message: &[u8]) -> Bytes {
        compress(message.chunks(7)).expect("the output is in memory")
    }

    #[test]
    fn messages_are_decompressed_up_to_a_limit() {
        let message = [7; 100_000];
        let compressed = compressed(&message);
        assert!(compressed.len() < 1000);
        assert_eq!(
            decompress(&compressed, 100_000).expect("the message is within the limit"),
            message[..]
        );
        let rejected = decompress(&compressed, 99_999).expect_err("the message exceeds the limit");
        assert_eq!(rejected.code, Code::ResourceExhausted);
        let text = "grpc: received message after decompression larger than max 99999";
        assert_eq!(rejected.message, text);
    }

    /// A message can be a concatenation of gzip streams, because Go's library accepts this. The length limit applies to
    /// their total.
    #[test]
    fn concatenated_gzip_streams_are_decompressed_as_one_message() {
        let message = [compressed(b"some "), compressed(b""), compressed(b"text")].concat();
        assert_eq!(decompress(&message, 9).expect("a valid message"), "some text");
        let rejected = decompress(&message, 8).expect_err("the message is too long");
        assert_eq!(rejected.code, Code::ResourceExhausted);
    }

    #[test]
    fn invalid_messages_are_rejected() {
        let valid = compressed(b"some text");
        // A gzip stream has a header of ten bytes, then the compressed data, then a checksum and a length of four bytes
        // each.
        let (mut wrong_checksum, mut corrupt_data) = (valid.to_vec(), valid.to_vec());
        wrong_checksum[valid.len() - 5] ^= 1;
        corrupt_data[10] = 0xff;
        for (invalid, error) in [
            (&valid[..valid.len() - 9], "unexpected EOF"),
            (b"not gzip at all, really", "gzip: invalid header"),
            (&wrong_checksum, "gzip: invalid checksum"),
            (&corrupt_data, "flate: corrupt input"),
        ] {
            let rejected = decompress(invalid, 100).expect_err("the gzip stream is corrupt");
            assert_eq!(rejected.code, Code::Internal);
            assert!(rejected.message.ends_with(error), "{rejected} does not end with: {error}");
        }
    }
}
