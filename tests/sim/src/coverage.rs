//! Counts the events that the simulation must cover. Over all seeds, no counter may be zero. Each world has its own
//! coverage points, and `points!` creates their counters.
//!
//! The counters show that the faults really occur. Runs without faults would pass all checks and prove nothing.

use std::fmt;

/// The counters of a world.
pub trait Counters: Default + Send {
    /// Adds the counts of another run.
    fn merge(&mut self, other: &Self);
}

/// Writes counts with their names.
pub(crate) fn write_counts(
    f: &mut fmt::Formatter<'_>,
    names: &[&str],
    counts: &[u64],
) -> fmt::Result {
    for (index, (name, count)) in names.iter().zip(counts).enumerate() {
        let comma = if index > 0 { ", " } else { "" };
        write!(f, "{comma}{name} {count}")?;
    }
    Ok(())
}

macro_rules! points {
    ($($name:ident $text:literal,)*) => {
        /// An event that must happen in some run.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Point { $(
            #[doc = $text]
            $name,
        )* }

        const NAMES: &[&str] = &[$($text),*];
        const POINTS: usize = NAMES.len();

        /// The counters of all points.
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub struct Coverage([u64; POINTS]);

        impl Default for Coverage {
            fn default() -> Self {
                Self([0; POINTS])
            }
        }

        impl Coverage {
            /// Increments the counter of a point.
            pub fn hit(&mut self, point: Point) {
                self.add(point, 1);
            }

            /// Adds `count` to the counter of a point.
            pub fn add(&mut self, point: Point, count: u64) {
                self.0[point as usize] += count;
            }

            /// Returns the counter of a point.
            #[must_use]
            pub fn count(&self, point: Point) -> u64 {
                self.0[point as usize]
            }

            /// Returns the names of the points that were never reached.
            #[must_use]
            pub fn missing(&self) -> Vec<&'static str> {
                let counts = NAMES.iter().zip(self.0);
                counts.filter(|(_, count)| *count == 0).map(|(name, _)| *name).collect()
            }
        }

        impl $crate::coverage::Counters for Coverage {
            fn merge(&mut self, other: &Self) {
                for (sum, count) in self.0.iter_mut().zip(other.0) {
                    *sum += count;
                }
            }
        }

        impl std::fmt::Display for Coverage {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                $crate::coverage::write_counts(f, NAMES, &self.0)
            }
        }
    };
}
pub(crate) use points;

points! {
    Elections "elections",
    Transfers "leadership transfers",
    Truncations "truncations",
    SnapshotsMade "snapshots made",
    SnapshotsInstalled "snapshots installed",
    ConfChanges "membership changes",
    PowerCuts "power failures",
    Kills "kills",
    TornWrites "torn writes",
    FailedSyncs "failed syncs",
    RestartsAfterFailedSyncs "restarts with the cache of a failed sync",
    Stalls "disk stalls",
    FrozenLeaders "leaders with a stalled disk",
    FrozenCandidates "candidates with a stalled disk",
    FlippedBitsReported "flipped bits reported",
    FlippedBitsHarmless "flipped bits without effect",
    InterruptedStarts "interrupted starts",
    MembersReplaced "members with a corrupt disk replaced",
    Partitions "partitions",
    IsolatedLeaders "isolated leaders",
    OneWayLinks "one-way links",
    MessagesLost "messages lost",
    MessagesDuplicated "messages duplicated",
    WalCuts "log segments completed",
    Purges "log segments removed",
    GroupCommits "group commits",
    AppliedBeforeDurable "entries applied before durable",
    Writes "writes acknowledged",
    UnknownWrites "writes with unknown outcome",
    Reads "reads completed",
    LeaseReads "lease reads",
    StoreSyncs "store syncs",
    StoreRewrites "store compactions",
    StoresBehind "stores older than their logs",
    StoresReplaced "stores replaced",
}
