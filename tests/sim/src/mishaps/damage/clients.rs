//! Work that lasts longer than a repair: a watch on each host, a lease, and a continuous backup.

use super::coverage::{Coverage, Point};
use crate::mishaps::host::Writes;
use crate::mishaps::world::{TICK_MILLIS, World};
use crate::seeds::Simulated as _;
use api::etcdserverpb::{InternalRaftRequest, LeaseGrantRequest, PutRequest};
use backup::{Catalog, Feed, Folder, Goal, Request, Step, Writer};
use mvcc::{RangeQuery, Read as _};
use parking_lot::Mutex;
use server::simulated::Member;
use server::{DamagedPart, WatchHandle, WatchItem, WatchOptions, WatchOutbox};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use vfs::MemFs;

const WATCHES: &str = "a watch that is resumed after a repair has each event once and in order";
const LEASES: &str = "a repair keeps a lease together with its key";
const BACKUPS: &str = "the backup continues across repairs, with the writes of the cluster";

const LEASE: i64 = 7;

pub(super) struct Clients {
    /// By host.
    sessions: Vec<Session>,
    backup: Option<Arc<Folder>>,
}

/// The work on one host.
#[derive(Default)]
struct Session {
    /// The random number of the process to which the fields belong.
    process: u64,
    stream: Option<(WatchHandle, Items)>,
    writer: Option<(Arc<Feed>, Writer)>,
    /// The revision and the write of the last event.
    last_event: Option<(i64, u64)>,
    /// The completed repairs at the last event, and when the lease was last seen.
    watched: Repairs,
    leased: Option<Repairs>,
}

type Repairs = BTreeMap<DamagedPart, u64>;

#[derive(Clone, Default)]
struct Items(Arc<Mutex<Vec<WatchItem>>>);

impl WatchOutbox for Items {
    fn has_room(&self) -> bool {
        true
    }

    fn try_send(&mut self, item: WatchItem) -> Result<(), WatchItem> {
        self.0.lock().push(item);
        Ok(())
    }
}

/// Counts the repairs since `before`. `points` are for records, the log, the store and a new id.
fn count_across(coverage: &mut Coverage, before: &Repairs, now: &Repairs, points: [Point; 4]) {
    let parts = [DamagedPart::Records, DamagedPart::Log, DamagedPart::Store, DamagedPart::Promises];
    for (part, point) in parts.iter().zip(points) {
        coverage.add(point, (now.get(part) > before.get(part)).into());
    }
}

impl Clients {
    pub(super) fn new(world: &mut World, has_backup: bool) -> Self {
        let (interval, retention) = (Duration::from_millis(200), Duration::from_secs(1000));
        let settings = has_backup.then(|| backup::Settings {
            location: String::new(),
            interval,
            retention,
            keys: Vec::new(),
        });
        world.hosts[..world.size]
            .iter_mut()
            .for_each(|host| host.config.backup.clone_from(&settings));
        let backup = has_backup
            .then(|| Arc::new(Folder { fs: Arc::new(MemFs::new()), dir: "/backup".into() }));
        Self { sessions: (0..world.size).map(|_| Session::default()).collect(), backup }
    }

    /// Closes the files of processes that have stopped, which must happen before their next start.
    pub(super) fn disconnect(&mut self, world: &World) {
        for (session, host) in self.sessions.iter_mut().zip(&world.hosts) {
            let process = host.process.as_ref().map_or(0, |process| process.random);
            if std::mem::replace(&mut session.process, process) != process {
                (session.stream, session.writer) = (None, None);
            }
        }
    }

    pub(super) fn step(&mut self, world: &mut World, coverage: &mut Coverage) {
        self.disconnect(world);
        for n in 0..world.size {
            let Some(process) =
                world.hosts[n].process.as_ref().filter(|process| process.is_published)
            else {
                continue;
            };
            let (member, session) = (&process.member, &mut self.sessions[n]);
            // After a fork, a revision can have another meaning.
            let is_comparable = world.forks.is_empty() && !world.has_recovered;
            let watched = if process.revision == member.view().revision() {
                session.watch(member, &process.writes, coverage)
            } else {
                Ok(())
            };
            let leased = session.keep_lease(member, world.now.is_multiple_of(8), coverage);
            self.write_backup(n, world);
            for (property, result) in [(WATCHES, watched), (LEASES, leased)] {
                if let (Err(text), true) = (result, is_comparable) {
                    world.violated(property, format!("{n}: {text}"));
                }
            }
        }
    }

    fn write_backup(&mut self, n: usize, world: &World) {
        let (Some(folder), Some(process)) = (&self.backup, &world.hosts[n].process) else { return };
        let reports = self
            .sessions
            .iter()
            .filter_map(|other| Some(other.writer.as_ref()?.0.report()))
            .map(Some)
            .collect();
        let (member, uptime) =
            (&process.member, Duration::from_millis((world.now - process.started) * TICK_MILLIS));
        let new = || {
            member.backup_writer(folder.clone(), process.random).expect("all members have a backup")
        };
        let (feed, writer) = self.sessions[n].writer.get_or_insert_with(new);
        let leader = world.leader_of(n).and_then(|leader| world.member(leader));
        feed.polled(
            uptime,
            reports,
            leader.is_some_and(|leader| leader.raft().committed <= member.applied()),
        );
        match writer.step() {
            Step::NeedsImage if !member.is_stalled() => {
                member.with_machine(|machine| feed.supply_image(machine))
            }
            Step::Start(job) => job.run(),
            _ => {}
        }
    }

    /// Returns true unless the backup lacks the entry `index`.
    pub(super) fn has_saved(&self, index: u64) -> bool {
        let mut feeds = self.sessions.iter().filter_map(|session| session.writer.as_ref());
        self.backup.is_none() || feeds.any(|(feed, _)| feed.status().saved_index >= index)
    }

    /// Restores the newest state of a cluster that has healed, and compares it with the first member.
    pub(super) fn check_backup(&self, world: &mut World, coverage: &mut Coverage) {
        let (Some(folder), Some(first)) = (&self.backup, &world.hosts[0].process) else { return };
        match restored_writes(folder) {
            Ok(saved)
                if !saved.is_empty()
                    && (first.writes.starts_with(&saved) || saved.starts_with(&first.writes)) => {}
            saved => {
                return world
                    .violated(BACKUPS, format!("it has {saved:?}, and 0 has {:?}", first.writes));
            }
        }
        let points = [
            Point::BackupsAcrossRecords,
            Point::BackupsAcrossLog,
            Point::BackupsAcrossStore,
            Point::BackupsAcrossNewId,
        ];
        for status in (0..world.size).filter_map(|n| world.repair_status(n)) {
            count_across(coverage, &Repairs::new(), &status.repaired, points);
        }
    }
}

fn restored_writes(target: &Folder) -> Result<Writes, Box<dyn std::error::Error>> {
    let newest =
        Catalog::read(target)?.timelines().into_iter().max_by_key(|timeline| timeline.end.index);
    let request = Request {
        cluster: None,
        target,
        goal: Goal::Newest,
        timeline: newest.map(|timeline| timeline.id),
        keys: &[],
    };
    let state = backup::replay(
        &request,
        &(Arc::new(MemFs::new()) as _),
        "/store".as_ref(),
        &mut |_, _| {},
    )?;
    Ok(crate::mishaps::checks::writes_in(&state.store.machine.mvcc().views().latest())?)
}

impl Session {
    /// Compares the new events with `writes`, which has all that the member has applied.
    fn watch(
        &mut self,
        member: &Member,
        writes: &Writes,
        coverage: &mut Coverage,
    ) -> Result<(), String> {
        let start_revision = self.last_event.map_or(0, |(revision, _)| revision + 1);
        let (_, items) = self.stream.get_or_insert_with(|| {
            let items = Items::default();
            let handle = member.open_watch_stream(Box::new(items.clone()));
            handle.commands().create(WatchOptions {
                key: "0".into(),
                range_end: "a".into(),
                start_revision,
                ..<_>::default()
            });
            (handle, items)
        });
        let items = std::mem::take(&mut *items.0.lock());
        for item in items {
            let events = match item {
                WatchItem::Events { events, .. } => events,
                WatchItem::Canceled { compact_revision, .. } => {
                    self.stream = None;
                    self.last_event.take_if(|_| compact_revision > 0);
                    return Ok(());
                }
                _ => continue,
            };
            for record in
                events.list().iter().map(|event| apply::decode_record(event.record.clone()))
            {
                let write = String::from_utf8_lossy(&record.key)
                    .parse()
                    .map_err(|_| format!("an event has {record:?}"))?;
                let watched = std::mem::replace(&mut self.watched, member.repair_status().repaired);
                let Some((_, previous)) = self.last_event.replace((record.mod_revision, write))
                else {
                    continue;
                };
                if !writes.windows(2).any(|pair| pair == [previous, write]) {
                    return Err(format!(
                        "{write} follows {previous}, and the store has {writes:?}"
                    ));
                }
                let points = [
                    Point::WatchesAcrossRecords,
                    Point::WatchesAcrossLog,
                    Point::WatchesAcrossStore,
                    Point::WatchesAcrossNewId,
                ];
                count_across(coverage, &watched, &self.watched, points);
            }
        }
        Ok(())
    }

    /// Creates the lease and its key if they are missing and that `is_due`. Checks that they stay.
    fn keep_lease(
        &mut self,
        member: &Member,
        is_due: bool,
        coverage: &mut Coverage,
    ) -> Result<(), String> {
        let Ok(found) = member.view().range(&RangeQuery { key: "leased".into(), ..<_>::default() })
        else {
            return Ok(());
        };
        if found.records.is_empty() {
            if self.leased.is_some() {
                return Err("the key is gone".to_owned());
            }
            let lease_grant = Some(LeaseGrantRequest { id: LEASE, ttl: 3600 });
            let put = Some(PutRequest { key: "leased".into(), lease: LEASE, ..<_>::default() });
            let requests = [
                InternalRaftRequest { lease_grant, ..<_>::default() },
                InternalRaftRequest { put, ..<_>::default() },
            ];
            requests
                .into_iter()
                .filter(|_| is_due)
                .for_each(|request| _ = member.submit(request, Box::new(drop)));
            return Ok(());
        }
        if !member.with_machine(|machine| machine.lessor().list().any(|lease| lease.id == LEASE)) {
            return Err("the key has no lease".to_owned());
        }
        let now = member.repair_status().repaired;
        let points = [
            Point::LeasesAcrossRecords,
            Point::LeasesAcrossLog,
            Point::LeasesAcrossStore,
            Point::LeasesAcrossNewId,
        ];
        count_across(coverage, self.leased.as_ref().unwrap_or(&now), &now, points);
        self.leased = Some(now);
        Ok(())
    }
}
