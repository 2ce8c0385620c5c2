//! Encodes the status of a gRPC call as header fields.

use crate::hpack::encode::field;
use grpc::{Status, escape};

/// The header block for the status OK: `grpc-status: 0`, as an HPACK literal that the client does not add to its
/// dynamic table.
pub(crate) const OK_BLOCK: &[u8] = b"\x00\x0bgrpc-status\x010";

/// Appends a status to a header block.
pub(crate) fn encode(status: &Status, block: &mut Vec<u8>) {
    if *status == Status::OK {
        block.extend_from_slice(OK_BLOCK);
        return;
    }
    let code = status.code as u8;
    let digits = [b'0' + code / 10, b'0' + code % 10];
    let digits = if code < 10 { &digits[1..] } else { &digits[..] };
    field(block, b"grpc-status", digits);
    if !status.message.is_empty() {
        field(block, b"grpc-message", escape(&status.message).as_bytes());
    }
    if !status.details.is_empty() {
        // `details` is already encoded in base64.
        field(block, b"grpc-status-details-bin", status.details.as_bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use grpc::Code;

    #[test]
    fn status_codes_are_encoded_with_one_or_two_digits() {
        let block = |status: Status| {
            let mut block = Vec::new();
            encode(&status, &mut block);
            block
        };
        assert_eq!(block(Status::OK), OK_BLOCK);
        assert_eq!(block(Status::new(Code::NotFound, "")), b"\x00\x0bgrpc-status\x015");
        let both = block(Status::new(Code::Unauthenticated, "no"));
        assert_eq!(both, b"\x00\x0bgrpc-status\x0216\x00\x0cgrpc-message\x02no");
    }

    #[test]
    fn status_details_are_encoded_unchanged() {
        let mut block = Vec::new();
        let status = Status { details: "CAg".into(), ..Status::new(Code::DataLoss, "") };
        encode(&status, &mut block);
        assert_eq!(block, b"\x00\x0bgrpc-status\x0215\x00\x17grpc-status-details-bin\x03CAg");
    }
}
