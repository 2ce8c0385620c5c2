//! An async client of etcd and of Quorate, which speaks the same
//! protocol: keys, transactions, watches, leases, locks, elections, users and members.
//!
//! ```no_run
//! use quorate_client::Client;
//!
//! #[tokio::main]
//! async fn main() -> quorate_client::Result<()> {
//!     let client = Client::connect(["http://127.0.0.1:2379"])?;
//!     client.put("greeting", "hello").await?;
//!     for kv in client.get("greeting").await?.kvs {
//!         println!("{:?} is {:?}", kv.key, kv.value);
//!     }
//!     Ok(())
//! }
//! ```
//!
//! A method such as `get` or `put` returns a request without sending it. The request's methods set its options, and
//! `.await` sends it. A request can also become part of a [`Txn`]. Dropping a future cancels its call. Responses are
//! the protocol's own messages, in [`pb`]. The request that `watch` returns is a `Watch`. Awaiting it returns a
//! `Watcher`, which receives the events.
//!
//! # Other features
//!
//! [`concurrency`] contains locks, elections, and transactions that are repeated after a conflict; [`recipes`] contains
//! queues and barriers. [`naming`] registers and finds the addresses of services. [`Cache`] and [`Mirror`] copy keys
//! and follow their changes. [`Client::range_stream`] reads a range that does not fit into memory, and
//! [`Client::search`] finds keys by parts of their names. [`Kubernetes`] has the operations that the API server of
//! Kubernetes needs. [`Client::admin`] has the calls for operators.
//!
//! Three wrappers have the same methods for keys as a [`Client`]: [`Namespace`] adds a prefix to all keys, [`Ordered`]
//! never returns older data than an earlier response, and [`Leasing`] caches the keys that it reads.
//!
//! # Failures
//!
//! Calls use the reachable endpoints in turn. If a member fails, the client retries reads at the next endpoint. It
//! retries a change only if the change certainly had no effect, or if a second execution does no harm, as with revoking
//! a lease. If the outcome of any other change is unknown, the call fails, and [`Error::is_uncertain`] returns true. A
//! [`Watcher`] continues at another member without missing or repeating an event. Lease renewals continue there too.
//!
//! For contributors: this crate does not depend on the server (layer F3 in ARCHITECTURE.md). Start reading at
//! `Caller::unary` in `call.rs`.

mod admin;
mod cache;
mod call;
mod client;
mod cluster;
mod command_queue;
pub mod concurrency;
mod config;
#[cfg(feature = "yaml")]
mod config_file;
mod download;
mod encoded;
mod error;
mod explore;
pub mod internal;
mod keep_alive;
mod kubernetes;
mod kv;
mod lease;
mod leasing;
mod login;
mod maintenance;
mod method;
mod mirror;
mod namespace;
pub mod naming;
mod ordered;
pub mod recipes;
#[cfg(test)]
mod testing;
mod transport;
mod users;
mod watch;

pub use admin::Admin;
pub use cache::Cache;
pub use client::Client;
pub use config::{Config, Tls};
pub use encoded::EncodedResponses;
pub use error::{Error, Result};
pub use explore::Search;
pub use keep_alive::KeepAlive;
pub use kubernetes::{ChangeResult, Kubernetes, Page};
pub use kv::{Compare, Delete, Get, IntoBytes, KeyProperty, Kv, Put, Txn, Watch, prefix_end};
pub use leasing::Leasing;
pub use maintenance::{RangeStream, Snapshot};
pub use mirror::Mirror;
pub use namespace::Namespace;
pub use ordered::Ordered;
pub use watch::Watcher;

/// The status code of a gRPC call.
pub use api::Code;
/// The errors for which etcd defines a code and a text.
pub use api::Error as EtcdError;

/// The protocol's messages.
pub mod pb {
    pub use api::DefragmentProgress;
    pub use api::authpb::*;
    pub use api::etcdserverpb::*;
    pub use api::mvccpb::*;
    pub use api::quoratepb::*;
}
