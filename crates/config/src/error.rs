//! Errors in the settings: in their syntax ([`FlagError`]) or their values ([`ConfigError`]).

use super::table::Flag;

/// A syntax error in the command line, the environment variables or the configuration file.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FlagError {
    /// A flag that does not exist. Compat: Go's text.
    #[error("flag provided but not defined: -{0}")]
    Unknown(String),
    /// A flag without its value. Compat: Go's text.
    #[error("flag needs an argument: -{0}")]
    NoValue(String),
    /// Dashes without a name. Compat: Go's text.
    #[error("bad flag syntax: {0}")]
    Syntax(String),
    /// An argument that is neither a flag nor its value. Compat: etcd's text.
    #[error("{} is not a valid flag", go::quote(.0))]
    NotAFlag(String),
    /// An invalid value of a boolean flag. Compat: Go's text.
    #[error("invalid boolean value {} for -{name}: parse error", go::quote(value))]
    Boolean {
        /// The flag.
        name: &'static str,
        /// Its value.
        value: String,
    },
    /// An invalid value of a flag. Compat: Go's text.
    #[error("invalid value {} for flag -{name}: {reason}", go::quote(value))]
    Value {
        /// The flag.
        name: &'static str,
        /// Its value.
        value: String,
        /// The reason.
        reason: String,
    },
    /// An invalid value of an environment variable. Compat: etcd's text.
    #[error("invalid value {} for {variable}: {reason}", go::quote(value))]
    Variable {
        /// The variable.
        variable: String,
        /// Its value.
        value: String,
        /// The reason.
        reason: String,
    },
    /// A setting that is given both as a flag and as an environment variable. Compat: etcd rejects this too, with the
    /// same text, including the surplus closing bracket.
    #[error(
        "conflicting environment variable is shadowed by corresponding command-line flag (either \
         unset environment variable or disable flag))"
    )]
    Shadowed {
        /// The variable.
        variable: String,
    },
    /// A configuration file that cannot be read or parsed. Compat: etcd's text.
    #[error("{0}")]
    File(String),
    /// Invalid URLs in a configuration file. Compat: etcd's text, which names the key `advertise-peer-urls` also for an
    /// error in `advertise-client-urls`.
    #[error("unexpected error setting up {key}: {reason}")]
    FileUrls {
        /// The key in etcd's error message.
        key: &'static str,
        /// The reason.
        reason: String,
    },
    /// A flag that is rejected because it requests a feature that is no longer supported.
    #[error("--{name}={value} is not supported: {fix}")]
    Refused {
        /// The flag.
        name: &'static str,
        /// Its value.
        value: String,
        /// The explanation for the user: why the feature is not supported, and its replacement if there is one.
        fix: &'static str,
    },
    /// An argument or an environment variable that is not valid UTF-8. The field is its text, with secrets hidden. Such
    /// input is rejected because it can be a path, which would name a different file after a lossy conversion.
    #[error("{0:?} is not valid UTF-8: names and paths have to be written in UTF-8")]
    Encoding(String),
}

impl FlagError {
    /// Returns true for the errors of Go's flag parser. They are printed together with the usage text, and not logged.
    #[must_use]
    pub fn is_usage(&self) -> bool {
        use FlagError::{Boolean, NoValue, Syntax, Unknown, Value};
        matches!(self, Unknown(_) | NoValue(_) | Syntax(_) | Boolean { .. } | Value { .. })
    }
}

/// A flag with an invalid value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct ConfigError {
    /// The flag.
    pub flag: Flag,
    /// The message for the user.
    pub text: String,
    /// The phase in which etcd detects the error.
    pub phase: Phase,
}

/// The startup phase in which etcd detects an error. Quorate reports the error like etcd, so the exit code and the form
/// of the message depend on the phase.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// Before the log is configured.
    BeforeLog,
    /// During the verification of the flags.
    Verifying,
    /// During the start of the server.
    Starting,
}

/// Returns an error of `Phase::Verifying`. `text` is the whole message, so that it can be the same as etcd's.
pub(super) fn verification_error(flag: Flag, text: &str) -> ConfigError {
    ConfigError { flag, text: text.to_owned(), phase: Phase::Verifying }
}

/// Like `verification_error`, but for `Phase::Starting`.
pub(super) fn start_error(flag: Flag, text: &str) -> ConfigError {
    ConfigError { phase: Phase::Starting, ..verification_error(flag, text) }
}

/// Returns an error of `Phase::Verifying` with the message `--<flag>: <reason>`.
pub(super) fn value_error(flag: Flag, reason: &str) -> ConfigError {
    verification_error(flag, &format!("--{flag}: {reason}"))
}
