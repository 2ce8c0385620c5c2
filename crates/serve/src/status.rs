//! Converts errors of a member to gRPC statuses, and finds the refusals among them.

use grpc::{Code, Status};
use server::Error;

/// The reason for which a member refuses a request. Invalid requests, compacted revisions and failures of the cluster
/// are no refusals.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    Permission,
    Size,
    /// The quota, a rule or a freeze of the operator, or overload.
    Limit,
    Lease,
}

impl Cause {
    /// Returns `None` if the error is no refusal.
    pub(crate) fn of(status: &Status) -> Option<Self> {
        use api::Error::{
            AuthOldRevision, LeaseExist, LeaseNotFound, LeaseTtlTooLarge, RequestTooLarge,
            TooManyOps, TooManyRequests, UserEmpty,
        };
        // Several errors have general codes, as in etcd, so only their texts identify them.
        let is_any =
            |errors: &[api::Error]| errors.iter().any(|error| status.message == error.text());
        Some(match status.code {
            Code::PermissionDenied | Code::Unauthenticated => Self::Permission,
            Code::ResourceExhausted
                if ["larger than", "more than"]
                    .iter()
                    .any(|words| status.message.contains(words)) =>
            {
                Self::Size
            }
            Code::ResourceExhausted => Self::Limit,
            // Only the errors of rules and freezes have details.
            _ if !status.details.is_empty() => Self::Limit,
            _ if is_any(&[UserEmpty, AuthOldRevision]) => Self::Permission,
            _ if is_any(&[RequestTooLarge, TooManyOps]) => Self::Size,
            _ if is_any(&[TooManyRequests]) => Self::Limit,
            _ if is_any(&[LeaseNotFound, LeaseExist, LeaseTtlTooLarge]) => Self::Lease,
            _ => return None,
        })
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Permission => "permission",
            Self::Size => "size",
            Self::Limit => "limit",
            Self::Lease => "lease",
        }
    }
}

/// Converts the error of a request. Compat: as in etcd, an error that is not an `api::Error` has the code `Unknown`.
pub(crate) fn status(error: Error) -> Status {
    match error {
        // Compat: etcd sends the text of Go's context error here, without the usual prefix `etcdserver: `.
        Error::Api(api::Error::DeadlineExceeded) => {
            Status::new(Code::DeadlineExceeded, "context deadline exceeded")
        }
        Error::Api(error) => error.into(),
        Error::Other(text) => Status::new(Code::Unknown, text),
    }
}

/// Converts an error of a read. Any error other than a compacted or future revision, such as damaged data or a disk
/// error, is a fault of this member and not of the request. So it is logged, and has the code `DataLoss`.
pub(crate) fn read_status(error: &mvcc::Error) -> Status {
    match error {
        mvcc::Error::Compacted => api::Error::Compacted.into(),
        mvcc::Error::FutureRev => api::Error::FutureRev.into(),
        error => {
            // Manual (damage): A record cannot be read, and was not repaired in time. The client received an error.
            // Remedy: Check the disk, and that the member reaches its peers.
            tracing::error!(error = go::error_text(error), "a read failed");
            Status::new(Code::DataLoss, go::error_text(error))
        }
    }
}

/// Returns the error for a reply of the state machine that does not match the request.
pub(crate) fn wrong_reply_type() -> Status {
    Status::new(Code::Internal, "the state machine's reply does not match the request type")
}

/// Returns grpc-go's error for an undecodable message in a unary call.
pub(crate) fn malformed() -> Status {
    let text = "grpc: error unmarshalling request: proto: cannot parse invalid wire-format data";
    Status::new(Code::Internal, text)
}

/// Like [`malformed`], but names the limit if a transaction is nested too deeply.
pub(crate) fn undecodable(error: &prost::DecodeError) -> Status {
    if !apply::is_too_deep(error) {
        return malformed();
    }
    let text = "the transaction is nested more than 49 levels deep: split it, or use fewer levels";
    Status::new(Code::InvalidArgument, text)
}

/// Returns grpc-go's error for an undecodable message in a streaming call.
pub(crate) fn malformed_on_stream() -> Status {
    let text = "grpc: failed to unmarshal the received message: proto: cannot parse invalid wire-format data";
    Status::new(Code::Internal, text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_have_the_codes_and_texts_of_etcd() {
        let check = |error: Error, code, text: &'static str| {
            assert_eq!(status(error), Status::new(code, text));
        };
        let timeout = "etcdserver: request timed out";
        check(api::Error::Timeout.into(), Code::Unavailable, timeout);
        let deadline = "context deadline exceeded";
        check(api::Error::DeadlineExceeded.into(), Code::DeadlineExceeded, deadline);
        check(Error::Other("text".to_owned()), Code::Unknown, "text");
    }
}
