//! The revision at which a cluster continues after a recovery
//! (`docs/decisions/0023-a-recovery-raises-the-revision-to-a-floor-from-the-clock.md`).
//!
//! The caller reads the clock, and the result enters the log. So applying an entry never depends on the time.

use crate::machine::StateMachine;
use crate::raise::{RAISE_AMOUNT, raise_in};
use api::etcdserverpb::RevisionRaise;
use raftpb::{Entry, EntryType};

/// The start of 2026 as a Unix time in milliseconds, at which the floor is 0.
const EPOCH_MILLIS: i64 = 1_767_225_600_000;

const REVISIONS_PER_MILLI: i64 = 100;

/// The highest floor. Lua prints only 14 digits exactly, and later writes need revisions too.
const FLOOR_MAX: i64 = 90_000_000_000_000;

/// Only a floor explains a revision above this one.
pub const FROM_CLOCK_MIN: i64 = 1_000_000_000_000;

/// The lowest revision of a cluster that recovers at some moment.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Floor {
    /// The operator has turned the floor off.
    #[default]
    Off,
    /// The floor of this Unix time in milliseconds.
    At(i64),
}

impl Floor {
    /// Returns the floor, unless it is off or cannot follow `revision`.
    #[must_use]
    pub fn above(self, revision: i64) -> Option<i64> {
        let Self::At(unix_millis) = self else { return None };
        let floor = unix_millis.checked_sub(EPOCH_MILLIS)?.checked_mul(REVISIONS_PER_MILLI)?;
        (revision < floor && floor <= FLOOR_MAX).then_some(floor)
    }

    /// Returns the raise from `end` to the floor, or else by [`RAISE_AMOUNT`]. The caller adds the members.
    #[must_use]
    pub fn raise(self, end: HistoryEnd) -> RevisionRaise {
        let raise = RevisionRaise { uncertain: end.uncertain, ..RevisionRaise::default() };
        if let Some(floor) = self.above(end.revision) {
            return RevisionRaise { above: floor - 1, amount: 1, ..raise };
        }

        let rejected_clock = match self {
            Self::Off => 0,
            Self::At(unix_millis) => unix_millis.max(1),
        };
        RevisionRaise { amount: RAISE_AMOUNT, rejected_clock, ..raise }
    }
}

/// The end of the history that a recovery has kept.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct HistoryEnd {
    /// An upper bound of the last revision.
    pub revision: i64,
    /// The number of the last revisions that a client may know from the lost history.
    uncertain: i64,
}

impl HistoryEnd {
    /// Returns the end of a store with these revisions.
    #[must_use]
    pub fn new(revision: i64, compact_revision: i64) -> Self {
        // A restore can end with a compaction at a revision that the lost history had too. That compaction still accepts
        // the watch of a client that has seen this revision, or the one before it.
        let uncertain = if compact_revision >= revision { 2 } else { 0 };
        Self { revision, uncertain }
    }

    /// Returns the end of the applied entries.
    #[must_use]
    pub fn of(machine: &StateMachine) -> Self {
        Self::new(machine.mvcc().revision(), machine.mvcc().compact_revision())
    }

    /// Adds entries that are not applied yet.
    #[must_use]
    pub fn with_unapplied(self, entries: &[Entry]) -> Self {
        let revision =
            entries.iter().fold(self.revision, |last, entry| match raise_in(entry.data()) {
                Some(raise) => last.max(raise.above).saturating_add(raise.amount.max(1)),
                None => last.saturating_add(1),
            });
        Self { revision, ..self }
    }

    /// Marks the last entries as some that another leader may have replaced.
    #[must_use]
    pub fn with_uncertain(self, entries: &[Entry]) -> Self {
        let count: i64 = entries.iter().map(|entry| i64::from(may_add_revision(entry))).sum();
        Self { uncertain: self.uncertain + count, ..self }
    }
}

/// Returns the number that a restore adds to the revision of its data. A billion is 2.8 hours of the clock, so it could lift
/// the data of an earlier recovery above the floor.
#[must_use]
pub fn restore_margin(revision: i64) -> i64 {
    if revision > FROM_CLOCK_MIN { 1 } else { RAISE_AMOUNT }
}

fn may_add_revision(entry: &Entry) -> bool {
    use crate::Op::{DeleteRange, LeaseRevoke, Put, RevisionRaise, Txn};
    let data = entry.data.clone().filter(|_| entry.r#type() == EntryType::EntryNormal);
    data.and_then(|data| crate::decode_request(&data).ok()).is_some_and(|request| {
        matches!(crate::Op::of(&request), Put | Txn | DeleteRange | LeaseRevoke | RevisionRaise)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raise_after_loss;
    use api::etcdserverpb::{InternalRaftRequest, LeaseGrantRequest, PutRequest};

    /// One second after the start of 2026.
    const EARLY: Floor = Floor::At(EPOCH_MILLIS + 1000);

    /// Returns the revision after the raise from `revision`, and whether the entry names the clock.
    fn raised(floor: Floor, revision: i64) -> (i64, bool) {
        let raise = floor.raise(HistoryEnd::new(revision, 0));
        (revision.max(raise.above) + raise.amount, raise.rejected_clock != 0)
    }

    #[test]
    fn a_raise_goes_exactly_to_a_usable_floor() {
        let last = EPOCH_MILLIS + FLOOR_MAX / REVISIONS_PER_MILLI;
        assert_eq!(raised(EARLY, 2), (100_000, false));
        assert_eq!(raised(EARLY, 99_999), (100_000, false));
        assert_eq!(raised(Floor::At(last), 2), (FLOOR_MAX, false));

        assert_eq!(raised(EARLY, 100_000), (RAISE_AMOUNT + 100_000, true));
        for wrong in [i64::MIN, 0, EPOCH_MILLIS, last + 1, i64::MAX] {
            assert_eq!(raised(Floor::At(wrong), 2), (RAISE_AMOUNT + 2, true), "{wrong}");
        }
        assert_eq!(raised(Floor::Off, 2), (RAISE_AMOUNT + 2, false));
    }

    #[test]
    fn an_unapplied_raise_can_make_the_floor_unusable() {
        let end = HistoryEnd::new(2, 0);
        let earlier = raise_after_loss(7, EARLY.raise(end), 9, 2);
        assert_eq!(end.with_unapplied(&[earlier, Entry::default()]).revision, 100_001);
    }

    #[test]
    fn only_entries_that_can_change_keys_are_uncertain() {
        let entry =
            |request| Entry { data: Some(crate::encode_request(&request)), ..<_>::default() };
        let put = entry(InternalRaftRequest { put: Some(PutRequest::default()), ..<_>::default() });
        let lease_grant = Some(LeaseGrantRequest::default());
        let grant = entry(InternalRaftRequest { lease_grant, ..<_>::default() });
        let entries = [put.clone(), Entry::default(), grant, put.clone()];

        let end = HistoryEnd::new(5, 4).with_uncertain(&entries);
        let raise = raise_after_loss(7, Floor::Off.raise(end), 9, 2);
        let found = raise_in(raise.data()).unwrap();
        assert_eq!((found.uncertain, found.members), (2, vec![7]));
        assert_eq!(raise_in(put.data()), None);
        assert!(crate::check_entry(&raise).is_err(), "a leader accepts no forwarded raise");
    }
}
