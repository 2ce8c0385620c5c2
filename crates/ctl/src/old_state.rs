//! The keys of a continuous backup or of a snapshot file, for `undo --from` and `export --from`.

mod snapshot;

use crate::backups::{
    PRIVATE_KEY_FILE, Selection, TIMELINE, describe_state, reject_flags, terminal_progress,
};
use crate::{Call, Exit, Flag, one_tenant};
use api::mvccpb::KeyValue;
use backup::{Goal, Replayed, RunningCluster};
use bytes::Bytes;
use snapshot::Snapshot;
use std::io;
use std::path::{Path, PathBuf};
use tempfile::TempDir;
use usage::reserved::{TENANTS, TENANTS_END};

pub(crate) const FROM: Flag =
    Flag::text("from", "snapshot file, or continuous backup: a folder or s3://bucket/prefix");

pub(crate) const SKIP_HASH_CHECK: Flag = Flag::switch(
    "skip-hash-check",
    "accepts a file without a hash, such as a copy of etcd's member/snap/db",
);

const PAGE_KEYS: u8 = 64;

pub(crate) enum Source {
    Backup(Selection),
    File {
        path: PathBuf,
        /// `None` for the last one.
        revision: Option<i64>,
        needs_hash: bool,
    },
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
        let Some(path) = location else {
            return reject_flags(call, &[SKIP_HASH_CHECK.name], reason).map(|()| None);
        };
        let revision = match goal {
            Goal::Newest => None,
            Goal::Revision(revision) => Some(revision),
            _ => return Err(Exit::bad_args("a snapshot file has no times: omit --at")),
        };
        let needs_hash = !call.switch(SKIP_HASH_CHECK.name);
        Ok(Some(Self::File { path: path.into(), revision, needs_hash }))
    }

    /// A continuous backup must be of `cluster`. For a snapshot, see [`OldState::members`].
    ///
    /// Fails if the range is that of a prefix that includes a neighbour among the tenants of that time.
    pub(crate) async fn open(
        self,
        key: Bytes,
        end: Bytes,
        cluster: Option<RunningCluster>,
    ) -> Result<OldState, Exit> {
        match self {
            Self::Backup(mut selection) => {
                selection.cluster = cluster;
                let (replayed, directory) =
                    selection.replay_temporarily(terminal_progress()).await?;
                let tenants = replayed.page(TENANTS.into(), TENANTS_END.into(), 0);
                let tenants = tenants.map_err(|error| Exit::from_error(&error))?;
                one_tenant::check_among(&tenants, one_tenant::prefix_of_range(&key, &end))?;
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
            Self::File { path, revision, needs_hash } => {
                let (snapshot, revision) =
                    Snapshot::open(&path, &key, &end, revision).map_err(|error| {
                        Exit::error(format!(
                            "--from: cannot use {} as a snapshot: {}",
                            path.display(),
                            go::error_text(&*error)
                        ))
                    })?;
                if needs_hash && !snapshot.has_hash {
                    return Err(Exit::error(format!(
                        "--from: cannot use {}: it has no hash, so damage would go unnoticed. If it is a copy of \
                         etcd's member/snap/db, which can lack the last writes, add --skip-hash-check",
                        path.display()
                    )));
                }
                let prefix = one_tenant::prefix_of_range(&key, &end);
                one_tenant::check_among(&snapshot.tenants, prefix)?;
                Ok(OldState {
                    revision,
                    description: format!("the snapshot has revision {revision}"),
                    keys: Keys::File(snapshot),
                })
            }
        }
    }
}

/// Returns the last revision in a snapshot file, or `None` if the file is missing or damaged.
pub(crate) fn snapshot_revision(path: &Path) -> io::Result<Option<i64>> {
    match Snapshot::open(path, b"", b"", None).map_err(|error| error.downcast::<io::Error>()) {
        Ok((_, revision)) => Ok(Some(revision)),
        Err(Ok(error)) if error.kind() != io::ErrorKind::NotFound => Err(*error),
        Err(_) => Ok(None),
    }
}

impl OldState {
    /// Returns the ids of the members that a snapshot file lists. They are its only record of its cluster.
    pub(crate) fn members(&self) -> Result<Vec<u64>, Exit> {
        match &self.keys {
            Keys::Backup { .. } => Ok(Vec::new()),
            Keys::File(snapshot) => snapshot.members().map_err(|error| Exit::from_error(&*error)),
        }
    }

    /// This more likely shows a wrong file or key than a wish to delete.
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
