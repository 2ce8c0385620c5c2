//! Tests power failures at every disk operation. After each, the log contains all acknowledged entries, contains
//! nothing that was not written, and can be continued.
#![allow(clippy::unwrap_used, reason = "a test may end with a panic")]

use bytes::Bytes;
use proptest::prelude::*;
use quorate_wal::internal::stage::{Append, WalStage, spawn};
use quorate_wal::{self as wal, Contents, Error, Options, Wal};
use raftpb::wal::Snapshot;
use raftpb::{Entry, HardState};
use std::path::Path;
use std::sync::Arc;
use vfs::{Fs, MemFs};

const DIR: &str = "/member/wal";
const OPTIONS: Options = Options { segment_bytes: 1500, sync: true };

/// One save. `back` is the number of earlier entries that it replaces, and `new_term` increases the term and changes
/// the vote. With `new_term`, and with both `entries` and `back` at 0, it is only a vote. A save that replaces entries
/// writes at least one.
#[derive(Clone, Debug)]
struct Save {
    entries: u64,
    back: u64,
    new_term: bool,
    size: usize,
    commit: bool,
}

/// The expected contents of the log.
#[derive(Clone, Debug, Default)]
struct Model {
    contents: Contents,
}

impl Model {
    /// Returns the arguments of the next save, and applies it to the model.
    fn apply(&mut self, save: &Save) -> (HardState, Vec<Entry>) {
        let contents = &mut self.contents;
        let mut state = contents.hard_state;
        let last = contents.entries.len() as u64;
        // Only a later term replaces entries, and only uncommitted ones.
        let back = if save.new_term { save.back.min(last - state.commit()) } else { 0 };
        state.term = Some((state.term() + u64::from(save.new_term)).max(1));
        state.vote = Some(state.term() % 3 + 1);
        let first = last - back + 1;
        contents.entries.truncate(usize::try_from(first - 1).unwrap());
        let entries: Vec<_> = (first..first + save.entries.max(u64::from(back > 0)))
            .map(|index| Entry {
                r#type: Some(0),
                term: state.term,
                index: Some(index),
                data: Some(Bytes::from(vec![u8::try_from(index % 256).unwrap(); save.size])),
            })
            .collect();
        contents.entries.extend(entries.iter().cloned());
        let commit = if save.commit { contents.entries.len() as u64 } else { state.commit() };
        state.commit = Some(commit);
        contents.hard_state = state;
        (state, entries)
    }
}

fn fs_dyn(fs: &Arc<MemFs>) -> Arc<dyn Fs> {
    Arc::clone(fs) as Arc<dyn Fs>
}

/// Opens the log after a crash in the same way as a member.
fn recover(fs: &Arc<MemFs>) -> wal::Result<(Wal, Contents)> {
    let open = || Wal::open(fs_dyn(fs), Path::new(DIR), &Snapshot::default(), OPTIONS);
    match open() {
        Err(Error::Torn { .. }) => {
            wal::repair(&**fs, Path::new(DIR))?;
            open()
        }
        opened => opened,
    }
}

/// Returns a fixed sequence of saves: entries, replaced entries, saves with only a commit index, and enough data for
/// several cuts.
fn saves() -> Vec<Save> {
    (0..24)
        .map(|n| Save {
            entries: [1, 3, 0, 2][n % 4],
            back: if n % 4 == 2 { 0 } else { 2 },
            new_term: n % 5 == 4 || n % 8 == 6,
            size: [10, 300, 0, 700][n % 4] + n,
            commit: n % 3 != 1,
        })
        .collect()
}

/// Returns true if `found` is `before`, `after`, or a state that an incomplete save between the two can leave. The
/// entries of a save precede its hard state, so an incomplete save keeps the old hard state. Its first entry removes
/// only the entries that it replaces.
fn is_between(before: &Contents, after: &Contents, found: &Contents) -> bool {
    if found == before || found == after {
        return true;
    }
    let pairs = before.entries.iter().zip(&after.entries);
    let kept = pairs.take_while(|(old, new)| old == new).count();
    let some_are_new = found.entries.len() > kept && after.entries.starts_with(&found.entries);
    found.hard_state == before.hard_state && some_are_new
}

/// Runs the saves until the power fails after `operations`. Returns the contents after each save, the number of
/// acknowledged saves, and whether the log was created.
fn run_until_power_failure(fs: &Arc<MemFs>, operations: u64) -> (Vec<Contents>, usize, bool) {
    fs.fail_power_after(operations);
    let mut model = Model::default();
    model.contents.metadata = Bytes::from_static(b"m");
    let mut states = vec![model.contents.clone()];
    let Ok(mut wal) = Wal::create(fs_dyn(fs), Path::new(DIR), b"m", OPTIONS) else {
        return (states, 0, false);
    };
    let mut acknowledged = 0;
    for (n, save) in saves().iter().enumerate() {
        let (state, entries) = model.apply(save);
        states.push(model.contents.clone());
        if wal.save(&state, &entries).is_err() {
            return (states, acknowledged, true);
        }
        if !entries.is_empty() || save.new_term {
            acknowledged = n + 1;
        }
    }
    (states, acknowledged, true)
}

#[test]
fn saves_include_separate_votes_and_commits() {
    let alone = |save: &Save| save.entries == 0 && (save.back == 0 || !save.new_term);
    assert!(saves().iter().any(|save| alone(save) && save.new_term));
    assert!(saves().iter().any(|save| alone(save) && save.commit && !save.new_term));
}

#[test]
fn states_between_two_saves_are_recognized() {
    let mut model = Model::default();
    let save = Save { entries: 2, back: 0, new_term: false, size: 1, commit: true };
    model.apply(&save);
    let before = model.contents.clone();
    model.apply(&save);
    let after = model.contents.clone();
    let ending = |entries: usize, state: &Contents| Contents {
        entries: after.entries[..entries].to_vec(),
        hard_state: state.hard_state,
        ..after.clone()
    };
    let verdicts = [(0, false), (1, false), (2, true), (3, true), (4, true)];
    for (entries, fits) in verdicts {
        assert_eq!(
            is_between(&before, &after, &ending(entries, &before)),
            fits,
            "{entries} entries"
        );
    }
    assert!(!is_between(&before, &after, &ending(3, &after)), "a state without its entries");
}

#[test]
fn acknowledged_entries_survive_power_failures() {
    let reference = Arc::new(MemFs::new());
    run_until_power_failure(&reference, u64::MAX / 2);
    let operations = reference.operations();
    let (mut crashes, mut torn) = (0, 0);
    for at in 0..operations {
        for seed in 0..u64::from(testkit::scale::count(150)) {
            let _limits = limits::draw(seed ^ at << 8);
            let fs = Arc::new(MemFs::new());
            let (states, acknowledged, created) = run_until_power_failure(&fs, at);
            let crashed = Arc::new(fs.crash(seed ^ at << 8));
            crashes += 1;
            if !wal::exists(&*crashed, Path::new(DIR)).unwrap() {
                assert!(!created, "a log that was created is there");
                Wal::create(fs_dyn(&crashed), Path::new(DIR), b"m", OPTIONS).unwrap();
                continue;
            }
            let what = format!("power cut after {at} operations, seed {seed}");
            let read = Wal::open(fs_dyn(&crashed), Path::new(DIR), &Snapshot::default(), OPTIONS);
            torn += u32::from(matches!(read, Err(Error::Torn { .. })));
            drop(read);
            let (mut wal, found) = recover(&crashed).unwrap_or_else(|e| panic!("{what}: {e}"));
            let fits = |n: usize| {
                let after = states.get(n + 1).unwrap_or(&states[n]);
                is_between(&states[n], after, &found)
            };
            assert!((acknowledged..states.len()).any(fits), "{what}: {found:?}");

            // The log can be continued, and a second crash directly afterwards loses nothing.
            let index = found.entries.len() as u64 + 1;
            let term = Some(found.hard_state.term().max(1) + 1);
            let next = Entry { r#type: Some(0), term, index: Some(index), data: None };
            let state = HardState { term, vote: Some(1), ..found.hard_state };
            wal.save(&state, std::slice::from_ref(&next)).unwrap();
            let (_, again) = recover(&Arc::new(crashed.crash(seed))).unwrap();
            assert_eq!(again.entries.last(), Some(&next), "{what}");
            assert_eq!(again.entries.len() as u64, index, "{what}");
        }
    }
    assert!(torn > 0, "some crash tears a record");
    testkit::figures::note(
        "wal-crashes",
        format!("{crashes} at {operations} operations, {torn} tore a record"),
    );
}

#[test]
fn a_group_needs_one_write_and_one_sync() {
    let fs = Arc::new(MemFs::new());
    let options = Options::default();
    let wal = Wal::create(fs_dyn(&fs), Path::new(DIR), b"m", options).unwrap();
    let mut stage = WalStage::new(wal);
    let mut model = Model::default();
    let mut inbox: Vec<_> = (saves().iter().enumerate())
        .map(|(token, save)| {
            let (hard_state, entries) = model.apply(save);
            Append { hard_state, entries, must_sync: false, token }
        })
        .collect();
    let (before, tokens) = (fs.operations(), inbox.len());
    let mut outbox = Vec::new();
    stage.step(&mut inbox, &mut outbox).unwrap();
    assert_eq!(fs.operations() - before, 2, "one write, one sync");
    assert_eq!(outbox, (0..tokens).collect::<Vec<_>>());
    assert!(inbox.is_empty());
    drop(stage);
    let read = wal::internal::read_all(&*fs, Path::new(DIR), &Snapshot::default()).unwrap();
    assert_eq!(read.entries, model.contents.entries);
}

#[test]
fn the_thread_acknowledges_in_order_and_stops_after_a_failure() {
    let fs = Arc::new(MemFs::new());
    let wal = Wal::create(fs_dyn(&fs), Path::new(DIR), b"m", OPTIONS).unwrap();
    let (acks, acked) = crossbeam_channel::bounded(saves().len());
    let to_acks = move |tokens: &mut Vec<usize>| {
        tokens.drain(..).for_each(|token| acks.send(token).unwrap());
    };
    let (requests, thread) = spawn(WalStage::new(wal), to_acks);
    let mut model = Model::default();
    for (token, save) in saves().iter().enumerate() {
        let (hard_state, entries) = model.apply(save);
        requests.send(Append { hard_state, entries, must_sync: false, token }).unwrap();
    }
    drop(requests);
    let stage = thread.join().unwrap().unwrap();
    assert_eq!(acked.iter().collect::<Vec<_>>(), (0..saves().len()).collect::<Vec<_>>());

    fs.fail_nth(1);
    let (requests, thread) = spawn(stage, |_: &mut Vec<usize>| panic!("nothing is durable"));
    let (hard_state, entries) = model.apply(&saves()[0]);
    requests.send(Append { hard_state, entries, must_sync: false, token: 0 }).unwrap();
    assert!(matches!(thread.join().unwrap(), Err(Error::Disk(_))));
    let hard_state = HardState::default();
    let late = Append { hard_state, entries: Vec::new(), must_sync: true, token: 1 };
    assert!(requests.send(late).is_err(), "later requests are not taken");
}

fn any_save() -> impl Strategy<Value = Save> {
    (0..5_u64, 0..6_u64, any::<bool>(), 0..900_usize, any::<bool>()).prop_map(
        |(entries, back, new_term, size, commit)| Save { entries, back, new_term, size, commit },
    )
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, failure_persistence: None, ..Default::default() })]

    #[test]
    fn random_logs_equal_a_model(
        saves in prop::collection::vec((any_save(), 0..8_u8), 1..40),
        seed in any::<u64>(),
    ) {
        let _limits = limits::draw(seed);
        let fs = Arc::new(MemFs::new());
        let mut wal = Wal::create(fs_dyn(&fs), Path::new(DIR), b"m", OPTIONS).unwrap();
        let mut model = Model::default();
        model.contents.metadata = Bytes::from_static(b"m");
        for (save, then) in &saves {
            let (state, entries) = model.apply(save);
            wal.save(&state, &entries).unwrap();
            match then {
                0 => wal.cut().unwrap(),
                1 => {
                    wal.close().unwrap();
                    let (reopened, contents) = recover(&fs).unwrap();
                    prop_assert_eq!(&contents, &model.contents);
                    wal = reopened;
                }
                2 => wal.prepare_segment().unwrap(),
                _ => {}
            }
        }
        drop(wal);
        prop_assert_eq!(&recover(&fs).unwrap().1, &model.contents);
    }
}
