//! [`Finding`], one piece of known damage, and [`Wait`], the reason why its repair does not proceed.

use crate::error::Fatal;
use std::path::Path;

/// The part of a member's data that is damaged. Later parts need larger repairs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, prost::Enumeration)]
#[non_exhaustive]
pub enum Part {
    /// Records of the store. The member repairs them while it runs.
    Records = 0,
    /// A snapshot file, or a file of the log.
    Log = 1,
    /// The store, in a way that only a whole copy from a peer repairs.
    Store = 2,
    /// The files are intact, but a majority has other keys, users or leases. The member must not serve them.
    State = 3,
    /// Votes or entries that the member has acknowledged. It must not use its id again.
    Promises = 4,
}

impl Part {
    /// All parts.
    pub const ALL: &[Self] = &[Self::Records, Self::Log, Self::Store, Self::State, Self::Promises];

    /// Returns the name in log lines and metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Records => "records",
            Self::Log => "log",
            Self::Store => "store",
            Self::State => "state",
            Self::Promises => "promises",
        }
    }
}

/// The way in which damage has shown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
pub(crate) enum Cause {
    /// The parts of the data do not match each other, or those of the peers.
    Mismatch = 0,
    Corrupt = 1,
    Unreadable = 2,
    Missing = 3,
    /// Neither a peer nor the log has a damaged record. The finding is withdrawn if the record returns.
    NoCopy = 4,
}

/// Damage in one file, or in a whole part.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct Finding {
    #[prost(enumeration = "Part", tag = "1")]
    part: i32,
    #[prost(enumeration = "Cause", tag = "2")]
    cause: i32,
    /// The name without its directory, which can move.
    #[prost(string, optional, tag = "3")]
    pub file: Option<String>,
    #[prost(uint64, optional, tag = "4")]
    pub offset: Option<u64>,
    /// The description for an operator. No decision depends on it.
    #[prost(string, tag = "5")]
    pub text: String,
}

/// The start of the text for [`Cause::NoCopy`].
const NO_COPY: &str = "neither a peer nor the log has a copy of a damaged record";

impl Finding {
    pub(crate) fn new(part: Part, cause: Cause, text: impl Into<String>) -> Self {
        Self { part: part.into(), cause: cause.into(), file: None, offset: None, text: text.into() }
    }

    pub(crate) fn at(self, path: &Path, offset: Option<u64>) -> Self {
        Self {
            file: path.file_name().map(|name| name.to_string_lossy().into_owned()),
            offset,
            ..self
        }
    }

    pub(crate) fn of(part: Part, error: &Fatal) -> Self {
        let finding = |cause| Self::new(part, cause, error.finding());
        match error {
            Fatal::Store(error) | Fatal::Mvcc(mvcc::Error::Backend(error)) => {
                Self { text: finding(Cause::Corrupt).text, ..Self::in_store(part, error) }
            }
            Fatal::Wal(
                wal::Error::Corrupt { path, offset, .. } | wal::Error::Torn { path, offset, .. },
            )
            | Fatal::Snap(wal::snap::Error::Corrupt { path, offset, .. }) => {
                finding(Cause::Corrupt).at(path, Some(*offset))
            }
            Fatal::Wal(wal::Error::Disk(error))
            | Fatal::Snap(wal::snap::Error::Disk(error))
            | Fatal::Disk { source: error, .. } => finding(Cause::Unreadable).at(&error.path, None),
            Fatal::Wal(wal::Error::NoSegment { .. } | wal::Error::MissingSegment { .. }) => {
                finding(Cause::Missing)
            }
            _ => finding(Cause::Mismatch),
        }
    }

    pub(crate) fn in_store(part: Part, error: &backend::Error) -> Self {
        let finding = |cause| Self::new(part, cause, go::error_text(error));
        match error {
            backend::Error::Corrupt { path, offset, .. } => {
                finding(Cause::Corrupt).at(path, Some(*offset))
            }
            backend::Error::Disk(error) => finding(Cause::Unreadable).at(&error.path, None),
            _ => finding(Cause::Missing),
        }
    }

    /// Returns the finding for the whole store, if these damaged records cannot be repaired.
    pub(crate) fn without_copy(self) -> Self {
        Self {
            part: Part::Store.into(),
            cause: Cause::NoCopy.into(),
            text: format!("{NO_COPY}: {}", self.text),
            ..self
        }
    }

    /// Reads a finding from its text. Format: earlier releases have saved only that.
    pub(crate) fn from_text(part: Part, text: &str) -> Self {
        let is_file =
            |word: &&str| [".seg", ".wal", ".snap"].iter().any(|suffix| word.ends_with(suffix));
        let file = text.split([' ', '/', ':']).rfind(is_file).map(str::to_owned);
        let cause = if text.starts_with(NO_COPY) { Cause::NoCopy } else { Cause::Mismatch };
        Self { file, ..Self::new(part, cause, text) }
    }

    /// Returns true if one repair ends both findings.
    pub(crate) fn repeats(&self, other: &Self) -> bool {
        let key = |finding: &Self| (finding.part(), finding.cause() == Cause::NoCopy);
        key(self) == key(other) && self.file == other.file
    }
}

/// The reason why a repair cannot proceed, with the remedy.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Wait {
    #[error("no reachable peer has the damaged records: start or reconnect the other members")]
    Records,
    #[error(
        "this process may have data that its files lack: save a backup with `etcdctl snapshot save` before it stops. If \
         that fails and files remain, use `quorateutl salvage`"
    )]
    LastCopy,
    #[error(
        "other members serve: check that they have your data, and only then stop this member and replace it. With \
         --initial-cluster-state=auto, a restart replaces it"
    )]
    Replacement,
    #[error("this member must restart, and {0:?} is not healthy: start it")]
    UnhealthyPeer(String),
    /// An obstacle of a start, or an error of the disk.
    #[error("{0}")]
    Other(String),
}
