//! The cells of the comparison: each load in each of the surroundings, at the leader and at a follower.

use std::time::Duration;

#[derive(Debug)]
pub struct Surroundings {
    pub name: &'static str,
    /// Between any two members. Clients are next to their member.
    pub round_trip: Duration,
    /// The time that is added to every sync.
    pub sync: Duration,
}

const fn surroundings(name: &'static str, round_trip_ms: u64, sync_ms: u64) -> Surroundings {
    let (round_trip, sync) = (Duration::from_millis(round_trip_ms), Duration::from_millis(sync_ms));
    Surroundings { name, round_trip, sync }
}

const SURROUNDINGS: &[Surroundings] = &[
    surroundings("zones", 2, 2),
    surroundings("regions", 30, 5),
    surroundings("continents", 250, 5),
    surroundings("throttled", 2, 200),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Load {
    LonePut,
    SmallPuts,
    LargePuts,
    Kubernetes,
    Reads,
    Leases,
    /// Only in regions, and only if it is selected by its name.
    ManyLeases,
    Lock,
    /// The leader is killed under the load of a follower. Its own clients move to a follower at that moment.
    KilledLeader,
}

const LOADS: [(&str, Load); 9] = [
    ("lone-put", Load::LonePut),
    ("small-puts", Load::SmallPuts),
    ("large-puts", Load::LargePuts),
    ("kubernetes", Load::Kubernetes),
    ("reads", Load::Reads),
    ("leases", Load::Leases),
    ("20000-leases", Load::ManyLeases),
    ("lock", Load::Lock),
    ("killed-leader", Load::KilledLeader),
];

#[derive(Clone, Copy, Debug)]
pub struct Cell {
    pub surroundings: &'static Surroundings,
    pub load_name: &'static str,
    pub load: Load,
    pub at_leader: bool,
}

/// Returns the cells for `surroundings`, or for parts of their names such as `zones`, `lock` or `zones,lock,leader`.
pub fn select(name: &str) -> Vec<Cell> {
    let cells = SURROUNDINGS.iter().flat_map(|surroundings| {
        LOADS.into_iter().flat_map(move |(load_name, load)| {
            [true, false].map(|at_leader| Cell { surroundings, load_name, load, at_leader })
        })
    });
    let exists = |cell: &Cell| match cell.load {
        Load::LonePut => cell.at_leader,
        Load::ManyLeases => cell.surroundings.name == "regions" && name.contains(cell.load_name),
        _ => true,
    };
    let is_selected = |cell: &Cell| {
        name.split(',').all(|part| part == "surroundings" || cell.names().contains(&part))
    };
    cells.filter(exists).filter(is_selected).collect()
}

impl Cell {
    pub fn names(&self) -> [&'static str; 3] {
        [self.surroundings.name, self.load_name, if self.at_leader { "leader" } else { "follower" }]
    }

    /// The least time for a commit.
    pub fn commit_time(&self) -> Duration {
        self.surroundings.round_trip + self.surroundings.sync
    }

    /// Returns the command line of the load generator, for a load of about `seconds` or less.
    ///
    /// Closed loads have a total instead of a duration. Their clients receive their responses together, so the rate in a
    /// fixed time would depend on whether one more round fits.
    pub fn command_line(&self, seconds: u32) -> String {
        let commits = (Duration::from_secs(seconds.into()).as_millis()
            / self.commit_time().as_millis())
        .max(1);
        let closed = |clients: u128, rounds_max: u128| {
            format!(
                "--warmup 1s --conns 8 --clients {clients} --total {}",
                clients * commits.min(rounds_max)
            )
        };
        match self.load {
            Load::LonePut => format!("put --val-size 256 {}", closed(1, 100)),
            Load::SmallPuts => {
                format!("put --val-size 256 --key-space-size 10000 {}", closed(64, 150))
            }
            Load::LargePuts => {
                format!("put --val-size 100000 --key-space-size 100 {}", closed(32, 30))
            }
            Load::Kubernetes => format!("k8s --objects 500 {}", closed(100, 100)),
            Load::Reads => format!("range foo {}", closed(64, 300)),
            Load::Leases => {
                "lease-survival --leases 2000 --seconds 15s --conns 8 --clients 1000".into()
            }
            Load::ManyLeases => {
                "lease-survival --leases 20000 --seconds 60s --conns 8 --clients 1000".into()
            }
            Load::Lock => format!(
                "stm --stm-locker lock-rpc --conns 4 --clients 4 --total {}",
                (commits / 3).clamp(8, 100)
            ),
            Load::KilledLeader => {
                format!("put --val-size 256 --rate 100 --seconds {seconds}s --conns 8")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cells_are_selected_by_parts_of_their_names() {
        let names =
            |name| select(name).iter().map(|cell| cell.names().join(" ")).collect::<Vec<_>>();
        assert_eq!(names("lock,zones"), ["zones lock leader", "zones lock follower"]);
        assert_eq!(names("20000-leases,leader"), ["regions 20000-leases leader"]);
        assert!(select("surroundings").iter().all(|cell| cell.load != Load::ManyLeases));
        assert!(names("cpu").is_empty());
    }

    #[test]
    fn no_name_hides_a_row_of_the_other_comparisons() {
        for row in crate::rows::all() {
            assert!(select(row.name).is_empty() && select(row.group).is_empty(), "{}", row.name);
        }
    }
}
