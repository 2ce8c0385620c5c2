//! Tells damage from other errors of a member, and names the remedy for each error.

use crate::Fatal;
use apply::{ImageError, RestoreError};
use std::io::ErrorKind;

const FOR_DAMAGE: &str = "If the cluster has other members, replace this one: `etcdctl member remove`, `etcdctl member \
    add`, then start it with an empty data directory, an empty --wal-dir if it has one, and --initial-cluster-state=existing. If it is the only member, \
    restore a backup, or copy what can be read with `quorateutl salvage`";

/// The cause of an error, as far as it matters for the remedy.
enum Cause<'a> {
    Damage,
    Disk(&'a vfs::Error),
    Locked,
    /// Intact data that this release cannot use.
    Unsupported,
    Bug,
    /// The error's own text has the remedy.
    Explained,
}

impl Fatal {
    /// Returns the error's text with its causes and its remedy.
    #[must_use]
    pub fn with_remedy(&self) -> String {
        let text = go::error_text(self);
        let remedy = match self.cause() {
            Cause::Explained => return text,
            Cause::Damage => FOR_DAMAGE,
            Cause::Disk(error) if error.is_unreadable() => FOR_DAMAGE,
            Cause::Disk(error) if error.is_no_space() => {
                "Free space on this disk, and start the member again"
            }
            Cause::Disk(error) if error.source.kind() == ErrorKind::PermissionDenied => {
                "Start the member as the owner of these files, or change their owner"
            }
            Cause::Disk(_) => {
                "Check --data-dir and --wal-dir, and that their disk is mounted, writable and has no errors in the system's log"
            }
            Cause::Locked => "Stop the other process, or use another --data-dir",
            Cause::Unsupported => {
                "Start the member with the newest release that has run in its cluster. If that fails too, restore a backup"
            }
            Cause::Bug => {
                "Start the member again, and report the earlier errors in its log if this happens again"
            }
        };
        format!("{text}. {remedy}")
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
            Self::Lost { .. } | Self::LogBehindStore { .. } => false,
            _ => self.is_damage(),
        };
        let remedy = ". Start the member, so that it repairs itself, and then repeat the command. If it is the only \
                      member and cannot, restore a backup, or use `quorateutl salvage`";
        go::error_text(self) + if is_damage { remedy } else { "" }
    }

    /// Returns true if the member's files are damaged or incomplete.
    pub(crate) fn is_damage(&self) -> bool {
        match self.cause() {
            Cause::Damage => !matches!(self, Self::Inconsistent { .. }),
            Cause::Disk(error) => error.is_unreadable(),
            _ => matches!(self, Self::Lost { .. } | Self::LogBehindStore { .. }),
        }
    }

    /// Returns true if another process uses the member's files.
    pub(crate) fn is_locked(&self) -> bool {
        matches!(self.cause(), Cause::Locked)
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

    /// Lists all variants, so that a new one does not compile without a remedy.
    fn cause(&self) -> Cause<'_> {
        match self {
            Self::Disk { source, .. }
            | Self::Wal(wal::Error::Disk(source))
            | Self::Snap(wal::snap::Error::Disk(source)) => Cause::Disk(source),
            Self::Store(error)
            | Self::Mvcc(mvcc::Error::Backend(error))
            | Self::Restore(RestoreError::Keys(mvcc::Error::Backend(error)))
            | Self::Image { source: ImageError::Store(error), .. } => match error {
                backend::Error::Disk(source) => Cause::Disk(source),
                backend::Error::Corrupt { .. } | backend::Error::MissingSegment { .. } => {
                    Cause::Damage
                }
                backend::Error::Locked { .. } => Cause::Locked,
                backend::Error::NewerFormat { .. } => Cause::Explained,
                backend::Error::Compacted { .. } => Cause::Bug,
            },
            Self::Wal(wal::Error::Locked { .. } | wal::Error::Exists { .. }) => Cause::Locked,
            Self::Wal(wal::Error::Invalid { .. }) | Self::Raft(_) | Self::Ended { .. } => {
                Cause::Bug
            }
            Self::Image {
                source: ImageError::Members(member::Error::ClusterTooNew { .. }),
                ..
            } => Cause::Unsupported,
            Self::Wal(_) | Self::Snap(_) | Self::Image { .. } | Self::Inconsistent { .. } => {
                Cause::Damage
            }
            Self::Mvcc(_) | Self::Restore(_) | Self::Entry { .. } => Cause::Unsupported,
            Self::Config { .. }
            | Self::Lost { .. }
            | Self::Forgotten { .. }
            | Self::LogBehindStore { .. } => Cause::Explained,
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
