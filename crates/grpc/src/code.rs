//! gRPC status codes.

/// A gRPC status code.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[allow(missing_docs, reason = "the names are gRPC's")]
pub enum Code {
    Ok = 0,
    Cancelled = 1,
    Unknown = 2,
    InvalidArgument = 3,
    DeadlineExceeded = 4,
    NotFound = 5,
    AlreadyExists = 6,
    PermissionDenied = 7,
    ResourceExhausted = 8,
    FailedPrecondition = 9,
    Aborted = 10,
    OutOfRange = 11,
    Unimplemented = 12,
    Internal = 13,
    Unavailable = 14,
    DataLoss = 15,
    Unauthenticated = 16,
}

impl Code {
    const ALL: [Self; 17] = [
        Self::Ok,
        Self::Cancelled,
        Self::Unknown,
        Self::InvalidArgument,
        Self::DeadlineExceeded,
        Self::NotFound,
        Self::AlreadyExists,
        Self::PermissionDenied,
        Self::ResourceExhausted,
        Self::FailedPrecondition,
        Self::Aborted,
        Self::OutOfRange,
        Self::Unimplemented,
        Self::Internal,
        Self::Unavailable,
        Self::DataLoss,
        Self::Unauthenticated,
    ];

    /// Returns the status code with this number, or `Unknown` for other numbers.
    #[must_use]
    pub fn from_i32(number: i32) -> Self {
        let code = usize::try_from(number).ok().and_then(|at| Self::ALL.get(at));
        code.copied().unwrap_or(Self::Unknown)
    }

    /// Parses the decimal number of a status code, as in the header `grpc-status`. Returns `Unknown` for any other
    /// text, also for a number with a leading zero.
    #[must_use]
    pub fn from_bytes(digits: &[u8]) -> Self {
        match digits {
            [digit @ b'0'..=b'9'] => Self::from_i32(i32::from(digit - b'0')),
            [b'1', digit @ b'0'..=b'9'] => Self::from_i32(10 + i32::from(digit - b'0')),
            _ => Self::Unknown,
        }
    }
}

impl From<i32> for Code {
    fn from(number: i32) -> Self {
        Self::from_i32(number)
    }
}

impl From<Code> for i32 {
    fn from(code: Code) -> Self {
        code as Self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_are_parsed_from_digits() {
        for number in 0..17 {
            let code = Code::from_i32(number);
            assert_eq!(i32::from(code), number);
            assert_eq!(Code::from_bytes(number.to_string().as_bytes()), code);
        }
        for unknown in ["17", "20", "02", "100", "-1", "", "x"] {
            assert_eq!(Code::from_bytes(unknown.as_bytes()), Code::Unknown, "{unknown}");
        }
        assert_eq!([Code::from_i32(-1), Code::from_i32(17)], [Code::Unknown; 2]);
    }
}
