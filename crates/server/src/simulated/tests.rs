//! Tests of the messages of a simulated member.

use super::testing::SingleMember;
use super::*;
use crate::peers::Peers as _;
use crate::stages::channels::APPLY_REQUESTS_MAX;

/// The leader's raft node waits for the result of a snapshot. Without a report of the failure, it would never send the
/// follower another one.
#[test]
fn raft_receives_a_report_if_a_snapshot_cannot_be_sent() {
    let _limit = APPLY_REQUESTS_MAX.set(1);
    let mut single = SingleMember::start(Config::default());
    // Starts to send a snapshot. Returns true if the driver then has work, which is the report of a failure.
    let mut send_and_check = || {
        let kind = Some(MessageType::MsgSnap.into());
        single.member.parts.peers.send_snapshot(Message { r#type: kind, ..<_>::default() });
        // This requests the image for the snapshot, and does not return the message yet.
        assert_eq!(single.member.take_messages(), []);
        single.member.has_work(Stage::Driver)
    };
    // Each snapshot needs an image of the store from the apply stage, whose queue has space for one request. So the
    // second snapshot fails, and its report is work for the driver.
    assert_eq!([send_and_check(), send_and_check()], [false, true]);
}
