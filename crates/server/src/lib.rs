//! A member of a cluster, which can run inside any program.
//!
//! [`Server::start`] opens the data directory, starts the threads, and returns the handle for all requests. Members
//! exchange raft messages with the protocol of the crate `peer`, and use HTTP for all other requests between them
//! (`peer_api`). The crate `serve` adds the ports and gRPC for clients. A put passes through `requests/propose.rs`,
//! `stages/driver.rs`, `stages/log.rs` and `stages/apply.rs`; its result returns through `requests/waiters.rs`.
//!
//! Invariants:
//! - an acknowledged write is durable in the logs of a quorum;
//! - a disk failure stops the member, and [`Server::failure`] returns the reason;
//! - [`Server::stop`] joins every thread and task, except for background threads with long work, such as a copy of the
//!   store (`background.rs`): these threads stop by themselves once their result is not needed any more.

mod assemble;
mod background;
mod backup;
mod boot;
mod config;
mod container;
mod corruption;
mod data_dir;
pub mod describe;
mod error;
mod guard;
mod leases;
mod log_storage;
pub mod metrics;
pub mod offline;
mod old_names;
mod options;
mod peer_api;
mod peers;
mod remedies;
mod repair;
mod requests;
mod server;
mod shared;
#[cfg(any(test, feature = "stages"))]
#[doc(hidden)]
pub mod simulated;
mod spawner;
mod stages;
mod start;
mod sync;
mod tasks;
#[cfg(test)]
mod test_clock;
mod times;
mod users;
mod watches;

// A member without data, before it decides whether to create a cluster or to join one.
#[doc(hidden)]
pub use background::{allow_priorities_if, try_priorities};
pub use boot::auto_join::EmptyMember;
pub use config::{Config, RepairMode};
#[doc(hidden)]
pub use data_dir::Layout;
pub use error::{Error, Fatal};
pub use go::format_duration as go_duration;
pub use leases::audit::{ExpiredLease, Revocation};
#[allow(deprecated, reason = "programs can still use the old names")]
pub use old_names::{Answer, RenewMany, RenewedMany, Told};
#[doc(hidden)]
pub use options::Options;
#[doc(hidden)]
pub use peer_api::RELAY_PREFIX;
pub use peer_api::{HISTORY_PATH, PeerPaths, RENEWALS_PATH};
#[doc(hidden)]
pub use repair::finding::Part as DamagedPart;
#[doc(hidden)]
pub use repair::repairs::{RepairStatus, Repairs};
#[doc(hidden)]
pub use requests::change_observer::AutomaticChange;
pub use requests::headers::Headers;
#[doc(hidden)]
pub use stages::inline_task::InlineTask;
pub use tasks::compactor::AutoCompaction;
// The bytes of a backup or snapshot, in the format of etcd's database file.
pub use self::backup::image::ImageStream;
pub use leases::batches::{RenewBatchRequest, RenewBatchResponse};
pub use leases::requests::LeaseTimes;
pub use requests::members::NOT_A_LEARNER;
pub use requests::status::Status;
#[doc(hidden)]
pub use requests::waiters::{CancelOnDrop, Cancellation};
pub use requests::waiters::{Outcome, RequestResult, Waiter};
pub use server::Server;
pub use users::{AuthToken, Credentials, Identity, Jwt, JwtError, JwtOptions};
pub use watches::{
    WatchCommands, WatchEvent, WatchEvents, WatchHandle, WatchItem, WatchOptions, WatchOutbox,
    WatchStage, WatchStream,
};
