//! etcd's peer protocol ("rafthttp"): the members of a cluster exchange raft messages and snapshots over HTTP/1.1.
//!
//! This crate uses raft's message types but not raft itself. It accesses the local member through the trait [`Raft`],
//! which `crates/server` implements. The protocol is identical to etcd's, and described in `docs/formats/peer.md`.
//!
//! Start reading at [`Transport::send`], then [`Transport::handle`].

pub mod codec;
mod connection;
mod foreign_peers;
mod greeting;
mod handler;
mod idle_connections;
mod local;
mod old_names;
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

pub use ::identity;
pub use api::version::{MIN_CLUSTER_VERSION, VERSION as SERVER_VERSION};
pub use local::Local;
pub use net::Incoming;
#[allow(deprecated, reason = "other programs may use the old names")]
pub use old_names::{Answer, AskError, Elsewhere, Question, Reply, ask_apart};
pub use peer_request::{PeerRequest, PeerResponse, RequestError};
pub use raft::{BoxFuture, ProcessError, Raft, SnapshotBody, SnapshotOutcome, Traffic};
pub use response::{ResponseBody, http_error, http_response, method_not_allowed};
#[deprecated(note = "use `FallbackHandler`")]
pub use serve::FallbackHandler as Others;
#[deprecated(note = "use `NoFallback`")]
pub use serve::NoFallback as NoOthers;
#[doc(hidden)]
pub use serve::reject_browser;
pub use serve::{
    Accept, CONNECTIONS_MAX, FallbackHandler, NoFallback, OnRuntime, connections_max,
    open_files_max,
};
pub use settings::{Settings, TIMEOUT_MIN};
#[doc(hidden)]
pub use standalone_request::rejects_certificate;
pub use standalone_request::{GetError, MemberResponse, download, get, request_once};
#[doc(hidden)]
pub use stream_thread::use_processors;
pub use transport::Transport;
pub use url::{PeerUrl, UrlError};
