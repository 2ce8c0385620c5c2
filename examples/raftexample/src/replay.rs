//! Reads the log and the newest snapshot when a node starts.

use ::raft::MemoryStorage;
use ::raft::pb::{Entry, EntryType, Snapshot};
use anyhow::{Context as _, Result, ensure};
use peer::PeerUrl;
use std::path::Path;
use std::sync::Arc;
use tracing::{info, warn};
use wal::snap::Snapshotter;
use wal::{Fs, Wal};

/// Opens the log at its newest snapshot. Creates the log if it does not exist. `founders` is empty for a node that joins.
pub fn replay_wal(
    fs: &Arc<dyn Fs>,
    dir: &Path,
    snapshotter: &Snapshotter,
    founders: &[PeerUrl],
) -> Result<(Wal, MemoryStorage, Option<Snapshot>)> {
    let options = wal::Options::default();
    let urls = String::from_iter(founders.iter().map(|url| format!("{url},")));
    if !wal::exists(&**fs, dir)? {
        Wal::create(fs.clone(), dir, urls.as_bytes(), options).context("making the log")?;
    }
    let records = wal::valid_snapshot_entries(&**fs, dir).context("looking for snapshots")?;
    let snapshot = match snapshotter.load_newest_available(&records) {
        Ok(snapshot) => Some(snapshot),
        Err(wal::snap::Error::NoSnapshot { .. }) => None,
        Err(error) => return Err(error).context("loading a snapshot"),
    };
    let start = wal::pb::wal::Snapshot {
        index: Some(snapshot.as_ref().map_or(0, Snapshot::index)),
        term: Some(snapshot.as_ref().map_or(0, Snapshot::term)),
        conf_state: None,
    };
    info!(term = start.term(), index = start.index(), "replaying the log from its snapshot");
    let opened = match Wal::open(fs.clone(), dir, &start, options) {
        Err(error @ wal::Error::Torn { .. }) => {
            warn!(%error, "repairing the end of the log");
            wal::repair(&**fs, dir).context("repairing the log")?;
            Wal::open(fs.clone(), dir, &start, options)
        }
        opened => opened,
    };
    let (wal, contents) = opened.context("reading the log")?;
    // Compat: the original example writes no metadata.
    let has_same_founders = urls.as_bytes().starts_with(&contents.metadata);
    // A single node would elect itself beside the others. Each node has an entry that adds it.
    let was_always_alone = match snapshot
        .as_ref()
        .and_then(|snapshot| snapshot.metadata.as_ref()?.conf_state.as_ref())
    {
        Some(state) => {
            state.voters.len() == 1
                && changes(&contents.entries) == 0
                && contents.metadata.split(|byte| *byte == b',').count() == 2
        }
        None => contents.hard_state.term() > 0 && changes(&contents.entries) == 1,
    };
    ensure!(
        founders.is_empty() || (has_same_founders && (founders.len() == 1 || !was_always_alone)),
        "{} is of another cluster than --cluster: start in another folder. If only the addresses have changed, add --join",
        dir.display()
    );
    let mut storage = MemoryStorage::new();
    if let Some(snapshot) = &snapshot {
        storage.apply_snapshot(snapshot.clone())?;
    }
    storage.set_hard_state(contents.hard_state);
    // If a crash interrupted the first write, there can be entries without a hard state. The node
    // then creates its first entries again.
    if contents.hard_state.term() > 0 {
        storage.append(&contents.entries);
    }
    Ok((wal, storage, snapshot))
}

fn changes(entries: &[Entry]) -> usize {
    entries.iter().filter(|entry| entry.r#type() == EntryType::EntryConfChange).count()
}
