//! The interface through which the stages send. `peers/network.rs` implements it with connections, and the simulator with a
//! list of messages.

use raftpb::Message;

/// The connections to the other members.
pub(crate) trait Peers: Clone + Send + 'static {
    /// Sends messages. Never waits.
    fn send(&self, messages: Vec<Message>);
    /// Sends the current state of the store to the follower that receives `message`. This state replaces the
    /// snapshot that raft has put in `message`, which can be older.
    fn send_snapshot(&self, message: Message);
    /// Cancels the transfers of earlier terms, without a report. Their receivers would ignore them, and they would
    /// compete with the transfers of the next leader.
    fn cancel_snapshots_before(&self, term: u64);
    /// Adds a member, or changes its URLs.
    fn add(&self, id: u64, urls: &[String]);
    /// Allows messages to a member of the cluster before this member has applied the entry that adds it. Unlike
    /// [`Peers::add`], does nothing if the member is already known.
    fn add_remote(&self, id: u64, urls: &[String]);
    /// Removes a member.
    fn remove(&self, id: u64);
}
