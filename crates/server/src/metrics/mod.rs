//! The metrics of a member.
//!
//! Each member has its own [`Metrics`], because a process can contain several members. The measured code updates them
//! directly. The crate `serve` reads and exports them, and defines their names. It computes other metrics from the
//! state of the member, such as the number of members.
//!
//! For disk metrics, `measured` returns a file system that records the writes and syncs of one `Part` of a member, such
//! as its log or its store.

mod disk;
mod instruments;
mod peers;
mod stages;
mod watches;

pub use disk::Disk;
pub(crate) use disk::{Part, measured_disk};
pub use instruments::{Counter, Gauge, Histogram, HistogramSnapshot};
pub use peers::{PeerMetrics, Peers};
pub(crate) use stages::StageClock;
pub use stages::StageTimes;
pub use watches::{StreamEvents, WatchMetrics};

use api::etcdserverpb::AlarmMember;
use apply::{Op, Operations};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// All metrics of a member. They can be updated on any thread.
#[derive(Debug)]
pub struct Metrics {
    /// Alarms that are active, or were active at any time since the start: member id and `AlarmType`. The set never
    /// shrinks, because an alarm that has ended is still exported, with the value 0.
    alarms: Mutex<BTreeSet<(u64, i32)>>,
    /// Number of times that this member found a new leader.
    pub leader_changes: Counter,
    /// Number of elections that a leader has requested, to transfer its role. Learners do not notice them.
    pub leader_transfers: Counter,
    /// Heartbeats that were sent too late.
    pub late_heartbeats: Counter,
    /// Requests that did not enter the log, or timed out.
    pub proposals_failed: Counter,
    /// Learners that this member has promoted as the leader.
    pub promotions: Counter,
    /// Number of failed promotions by this member as the leader, by the text of their error.
    promotions_failed: Mutex<BTreeMap<String, u64>>,
    /// Timeouts of read index requests, which etcd calls "slow read indexes". At most one is counted in each period of
    /// the request timeout.
    pub reads_slow: Counter,
    /// Read index requests that failed.
    pub reads_failed: Counter,
    /// 1 while a snapshot from another member replaces the state.
    pub snapshot_applying: Gauge,
    /// Histograms of the time from the arrival of a request to its response.
    pub requests: OutcomesByRequest,
    /// Time from the arrival of a read-only transaction to its response. These transactions do not enter the log.
    pub read_only_txns: OutcomeHistograms,
    /// Histograms of the time to apply one entry.
    pub applies: OutcomesByRequest,
    /// Histograms of the time to execute one range request, without the wait for a read index.
    pub ranges: OutcomeHistograms,
    /// Entries and reads that took longer than `warning_apply`.
    pub slow_applies: Counter,
    /// Timestamps and durations of the last batches in each stage, to log where a slow write has spent its time.
    pub(crate) stages: StageClock,
    /// Disk writes and syncs of the raft log.
    pub log: Disk,
    /// The start of the log's sync that is in progress.
    sync_started: Mutex<Option<Instant>>,
    /// Disk writes and syncs of the files of raft's snapshots.
    pub snapshots: Disk,
    /// Disk writes and syncs of the databases in snapshots that this member receives.
    pub databases: Disk,
    /// Disk writes and syncs of the store.
    pub store: Disk,
    /// The last I/O error from opening for writing, writing, syncing or renaming a file of the store. Never cleared.
    store_error: Mutex<Option<vfs::Error>>,
    /// Time to encode a snapshot of raft.
    pub snapshot_encodes: Histogram,
    /// Time to encode and save a snapshot of raft.
    pub snapshot_saves: Histogram,
    /// Time to receive and save the database of a snapshot.
    pub database_saves: Histogram,
    /// Time to write an image of the store (its content in the format of etcd's database), for a backup or a follower.
    pub images: Histogram,
    /// Number of images that are being written.
    pub images_open: Gauge,
    /// Time to hash all keys at a revision.
    pub hashes: Histogram,
    /// Time to hash the whole store: the keys, and the other buckets, such as those of leases and users.
    pub whole_hashes: Histogram,
    /// Number of times that this member found a difference from another member that no member repairs
    /// (`corruption/states.rs`).
    pub histories_differ: Counter,
    /// Numbers of operations on keys in applied entries.
    pub applied: KeyOperations,
    /// Numbers of operations on keys in reads, which do not enter the log.
    pub read: KeyOperations,
    /// Metrics of compactions.
    pub compactions: Compactions,
    /// Metrics of leases.
    pub leases: Leases,
    /// Metrics of the scrubber.
    pub scrub: Scrub,
    /// Metrics of watches.
    pub watches: WatchMetrics,
    /// Metrics of the other members.
    pub peers: Peers,
}

/// Histograms for successful and failed operations.
#[derive(Debug)]
pub struct OutcomeHistograms {
    /// Durations of successful operations.
    pub good: Histogram,
    /// Durations of failed operations.
    pub bad: Histogram,
}

impl OutcomeHistograms {
    fn new(make: impl Fn() -> Histogram) -> Self {
        Self { good: make(), bad: make() }
    }

    /// Records the duration of an operation. `good` is true if the operation succeeded.
    pub fn record(&self, good: bool, duration: Duration) {
        if good { &self.good } else { &self.bad }.record(duration);
    }
}

/// Outcomes for each kind of request.
#[derive(Debug)]
pub struct OutcomesByRequest(Vec<OutcomeHistograms>);

impl OutcomesByRequest {
    fn new(make: impl Fn() -> Histogram) -> Self {
        Self(Op::ALL.iter().map(|_| OutcomeHistograms::new(&make)).collect())
    }

    /// Returns the outcomes for one kind of request.
    #[must_use]
    pub fn of(&self, op: Op) -> &OutcomeHistograms {
        &self.0[op as usize]
    }
}

/// Number of operations on keys.
#[derive(Debug, Default)]
#[allow(missing_docs, reason = "each is named as what it counts")]
pub struct KeyOperations {
    pub ranges: Counter,
    pub puts: Counter,
    pub deletes: Counter,
    /// Transactions with more than one operation.
    pub txns: Counter,
    /// Bytes of all keys and values in puts.
    pub put_bytes: Counter,
}

impl KeyOperations {
    /// Sets the totals to those that the state machine has counted. This overwrites the counters, so the caller must be
    /// their only writer.
    pub(crate) fn set_totals(&self, operations: &Operations) {
        self.ranges.set_total(operations.ranges);
        self.puts.set_total(operations.puts);
        self.deletes.set_total(operations.deletes);
        self.txns.set_total(operations.txns);
        self.put_bytes.set_total(operations.put_bytes);
    }

    /// Adds the operations of one read. Ignores the numbers of puts and deletions, which a read cannot have.
    pub fn add(&self, operations: &Operations) {
        self.ranges.add(operations.ranges);
        self.txns.add(operations.txns);
    }
}

/// Metrics of compactions.
#[derive(Debug)]
pub struct Compactions {
    /// The longest of the `pauses` of a compaction. Each compaction adds one sample.
    pub pauses_max: Histogram,
    /// Durations for which the apply stage paused its other work, such as applying entries, to run a few steps of a
    /// compaction. A long compaction adds many samples.
    pub pauses: Histogram,
    /// Duration of each compaction from its start to its end, including the time between its steps.
    pub totals: Histogram,
    /// Number of removed revisions.
    pub revisions: Counter,
    /// The time at which the last compaction ended, in seconds since 1970; 0 before the first one.
    pub last: Gauge,
}

/// Metrics of the scrubber, which checks the member's files for damage.
#[derive(Debug, Default)]
pub struct Scrub {
    /// Bytes that were checked since the start.
    pub bytes: Counter,
    /// The time at which the last complete pass ended, in seconds since 1970; 0 before the first one.
    pub last_pass: Gauge,
    /// The position up to which the log can be checked.
    pub(crate) log_end: parking_lot::Mutex<Option<wal::internal::WrittenEnd>>,
}

/// Metrics of leases.
#[derive(Debug)]
pub struct Leases {
    /// Granted leases.
    pub granted: Counter,
    /// Leases that clients revoked, or that expired.
    pub revoked: Counter,
    /// Renewals of leases.
    pub renewed: Counter,
    /// Leases that were revoked because they expired.
    pub expired: Counter,
    /// Granted times to live, in seconds.
    pub ttls: Histogram,
    /// Streams of renewals that ended because a request could not be read.
    pub receive_failures: Counter,
}

/// Number of buckets in most of etcd's histograms. Their upper bounds double, from 1 ms to 8 s.
const BUCKETS: usize = 14;

/// Number of buckets for applied entries. Their upper bounds double, from 0.1 ms to 52 s.
const APPLY_BUCKETS: usize = 20;

/// Creates a histogram of durations with `BUCKETS` buckets, whose upper bounds start from `millis` milliseconds.
fn from_millis(millis: u64) -> Histogram {
    Histogram::seconds(Duration::from_millis(millis), BUCKETS)
}

/// Returns a histogram for the time to apply an entry, or to read.
fn apply_histogram() -> Histogram {
    Histogram::seconds(Duration::from_micros(100), APPLY_BUCKETS)
}

impl Default for Metrics {
    fn default() -> Self {
        let millis = Duration::from_millis;
        Self {
            alarms: Mutex::default(),
            leader_changes: Counter::default(),
            leader_transfers: Counter::default(),
            late_heartbeats: Counter::default(),
            proposals_failed: Counter::default(),
            promotions: Counter::default(),
            promotions_failed: Mutex::default(),
            stages: StageClock::default(),
            reads_slow: Counter::default(),
            reads_failed: Counter::default(),
            snapshot_applying: Gauge::default(),
            requests: OutcomesByRequest::new(|| from_millis(1)),
            read_only_txns: OutcomeHistograms::new(|| from_millis(1)),
            applies: OutcomesByRequest::new(apply_histogram),
            ranges: OutcomeHistograms::new(apply_histogram),
            slow_applies: Counter::default(),
            log: Disk::default(),
            sync_started: Mutex::default(),
            snapshots: Disk::default(),
            databases: Disk::default(),
            store: Disk::default(),
            store_error: Mutex::default(),
            snapshot_encodes: from_millis(1),
            snapshot_saves: from_millis(1),
            database_saves: Histogram::seconds(millis(100), 10),
            images: Histogram::seconds(millis(10), 17),
            images_open: Gauge::default(),
            hashes: Histogram::seconds(millis(10), 15),
            whole_hashes: Histogram::seconds(millis(10), 15),
            histories_differ: Counter::default(),
            applied: KeyOperations::default(),
            read: KeyOperations::default(),
            compactions: Compactions {
                pauses_max: Histogram::milliseconds(Duration::from_micros(500), 14),
                pauses: Histogram::milliseconds(millis(1), 13),
                totals: Histogram::milliseconds(millis(100), 14),
                revisions: Counter::default(),
                last: Gauge::default(),
            },
            leases: Leases {
                granted: Counter::default(),
                revoked: Counter::default(),
                renewed: Counter::default(),
                expired: Counter::default(),
                ttls: Histogram::integers(1, 24),
                receive_failures: Counter::default(),
            },
            scrub: Scrub::default(),
            watches: WatchMetrics::default(),
            peers: Peers::default(),
        }
    }
}

impl Metrics {
    /// Returns the failed promotions on this member, by their error.
    #[must_use]
    pub fn promotion_failures(&self) -> Vec<(String, u64)> {
        let failed = lock(&self.promotions_failed);
        failed.iter().map(|(reason, count)| (reason.clone(), *count)).collect()
    }

    /// Returns the alarms that are active, or were active at any time since the start: member id and `AlarmType`.
    #[must_use]
    pub fn alarms(&self) -> BTreeSet<(u64, i32)> {
        lock(&self.alarms).clone()
    }

    /// Returns the time that the running sync of the log has taken so far. No histogram shows a disk that hangs.
    #[must_use]
    pub fn running_sync(&self) -> Option<Duration> {
        lock(&self.sync_started).map(|started| started.elapsed())
    }

    /// Records the active alarms.
    pub(crate) fn add_alarms(&self, alarms: &[AlarmMember]) {
        let active = alarms.iter().map(|alarm| (alarm.member_id, alarm.alarm));
        lock(&self.alarms).extend(active);
    }

    /// Returns the last I/O error from writing the store's files, if there was one. The store itself does not return
    /// the error of a failed rewrite of a segment, because it repeats the rewrite later.
    pub(crate) fn store_error(&self) -> Option<vfs::Error> {
        lock(&self.store_error).clone()
    }

    fn set_store_error(&self, error: vfs::Error) {
        *lock(&self.store_error) = Some(error);
    }

    /// Counts a failed promotion.
    pub(crate) fn promotion_failed(&self, reason: String) {
        *lock(&self.promotions_failed).entry(reason).or_default() += 1;
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // Each operation leaves the data consistent, even if a thread panicked.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
