//! Fast elections. Member 1 follows member 3 in term 2, and member 2 is its rival.

use super::*;

fn from_rival(kind: MessageType, term: u64, index: u64) -> Input {
    Input::Step(Box::new(Message {
        term: Some(term),
        index: Some(index),
        log_term: Some(1),
        ..from_leader(kind)
    }))
}

/// Runs a step, and completes its appends. Returns the kinds of the messages to the rival.
fn sent(driver: &mut Driver, input: Input) -> Vec<MessageType> {
    let out = step(driver, input);
    let mut kinds = Vec::from_iter(
        out.to_peers.iter().filter(|message| message.to() == 2).map(Message::r#type),
    );
    kinds.extend(
        out.appends.into_iter().flat_map(|append| sent(driver, Input::Appended(Box::new(append)))),
    );
    kinds
}

#[test]
fn pre_votes_start_right_after_the_timeout_and_are_repeated() {
    let mut driver = follower_of_third();
    driver.raw.set_randomized_election_timeout(100);
    let ticks = (1..30).filter(|_| requests_pre_votes(&step(&mut driver, Input::Tick)));
    assert_eq!(Vec::from_iter(ticks), Vec::from_iter(11..=20));
}

#[test]
fn only_the_higher_of_two_rivals_becomes_a_candidate() {
    use MessageType::{MsgPreVote, MsgPreVoteResp, MsgVote};
    for (index, responses) in [(1, &[MsgPreVote, MsgVote][..]), (2, &[MsgPreVoteResp])] {
        let mut driver = follower_of_third();
        sent(&mut driver, Input::PeerExited(3));
        assert_eq!(
            [MsgPreVote, MsgPreVoteResp]
                .map(|kind| sent(&mut driver, from_rival(kind, 3, index)))
                .concat(),
            responses
        );
    }
}

#[test]
fn a_leader_without_a_majority_makes_its_followers_campaign() {
    let mut driver = follower_of_third();
    let resignation = |term| {
        Input::Step(Box::new(Message {
            from: Some(3),
            term: Some(term),
            ..from_leader(MessageType::MsgForgetLeader)
        }))
    };
    assert_eq!([1, 2].map(|term| sent(&mut driver, resignation(term)).len()), [0, 1]);
    for kind in
        [MessageType::MsgPreVoteResp, MessageType::MsgVoteResp, MessageType::MsgHeartbeatResp]
    {
        sent(&mut driver, from_rival(kind, 3, 0));
    }
    assert_eq!(
        (1..30).find(|_| sent(&mut driver, Input::Tick).contains(&MessageType::MsgForgetLeader)),
        Some(11)
    );
    assert!(!driver.raft_state().leads);
}

#[test]
fn a_leader_outlasts_a_short_silence_of_its_last_follower() {
    let mut driver = follower_of_third();
    sent(&mut driver, Input::PeerExited(3));
    for kind in [MessageType::MsgPreVoteResp, MessageType::MsgVoteResp] {
        sent(&mut driver, from_rival(kind, 3, 0));
    }
    // Raft checks the quorum at every tenth tick.
    for tick in 1..60 {
        if !(23..38).contains(&tick) {
            sent(&mut driver, from_rival(MessageType::MsgHeartbeatResp, 3, 0));
        }
        sent(&mut driver, Input::Tick);
        assert!(driver.raft_state().leads, "{tick}");
    }
}
