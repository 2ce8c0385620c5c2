//! Tests that random sequences of changes preserve the invariants, that every resulting configuration can be restored
//! from its [`ConfState`], and that invalid changes and states are rejected.
//!
//! The tracker's limits for appends in flight (16 and 0) and the log's last index (10) do not affect the results.

use super::*;
use proptest::prelude::*;
use raftpb::ConfState;

fn changes() -> impl Strategy<Value = Vec<ConfChangeSingle>> {
    let change = (0..3i32, 1..6u64).prop_map(|(kind, id)| {
        // The values of `ConfChangeType`: 0 adds a voter, 1 removes a member, and 3 adds a learner.
        let kind = [0, 1, 3][usize::try_from(kind).expect("the index is below 3")];
        ConfChangeSingle { r#type: Some(kind), node_id: Some(id) }
    });
    prop::collection::vec(change, 0..4)
}

proptest! {
    #[test]
    fn any_changes_keep_the_invariants_and_can_be_restored(
        steps in prop::collection::vec((0..3u8, any::<bool>(), changes()), 1..20),
    ) {
        let mut tracker = ProgressTracker::new(16, 0);
        let first = ConfChangeSingle { r#type: Some(0), node_id: Some(1) };
        let changer = Changer { tracker: &tracker, last_index: 10 };
        let (config, progress) = changer.simple(&[first]).expect("the first voter can be added");
        (tracker.config, tracker.progress) = (config, progress);
        for (kind, auto_leave, changes) in steps {
            // `Changer` itself asserts the invariants after each change. Rejected changes are skipped.
            let changer = Changer { tracker: &tracker, last_index: 10 };
            let changed = match kind {
                0 => changer.simple(&changes),
                1 => changer.enter_joint(auto_leave, &changes),
                _ => changer.leave_joint(),
            };
            let Ok((config, progress)) = changed else { continue };
            (tracker.config, tracker.progress) = (config, progress);
            let state = tracker.conf_state();
            let mut restored = ProgressTracker::new(16, 0);
            let (config, progress) = restore(&restored, 10, &state).expect("a reachable configuration is valid");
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
    let mut tracker = ProgressTracker::new(16, 0);
    let change = |number, id| ConfChangeSingle { r#type: Some(number), node_id: Some(id) };
    let changer = Changer { tracker: &tracker, last_index: 10 };
    let (config, progress) = changer.simple(&[change(0, 1)]).expect("the first voter can be added");
    (tracker.config, tracker.progress) = (config, progress);
    let changer = Changer { tracker: &tracker, last_index: 10 };
    let error = changer.simple(&[change(77, 2)]).expect_err("type 77 is not defined");
    assert_eq!(error.to_string(), "unexpected conf type 77");
    let (config, _) = changer.simple(&[change(77, 0)]).expect("a change for id 0 is ignored");
    assert_eq!(config, tracker.config);
}

#[test]
fn inconsistent_states_are_not_restored() {
    let empty = ProgressTracker::new(16, 0);
    let restored = |state: &ConfState| restore(&empty, 10, state).map(|(config, _)| config);
    let sound = ConfState { voters: vec![2, 1], learners: vec![3], ..ConfState::default() };
    restored(&sound).expect("a consistent state is restored, even with unsorted ids");
    // Member 2 is both voter and learner; a voter is listed twice; and `auto_leave` or `learners_next` is set although
    // the configuration is not joint.
    let two_roles = ConfState { learners: vec![2], ..sound.clone() };
    let twice = ConfState { voters: vec![1, 2, 1], ..sound.clone() };
    let not_joint = ConfState { auto_leave: Some(true), ..sound.clone() };
    let staged_without_outgoing = ConfState { learners_next: vec![2], ..sound };
    for state in [two_roles, twice, not_joint, staged_without_outgoing] {
        let error = restored(&state).expect_err("the state is inconsistent");
        assert!(matches!(error, ChangeError::Contradiction(_)), "{state:?}: {error}");
    }
}
