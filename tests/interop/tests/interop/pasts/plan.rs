//! Draws the past of a cluster and the ways of its migration from a seed.

use std::fmt;
use testkit::Rng;

/// The releases of etcd, in the order of the upgrades.
pub(super) const RELEASES: [&str; 4] = ["3.4.23", "3.5.1", "3.6.17", api::version::VERSION];

/// The position of the last release that serves the v2 API.
pub(super) const LAST_WITH_V2: usize = 1;

/// The choices of one seed.
pub(super) struct Plan {
    /// The position of the first release in [`RELEASES`].
    pub first_release: usize,
    pub first_size: usize,
    /// The entries between two raft snapshots. With `None`, the log stays too short for a snapshot.
    pub snapshot_count: Option<usize>,
    pub events: Vec<Event>,
    pub way_in: Way,
    pub way_back: Way,
    /// Whether a client writes during the migration.
    pub is_busy: bool,
    /// Whether Quorate has `--hold-cluster-version`.
    pub holds_version: bool,
    /// The source of the remaining choices, such as the member that an event affects.
    pub rng: Rng,
}

/// An event in the life of etcd. The numbers refer to fixes in etcd's changelogs that our older releases lack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Event {
    Writes,
    Leases,
    /// Includes a user without a password, and a permission with an empty range (etcd#15619).
    Users,
    EnableAuth,
    /// May remove the last revision, which is a tombstone (etcd#19249).
    Compaction,
    /// Can leave a compaction that is scheduled but not finished (etcd#17865).
    KillInCompaction,
    Defragment,
    /// Can leave a temporary database, or an old consistent index (etcd#14733).
    KillInDefragment,
    Kill,
    KillAll,
    /// Raises `NOSPACE` for every member (etcd#13476).
    Alarm,
    Disarm,
    /// Adds a learner and promotes it. The database may still list a learner (etcd#19563, etcd#20797).
    Promotion,
    AddVoter,
    /// Adds a learner that is not promoted before the migration.
    AddLearner,
    /// Adds a learner with a wrong URL, updates it, which clears its flag (etcd#21737), and removes it.
    MistypedLearner,
    Removal,
    ChangeUrls,
    /// Restores this number of members. The database may keep the previous members (etcd#20995).
    Restore(usize),
    /// The database may keep the other members (etcd#20339).
    ForceNewCluster,
    Upgrade,
    /// Enables the v2 API, and writes keys, an empty folder, a deleted key and an expired key.
    V2Keys,
    DeleteV2Keys,
    DisableV2,
}

/// A way from one program to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Way {
    /// On the same data, one member after the other.
    InPlace,
    /// On the same data, while all members are stopped.
    InPlaceTogether,
    NewLearners,
    NewVoters,
    SnapshotFile,
}

impl Plan {
    pub(super) fn draw(seed: u64) -> Self {
        use Way::*;
        let mut rng = Rng::new(seed);
        let last_release = rng.pick(&[0, 1, 1, 1, 2, 3]);
        let first_release = rng.below(last_release + 1);
        let first_size = rng.pick(&[1, 1, 3]);
        let snapshot_count = rng.pick(&[None, Some(20), Some(50)]);
        let mut events = vec![Event::Writes];
        let mut size = first_size;
        if size == 1 && rng.one_in(2) {
            // kubeadm creates a cluster in this way.
            events.extend([Event::Promotion; 2]);
            size = 3;
        }
        for release in first_release..=last_release {
            for _ in 0..if release == last_release { rng.between(3, 7) } else { rng.between(1, 3) }
            {
                events.extend(draw_events(&mut rng, &mut size));
            }
            // etcd 3.6 starts only if the v2 keys were deleted before the last snapshot.
            let must_delete = last_release > LAST_WITH_V2;
            if release <= LAST_WITH_V2
                && (!must_delete || snapshot_count.is_some())
                && rng.one_in(4)
            {
                events.push(Event::V2Keys);
                events.extend((must_delete || rng.one_in(4)).then_some(Event::DeleteV2Keys));
                events.extend((must_delete || rng.one_in(2)).then_some(Event::DisableV2));
            }
            events.extend((release < last_release).then_some(Event::Upgrade));
        }
        events.extend(rng.one_in(8).then_some(Event::AddLearner));
        let has_alarm = rng.one_in(10);
        events.extend(has_alarm.then_some(Event::Alarm));
        let ways = [
            (InPlace, 3),
            (InPlaceTogether, 1),
            (NewLearners, 3),
            (NewVoters, 1),
            (SnapshotFile, 1),
        ];
        let ways = ways.map(|(way, weight)| vec![way; weight]).concat();
        let way_in = rng.pick(&ways);
        Self {
            first_release,
            first_size,
            snapshot_count,
            events,
            way_in,
            way_back: rng.pick(&ways),
            is_busy: rng.one_in(2) && !has_alarm,
            holds_version: rng.one_in(2) && way_in != SnapshotFile,
            rng,
        }
    }
}

/// Draws the next events of a cluster with `size` voters, and updates the size.
fn draw_events(rng: &mut Rng, size: &mut usize) -> Vec<Event> {
    use Event::*;
    let growth = rng.pick(&[Promotion, Promotion, AddVoter]);
    match rng.below(16) {
        0..=2 if *size == 3 => rng.pick(&[[growth, Removal], [Removal, growth]]).to_vec(),
        0..=2 => {
            *size += 1;
            vec![growth]
        }
        3 => {
            *size = rng.pick(&[1, 3]);
            vec![Restore(*size)]
        }
        4 => {
            *size = 1;
            vec![ForceNewCluster]
        }
        5 => vec![ChangeUrls],
        6 => vec![MistypedLearner],
        7 => vec![Alarm, Disarm],
        8 => vec![Users],
        9 => vec![Users, EnableAuth],
        10 => vec![EnableAuth, Writes],
        11 | 12 => vec![Leases],
        13 => vec![Writes, rng.pick(&[Compaction, Compaction, KillInCompaction])],
        14 => vec![Writes, Compaction, rng.pick(&[Defragment, KillInDefragment])],
        _ => vec![Writes, rng.pick(&[Kill, KillAll])],
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { first_size, events, way_in, way_back, .. } = self;
        write!(f, "{first_size} of {} {events:?}", RELEASES[self.first_release])?;
        if let Some(count) = self.snapshot_count {
            write!(f, ", snapshot count {count}")?;
        }
        let load = if self.is_busy { "busy" } else { "quiet" };
        let version = if self.holds_version { ", version held" } else { "" };
        write!(f, ", in {way_in:?}, {load}{version}, back {way_back:?}")
    }
}
