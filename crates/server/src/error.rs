//! [`Error`], the error of a request, and [`Fatal`], an error that stops a member or prevents its
//! start.

use std::path::{Path, PathBuf};

/// The error of a request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// An error of the client API.
    #[error(transparent)]
    Api(#[from] api::Error),
    /// An error that etcd's client API does not define. Clients receive the text with the gRPC code `Unknown`, which
    /// etcd also uses for such errors.
    #[error("{0}")]
    Other(String),
}

impl From<member::Rejected> for Error {
    fn from(rejected: member::Rejected) -> Self {
        use member::Rejected;
        Self::Api(match rejected {
            // Compat: clients receive the same error for a removed member and for one that never
            // existed.
            Rejected::IdRemoved | Rejected::IdNotFound => api::Error::MemberNotFound,
            Rejected::IdExists => api::Error::MemberExist,
            Rejected::PeerUrlExists => api::Error::PeerUrlExist,
            Rejected::NotLearner => api::Error::MemberNotLearner,
            Rejected::TooManyLearners => api::Error::TooManyLearners,
        })
    }
}

/// The error of a defragmentation whose next file does not fit on the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "no space left on device: the defragmentation needs up to 100 MB for a new file, so compacted values remain on the disk. \
     Compact the history or free disk space, and defragment again"
)]
pub(crate) struct DiskTooFull;

/// An error that prevents the start of a member, or stops it. The operations in `offline` and the code that saves a
/// received database also return this type.
#[derive(Debug, thiserror::Error)]
pub enum Fatal {
    /// An error of the write-ahead log.
    #[error("write-ahead log")]
    Wal(#[from] wal::Error),
    /// An error of the snapshot files.
    #[error("snapshot files")]
    Snap(#[from] wal::snap::Error),
    /// An error of the store.
    #[error("store")]
    Store(#[from] backend::Error),
    /// An error while reading or writing keys.
    #[error("keys")]
    Mvcc(#[from] mvcc::Error),
    /// The content of the store is invalid.
    #[error("stored state")]
    Restore(#[from] apply::RestoreError),
    /// A database file in etcd's format, also called an *image*, is invalid.
    #[error("database {path}")]
    Image {
        /// The file.
        path: PathBuf,
        /// The error in its content.
        source: apply::ImageError,
    },
    /// An error of a file or directory.
    #[error("data directory")]
    Disk {
        /// The path.
        path: PathBuf,
        /// The error of the operating system.
        source: vfs::Error,
    },
    /// An error in the configuration of raft.
    #[error("raft")]
    Raft(#[from] raft::ConfigError),
    /// A flag or argument is invalid, or names an unusable file.
    #[error("{reason}")]
    Setting {
        /// The name of the flag or argument.
        field: &'static str,
        /// The error, and how to correct it.
        reason: String,
    },
    /// The settings are valid, but to continue with these files or this cluster could lose data.
    #[error("{reason}")]
    Refused {
        /// The name of the flag that the operator should check.
        field: &'static str,
        /// The danger, and the ways to continue.
        reason: String,
    },
    /// The member has lost a part of its data directory, or one part does not match the others.
    #[error(
        "{path}: {reason}. If the cluster has other members, replace this one: `etcdctl member \
         remove`, `etcdctl member add`, then start it with an empty data directory, an empty --wal-dir if it has one, and \
         --initial-cluster-state=existing. If it is the only member, restore a copy of its whole \
         data directory or a backup, or copy what can be read with `quorateutl salvage`"
    )]
    Lost {
        /// The path of the missing or mismatched part.
        path: PathBuf,
        /// The error.
        reason: String,
    },
    /// The member's keys differ from those of the other members.
    #[error("{member} found data inconsistency with peers")]
    Inconsistent {
        /// The member's id, in hexadecimal.
        member: String,
    },
    /// The member has lost its whole log, and so its votes: the cluster reports that the member has run before, but its
    /// data directory has no log.
    #[error(
        "member {id:x} has already been bootstrapped, but {path} contains no log: without the votes \
         and entries that it has acknowledged, the member could cause a loss of data, so it cannot \
         start with its old id. Mount its previous disk; or replace it: `etcdctl member \
         remove {id:x}`, `{}`, then start it with an empty data directory and \
         --initial-cluster-state=existing",
        member_add_command(.name, .peer_urls)
    )]
    Forgotten {
        /// The member's id.
        id: u64,
        /// The member's name.
        name: String,
        /// The member's peer URLs, separated by commas.
        peer_urls: String,
        /// The directory without a log.
        path: PathBuf,
    },
    /// The log lacks entries that the store has applied, and the cluster has other members.
    #[error(
        "the log in {log} ends at entry {log_end}, but the store has applied up to entry \
         {store_end}: the log may also lack votes and entries that member {id:x} has acknowledged, \
         so the member cannot rejoin its cluster. Restore its newest log (check that --wal-dir has \
         not changed); or replace it: `etcdctl member remove {id:x}`, `{}`, \
         then start it with an empty data directory, an empty --wal-dir if it has one, and \
         --initial-cluster-state=existing. That needs a quorum. If most members have lost their log, empty no \
         directory, and start the one with the most entries with --force-new-cluster",
        member_add_command(.name, .peer_urls)
    )]
    LogBehindStore {
        /// The member's id.
        id: u64,
        /// The member's name.
        name: String,
        /// The member's peer URLs, separated by commas.
        peer_urls: String,
        /// The log's directory.
        log: PathBuf,
        /// Index of the log's last entry; 0 if there is no log.
        log_end: u64,
        /// Index of the last entry that the store has applied.
        store_end: u64,
    },
    /// A log entry that cannot be applied, or that has a type that etcd never creates (`EntryConfChangeV2`).
    #[error("log entry {index}: {reason}")]
    Entry {
        /// The index of the entry.
        index: u64,
        /// The error.
        reason: String,
    },
    /// A thread or task has exited unexpectedly.
    #[error("{stage} has ended")]
    Ended {
        /// The name of the thread or task.
        stage: &'static str,
    },
}

/// Returns the command that adds a member, for a remedy.
pub(crate) fn member_add_command(name: &str, peer_urls: &str) -> String {
    let flag = format!(" --peer-urls={}", go::shell_word(peer_urls));
    go::shell_command("etcdctl member add", name.as_bytes(), &flag)
}

/// Each function returns a closure for [`Result::map_err`].
impl Fatal {
    /// Converts an error of a file or directory.
    pub(crate) fn disk(path: &Path) -> impl FnOnce(vfs::Error) -> Self {
        move |source| Self::Disk { path: path.to_owned(), source }
    }

    /// Converts an error in the content of a database.
    pub(crate) fn image<E: Into<apply::ImageError>>(path: &Path) -> impl FnOnce(E) -> Self {
        move |error| Self::Image { path: path.to_owned(), source: error.into() }
    }

    /// Converts an error to [`Fatal::Lost`], with the error's text as the reason.
    pub(crate) fn lost<E: std::error::Error>(path: &Path) -> impl FnOnce(E) -> Self {
        move |error| Self::Lost { path: path.to_owned(), reason: go::error_text(&error) }
    }

    /// Converts a channel error or a `JoinError`, which shows that the thread or task `stage` has exited.
    pub(crate) fn ended<E>(stage: &'static str) -> impl FnOnce(E) -> Self {
        move |_| Self::Ended { stage }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejected_membership_changes_have_the_errors_of_etcd() {
        use api::Error::{
            MemberExist, MemberNotFound, MemberNotLearner, PeerUrlExist, TooManyLearners,
        };
        use member::Rejected;
        for (rejected, error) in [
            (Rejected::IdRemoved, MemberNotFound),
            (Rejected::IdNotFound, MemberNotFound),
            (Rejected::IdExists, MemberExist),
            (Rejected::PeerUrlExists, PeerUrlExist),
            (Rejected::NotLearner, MemberNotLearner),
            (Rejected::TooManyLearners, TooManyLearners),
        ] {
            assert_eq!(Error::from(rejected), Error::Api(error));
        }
    }
}
