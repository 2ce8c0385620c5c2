//! Continuous backups of the log, and the state of any moment in them (`docs/formats/backup.md`).
//!
//! A member's apply stage reports to a [`Feed`]. Its [`Writer`] uploads a *base*, and then *parts* with the committed
//! entries, to a [`Target`]. A [`Catalog`] arranges the names of these objects in *timelines*, and [`replay()`] builds a
//! store from one of them. All calls block.
//!
//! Invariants:
//! - a name is written with only one content, so writers need no lock;
//! - a writer continues a timeline only if its own log has that timeline's last request;
//! - a restore chooses between two timelines only if one is the ancestor or a duplicate of the other;
//! - a member writes nothing into a folder that has lost its backup, until an operator accepts that;
//! - an object is deleted only after the one that replaces it was read back.
//!
//! This crate is not part of the API.

mod block;
mod catalog;
mod clock_check;
mod feed;
mod forced;
mod keys;
mod name;
mod own_timelines;
mod peers;
mod plan;
mod replay;
mod select;
mod summary;
mod target;
#[cfg(test)]
mod tests;
mod verify;
mod writer;

pub use block::read_unchecked;
pub use catalog::{Catalog, Span, Timeline};
pub use clock_check::Now;
pub use feed::{Feed, POLL_PERIOD, Status};
pub use keys::{PrivateKey, PublicKey, fingerprint, generate_keys};
pub use name::Position;
pub use own_timelines::{LaterWrites, own_writes_after};
pub use peers::Report;
pub use plan::Goal;
pub use replay::{Replayed, replay};
pub use select::{Request, RunningCluster, locate};
pub use summary::{Summary, owner};
pub use target::{Folder, Notify, Patient, Target, open};
#[cfg(feature = "s3")]
pub use target::{bucket_refusal, portable_variables};
pub use verify::verify;
pub use writer::{FolderRecord, Job, Source, Step, Writer};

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
    /// The target works, but does not return the object with this name. It may be in an archive.
    #[error("{0} cannot be read: {1}")]
    Unreadable(String, String),
    /// The target has an outage that can end without an operator.
    #[error("{0}")]
    Unavailable(String),
    /// The request is for a state after the last one of this timeline.
    #[error("the backup ends with revision {}", end.revision)]
    AfterEnd {
        /// The id of the newest timeline.
        timeline: u64,
        /// Its last state.
        end: Position,
    },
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

    /// Returns the name of an object that exists, but is of no use.
    fn bad_object(&self) -> Option<&str> {
        match self {
            Self::Damaged(name, _) | Self::Unreadable(name, _) => Some(name),
            _ => None,
        }
    }
}

fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}
