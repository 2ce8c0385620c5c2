//! Encodes requests as gRPC messages, and decodes the messages of responses. On the wire, a prefix with the length
//! precedes each message.

use crate::Error;
use api::Code;
use bytes::{Bytes, BytesMut};
use grpc::PREFIX_LEN;
use prost::{DecodeError, Message};

/// Encodes a message with its prefix.
pub(crate) fn encode(message: &impl Message) -> Result<Bytes, Error> {
    let mut frame = with_prefix(message.encoded_len())?;
    message.encode(&mut frame).expect("the buffer has the encoded length");
    Ok(frame.freeze())
}

/// Returns a buffer that contains the prefix for a message of `length` bytes, and has capacity for that message.
fn with_prefix(length: usize) -> Result<BytesMut, Error> {
    let prefix = grpc::prefix(length)
        .ok_or_else(|| Error::Invalid(format!("a request of {length} bytes is too long")))?;
    let mut frame = BytesMut::with_capacity(PREFIX_LEN + length);
    frame.extend_from_slice(&prefix);
    Ok(frame)
}

/// Decodes a message whose prefix was removed.
pub(crate) fn decode<M: Message + Default>(message: Bytes) -> Result<M, Error> {
    M::decode(message).map_err(decode_error)
}

fn decode_error(error: DecodeError) -> Error {
    let message = format!("cannot decode the response: {error}");
    Error::InvalidResponse { code: Code::Internal, message }
}

#[cfg(test)]
mod tests {
    use super::{PREFIX_LEN, with_prefix};

    #[test]
    fn a_request_that_is_too_long_for_its_prefix_is_an_error() {
        let short = with_prefix(7).expect("the length fits");
        assert_eq!((&short[..], short.capacity()), (&[0, 0, 0, 0, 7][..], PREFIX_LEN + 7));
        let error =
            with_prefix(1 << 32).expect_err("the length does not fit into four bytes").to_string();
        assert!(error.contains("4294967296 bytes"), "{error}");
    }
}
