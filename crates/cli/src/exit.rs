//! Errors of commands, with the exit codes and messages of etcdctl.

use client::{Code, Error};

/// An error that ends the program with an exit code other than 0.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Exit {
    /// The exit code.
    pub code: u8,
    /// The error message, or an empty string if it was already printed.
    pub text: String,
    /// The underlying cause, if the message does not include it.
    pub cause: Option<String>,
}

impl Exit {
    fn new(code: u8, text: impl Into<String>) -> Exit {
        Exit { code, text: text.into(), cause: None }
    }

    /// Returns the error with another exit code.
    #[must_use]
    pub fn with_code(self, code: u8) -> Exit {
        Exit { code, ..self }
    }

    /// Returns the error with another message. `map` receives the present message.
    #[must_use]
    pub fn map_text(self, map: impl FnOnce(&str) -> String) -> Exit {
        Exit { text: map(&self.text), ..self }
    }

    /// Creates an error with the general exit code 1.
    pub fn error(text: impl Into<String>) -> Exit {
        Exit::new(1, text)
    }

    /// Creates an error with the messages of another error and its causes.
    pub fn from_error(error: &dyn std::error::Error) -> Exit {
        Exit::error(go::error_text(error))
    }

    /// Creates an error for a failed connection.
    pub fn bad_connection(text: impl Into<String>) -> Exit {
        Exit::new(2, text)
    }

    /// Creates an error for invalid text on standard input.
    pub fn invalid_input(text: impl Into<String>) -> Exit {
        Exit::new(3, text)
    }

    /// Creates an error for an invalid value of a flag. It corresponds to etcdctl's `ExitBadFeature`.
    pub fn bad_flag_value(text: impl Into<String>) -> Exit {
        Exit::new(4, text)
    }

    /// Creates an error for a long operation, such as a watch or a backup, that has failed or was canceled.
    pub fn interrupted(text: impl Into<String>) -> Exit {
        Exit::new(5, text)
    }

    /// Creates an error for missing, surplus or invalid arguments.
    pub fn bad_args(text: impl Into<String>) -> Exit {
        Exit::new(128, text)
    }

    /// Creates an error whose message was already printed.
    pub fn silent(code: u8) -> Exit {
        Exit::new(code, "")
    }
}

impl From<Error> for Exit {
    fn from(error: Error) -> Exit {
        let cause = match &error {
            Error::TimedOut { cause, .. } => cause.as_deref().map(str::to_owned),
            _ => None,
        };
        Exit { cause, ..Exit::error(error_text(&error)) }
    }
}

impl From<client::concurrency::Error> for Exit {
    fn from(error: client::concurrency::Error) -> Exit {
        match error {
            client::concurrency::Error::Store(error) => error.into(),
            error => Exit::error(error.to_string()),
        }
    }
}

/// Returns the message of etcd's Go client for an error.
pub fn error_text(error: &Error) -> String {
    match error {
        // The server has returned an error that etcd defines.
        Error::Refused(error) | Error::Interrupted(error) => error.text().to_owned(),
        Error::TimedOut { .. } => "context deadline exceeded".to_owned(),
        Error::Compacted(_) => client::EtcdError::Compacted.text().to_owned(),
        Error::LeaseLost(_) => client::EtcdError::LeaseNotFound.text().to_owned(),
        Error::Invalid(text) => text.clone(),
        error => status_text(error),
    }
}

/// Returns the text that grpc-go prints for the error's status: `rpc error: code = ... desc = ...`.
pub fn status_text(error: &Error) -> String {
    let code = match error.code() {
        // Go spells this code with one "l".
        Code::Cancelled => "Canceled".to_owned(),
        code => format!("{code:?}"),
    };
    let message = match error {
        Error::Other { message, .. } => message.clone(),
        Error::Compacted(_) | Error::LeaseLost(_) | Error::Refused(_) | Error::Interrupted(_) => {
            error_text(error)
        }
        error => error.to_string(),
    };
    format!("rpc error: code = {code} desc = {message}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use client::concurrency::CancelReason;
    use std::time::Duration;

    #[test]
    fn errors_have_the_text_of_gos_client() {
        let rejected = |code| Error::Other { code, message: "no".to_owned() };
        let timed_out =
            Error::TimedOut { timeout: Duration::ZERO, cause: Some("connection refused".into()) };
        let compacted = "etcdserver: mvcc: required revision has been compacted";
        let expired = "etcdserver: requested lease not found";
        // `status` is the code that `status_text` must print. It is empty where `text` already shows the code.
        for (error, text, status) in [
            (rejected(Code::Internal), "rpc error: code = Internal desc = no", ""),
            (rejected(Code::Cancelled), "rpc error: code = Canceled desc = no", ""),
            (timed_out.clone(), "context deadline exceeded", "DeadlineExceeded"),
            (Error::Compacted(7), compacted, "OutOfRange"),
            (Error::LeaseLost(7), expired, "NotFound"),
            (Error::Invalid("a: invalid".to_owned()), "a: invalid", "InvalidArgument"),
        ] {
            assert_eq!(error_text(&error), text);
            let start = format!("rpc error: code = {status}");
            assert!(status_text(&error).starts_with(&start), "{}", status_text(&error));
        }
        assert!(status_text(&Error::Compacted(7)).ends_with(&format!("desc = {compacted}")));
        assert_eq!(Exit::from(timed_out).cause.as_deref(), Some("connection refused"));
    }

    #[test]
    fn lock_errors_are_converted_to_exit_messages() {
        use client::concurrency::Error;
        let canceled = Exit::error("context canceled");
        assert_eq!(Exit::from(Error::Canceled(CancelReason::Canceled)), canceled);
        let rejected = Error::Store(client::Error::Invalid("no".to_owned()));
        assert_eq!(Exit::from(rejected), Exit::error("no"));
    }
}
