//! Tests that random sequences of changes preserve the invariants, that every resulting configuration can be restored
//! from its [`ConfState`], and that invalid changes and states are rejected.

use super::*;
use proptest::prelude::*;
use raftpb::ConfState;

// The tracker's limits for appends in flight and the log's last index do not affect the results.
const INFLIGHT_MAX: usize = 16;
const INFLIGHT_BYTES_MAX: u64 = 0;
const LAST_INDEX: u64 = 10;

// The values of `ConfChangeType`.
const ADD_VOTER: i32 = 0;
const REMOVE: i32 = 1;
const ADD_LEARNER: i32 = 3;

fn changes() -> impl Strategy<Value = Vec<ConfChangeSingle>> {
    let change = (0..3i32, 1..6u64).prop_map(|(index, id)| {
        let kind =
            [ADD_VOTER, REMOVE, ADD_LEARNER][usize::try_from(index).expect("the index is below 3")];
        ConfChangeSingle { r#type: Some(kind), node_id: Some(id) }
    });
    prop::collection::vec(change, 0..4)
}

proptest! {
    #[test]
    fn any_changes_keep_the_invariants_and_can_be_restored(
        steps in prop::collection::vec((0..3u8, any::<bool>(), changes()), 1..20),
    ) {
        let mut tracker = ProgressTracker::new(INFLIGHT_MAX, INFLIGHT_BYTES_MAX);
        let first = ConfChangeSingle { r#type: Some(ADD_VOTER), node_id: Some(1) };
        let changer = Changer { tracker: &tracker, last_index: LAST_INDEX };
        let (config, progress) = changer.simple(&[first]).expect("the first voter can be added");
        (tracker.config, tracker.progress) = (config, progress);
        for (operation, auto_leave, changes) in steps {
            // `Changer` itself asserts the invariants after each change. A rejected change changes nothing.
            let changer = Changer { tracker: &tracker, last_index: LAST_INDEX };
            let changed = match operation {
                0 => changer.simple(&changes),
                1 => changer.enter_joint(auto_leave, &changes),
                _ => changer.leave_joint(),
            };
            let Ok((config, progress)) = changed else { continue };
            (tracker.config, tracker.progress) = (config, progress);
            let state = tracker.conf_state();
            let mut restored = ProgressTracker::new(INFLIGHT_MAX, INFLIGHT_BYTES_MAX);
            let (config, progress) =
                restore(&restored, LAST_INDEX, &state).expect("a reachable configuration is valid");
            prop_assert_eq!(&config, &tracker.config);
            let roles = |progress: &ProgressMap| -> Vec<(u64, bool)> {
                progress.iter().map(|(id, member)| (*id, member.is_learner)).collect()
            };
            prop_assert_eq!(roles(&progress), roles(&tracker.progress));
            (restored.config, restored.progress) = (config, progress);
            prop_assert_eq!(restored.conf_state(), state);
        }
    }
}

#[test]
fn unknown_types_are_rejected_and_id_zero_is_ignored() {
    let mut tracker = ProgressTracker::new(INFLIGHT_MAX, INFLIGHT_BYTES_MAX);
    let change = |number, id| ConfChangeSingle { r#type: Some(number), node_id: Some(id) };
    let changer = Changer { tracker: &tracker, last_index: LAST_INDEX };
    let (config, progress) =
        changer.simple(&[change(ADD_VOTER, 1)]).expect("the first voter can be added");
    (tracker.config, tracker.progress) = (config, progress);
    let changer = Changer { tracker: &tracker, last_index: LAST_INDEX };
    let error = changer.simple(&[change(77, 2)]).expect_err("type 77 is not defined");
    assert_eq!(error.to_string(), "unexpected conf type 77");
    let (config, _) = changer.simple(&[change(77, 0)]).expect("a change for id 0 is ignored");
    assert_eq!(config, tracker.config);
}

#[test]
fn inconsistent_states_are_not_restored() {
    let empty = ProgressTracker::new(INFLIGHT_MAX, INFLIGHT_BYTES_MAX);
    let restored = |state: &ConfState| restore(&empty, LAST_INDEX, state).map(|(config, _)| config);
    let valid = ConfState { voters: vec![2, 1], learners: vec![3], ..ConfState::default() };
    restored(&valid).expect("a consistent state is restored, even with unsorted ids");
    // Member 2 is both voter and learner; a voter is listed twice; and `auto_leave` or `learners_next` is set although
    // the configuration is not joint.
    let two_roles = ConfState { learners: vec![2], ..valid.clone() };
    let twice = ConfState { voters: vec![1, 2, 1], ..valid.clone() };
    let auto_leave_not_joint = ConfState { auto_leave: Some(true), ..valid.clone() };
    let learners_next_not_joint = ConfState { learners_next: vec![2], ..valid };
    for state in [two_roles, twice, auto_leave_not_joint, learners_next_not_joint] {
        let error = restored(&state).expect_err("the state is inconsistent");
        assert!(matches!(error, ChangeError::Contradiction(_)), "{state:?}: {error}");
    }
}
