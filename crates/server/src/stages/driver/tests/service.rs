//! A member notices that it cannot serve.

use super::terms::heartbeat_with_hint;
use super::*;

/// Returns the number of ticks after which a follower is cut off, if it receives `input` at each of them.
fn ticks_until_cut_off(input: impl Fn() -> Option<Input>) -> Option<usize> {
    let mut driver = follower_of_third();
    let ticks = (0..100).position(|_| {
        input().into_iter().chain([Input::Tick]).for_each(|input| drop(settle(&mut driver, input)));
        driver.raft_state().is_cut_off
    });
    driver.applied = 9;
    for input in [heartbeat_with_hint(true, 9), Input::Tick] {
        step(&mut driver, input);
    }
    assert!(!driver.raft_state().is_cut_off, "the state ends with its cause");
    ticks
}

#[test]
fn a_member_is_cut_off_after_three_election_timeouts_without_contact_or_entries() {
    assert_eq!(ticks_until_cut_off(|| None), Some(30));
    assert_eq!(ticks_until_cut_off(|| Some(heartbeat_with_hint(false, 1))), Some(30));
    assert_eq!(ticks_until_cut_off(|| Some(heartbeat_with_hint(true, 9))), Some(30));
    assert_eq!(ticks_until_cut_off(|| Some(heartbeat_with_hint(true, 1))), None);
    assert_eq!(ticks_until_cut_off(|| Some(from_third())), None);
}

#[test]
fn a_member_that_has_never_had_a_leader_is_cut_off_too() {
    let mut driver = member_from(log_start(1, vec![1, 2, 3], vec![]));
    let is_cut_off = |_| {
        step(&mut driver, Input::Tick);
        driver.raft_state().is_cut_off
    };
    assert_eq!((0..1000).position(is_cut_off), Some(30));
}

#[test]
fn a_member_waits_only_while_its_disk_or_its_entries_stand_still() {
    let (mut driver, append) = leader();
    let waits_since = |driver: &mut Driver, second, input| {
        driver.set_time(Duration::from_secs(second));
        settle(driver, input);
        driver.raft_state().waits_since.map(|since| since.as_secs())
    };
    assert_eq!(waits_since(&mut driver, 5, Input::Tick), Some(0));
    assert_eq!(waits_since(&mut driver, 6, Input::Appended(Box::new(append))), Some(0));
    assert_eq!(waits_since(&mut driver, 7, response_from(2, MessageType::MsgAppResp, 2)), None);
}

#[test]
fn a_member_is_behind_only_if_its_leader_has_served_for_the_whole_time() {
    let mut driver = follower_of_third();
    let mut run = |ticks, serves| {
        for _ in 0..ticks {
            let Input::Step(mut heartbeat) = heartbeat_with_hint(true, 9) else { unreachable!() };
            hints::LeaderHint { serves, ..hints::LeaderHint::of(&heartbeat).unwrap() }
                .add_to_heartbeat(&mut heartbeat);
            settle(&mut driver, Input::Step(heartbeat));
            settle(&mut driver, Input::Tick);
        }
        driver.raft_state().is_behind
    };
    assert_eq!(
        [run(10, true), run(100, false), run(20, true), run(20, true)],
        [false, false, false, true]
    );
}

#[test]
fn a_member_that_finds_a_leader_again_stays_cut_off_while_it_lacks_entries() {
    for (committed, is_cut_off) in [(1, false), (9, true)] {
        let mut driver = follower_of_third();
        (0..100).for_each(|_| drop(settle(&mut driver, Input::Tick)));
        for input in [heartbeat_with_hint(true, committed), Input::Tick] {
            settle(&mut driver, input);
        }
        assert_eq!(driver.raft_state().is_cut_off, is_cut_off, "{committed}");
    }
}

#[test]
fn only_refusals_and_elections_show_that_no_majority_serves() {
    let from_second = |kind: MessageType, reject| {
        let message = Message {
            r#type: Some(kind.into()),
            from: Some(2),
            reject: Some(reject),
            ..<_>::default()
        };
        Input::Step(Box::new(Message { term: Some(1), ..message }))
    };
    let knows_after = |inputs: &dyn Fn() -> Vec<Input>| {
        let mut driver = follower_of_third();
        for input in (0..50).flat_map(|_| inputs().into_iter().chain([Input::Tick])) {
            settle(&mut driver, input);
        }
        let state = driver.raft_state();
        assert!(state.is_cut_off);
        (0..50).for_each(|_| drop(settle(&mut driver, Input::Tick)));
        assert!(!driver.raft_state().knows_no_majority, "old signs prove nothing");
        state.knows_no_majority
    };
    assert!(!knows_after(&Vec::new));
    assert!(knows_after(&|| vec![Input::PeerExited(2)]));
    assert!(knows_after(&|| vec![from_second(MessageType::MsgPreVote, false)]));
    assert!(!knows_after(&|| vec![from_second(MessageType::MsgPreVoteResp, true)]));
    // This member applies nothing, but it forms a majority with its leader.
    assert!(!knows_after(&|| vec![Input::PeerExited(2), heartbeat_with_hint(true, 9)]));
}

#[test]
fn a_member_whose_store_hangs_is_cut_off_before_it_stops_applying() {
    let limit = backlog::BACKLOG_BYTES_MAX.get();
    let mut driver = follower_of_third();
    let mut cut_off_after = |unwritten_bytes, written_per_tick| {
        (0..100).position(|_| {
            driver.condition.unwritten_bytes = unwritten_bytes;
            driver.condition.file_bytes += written_per_tick;
            settle(&mut driver, heartbeat_with_hint(true, 1));
            settle(&mut driver, Input::Tick);
            assert!(!driver.backlog.pauses_applies);
            driver.raft_state().is_cut_off
        })
    };
    assert_eq!(cut_off_after(limit / 2, 0), None, "the memory is sufficient");
    assert_eq!(cut_off_after(limit - 1, 0), Some(0));
    assert_eq!(cut_off_after(limit - 1, 1), None, "a slow store does not hang");
    assert_eq!(cut_off_after(0, 0), None);
    assert_eq!(cut_off_after(limit - 1, 0), Some(30), "an idle store does not hang");
}
