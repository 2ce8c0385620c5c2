//! Handles messages while the node is a candidate or pre-candidate.

use super::Raft;
use super::election::Campaign;
use crate::hex::Hex;
use crate::quorum::VoteResult;
use crate::ready::StateType;
use crate::storage::Storage;
use crate::{Error, NONE};
use raftpb::{Message, MessageType};
use tracing::info;

impl<S: Storage> Raft<S> {
    pub(super) fn step_candidate(
        &mut self,
        message: Message,
        kind: MessageType,
    ) -> Result<(), Error> {
        let expected_response = if self.state == StateType::PreCandidate {
            MessageType::MsgPreVoteResp
        } else {
            MessageType::MsgVoteResp
        };
        match kind {
            MessageType::MsgProp => return Err(Error::ProposalDropped),
            // Another node is already the leader of this term.
            MessageType::MsgApp | MessageType::MsgHeartbeat | MessageType::MsgSnap => {
                self.become_follower(message.term(), message.from());
                // This node is now a follower, and handles the message from the leader.
                self.step_leader_message(message, kind);
            }
            // A pre-candidate counts only pre-votes, and a candidate only votes. A response of the other kind belongs
            // to an earlier pre-vote or election, and is ignored.
            _ if kind == expected_response => self.count_vote(&message),
            _ => {}
        }
        Ok(())
    }

    fn count_vote(&mut self, message: &Message) {
        let granted = !message.reject();
        info!(id = %Hex(self.id), from = %Hex(message.from()), granted, "received a vote");
        self.tracker.record_vote(message.from(), granted);
        match self.tracker.vote_result() {
            VoteResult::Won if self.state == StateType::PreCandidate => {
                self.campaign(Campaign::Election);
            }
            VoteResult::Won => {
                self.become_leader();
                self.broadcast_append();
            }
            // `self.term` is up to date: if the rejection had a higher term, `step` has already adopted that term.
            VoteResult::Lost => self.become_follower(self.term, NONE),
            VoteResult::Pending => {}
        }
    }
}
