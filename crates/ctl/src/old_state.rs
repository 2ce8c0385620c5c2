//! The keys of a continuous backup or of a snapshot file, for `undo --from` and `export --from`.

mod snapshot;

use crate::backups::{
    PRIVATE_KEY_FILE, Selection, TIMELINE, describe_state, reject_flags, terminal_progress,
};
use crate::{Call, Exit, Flag};
use api::mvccpb::KeyValue;
use backup::{Goal, Replayed};
use bytes::Bytes;
use snapshot::Snapshot;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

pub(crate) const FROM: Flag =
    Flag::text("from", "snapshot file, or continuous backup: a folder or s3://bucket/prefix");

const PAGE_KEYS: u8 = 64;

pub(crate) enum Source {
    Backup(Selection),
    /// Without a revision, it means the last one.
    File(PathBuf, Option<i64>),
}

/// One range of keys at one revision.
pub(crate) struct OldState {
    pub revision: i64,
    pub description: String,
    keys: Keys,
}

enum Keys {
    Backup { replayed: Box<Replayed>, next: Option<Bytes>, end: Bytes, _directory: TempDir },
    File(Snapshot),
}

impl Source {
    /// Returns `None` without `--from`.
    pub(crate) fn of_flags(call: &Call, goal: Goal) -> Result<Option<Self>, Exit> {
        let location = call.optional_text(FROM.name)?;
        if let Some(backup) = location.filter(|text| {
            text.contains("://") || text.starts_with("s3:") || Path::new(text).is_dir()
        }) {
            return Ok(Some(Self::Backup(Selection::new(call, backup, goal)?)));
        }
        if let Some(missing) = location.filter(|path| !Path::new(path).exists()) {
            return Err(Exit::error(format!(
                "there is no backup at this location: {missing} does not exist"
            )));
        }
        let reason =
            if location.is_some() { "is not for a snapshot file" } else { "requires --from" };
        reject_flags(call, &[TIMELINE.name, PRIVATE_KEY_FILE.name], reason)?;
        Ok(match (location, goal) {
            (None, _) => None,
            (Some(path), Goal::Newest) => Some(Self::File(path.into(), None)),
            (Some(path), Goal::Revision(revision)) => Some(Self::File(path.into(), Some(revision))),
            _ => return Err(Exit::bad_args("a snapshot file has no times: omit --at")),
        })
    }

    /// A continuous backup must be of the cluster with this id. A snapshot does not record its cluster.
    pub(crate) async fn open(
        self,
        key: Bytes,
        end: Bytes,
        cluster_id: Option<u64>,
    ) -> Result<OldState, Exit> {
        match self {
            Self::Backup(mut selection) => {
                selection.cluster_id = cluster_id;
                let (replayed, directory) =
                    selection.replay_temporarily(terminal_progress()).await?;
                Ok(OldState {
                    revision: replayed.position.revision,
                    description: format!("the backup has {}", describe_state(&replayed)),
                    keys: Keys::Backup {
                        replayed: Box::new(replayed),
                        next: Some(key),
                        end,
                        _directory: directory,
                    },
                })
            }
            Self::File(path, revision) => {
                let (snapshot, revision) =
                    Snapshot::open(&path, &key, &end, revision).map_err(|error| {
                        Exit::error(format!(
                            "--from: cannot use {} as a snapshot: {}",
                            path.display(),
                            go::error_text(&*error)
                        ))
                    })?;
                Ok(OldState {
                    revision,
                    description: format!("the snapshot has revision {revision}"),
                    keys: Keys::File(snapshot),
                })
            }
        }
    }
}

/// Returns the last revision in a snapshot file, or `None` if this program cannot read it.
pub(crate) fn snapshot_revision(path: &Path) -> Option<i64> {
    Snapshot::open(path, b"", b"", None).ok().map(|(_, revision)| revision)
}

impl OldState {
    pub(crate) fn warn_if_unchecked(&self, io: &mut crate::Io) {
        if matches!(&self.keys, Keys::File(snapshot) if !snapshot.has_hash) {
            io.print_error("Warning: the file has no hash, so damage can go unnoticed. A member's own file can also lack the last writes.");
        }
    }

    /// A snapshot does not record its cluster, so this more likely shows a wrong file than a wish to delete.
    pub(crate) fn is_file_without_keys(&self) -> bool {
        matches!(&self.keys, Keys::File(snapshot) if snapshot.is_empty())
    }

    /// Returns the next keys in their order, or none at the end.
    pub(crate) fn next_page(&mut self) -> Result<Vec<KeyValue>, Exit> {
        match &mut self.keys {
            Keys::Backup { replayed, next, end, .. } => {
                let Some(key) = next.take() else { return Ok(Vec::new()) };
                let page = replayed
                    .page(key, end.clone(), PAGE_KEYS.into())
                    .map_err(|error| Exit::from_error(&error))?;
                *next = page
                    .last()
                    .filter(|_| !end.is_empty())
                    .map(|last| [&last.key[..], &[0]].concat().into());
                Ok(page)
            }
            Keys::File(snapshot) => {
                snapshot.take(PAGE_KEYS.into()).map_err(|error| Exit::from_error(&*error))
            }
        }
    }
}
