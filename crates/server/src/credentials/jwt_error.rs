//! The errors of the options for signed tokens (`--auth-token=jwt,...`).

use std::path::PathBuf;

/// The reason why the options for signed tokens are invalid.
#[derive(Debug, thiserror::Error)]
pub enum JwtError {
    /// The signing method does not exist. Compat: etcd's text, with details that etcd only writes to its log.
    #[error(
        "auth: invalid auth options: sign-method={0:?} is not one of RS256, RS384, RS512, PS256, \
         PS384, PS512, ES256, ES384, ES512, EdDSA, HS256, HS384, HS512"
    )]
    Method(String),
    /// A file cannot be read. Compat: etcd's text, with details that etcd only writes to its log.
    #[error("auth: invalid auth options: {option}={path}: {cause}")]
    File {
        /// The option whose value is the file's path: `pub-key` or `priv-key`.
        option: &'static str,
        /// The file.
        path: PathBuf,
        /// The error of the system.
        cause: std::io::Error,
    },
    /// A required key is missing. Contains the names of the options that can provide it. Compat: the message starts
    /// with etcd's text.
    #[error("auth: missing key data: {0} must name a file that is not empty")]
    MissingKey(&'static str),
    /// The file contains no key that suits the signing method.
    #[error("auth: invalid key: {option}: {reason}")]
    Key {
        /// The option whose value is the file's path: `pub-key` or `priv-key`.
        option: &'static str,
        /// The reason.
        reason: String,
    },
    /// The public key does not belong to the private key. Compat: etcd's text.
    #[error("auth: public and private keys don't match")]
    Mismatch,
}
