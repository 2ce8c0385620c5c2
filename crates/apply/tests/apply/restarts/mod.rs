//! A member that restarts, loses power, or continues from another member's database stays equal to one that never
//! stops. Random entries, from fixed seeds.
#![allow(clippy::unwrap_used, reason = "a test may end with a panic")]

mod entries;

use backend::{Flusher, Opened, Options};
use bolt::{PageBytes, Reader, write_image};
use mvcc::{Budget, Change, Progress, RangeQuery, Read as _, Views};
use quorate_apply::{
    AppliedRequest, ConfChangeResult, LeaseEvent, RestoredMachine, Settings, StateMachine,
    TokenEvent, import,
};
use raftpb::{Entry, EntryType};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use testkit::Rng;
use vfs::MemFs;

const SETTINGS: Settings =
    Settings { min_lease_ttl: 2, max_learners: 1, persist_checkpoints: true, quota_bytes: None };

/// Entries of a run.
const ENTRIES: u64 = 120;

/// The result of an entry: all that clients, watchers and other stages see of it.
#[derive(Debug, PartialEq)]
struct Outcome {
    applied: Option<AppliedRequest>,
    change: Option<ConfChangeResult>,
    changes: Vec<Change>,
    leases: Vec<LeaseEvent>,
    tokens: Vec<TokenEvent>,
}

struct Member {
    disk: Arc<MemFs>,
    machine: StateMachine,
    views: Views,
    flusher: Flusher,
}

fn open(disk: &Arc<MemFs>) -> Opened {
    backend::open(Arc::clone(disk) as _, Path::new("/store"), Options::default()).unwrap()
}

impl Member {
    fn on(disk: Arc<MemFs>) -> Self {
        let restored = StateMachine::restore(open(&disk), SETTINGS).unwrap();
        let RestoredMachine { machine, views, flusher, .. } = restored;
        Self { disk, machine, views, flusher }
    }

    fn apply(&mut self, entry: &Entry) -> Outcome {
        let (mut applied, mut change) = (None, None);
        if entry.r#type() == EntryType::EntryConfChange {
            change = Some(self.machine.apply_change(entry).unwrap());
        } else {
            applied = self.machine.apply(entry, |_| true).unwrap();
        }
        self.machine.commit(entry.index(), entry.term());
        let changes = self.machine.take_changes();
        let changes = changes.iter().flat_map(|changes| changes.list.clone());
        // `previous` is a location in the store, which differs between members.
        let changes = changes.map(|change| Change { previous: None, ..change }).collect();
        Outcome {
            applied,
            change,
            changes,
            leases: self.machine.take_lease_events(),
            tokens: self.machine.take_token_events(),
        }
    }

    /// Runs a part of a compaction that an entry has started.
    fn compact(&mut self, revisions: usize) {
        let (mvcc, store) = self.machine.mvcc_and_store();
        let progress = mvcc.compaction_step(store, Budget { revisions, bytes: 50 }).unwrap();
        match progress {
            Progress::Idle => {}
            Progress::Working => mvcc.publish(),
            Progress::Finished { .. } => self.machine.commit_local_changes(),
        }
    }

    /// Simulates a loss of power and a restart, and applies the entries that the store does not contain.
    fn restart(self, log: &[Entry], seed: u64) -> Self {
        let mut member = Self::on(Arc::new(self.disk.crash(seed)));
        let index = member.machine.consistent_index();
        log.iter()
            .filter(|entry| entry.index() > index)
            .for_each(|entry| drop(member.apply(entry)));
        member
    }

    fn database(&self) -> Vec<u8> {
        let mut file = Vec::new();
        write_image(&mut self.machine.image(), PageBytes::default(), &mut file).unwrap();
        file
    }

    /// Replaces the state with another member's database, like a follower that lags behind.
    fn receive(&mut self, database: &[u8]) {
        let disk = Arc::new(MemFs::new());
        import(&Reader::open(database).unwrap(), &mut open(&disk), (0, 0)).unwrap();
        self.flusher = self.machine.replace(open(&disk)).unwrap().flusher;
        self.disk = disk;
    }

    /// Returns the keys at a revision, as a client reads them.
    fn keys(&self, revision: i64) -> Result<Vec<Vec<u8>>, String> {
        let all =
            RangeQuery { key: "\0".into(), range_end: "\0".into(), revision, ..<_>::default() };
        let found = self.views.latest().range(&all).map_err(|error| error.to_string())?;
        Ok(found.records.iter().map(|record| record.to_vec()).collect())
    }
}

fn run(seed: u64) {
    let mut rng = Rng::new(seed);
    // The seed also determines the limits of buffers and batches.
    let _limits = limits::draw(seed);
    let (mut steady, mut other) = (Member::on(Arc::default()), Member::on(Arc::default()));
    let mut log = Vec::new();
    for index in 1..=ENTRIES {
        let entry = entries::draw(&mut rng, index, &steady.machine);
        log.push(entry.clone());
        let (expected, found) = (steady.apply(&entry), other.apply(&entry));
        assert_eq!(found, expected, "seed {seed}, entry {index}: {entry:?}");
        match rng.below(24) {
            0 => other = other.restart(&log, rng.next_u64()),
            1 => other.receive(&steady.database()),
            2..=6 => {
                let durable_index = rng.below(index + 1);
                other.flusher.step(Duration::from_secs(index), durable_index).unwrap();
            }
            7 => other.flusher.sync().unwrap(),
            8..=14 => other.compact(rng.below(9) + 1),
            _ => {}
        }
        if rng.one_in(8) {
            let revision = rng.between(0, steady.machine.mvcc().revision());
            assert_eq!(
                other.keys(revision),
                steady.keys(revision),
                "seed {seed}, revision {revision}"
            );
        }
    }
    let mut other = other.restart(&log, seed);
    // The database records the last finished compaction.
    for member in [&mut steady, &mut other] {
        while member.machine.mvcc().is_compacting() {
            member.compact(99);
        }
    }
    assert_eq!(
        other.machine.image().hash().unwrap(),
        steady.machine.image().hash().unwrap(),
        "seed {seed}"
    );
    assert_eq!(other.machine.alarms(), steady.machine.alarms(), "seed {seed}");
    // The remaining TTL is not compared, because a restart can change it. Compat: below version 3.6 of the cluster,
    // members keep the checkpoints of leases only in memory.
    let leases = |member: &Member| {
        member.machine.lessor().list().map(|lease| (lease.id, lease.ttl)).collect::<Vec<_>>()
    };
    assert_eq!(leases(&other), leases(&steady), "seed {seed}");
    let attached = |member: &Member| {
        let keys = |lease: lease::Lease| {
            member.machine.lessor().keys(lease.id).unwrap().cloned().collect()
        };
        member.machine.lessor().list().map(keys).collect::<Vec<Vec<_>>>()
    };
    assert_eq!(attached(&other), attached(&steady), "seed {seed}");
}

#[test]
fn restarts_and_received_databases_change_no_result() {
    match std::env::var("QUORATE_SEED") {
        Ok(seed) => run(seed.parse().expect("QUORATE_SEED is a number")),
        Err(_) => (0..200).for_each(run),
    }
}
