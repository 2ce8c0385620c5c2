//! Continuous backups of the log, and the state of any moment in them (`docs/formats/backup.md`).
//!
//! A member's apply stage reports to a [`Feed`]. Its [`Writer`] uploads a *base*, and then *parts* with the committed
//! entries, to a [`Target`]. A [`Catalog`] arranges the names of these objects in *timelines*, and [`replay()`] builds a
//! store from one of them. All calls block.
//!
//! Invariants:
//! - a name is written with only one content, so writers need no lock;
//! - a writer continues a timeline only if its own log has that timeline's last request;
//! - an object is deleted only after the one that replaces it was read back.
//!
//! This crate is not part of the API.

mod block;
mod catalog;
mod feed;
mod keys;
mod name;
mod plan;
mod replay;
mod target;
#[cfg(test)]
mod tests;
mod verify;
mod writer;

pub use block::read_unchecked;
pub use catalog::{Catalog, Span, Timeline};
pub use feed::{Feed, Now, POLL_PERIOD, Report, Status};
pub use keys::{PrivateKey, PublicKey, generate_keys};
pub use name::Position;
pub use plan::Goal;
pub use replay::{Replayed, Request, replay};
pub use target::{Folder, Target, open};
pub use verify::verify;
pub use writer::{Job, Step, Writer};

use std::time::Duration;

/// The values of a member's flags `--backup-*`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// A folder, or `s3://bucket/prefix`.
    pub location: String,
    /// The time between two uploads of entries.
    pub interval: Duration,
    /// The period in which every moment can be restored.
    pub retention: Duration,
    /// The recipients of the encryption; empty without encryption.
    pub keys: Vec<PublicKey>,
}

/// Receives the number of bytes that were read from the target, and their expected total.
pub type ProgressCallback<'a> = dyn FnMut(u64, u64) + 'a;

/// The result of an operation on a backup.
pub type Result<T> = std::result::Result<T, Error>;

/// The failure of an operation on a backup.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The object with this name does not exist.
    #[error("{0} is missing")]
    Missing(String),
    /// The object with this name has the wrong content.
    #[error("{0} is damaged: {1}")]
    Damaged(String, &'static str),
    /// The backup has no single state that matches a request.
    #[error("{0}")]
    NoState(String),
    /// The target, the log or a key has failed.
    #[error("{0}")]
    Other(String),
}

impl Error {
    fn other(error: impl std::error::Error) -> Self {
        Self::Other(go::error_text(&error))
    }
}

fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}
