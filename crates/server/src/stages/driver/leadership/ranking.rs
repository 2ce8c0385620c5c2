//! Compares members as leaders. A wrong result costs time, and never data.

use crate::stages::driver::hints::Standing;

/// The reason why one member would be a better leader than another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Advantage {
    Fit,
    ReachesMore,
    Priority,
    Nearer,
}

impl Advantage {
    /// Describes the advantage with its figures, for the log and the doctor.
    pub(super) fn evidence(self, successor: Standing, leader: Standing) -> String {
        let compare = |what: &str, unit: &str, figure: fn(Standing) -> u16| {
            format!(
                "its successor {what} {}{unit} instead of {}",
                figure(successor),
                figure(leader)
            )
        };
        match self {
            Self::Fit => {
                "it had damage or a slow store, or its entries had reached nobody".to_owned()
            }
            Self::ReachesMore => compare("reached", " voters", |standing| standing.reached),
            Self::Priority => {
                compare("has the --leader-priority", "", |standing| standing.priority)
            }
            Self::Nearer => {
                compare("reached a majority in", " ms", |standing| standing.quorum_millis)
            }
        }
    }
}

/// A quorum time counts as shorter only by this factor and this difference, because round trips vary.
pub(super) const TIME_FACTOR: u32 = 3;
const TIME_DIFFERENCE_MILLIS: u32 = 20;

impl Standing {
    pub(super) fn advantage_over(self, other: Self) -> Option<Advantage> {
        let (own_time, other_time) =
            (u32::from(self.quorum_millis), u32::from(other.quorum_millis));
        let is_nearer =
            own_time * TIME_FACTOR < other_time && own_time + TIME_DIFFERENCE_MILLIS <= other_time;
        let first_difference = [
            (Advantage::Fit, self.is_fit.cmp(&other.is_fit)),
            (Advantage::ReachesMore, self.reached.cmp(&other.reached)),
            (Advantage::Priority, self.priority.cmp(&other.priority)),
            (Advantage::Nearer, is_nearer.cmp(&false)),
        ]
        .into_iter()
        .find(|(_, order)| order.is_ne());
        first_difference
            .filter(|(_, order)| self.is_fit && order.is_gt())
            .map(|(advantage, _)| advantage)
    }
}

/// A voter to which the leader could transfer.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Candidate {
    pub id: u64,
    /// Whether it responds, and receives entries as they are appended.
    pub replicates: bool,
    pub matched: u64,
    /// Its last entry, whether it is durable or not.
    pub received: u64,
    pub receives_snapshot: bool,
    /// `None` for etcd, earlier releases, and members that have been silent.
    pub standing: Option<Standing>,
}

impl Candidate {
    fn is_better_than(&self, other: &Self) -> bool {
        let basics = |candidate: &Self| {
            (candidate.replicates, candidate.standing.is_none_or(|own| own.is_fit))
        };
        let has_advantage = |a: &Self, b: &Self| {
            a.standing.zip(b.standing).and_then(|(a, b)| a.advantage_over(b)).is_some()
        };
        let key = |a: &Self, b: &Self| (basics(a), has_advantage(a, b), a.matched, a.id);
        key(self, other) > key(other, self)
    }
}

/// Returns the best successor. Among equals, the one with the longest log takes over soonest.
pub(super) fn best(candidates: impl IntoIterator<Item = Candidate>) -> Option<Candidate> {
    candidates.into_iter().reduce(|best, next| if next.is_better_than(&best) { next } else { best })
}

#[cfg(test)]
mod tests {
    use super::*;

    const USUAL: Standing = Standing { is_fit: true, reached: 3, priority: 1, quorum_millis: 90 };

    #[test]
    fn the_first_difference_decides_and_similar_times_are_equal() {
        for (standing, expected) in [
            (Standing { is_fit: false, reached: 5, ..USUAL }, None),
            (Standing { reached: 4, priority: 0, ..USUAL }, Some(Advantage::ReachesMore)),
            (Standing { reached: 2, priority: 9, ..USUAL }, None),
            (Standing { priority: 2, quorum_millis: 900, ..USUAL }, Some(Advantage::Priority)),
            (Standing { priority: 0, quorum_millis: 1, ..USUAL }, None),
            (Standing { quorum_millis: 29, ..USUAL }, Some(Advantage::Nearer)),
            (Standing { quorum_millis: 40, ..USUAL }, None),
        ] {
            assert_eq!(standing.advantage_over(USUAL), expected, "{standing:?}");
        }
        let near = |quorum_millis| Standing { quorum_millis, ..USUAL };
        assert_eq!(near(1).advantage_over(near(15)), None);
    }

    #[test]
    fn a_member_that_reports_nothing_precedes_only_unfit_and_silent_ones() {
        let candidate = |id, replicates, standing| Candidate {
            id,
            replicates,
            matched: 10 - id,
            standing,
            ..<_>::default()
        };
        let (etcd, unfit) =
            (candidate(3, true, None), candidate(1, true, Some(Standing::default())));
        let (silent, usual) = (candidate(0, false, Some(USUAL)), candidate(2, true, Some(USUAL)));
        let preferred = candidate(4, true, Some(Standing { priority: 2, ..USUAL }));
        let best = |candidates: &[Candidate]| best(candidates.iter().copied()).map(|best| best.id);
        assert_eq!(best(&[silent, unfit, etcd]), Some(3));
        assert_eq!(best(&[etcd, usual, preferred]), Some(4));
    }
}
