//! Checks that the simulator finds bugs: each planted bug is found, and the same seed passes without the bug.
//!
//! `planted.txt` has a seed for each bug, which is tried first. If a change of the code affects the random numbers,
//! this seed may not show the bug any more, and all seeds are tried. `QUORATE_REWRITE=1` saves the seeds that were
//! found, and `QUORATE_PLANTED=SnapshotNotSynced` searches for a single bug.

use quorate_sim::{mishaps, run, servers};
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The maximum number of seeds to try for a bug.
const SEEDS: u64 = 4_000;
/// The number of threads that search for bugs.
const THREADS: usize = 2;

/// A planted bug and its crate.
#[derive(Clone, Copy)]
enum Planted {
    Raft(raft::planted::Bug),
    /// A bug in raft that must also be found with whole servers.
    RaftInServers(raft::planted::Bug),
    Wal(wal::planted::Bug),
    Backend(backend::planted::Bug),
    Mvcc(mvcc::planted::Bug),
    Apply(apply::planted::Bug),
    Lineage(lineage::planted::Bug),
    Server(server::planted::Bug),
}

impl Debug for Planted {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Planted::Raft(bug) => write!(f, "raft {bug:?}"),
            Planted::RaftInServers(bug) => write!(f, "raft {bug:?} in servers"),
            Planted::Wal(bug) => write!(f, "wal {bug:?}"),
            Planted::Backend(bug) => write!(f, "backend {bug:?}"),
            Planted::Mvcc(bug) => write!(f, "mvcc {bug:?}"),
            Planted::Apply(bug) => write!(f, "apply {bug:?}"),
            Planted::Lineage(bug) => write!(f, "lineage {bug:?}"),
            Planted::Server(bug) => write!(f, "server {bug:?}"),
        }
    }
}

impl Planted {
    fn all() -> Vec<Planted> {
        let raft = raft::planted::Bug::ALL.into_iter().map(Planted::Raft);
        let wal = wal::planted::Bug::ALL.into_iter().map(Planted::Wal);
        let backend = backend::planted::Bug::ALL.into_iter().map(Planted::Backend);
        let mvcc = mvcc::planted::Bug::ALL.into_iter().map(Planted::Mvcc);
        let apply = apply::planted::Bug::ALL.into_iter().map(Planted::Apply);
        let server = server::planted::Bug::ALL.into_iter().map(Planted::Server);
        let lineage = lineage::planted::Bug::ALL.into_iter().map(Planted::Lineage);
        let raft = raft.chain([Planted::RaftInServers(raft::planted::Bug::LearnerCounted)]);
        raft.chain(wal)
            .chain(backend)
            .chain(mvcc)
            .chain(apply)
            .chain(server)
            .chain(lineage)
            .collect()
    }
}

/// Enables a bug for this thread, and disables all others.
fn plant(bug: Option<Planted>) {
    raft::planted::plant(None);
    wal::planted::plant(None);
    backend::planted::plant(None);
    mvcc::planted::plant(None);
    apply::planted::plant(None);
    lineage::planted::plant(None);
    server::planted::plant(None);
    match bug {
        Some(Planted::Raft(bug) | Planted::RaftInServers(bug)) => raft::planted::plant(Some(bug)),
        Some(Planted::Wal(bug)) => wal::planted::plant(Some(bug)),
        Some(Planted::Backend(bug)) => backend::planted::plant(Some(bug)),
        Some(Planted::Mvcc(bug)) => mvcc::planted::plant(Some(bug)),
        Some(Planted::Apply(bug)) => apply::planted::plant(Some(bug)),
        Some(Planted::Lineage(bug)) => lineage::planted::plant(Some(bug)),
        Some(Planted::Server(bug)) => server::planted::plant(Some(bug)),
        None => {}
    }
}

/// Returns the property that a seed violates.
fn violation(bug: Planted, seed: u64) -> Option<&'static str> {
    use server::planted::Bug::{JoinsWithoutProof, OtherHistorySetAside};
    let violation = match bug {
        Planted::Raft(_) | Planted::Wal(_) => run(seed, false).violation,
        Planted::Lineage(_) | Planted::Server(JoinsWithoutProof | OtherHistorySetAside) => {
            mishaps::run(seed, false).violation
        }
        _ => servers::run(seed, false).violation,
    };
    Some(violation?.property)
}

/// Returns a seed that shows the bug, and the violated property. Tries `known` first.
fn find_seed(bug: Planted, known: Option<u64>) -> Option<(u64, &'static str)> {
    plant(Some(bug));
    let mut seeds = known.into_iter().chain(0..SEEDS);
    let result = seeds.find_map(|seed| Some((seed, violation(bug, seed)?)));
    plant(None);
    result
}

/// Reads the known seeds, by the names of the bugs.
fn read_known(file: &Path) -> BTreeMap<String, u64> {
    let text = std::fs::read_to_string(file).unwrap_or_default();
    let lines = text.lines().filter_map(|line| line.rsplit_once(' '));
    lines
        .map(|(bug, seed)| (bug.to_owned(), seed.parse().expect("the line ends with a seed")))
        .collect()
}

#[test]
fn each_planted_bug_is_found_and_the_same_seed_passes_without_it() {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("planted.txt");
    let known = read_known(&file);
    let mut bugs = Planted::all();
    if let Ok(name) = std::env::var("QUORATE_PLANTED") {
        bugs.retain(|bug| format!("{bug:?}").ends_with(&name));
    }
    let next = AtomicUsize::new(0);
    let results = Mutex::new(vec![None; bugs.len()]);
    std::thread::scope(|scope| {
        for _ in 0..THREADS {
            scope.spawn(|| {
                loop {
                    let index = next.fetch_add(1, Ordering::Relaxed);
                    let Some(bug) = bugs.get(index) else { break };
                    let found = find_seed(*bug, known.get(&format!("{bug:?}")).copied());
                    println!("{bug:?}: {found:?}");
                    let without = found.and_then(|(seed, _)| violation(*bug, seed));
                    assert_eq!(
                        without, None,
                        "the seed of {bug:?} also fails without the bug: {found:?}"
                    );
                    results.lock().expect("the lock is not poisoned")[index] = found;
                }
            });
        }
    });
    let results = results.into_inner().expect("the lock is not poisoned");
    let not_found: Vec<_> =
        bugs.iter().zip(&results).filter(|(_, found)| found.is_none()).collect();
    assert!(not_found.is_empty(), "not found in {SEEDS} seeds: {not_found:?}");
    let found = || bugs.iter().zip(results.iter().flatten());
    if std::env::var_os("QUORATE_REWRITE").is_some() {
        let lines: String = found().map(|(bug, (seed, _))| format!("{bug:?} {seed}\n")).collect();
        std::fs::write(&file, lines).expect("writing the seeds");
    }
    let names: Vec<String> =
        found().map(|(bug, (seed, property))| format!("{bug:?} {seed} ({property})")).collect();
    let text = format!("{} bugs were found, with these seeds: {}", bugs.len(), names.join(", "));
    testkit::figures::note("planted", text);
}
