//! Gives each error of a member a [`FatalKind`], which decides its remedy, and whether a repair starts.

use crate::error::Fatal;
use apply::{ImageError, RestoreError};
use std::io::ErrorKind;

/// The kind of a [`Fatal`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FatalKind {
    /// A flag or argument is invalid.
    Setting,
    /// The member protects data by not continuing.
    Refused,
    /// A file is damaged or unreadable.
    Damage,
    /// A part of the data directory is missing, or does not match the others.
    Lost,
    /// The member's keys differ from those of its peers.
    Inconsistent,
    /// The disk is full.
    NoSpace,
    /// The member may not use its files.
    Permission,
    /// Another error of the disk.
    Disk,
    /// Another process uses the member's files.
    Locked,
    /// Intact data that this release cannot use.
    Unsupported,
    /// A part of the member has failed.
    Bug,
}

impl FatalKind {
    /// Returns the remedy. `None` if it depends on the case, and so is in the error's own text.
    fn remedy(self) -> Option<&'static str> {
        Some(match self {
            Self::Setting | Self::Refused | Self::Lost => return None,
            Self::Damage | Self::Inconsistent => {
                "If the cluster has other members, replace this one: `etcdctl member remove`, `etcdctl member add`, then \
                 start it with an empty data directory, an empty --wal-dir if it has one, and \
                 --initial-cluster-state=existing. If it is the only member, restore a backup, or copy what can be read \
                 with `quorateutl salvage`"
            }
            Self::NoSpace => "Free space on this disk, and start the member again",
            Self::Permission => {
                "Start the member as the owner of these files, or change their owner"
            }
            Self::Disk => {
                "Check --data-dir and --wal-dir, and that their disk is mounted, writable and has no errors in the system's log"
            }
            Self::Locked => "Stop the other process, or use another --data-dir",
            Self::Unsupported => {
                "Start the member with the newest release that has run in its cluster. If that fails too, restore a backup"
            }
            Self::Bug => {
                "Start the member again, and report the earlier errors in its log if this happens again"
            }
        })
    }

    fn of_disk(error: &vfs::Error) -> Self {
        if error.is_unreadable() {
            Self::Damage
        } else if error.is_no_space() {
            Self::NoSpace
        } else if error.source.kind() == ErrorKind::PermissionDenied {
            Self::Permission
        } else {
            Self::Disk
        }
    }
}

impl Fatal {
    /// Returns the error's text with its causes and its remedy.
    #[must_use]
    pub fn with_remedy(&self) -> String {
        let text = go::error_text(self);
        match self.kind().remedy() {
            Some(remedy) => format!("{text}. {remedy}"),
            None => text,
        }
    }

    /// Like [`Fatal::with_remedy`], for a command that reads the files of a stopped member.
    #[must_use]
    pub fn with_offline_remedy(&self) -> String {
        // Damaged values are found only while the new database is written, which wraps the store's error.
        let mut causes =
            std::iter::successors(Some(self as &dyn std::error::Error), |error| error.source());
        let is_damage = match self {
            Self::Image { .. } => {
                causes.any(|cause| cause.downcast_ref().is_some_and(backend::Error::is_damage))
            }
            _ => self.kind() == FatalKind::Damage,
        };
        let remedy = ". Start the member, so that it repairs itself, and then repeat the command. If it is the only \
                      member and cannot, restore a backup, or use `quorateutl salvage`";
        go::error_text(self) + if is_damage { remedy } else { "" }
    }

    /// Returns true if the member's files are damaged or incomplete.
    pub(crate) fn is_damage(&self) -> bool {
        matches!(self.kind(), FatalKind::Damage | FatalKind::Lost)
    }

    /// Returns true if another process uses the member's files.
    pub(crate) fn is_locked(&self) -> bool {
        self.kind() == FatalKind::Locked
    }

    /// Describes damage without a remedy.
    pub(crate) fn finding(&self) -> String {
        match self {
            Self::Lost { path, reason } => format!("{}: {reason}", path.display()),
            Self::LogBehindStore { log, log_end, store_end, .. } => {
                format!(
                    "the log in {} ends at entry {log_end}, but the store has applied up to entry {store_end}",
                    log.display()
                )
            }
            _ => go::error_text(self),
        }
    }

    /// Returns the kind. It lists all variants, so that a new one does not compile without a remedy.
    #[must_use]
    pub fn kind(&self) -> FatalKind {
        match self {
            Self::Disk { source, .. }
            | Self::Wal(wal::Error::Disk(source))
            | Self::Snap(wal::snap::Error::Disk(source)) => FatalKind::of_disk(source),
            Self::Store(error)
            | Self::Mvcc(mvcc::Error::Backend(error))
            | Self::Restore(RestoreError::Keys(mvcc::Error::Backend(error)))
            | Self::Image { source: ImageError::Store(error), .. } => match error {
                backend::Error::Disk(source) => FatalKind::of_disk(source),
                backend::Error::Corrupt { .. } | backend::Error::MissingSegment { .. } => {
                    FatalKind::Damage
                }
                backend::Error::Locked { .. } => FatalKind::Locked,
                backend::Error::NewerFormat { .. } => FatalKind::Refused,
                backend::Error::Compacted { .. } => FatalKind::Bug,
            },
            Self::Wal(wal::Error::Locked { .. } | wal::Error::Exists { .. }) => FatalKind::Locked,
            Self::Wal(wal::Error::Invalid { .. }) | Self::Raft(_) | Self::Ended { .. } => {
                FatalKind::Bug
            }
            Self::Image {
                source: ImageError::Members(member::Error::ClusterTooNew { .. }),
                ..
            } => FatalKind::Unsupported,
            Self::Wal(_) | Self::Snap(_) | Self::Image { .. } => FatalKind::Damage,
            Self::Mvcc(_) | Self::Restore(_) | Self::Entry { .. } => FatalKind::Unsupported,
            Self::Inconsistent { .. } => FatalKind::Inconsistent,
            Self::Setting { .. } => FatalKind::Setting,
            Self::Refused { .. } | Self::Forgotten { .. } => FatalKind::Refused,
            Self::Lost { .. } | Self::LogBehindStore { .. } => FatalKind::Lost,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io;
    use std::path::PathBuf;
    use vfs::Operation;

    #[test]
    fn each_refusal_names_a_remedy_and_only_damage_starts_a_repair() {
        let (path, text) = (|| PathBuf::from("/data"), String::new);
        let disk = |source: io::Error| vfs::Error::new(Operation::Read, &path(), source);
        let corrupt =
            || backend::Error::Corrupt { path: path(), offset: 0, expected: text(), found: text() };
        let damage: [Fatal; 16] = [
            wal::Error::Corrupt { path: path(), offset: 0, expected: text(), found: text() }.into(),
            wal::Error::Torn { path: path(), offset: 0, found: text() }.into(),
            wal::Error::NoSegment { dir: path(), index: 1 }.into(),
            wal::Error::MissingSegment { dir: path(), expected: 1, found: 2 }.into(),
            wal::Error::SnapshotNotFound { index: 1, term: 1 }.into(),
            wal::Error::SnapshotMismatch { index: 1, expected: 1, found: 2 }.into(),
            wal::Error::Superseded { start: 1, snapshot: 2 }.into(),
            wal::Error::Disk(disk(nix::errno::Errno::EIO.into())).into(),
            wal::snap::Error::NoDatabase { dir: path(), index: 1 }.into(),
            corrupt().into(),
            backend::Error::MissingSegment { dir: path(), expected: 1, found: 2 }.into(),
            mvcc::Error::from(corrupt()).into(),
            RestoreError::Keys(corrupt().into()).into(),
            Fatal::Image {
                path: path(),
                source: ImageError::Unknown { bucket: Vec::new(), reason: text() },
            },
            Fatal::Lost { path: path(), reason: text() },
            Fatal::LogBehindStore {
                id: 1,
                name: text(),
                peer_urls: text(),
                log: path(),
                log_end: 1,
                store_end: 2,
            },
        ];
        for error in damage {
            assert!(
                error.is_damage() && error.with_remedy().contains("etcdctl member remove"),
                "{error:?}"
            );
        }
        let others: [(Fatal, &str); 11] = [
            (
                Fatal::image(&path())(backend::Error::Disk(disk(ErrorKind::StorageFull.into()))),
                "Free space",
            ),
            (
                wal::Error::Disk(disk(ErrorKind::PermissionDenied.into())).into(),
                "change their owner",
            ),
            (Fatal::disk(&path())(disk(ErrorKind::ReadOnlyFilesystem.into())), "writable"),
            (wal::Error::Locked { path: path() }.into(), "Stop the other process"),
            (backend::Error::Locked { dir: path() }.into(), "Stop the other process"),
            (backend::Error::NewerFormat { path: path() }.into(), "with that version"),
            (mvcc::Error::BadMeta { key: "" }.into(), "restore a backup"),
            (Fatal::Entry { index: 1, reason: text() }, "newest release"),
            (Fatal::Ended { stage: "start" }, "Start the member again"),
            (Fatal::Inconsistent { member: text() }, "member remove"),
            (
                Fatal::Forgotten { id: 1, name: text(), peer_urls: text(), path: path() },
                "member remove",
            ),
        ];
        for (error, remedy) in others {
            assert!(!error.is_damage() && error.with_remedy().contains(remedy), "{error:?}");
        }
    }
}
