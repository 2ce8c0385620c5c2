//! Errors of the client. The variants separate the cases that a caller may want to handle differently. Here, a "change"
//! is a request that writes, such as a put.

use api::Code;
use std::sync::Arc;
use std::time::Duration;

/// The result of a call.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// The reason why a call failed.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The cluster has rejected the request, with an error that etcd defines. A change had no effect, except after
    /// `NoSpace`: see [`Error::is_uncertain`].
    #[error("{0}")]
    Refused(api::Error),
    /// The member has stopped waiting for the outcome: its own timeout expired, the leader changed, the call was
    /// canceled, or the member is stopping. A change may have been applied.
    #[error("{0}")]
    Interrupted(api::Error),
    /// An error that etcd does not define. It usually comes from a server or a proxy, but the client also uses it, for
    /// example for a request above its size limit. A change may have been applied: see `is_uncertain`.
    #[error("{message}")]
    Other {
        /// The gRPC status code.
        code: Code,
        /// The text of the error.
        message: String,
    },
    /// The cluster has accepted the request, but its response is malformed, or longer than the limit in the client's
    /// settings. A change has been applied, but its result is unknown, so `is_uncertain` returns true.
    #[error("{message}")]
    InvalidResponse {
        /// The corresponding gRPC status code.
        code: Code,
        /// The reason.
        message: String,
    },
    /// No response arrived in time, or no member was reachable. A change may have been applied.
    #[error("no answer within {timeout:?}{}", format_cause(.cause.as_deref()))]
    TimedOut {
        /// The timeout of the call, which has expired.
        timeout: Duration,
        /// The last error before the timeout.
        cause: Option<Arc<str>>,
    },
    /// The connection was lost before the response arrived. A change may have been applied. Calls that only read are
    /// repeated, and fail with this error only after the last attempt.
    #[error("the connection to {endpoint} was lost before the response arrived: {cause}")]
    Lost {
        /// The endpoint of the connection.
        endpoint: Arc<str>,
        /// The error of the connection.
        cause: Arc<str>,
    },
    /// The watch needs events that were compacted. Contains the revision of the compaction. Read the keys again, and
    /// start a new watch after the revision of that read.
    #[error("the events before revision {0} were compacted")]
    Compacted(i64),
    /// The lease with this id has expired or was revoked, or the client could not confirm a renewal in time. In the
    /// last case, the lease and its keys may still exist.
    #[error("the lease {0:x} has expired or was revoked")]
    LeaseLost(i64),
    /// An argument or a setting is not valid. Nothing was sent.
    #[error("{0}")]
    Invalid(String),
}

fn format_cause(cause: Option<&str>) -> String {
    cause.map(|cause| format!(": {cause}")).unwrap_or_default()
}

impl Error {
    /// Returns the gRPC status code from the server, or the code that corresponds to this error.
    #[must_use]
    pub fn code(&self) -> Code {
        match self {
            Error::Refused(error) | Error::Interrupted(error) => error.code(),
            Error::Other { code, .. } | Error::InvalidResponse { code, .. } => *code,
            Error::TimedOut { .. } => Code::DeadlineExceeded,
            Error::Lost { .. } => Code::Unavailable,
            Error::Compacted(_) => Code::OutOfRange,
            Error::LeaseLost(_) => Code::NotFound,
            Error::Invalid(_) => Code::InvalidArgument,
        }
    }

    /// Returns true if a change that failed with this error was applied, or may have been applied.
    ///
    /// This includes `NoSpace`: as in etcd, a change remains applied if a member only notices the exceeded quota while
    /// it applies the change. So an uncertain error does not imply that a repeated request can succeed.
    #[must_use]
    pub fn is_uncertain(&self) -> bool {
        match self {
            Error::Interrupted(_)
            | Error::TimedOut { .. }
            | Error::Lost { .. }
            | Error::InvalidResponse { .. } => true,
            Error::Refused(error) => *error == api::Error::NoSpace,
            Error::Other { code, .. } => matches!(
                code,
                Code::Unavailable
                    | Code::DeadlineExceeded
                    | Code::Cancelled
                    | Code::Unknown
                    | Code::Internal
                    | Code::DataLoss
            ),
            Error::Compacted(_) | Error::LeaseLost(_) | Error::Invalid(_) => false,
        }
    }

    /// Returns true if the request may succeed when it is repeated. The first attempt may have been executed, so
    /// repeat only requests whose second execution has no further effect.
    pub(crate) fn is_temporary(&self) -> bool {
        use api::Error as E;
        match self {
            Error::Refused(E::TooManyRequests | E::NoLeader | E::Unhealthy) => true,
            Error::InvalidResponse { .. }
            | Error::Refused(E::NoSpace)
            | Error::Other { code: Code::Internal | Code::DataLoss, .. } => false,
            error => error.is_uncertain(),
        }
    }

    /// Returns the error for work whose background task was dropped with its runtime.
    pub(crate) fn runtime_stopped() -> Error {
        let message = "the Tokio runtime of the client's background task has stopped: start the operation again \
                       in a running runtime";
        Error::Other { code: Code::Cancelled, message: message.to_owned() }
    }

    /// Returns true if the requested revision was compacted.
    pub(crate) fn is_compacted(&self) -> bool {
        matches!(self, Error::Compacted(_) | Error::Refused(api::Error::Compacted))
    }

    /// Returns true if the request may succeed with a new token.
    pub(crate) fn is_invalid_token(&self) -> bool {
        use api::Error as E;
        matches!(self, Error::Refused(E::InvalidAuthToken | E::AuthOldRevision | E::UserEmpty))
    }

    /// Converts a gRPC status to an error. A text that etcd defines becomes [`Error::Refused`] or
    /// [`Error::Interrupted`].
    #[must_use]
    pub fn of_status(code: Code, message: String) -> Error {
        match api::Error::ALL.iter().find(|known| known.text() == message) {
            Some(known) => Error::from(*known),
            None => Error::Other { code, message },
        }
    }
}

impl From<api::Error> for Error {
    fn from(error: api::Error) -> Error {
        use api::Error as E;
        match error {
            E::Timeout
            | E::TimeoutDueToLeaderFail
            | E::TimeoutDueToConnectionLost
            | E::TimeoutWaitAppliedIndex
            | E::Stopped
            | E::LeaderChanged
            | E::Canceled
            | E::DeadlineExceeded => Error::Interrupted(error),
            _ => Error::Refused(error),
        }
    }
}

impl From<Error> for grpc::Status {
    fn from(error: Error) -> grpc::Status {
        grpc::Status::new(error.code(), error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::Error as E;

    #[test]
    fn is_temporary_and_is_compacted_classify_errors() {
        let invalid = Error::InvalidResponse { code: Code::Internal, message: String::new() };
        assert!(invalid.is_uncertain() && !invalid.is_temporary());
        for (error, is_temporary) in
            [(E::TooManyRequests, true), (E::Timeout, true), (E::PermissionDenied, false)]
        {
            assert_eq!(Error::from(error).is_temporary(), is_temporary, "{error}");
        }
        // A watch and a read report a compaction differently.
        for (error, is_compacted) in [
            (Error::Compacted(7), true),
            (Error::Refused(E::Compacted), true),
            (Error::Refused(E::FutureRev), false),
        ] {
            assert_eq!(error.is_compacted(), is_compacted, "{error}");
        }
    }

    #[test]
    fn a_timeout_in_the_server_is_not_a_rejection() {
        let error = Error::of_status(Code::Unavailable, E::Timeout.text().to_owned());
        assert!(matches!(error, Error::Interrupted(E::Timeout)), "{error:?}");
        assert_eq!(error.code(), Code::Unavailable);
        assert_eq!(error.to_string(), "etcdserver: request timed out");
    }

    /// The list of uncertain errors must be complete, because programs assume that a change had no effect after any
    /// other error, and may repeat it.
    #[test]
    fn errors_that_can_follow_an_applied_change_are_uncertain() {
        let all = E::ALL.iter().copied();
        let uncertain = all.filter(|error| Error::from(*error).is_uncertain());
        let expected = [
            E::NoSpace,
            E::LeaderChanged,
            E::Stopped,
            E::Timeout,
            E::TimeoutDueToLeaderFail,
            E::TimeoutDueToConnectionLost,
            E::TimeoutWaitAppliedIndex,
            E::Canceled,
            E::DeadlineExceeded,
        ];
        assert_eq!(uncertain.collect::<Vec<_>>(), expected);
        let proxy_error = |code| Error::of_status(code, "the text of a proxy".to_owned());
        let codes = [Code::Unavailable, Code::DeadlineExceeded, Code::Cancelled, Code::Unknown];
        assert!(codes.into_iter().all(|code| proxy_error(code).is_uncertain()));
        assert!(!proxy_error(Code::ResourceExhausted).is_uncertain());
        for rejected in [Error::Compacted(7), Error::LeaseLost(7), Error::Invalid(String::new())] {
            assert!(!rejected.is_uncertain(), "{rejected}");
        }
        // The text determines the error, even if a proxy has changed the code.
        let no_space = Error::of_status(Code::Unknown, E::NoSpace.text().to_owned());
        assert!(
            no_space.is_uncertain() && no_space.code() == Code::ResourceExhausted,
            "{no_space:?}"
        );
    }

    /// A server or proxy can fail after it has applied a change, for example while it encodes the response. Such a
    /// fault can be permanent, so locks and elections must not repeat their requests.
    #[test]
    fn internal_errors_are_uncertain_but_not_temporary() {
        for code in [Code::Internal, Code::DataLoss] {
            let error = Error::of_status(code, "the text of a proxy".to_owned());
            assert!(error.is_uncertain() && !error.is_temporary(), "{error:?}");
        }
    }

    /// If `NoSpace` were temporary, locks and elections would repeat their requests until an operator frees space.
    #[test]
    fn no_space_is_uncertain_but_not_temporary() {
        let no_space = Error::Refused(E::NoSpace);
        assert!(no_space.is_uncertain() && !no_space.is_temporary());
    }
}
