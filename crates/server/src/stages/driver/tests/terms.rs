//! A proposal that names a term enters the log in that term or never.

use super::super::hints::LeaderHint;
use super::*;

/// Returns a heartbeat of member 3 in term 2, from a release that adds hints.
pub(super) fn heartbeat_with_hint(hears_receiver: bool, committed: u64) -> Input {
    let mut heartbeat = Message { from: Some(3), ..from_leader(MessageType::MsgHeartbeat) };
    LeaderHint {
        hears_receiver,
        serves: true,
        committed,
        replicated: 0,
        pause: <_>::default(),
        position: 0,
    }
    .add_to_heartbeat(&mut heartbeat);
    Input::Step(Box::new(heartbeat))
}

fn forwarded(term: Option<u64>) -> Input {
    let put = crate::simulated::testing::put("key", "value");
    let entries = vec![Entry { data: Some(apply::encode_request(&put)), ..Entry::default() }];
    Input::Step(Box::new(Message { term, entries, ..from_leader(MessageType::MsgProp) }))
}

fn forwarded_terms(out: &Outbox) -> Vec<u64> {
    let proposals = out.to_peers.iter().filter(|message| message.r#type() == MessageType::MsgProp);
    proposals.map(Message::term).collect()
}

#[test]
fn a_proposal_names_its_term_only_to_a_leader_that_has_promised_to_check_it() {
    let mut driver = follower_of_third();
    let propose = |driver: &mut Driver, id| {
        let out = step(driver, Input::Propose { id, data: "put".into() });
        (forwarded_terms(&out), out.accepted)
    };
    assert_eq!(propose(&mut driver, 7), (vec![0], vec![(7, None)]));
    step(&mut driver, heartbeat_with_hint(true, 1));
    assert_eq!(propose(&mut driver, 8), (vec![2], vec![(8, Some(2))]));
    step(&mut driver, from_next_leader());
    assert_eq!(propose(&mut driver, 9), (vec![0], vec![(9, None)]));
}

#[test]
fn a_leader_appends_a_proposal_only_in_its_term_and_never_forwards_it() {
    let _no_delay = proposal_groups::DELAYED_PROPOSALS_MAX.set(0);
    let (mut driver, _) = leader();
    driver.step(&mut [None, Some(1), Some(2)].map(forwarded).into(), &mut Outbox::default());
    assert_eq!(driver.raft_state().last_index, 4);

    step(&mut driver, Input::TransferLead { to: 2 });
    driver.step(&mut [Some(2), None].map(forwarded).into(), &mut Outbox::default());
    assert_eq!(forwarded_terms(&step(&mut driver, from_next_leader())), [0]);
}

#[test]
fn only_a_withdrawn_proposal_exceeds_its_deadline() {
    let mut driver = driver();
    step(&mut driver, Input::Propose { id: 7, data: "put".into() });
    let replies = Vec::from_iter(
        (1..driver.request_ticks).flat_map(|_| step(&mut driver, Input::Tick).replies),
    );
    assert_eq!(replies, [(7, Err(api::Error::DeadlineExceeded.into()))]);
    assert_eq!(forwarded_terms(&step(&mut driver, heartbeat_with_hint(true, 0))), [0; 0]);
}
