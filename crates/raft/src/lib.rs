//! The raft consensus algorithm (Ongaro and Ousterhout 2014, Ongaro's thesis 2014) as a pure state machine, with the
//! protocol and behaviour of etcd-io/raft v3.7.
//!
//! This cluster of one node commits one proposal:
//!
//! ```
//! use quorate_raft::{Bytes, Config, MemoryStorage, RawNode, pb};
//!
//! let mut storage = MemoryStorage::new();
//! storage.set_conf_state(pb::ConfState { voters: vec![1], ..Default::default() });
//! let config = Config { id: 1, election_tick: 10, heartbeat_tick: 1, max_inflight_msgs: 256, ..Config::default() };
//! let mut node = RawNode::new(config, storage)?;
//! let mut proposal = Some(Bytes::from("hello"));
//! let mut applied = Vec::new();
//! while applied.is_empty() {
//!     node.tick();
//!     // A proposal fails until the node has elected itself.
//!     proposal.take_if(|data| node.propose(data.clone()).is_ok());
//!     while node.has_ready() {
//!         let ready = node.ready();
//!         // A real node syncs these and `ready.hard_state` to its disk, and then sends `ready.messages`.
//!         node.storage_mut().append(&ready.entries);
//!         applied.extend(ready.committed_entries.into_iter().filter_map(|entry| entry.data).filter(|data| !data.is_empty()));
//!         node.advance();
//!     }
//! }
//! assert_eq!(applied, ["hello"]);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! The crate has no I/O, clock, threads, locks or global randomness: the same seed and the same calls always produce
//! the same results. The application owns a [`RawNode`]; in Quorate's server, the owner is the driver
//! (`crates/server/src/stages/driver.rs`). It advances the time with [`RawNode::tick`], delivers received messages with
//! [`RawNode::step`], and obtains the resulting work from [`RawNode::ready`]: messages to send, state to store, and
//! committed entries to apply. The node reads the stored state through the application's [`Storage`].
//!
//! Start reading at [`RawNode::ready`], then `raft::Raft::step`.

pub mod confchange;
mod config;
mod hex;
mod log;
mod memory_storage;
pub mod quorum;
mod raft;
mod rand;
mod raw_node;
mod read_only;
mod ready;
mod status;
mod storage;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod tracker;

pub use bytes::Bytes;
pub use config::{Config, ConfigError, ReadOnlyOption};
pub use memory_storage::MemoryStorage;
pub use raft::election::TRANSFER_CONTEXT;
pub use raw_node::RawNode;
pub use ready::{Peer, ReadState, Ready, SnapshotStatus, SoftState, StateType};
pub use status::{BasicStatus, Status};
pub use storage::{Storage, StorageError};

/// The messages, entries and states that the functions take.
pub mod pb {
    /// Encodes and decodes them.
    pub use prost::Message as Codec;
    pub use raftpb::*;
}

/// The id that means "no node".
pub const NONE: u64 = 0;

/// Id of the append thread: the application's thread that writes the log. With [`Config::async_storage_writes`], a node
/// addresses messages to it.
pub const LOCAL_APPEND_THREAD: u64 = u64::MAX;

/// Id of the apply thread: the application's thread that applies committed entries. With
/// [`Config::async_storage_writes`], a node addresses messages to it.
pub const LOCAL_APPLY_THREAD: u64 = u64::MAX - 1;

/// Returns true if `id` is that of a storage thread, which is either the append thread or the apply thread. No node can
/// have such an id.
pub fn is_local_target(id: u64) -> bool {
    id == LOCAL_APPEND_THREAD || id == LOCAL_APPLY_THREAD
}

/// The reason why a call or message was rejected. The node's state is unchanged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The proposal cannot be accepted now: there is no leader, the leader was removed or is transferring its
    /// leadership, `max_uncommitted_entries_size` would be exceeded, or forwarding is disabled. The caller can retry.
    #[error("raft proposal dropped")]
    ProposalDropped,
    /// The message has a type that is only used within a node, and must not arrive from the network.
    #[error("raft: cannot step raft local message")]
    StepLocalMsg,
    /// The sender of a response is not a member.
    #[error("raft: cannot step as peer not found")]
    StepPeerNotFound,
    /// A message lacks a field that its type requires, or the field is invalid, so the sender is faulty. Also returned
    /// for an invalid proposal or bootstrap.
    #[error("raft: refused {what}")]
    Malformed {
        /// A description of the input and its defect, such as "a proposal without entries".
        what: &'static str,
    },
    /// The current configuration does not allow the change.
    #[error(transparent)]
    Change(#[from] confchange::ChangeError),
}
