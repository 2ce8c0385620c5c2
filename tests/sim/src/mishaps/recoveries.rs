//! The clocks of the hosts, and the raise with which a restored cluster passes the revisions that it has lost.

use super::coverage::Point;
use super::world::World;
use crate::rng::Rng;

/// The start of 2027 as a Unix time in milliseconds.
const START_MILLIS: i64 = 1_798_761_600_000;

/// The length of a tick on the wall clock, so that a run has several days for the limit of repairs.
const TICK_MILLIS: i64 = 600_000;

const DAY_MILLIS: i64 = 86_400_000;

/// A clock without a battery, one that is beyond the last floor, and three that look right.
const CLOCK_ERRORS: [i64; 5] =
    [-START_MILLIS, 20_000 * DAY_MILLIS, 30 * DAY_MILLIS, -DAY_MILLIS, -TICK_MILLIS];

#[derive(Default)]
pub(super) struct Recoveries {
    /// The error of each member's clock in milliseconds. The other hosts have the right time.
    clock_errors: Vec<i64>,
    /// The number of restores so far.
    pub restores: u64,
    /// Whether etcd's tool has restored a backup without keys. Such a cluster uses the first revisions again.
    pub has_started_empty: bool,
    has_used_wrong_clock: bool,
}

impl Recoveries {
    /// These draws do not change the mishaps of a seed.
    pub(super) fn new(seed: u64, size: usize) -> Self {
        let mut rng = Rng::new(seed.rotate_left(32) ^ 1);
        let has_wrong_clocks = rng.per_mille(300);
        let error = |_| if has_wrong_clocks && rng.coin() { rng.pick(&CLOCK_ERRORS) } else { 0 };
        Self { clock_errors: (0..size).map(error).collect(), ..Self::default() }
    }
}

impl World {
    /// Returns the Unix time of a host in milliseconds.
    pub(super) fn wall_clock(&self, n: usize) -> i64 {
        let error = self.recoveries.clock_errors.get(n).unwrap_or(&0);
        START_MILLIS + self.now.cast_signed() * TICK_MILLIS + error
    }

    /// Records that a recovery has read the clock of host `n`.
    pub(super) fn read_floor(&mut self, n: usize) {
        if self.recoveries.clock_errors.get(n).is_some_and(|error| *error != 0) {
            self.coverage.hit(Point::WrongClocks);
            self.recoveries.has_used_wrong_clock = true;
        }
    }

    /// Returns true if each recovery must have passed all earlier revisions. A single one does so with any clock.
    pub(super) fn has_reliable_floors(&self) -> bool {
        let is_single = self.recoveries.restores + self.coverage.count(Point::Forced) == 1;
        !self.recoveries.has_started_empty && (is_single || !self.recoveries.has_used_wrong_clock)
    }

    /// Lets a restored leader raise the revision, with the members to which it is connected.
    pub(super) fn raise_if_due(&mut self, n: usize) {
        let Some(process) = &self.hosts[n].process else { return };
        let connected = Vec::from_iter(process.streams.keys().copied());
        if !process.member.propose_due_raise(&connected, self.wall_clock(n)) {
            return;
        }

        let is_complete = connected.len() + 1 == process.member.cluster().members().len();
        self.coverage.add(Point::RaisesWithoutMember, u64::from(!is_complete));
        self.read_floor(n);
        self.note(format_args!("{n} raises the restored revision, with {connected:x?}"));
    }

    /// Returns true if a member waits for the raise: it is due, and the leader has not shown that it will propose none.
    pub(super) fn holds_clients(&self, n: usize) -> bool {
        let Some(member) = self.member(n).filter(|member| member.is_raise_due()) else {
            return false;
        };
        let leader = self.leader_of(n).and_then(|leader| self.member(leader));
        leader.is_none_or(|leader| leader.is_raise_due() || leader.applied() > member.applied())
    }
}
