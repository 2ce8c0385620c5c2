//! etcd's peer protocol ("rafthttp"): the members of a cluster exchange raft messages and snapshots over HTTP/1.1.
//!
//! This crate uses raft's message types but not raft itself. It accesses the local member through the trait [`Raft`],
//! which `crates/server` implements. The protocol is identical to etcd's, and described in `docs/formats/peer.md`.
//! `examples/raftexample` shows its use.
//!
//! Start reading at [`Transport::send`], then [`Transport::handle`].

mod codec;
mod connection;
mod foreign_peers;
mod greeting;
mod handler;
mod idle_connections;
pub mod internal;
mod local;
mod peer_request;
mod peer_state;
mod pipeline;
mod pool;
mod probe;
mod raft;
mod receive;
mod request_body;
mod response;
mod serve;
mod settings;
mod snapshot;
mod standalone_request;
mod stream;
mod stream_thread;
#[cfg(test)]
mod testing;
mod transfer;
mod transport;
mod url;

pub use local::Local;
pub use net::Incoming;
pub use raft::{BoxFuture, ProcessError, Raft, SnapshotBody, SnapshotOutcome, Traffic};
/// Raft's messages.
pub use raftpb as pb;
pub use serve::{Accept, NoFallback};
pub use settings::Settings;
pub use transport::Transport;
pub use url::{PeerUrl, UrlError};
