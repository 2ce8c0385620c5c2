//! Tests power failures at every disk operation. After each, the store has the state of a commit, contains all synced
//! data, and contains nothing that was not in the log.
#![allow(clippy::unwrap_used, reason = "a test may end with a panic")]

use crate::common;
use crate::common::{StoreWithModel, matches_model, read_all, reopen};
use testkit::Rng;
use vfs::MemFs;

const STEPS: u64 = 120;

const CRASHES: u32 = 10_000;

/// Runs random operations until the power fails.
fn run_until_power_failure(fs: &MemFs, seed: u64) -> Option<StoreWithModel> {
    let mut random = Rng::new(seed);
    let mut store = StoreWithModel::new(reopen(fs).ok()?);
    for _ in 0..STEPS {
        if store.step(&mut random).is_err() {
            break;
        }
    }
    Some(store)
}

#[test]
fn a_crash_leaves_the_state_of_a_commit() {
    let (mut crashes, mut rewritten, mut lost_a_part) = (0, 0, 0);
    let mut seed = 0;
    while crashes < testkit::scale::count(CRASHES) {
        seed += 1;
        let _limits = limits::draw(seed);
        let whole = MemFs::new();
        run_until_power_failure(&whole, seed).unwrap();
        for at in 0..whole.operations() {
            let fs = MemFs::new();
            fs.fail_power_after(at);
            let store = run_until_power_failure(&fs, seed);
            let crashed = fs.crash(seed << 16 | at);
            crashes += 1;
            let what = format!("seed {seed}, power cut after {at} operations");
            let mut opened = reopen(&crashed).unwrap_or_else(|e| panic!("{what}: {e}"));
            let found = read_all(&mut opened).unwrap_or_else(|e| panic!("{what}: {e}"));
            let Some(store) = store else {
                assert_eq!(found.0, common::State::default(), "{what}");
                continue;
            };
            let position = matches_model(&store.model, &found);
            let position = position.unwrap_or_else(|| panic!("{what}: {found:?}"));
            let index = store.model.states[position].index;
            assert!(index >= store.opened.flusher.synced_index(), "{what}: a synced one is lost");
            assert!(index <= store.durable, "{what}: ahead of the log");
            rewritten += u64::from(store.rewrites > 0);
            lost_a_part += u64::from(position + 1 < store.model.states.len());

            // The store can be continued, and a second crash directly after a sync loses nothing.
            let mut model = store.model;
            model.puts.truncate(model.states[position].puts);
            model.states.truncate(position + 1);
            let mut store = StoreWithModel { opened, model, ..store };
            store.locations.clear();
            let mut random = Rng::new(at);
            for _ in 0..3 {
                store.commit(&mut random);
            }
            store.flush();
            let mut again = reopen(&crashed.crash(at)).unwrap();
            let position = matches_model(&store.model, &read_all(&mut again).unwrap());
            assert_eq!(position, Some(store.model.states.len() - 1), "{what}");
        }
    }
    assert!(crashes < CRASHES || (rewritten > 1000 && lost_a_part > 1000));
    testkit::figures::note(
        "backend-crashes",
        format!("{crashes} over {seed} lives, {rewritten} of them after a compaction"),
    );
}
