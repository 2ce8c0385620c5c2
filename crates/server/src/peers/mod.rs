//! The interface between the stages of a member and the transport (the crate `peer`). The stages send through the trait
//! [`Peers`]: `network.rs` implements it with connections, and the simulator with a list of messages.
//! `transport_handler.rs` passes received messages to the driver.

pub(crate) mod identity_probe;
pub(crate) mod join_all_small;
pub(crate) mod network;
pub(crate) mod transport_handler;

use raftpb::Message;

/// The connections to the other members.
pub(crate) trait Peers: Clone + Send + 'static {
    /// Sends messages. Never waits.
    fn send(&self, messages: Vec<Message>);
    /// Sends the current state of the store to the follower that receives `message`. This state replaces the
    /// snapshot that raft has put in `message`, which can be older.
    fn send_snapshot(&self, message: Message);
    /// Adds a member, or changes its URLs.
    fn add(&self, id: u64, urls: &[String]);
    /// Allows messages to a member of the cluster before this member has applied the entry that adds it. Unlike
    /// [`Peers::add`], does nothing if the member is already known.
    fn add_remote(&self, id: u64, urls: &[String]);
    /// Removes a member.
    fn remove(&self, id: u64);
}
