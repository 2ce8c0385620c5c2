//! Errors in the configuration of listeners and connections. Errors that etcd also has use etcd's texts, except that
//! an error of the system keeps Rust's wording.
//!
//! The text of an error includes its cause. The errors therefore return no `source`: a log line with the chain of
//! sources would contain the cause twice.

use std::io;
use std::path::{Path, PathBuf};

/// An error in the configuration of a listener or a connection.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file cannot be read or written.
    #[error("open {}: {cause}", path.display())]
    File {
        /// The path of the file.
        path: PathBuf,
        /// The error of the system.
        cause: io::Error,
    },
    /// A file has invalid content.
    #[error("{}: {reason}", path.display())]
    Content {
        /// The path of the file.
        path: PathBuf,
        /// The reason why the content is not valid.
        reason: String,
    },
    /// Options contradict each other, or one is missing.
    #[error("{0}")]
    Options(String),
    /// An endpoint cannot be listened on.
    #[error("listen {endpoint}: {cause}")]
    Listen {
        /// The endpoint.
        endpoint: String,
        /// The error of the system.
        cause: io::Error,
    },
}

impl Error {
    /// Returns a function that adds the path of a file to an error of the system.
    pub(crate) fn of_file(path: &Path) -> impl FnOnce(io::Error) -> Error {
        move |cause| Error::File { path: path.to_owned(), cause }
    }
}
