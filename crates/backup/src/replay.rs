//! Builds a store from a backup: imports a base, and applies the entries after it.

use crate::block::{self, Block, Checksum, Header, take_item};
use crate::catalog::pieces;
use crate::name::Name;
use crate::plan::{Plan, plan};
use crate::select::{Request, select};
use crate::{Catalog, Error, Goal, Position, ProgressCallback, Result};
use api::mvccpb::KeyValue;
use apply::{RestoredMachine, StateMachine};
use backend::{Flusher, Liveness, Opened, Revision};
use bytes::Bytes;
use mvcc::{RangeQuery, Read as _};
use raftpb::Entry;
use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::time::Duration;
use vfs::Fs;

/// Threads that download, check and decompress objects. Small objects need more of them, to hide the target's latency.
const READERS_MIN: u64 = 3;
const READERS_MAX: u64 = 16;
const READ_AHEAD_BYTES: u64 = 4 << 20;

/// A store that was built from a backup.
#[derive(Debug)]
pub struct Replayed {
    /// Its consistent index is 0, and its members are those of the base.
    pub store: RestoredMachine,
    /// With this timeline, [`Goal::Index`] selects the same state again.
    pub timeline: u64,
    /// The id of the cluster that has written the backup, or 0 if it is not recorded.
    pub cluster_id: u64,
    /// Its [`owner`](crate::owner()), which can be empty.
    pub owner: String,
    /// The state that the goal has selected.
    pub position: Position,
    /// The highest revision in the whole backup.
    pub highest_revision: i64,
}

impl Replayed {
    /// Returns the revision of a cluster that is restored from this state. It is at least `bump` above the highest one.
    #[must_use]
    pub fn next_revision(&self, bump: i64) -> i64 {
        let highest = self.highest_revision;
        highest.saturating_add(bump.max(apply::restore_margin(highest)))
    }
}

/// Creates a store in `dir`, which must not exist. If an object is damaged, or a writer deletes it, the same state is
/// restored from other objects if that is possible.
pub fn replay(
    request: &Request<'_>,
    fs: &Arc<dyn Fs>,
    dir: &Path,
    progress: &mut ProgressCallback<'_>,
) -> Result<Replayed> {
    let mut catalog = Catalog::read(request.target)?;
    let mut timeline = select(request, &catalog)?;
    let goal =
        if request.goal == Goal::Newest { Goal::Index(timeline.end.index) } else { request.goal };
    let (mut unusable, mut first_error) = (BTreeSet::new(), None);
    loop {
        let mut reader = Reader { request, catalog: &catalog, done: 0, total: 0, progress };
        let error = match plan(request.target, &timeline, goal)
            .and_then(|plan| reader.build(&plan, fs, dir))
        {
            Ok(replayed) => return Ok(replayed),
            Err(error) => error,
        };
        match &error {
            Error::Missing(name) | Error::Damaged(name, _) | Error::Unreadable(name, _)
                if unusable.insert(name.clone()) => {}
            Error::NoState(_) | Error::AfterEnd { .. } => return Err(first_error.unwrap_or(error)),
            _ => return Err(error),
        }
        if fs.exists(dir).map_err(Error::other)? {
            fs.remove_dir_all(dir).map_err(Error::other)?;
        }
        catalog = Catalog::new(
            request.target.list()?.into_iter().filter(|(name, _)| !unusable.contains(name)),
        );
        let error = first_error
            .get_or_insert(Error::NoState(format!("{error}: select another time or revision")));
        timeline = catalog.timeline(timeline.id).ok_or_else(|| error.clone())?;
    }
}

struct Reader<'a, 'p> {
    request: &'a Request<'a>,
    catalog: &'a Catalog,
    done: u64,
    total: u64,
    progress: &'a mut ProgressCallback<'p>,
}

/// Receives the position of an object in a list, one of its blocks, and that block's items.
type Visit<'a> = dyn FnMut(usize, &Block, Bytes) -> Result<ControlFlow<()>> + 'a;

impl Reader<'_, '_> {
    fn build(&mut self, plan: &Plan, fs: &Arc<dyn Fs>, dir: &Path) -> Result<Replayed> {
        let parts = Vec::from_iter(plan.parts.iter().map(|part| part.name));
        self.total = self.catalog.bytes(pieces(plan.base).chain(parts.clone()));
        let open = || {
            let mut opened = backend::open(Arc::clone(fs), dir, backend::Options::default())
                .map_err(Error::other)?;
            opened.flusher.sync_on_request();
            Ok(opened)
        };
        let Header { min_lease_ttl, cluster_id, owner, .. } = self.import(plan.base, open()?)?;
        let settings = apply::Settings {
            min_lease_ttl,
            max_learners: usize::MAX,
            persist_checkpoints: true,
            quota_bytes: None,
        };
        let mut replayed = Replayed {
            store: StateMachine::restore(open()?, settings).map_err(Error::other)?,
            timeline: plan.base.run.id,
            cluster_id,
            owner,
            position: plan.base.end,
            highest_revision: self
                .catalog
                .sizes
                .keys()
                .map(|name| name.end.revision)
                .max()
                .unwrap_or_default(),
        };
        let mut previous = None;
        self.read(&parts, &mut |number, block, items| {
            if (replayed.position.index + 1..=plan.parts[number].end.index)
                .contains(&block.name.end.index)
            {
                check_link(&mut previous, parts[number], block)?;
                replayed.apply(plan, block, items)?;
            }
            Ok(if replayed.has_reached(plan) {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            })
        })?;
        (self.progress)(self.total, self.total);
        match replayed.has_reached(plan) {
            true => Ok(replayed),
            false => Err(parts.last().unwrap_or(&plan.base).damaged("it ends too early")),
        }
    }

    /// Fills an empty store. Returns the header of the base's last piece.
    fn import(&mut self, base: Name, mut opened: Opened) -> Result<Header> {
        let (mut previous, mut header) = (None, Header::default());
        self.read(&Vec::from_iter(pieces(base)), &mut |_, block, mut items| {
            check_link(&mut previous, block.name, block)?;
            header = block.header.clone();
            while !items.is_empty() {
                let item = [(); 3].map(|()| take_item(&mut items));
                let [Some(bucket), Some(key), Some(value)] = item else {
                    return Err(block.name.damaged("an item is incomplete"));
                };
                apply::import_item(&mut opened.store, &bucket, &key, &value)
                    .map_err(Error::other)?;
            }
            opened.store.commit(0, 0);
            write(&mut opened.flusher).map(ControlFlow::Continue)
        })?;
        // A sealed segment opens without a scan.
        opened.store.end_segment_before(u64::MAX);
        opened.store.commit(0, 0);
        write(&mut opened.flusher)?;
        opened.flusher.sync().map_err(Error::other)?;
        Ok(header)
    }

    /// Visits the blocks of objects in order, while other threads read the next ones.
    fn read(&mut self, objects: &[Name], visit: &mut Visit<'_>) -> Result<()> {
        let Request { target, keys, .. } = *self.request;
        let largest = objects.iter().map(|object| self.catalog.bytes([*object])).fold(1, u64::max);
        let count = (READ_AHEAD_BYTES / largest).clamp(READERS_MIN, READERS_MAX) as usize;
        std::thread::scope(|scope| {
            let readers = Vec::from_iter((0..count.min(objects.len())).map(|reader| {
                let (sender, receiver) = mpsc::sync_channel(0);
                scope.spawn(move || {
                    let read = || {
                        for object in objects.iter().skip(reader).step_by(count) {
                            for block in block::download(target, *object)? {
                                let mut block = block?;
                                if sender.send(Ok((block.take_items(keys)?, block))).is_err() {
                                    return Ok(());
                                }
                            }
                        }
                        Ok(())
                    };
                    // The replay may have ended before this object.
                    let _ = read().map_err(|error: Error| sender.send(Err(error)).is_ok());
                });
                receiver
            }));
            for (number, object) in objects.iter().enumerate() {
                for read in &readers[number % count] {
                    let (items, block) = read?;
                    if visit(number, &block, items)?.is_break() {
                        return Ok(());
                    }
                    if block.name.end == object.end {
                        break;
                    }
                }
                self.done += self.catalog.bytes([*object]);
                (self.progress)(self.done, self.total);
            }
            Ok(())
        })
    }
}

fn check_link(previous: &mut Option<Checksum>, object: Name, block: &Block) -> Result<()> {
    match previous.replace(block.checksum) {
        Some(expected) if expected[..] != block.header.previous => {
            Err(object.damaged("it does not follow the previous object"))
        }
        _ => Ok(()),
    }
}

fn write(flusher: &mut Flusher) -> Result<()> {
    flusher.step(Duration::ZERO, u64::MAX).map_err(Error::other)
}

impl Replayed {
    fn has_reached(&self, plan: &Plan) -> bool {
        self.position.index >= plan.index || self.position.revision >= plan.revision
    }

    fn apply(&mut self, plan: &Plan, block: &Block, mut items: Bytes) -> Result<()> {
        // The log lines of the state machine describe a running member. Here, they would repeat past events, and report
        // each member that has joined after the base as an error.
        let _silence = tracing::dispatcher::set_default(&tracing::Dispatch::none());
        let (start, mut moments) = (self.position.index, &block.header.moments[..]);
        for index in block.name.after + 1..=block.name.end.index {
            let data =
                take_item(&mut items).ok_or_else(|| block.name.damaged("an entry is missing"))?;
            if index <= start || self.has_reached(plan) {
                continue;
            }
            let machine = &mut self.store.machine;
            let entry = Entry { index: Some(index), data: Some(data), ..Entry::default() };
            machine.apply(&entry, |_| false).map_err(Error::other)?;
            drop((
                machine.take_changes(),
                machine.take_lease_events(),
                machine.take_token_events(),
            ));
            moments = &moments[moments.partition_point(|moment| moment.index < index)..];
            let (revision, time) = (
                machine.mvcc().revision(),
                moments.first().map_or(block.name.end.time, |moment| moment.time),
            );
            if moments
                .first()
                .is_some_and(|moment| moment.index == index && moment.revision != revision)
            {
                let release = &block.header.release;
                return Err(Error::Other(format!(
                    "entry {index} leads to another revision than in the cluster: restore with release {release:?}"
                )));
            }
            (self.position, self.timeline) =
                (Position { index, revision, time }, block.name.run.id);
        }
        self.commit()
    }

    /// Writes the changes. Completes a compaction, so that a long history needs no more space than the cluster did.
    fn commit(&mut self) -> Result<()> {
        let RestoredMachine { machine, flusher, compactor, views, .. } = &mut self.store;
        let (mvcc, store) = machine.mvcc_and_store();
        let was_compacting = mvcc.is_compacting();
        store.commit(0, 0);
        mvcc.finish_compaction(store).map_err(Error::other)?;
        machine.commit_local_changes();
        write(flusher)?;
        let live = WithoutLog(views.live_revisions());
        while was_compacting
            && !matches!(
                compactor.step(&live, u64::MAX).map_err(Error::other)?,
                backend::Step::Idle | backend::Step::Waiting
            )
        {}
        Ok(())
    }

    /// Compacts the store up to a revision, unless it is already compacted that far. Returns the hash of its keys.
    pub fn hash_after_compaction(&mut self, revision: i64) -> Result<mvcc::KeyHash> {
        let (mvcc, store) = self.store.machine.mvcc_and_store();
        if revision > mvcc.compact_revision() {
            mvcc.compact(store, revision).map_err(Error::other)?;
            self.commit()?;
        }
        self.store.views.latest().hash_by_revision(0).map_err(Error::other)
    }

    /// Returns the number of keys at the last revision.
    #[must_use]
    pub fn key_count(&self) -> i64 {
        self.store.views.latest().count(mvcc::KeyRange::From(b"\0"))
    }

    /// Returns the first keys of a range.
    pub fn page(&self, key: Bytes, range_end: Bytes, limit: i64) -> Result<Vec<KeyValue>> {
        let page = self.store.views.latest().range(&RangeQuery {
            key,
            range_end,
            limit,
            ..RangeQuery::default()
        });
        Ok(page.map_err(Error::other)?.records.into_iter().map(apply::decode_record).collect())
    }
}

/// Lets the compactor proceed without waiting for a sync, because a crash discards the store anyway.
struct WithoutLog(mvcc::LiveRevisions);

impl Liveness for WithoutLog {
    fn index(&self) -> u64 {
        0
    }

    fn compacted_to(&self) -> i64 {
        self.0.compacted_to()
    }

    fn is_live(&self, key: &[u8], revision: Revision) -> bool {
        self.0.is_live(key, revision)
    }
}
