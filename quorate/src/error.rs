//! The error of a member inside a program. It hides the error types of the internal crates.

use serve::member::StartError;
use server::Fatal;
use std::fmt;

/// The reason why a member cannot start, or has failed. [`kind`](Error::kind) is for programs, and the text for people.
#[derive(Debug)]
pub struct Error {
    kind: ErrorKind,
    inner: Box<dyn std::error::Error + Send + Sync>,
}

/// The category of an [`Error`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ErrorKind {
    /// A setting does not exist, has an invalid value, or conflicts with another setting.
    Setting,
    /// A port cannot be opened: its address is in use, or its certificate is invalid.
    Port,
    /// Discovery did not find the other members of a new cluster.
    Discovery,
    /// The audit log cannot be opened, or its rules are invalid.
    AuditLog,
    /// The member cannot run with its data or in its cluster. For example, its disk has failed, or another process
    /// uses its folder.
    Member,
    /// The member was removed from its cluster while it ran.
    Removed,
    /// The member has found damage that its next start repairs. Stop it, and start it again.
    NeedsRestart,
}

impl Error {
    /// Returns the category of this error.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    pub(crate) fn setting(error: impl std::error::Error + Send + Sync + 'static) -> Error {
        Error { kind: ErrorKind::Setting, inner: error.into() }
    }

    pub(crate) fn start(error: StartError) -> Error {
        let kind = match &error {
            StartError::Member(fatal) => return Error::member(fatal),
            StartError::Ports(_) => ErrorKind::Port,
            StartError::Discovery(_) => ErrorKind::Discovery,
            StartError::Tracing(_) => ErrorKind::Setting,
            StartError::Audit(_) => ErrorKind::AuditLog,
        };
        Error { kind, inner: error.into() }
    }

    /// The text contains the causes, so the error has no source.
    pub(crate) fn member(fatal: &Fatal) -> Error {
        Error { kind: ErrorKind::Member, inner: fatal.with_remedy().into() }
    }

    pub(crate) fn removed() -> Error {
        let text = "the member was removed from its cluster: to use it again, add it as a new member with an empty folder";
        Error { kind: ErrorKind::Removed, inner: text.into() }
    }

    pub(crate) fn needs_restart() -> Error {
        let text =
            "the member has found damage in its files: stop it, and start it again to repair them";
        Error { kind: ErrorKind::NeedsRestart, inner: text.into() }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.fmt(f)
    }
}

impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        self.inner.source()
    }
}
