//! A member of a cluster, without its ports. This crate is internal: programs embed a member with the crate `quorate`.
//!
//! [`Starting::start`] opens the data directory, starts the threads, and returns the handle for all requests. Members
//! exchange raft messages with the protocol of the crate `peer`, and use HTTP for all other requests between them
//! (`peer_api`). The crate `serve` adds the ports and gRPC for clients. A put passes through `requests/propose.rs`,
//! `stages/driver.rs`, `stages/log.rs` and `stages/apply.rs`; its result returns through `shared/waiters.rs`.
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
mod booted;
pub mod config;
mod container;
mod corruption;
mod credentials;
mod damage;
mod data_dir;
pub mod describe;
mod error;
mod guard;
mod leases;
mod log_storage;
mod membership;
pub mod metrics;
pub mod offline;
mod peer_api;
mod peer_messages;
mod peers;
mod queues;
mod remedies;
mod repair;
mod requests;
mod server;
mod shared;
#[cfg(any(test, feature = "stages"))]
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
mod v2_keys;
mod watches;

pub use background::{allow_priorities_if, try_priorities};
pub use boot::preflight;
pub use config::AutoCompaction;
pub use config::{Config, RepairMode};
pub use damage::finding::Part as DamagedPart;
pub use damage::repairs::{RepairStatus, Repairs};
pub use data_dir::Layout;
pub use data_dir::new_path::check_new_path;
pub use error::{Error, Fatal};
pub use go::format_duration as go_duration;
pub use peer_api::PeerPaths;
pub use peer_api::RELAY_PREFIX;
pub use peer_messages::{CAN_RAISE_CALL, RENEWALS_PATH};
pub use remedies::FatalKind;
pub use requests::headers::Headers;
pub use shared::change_observer::AutomaticChange;
pub use shared::lease_audit::{ExpiredLease, Revocation};
pub use stages::inline_task::InlineTask;
// The bytes of a backup or snapshot, in the format of etcd's database file.
pub use self::backup::image::ImageStream;
pub use credentials::auth_token::AuthToken;
pub use credentials::jwt::{Jwt, JwtOptions};
pub use credentials::jwt_error::JwtError;
pub use leases::batches::RenewBatchResponse;
pub use peer_messages::LeaseTimes;
pub use requests::members::NOT_A_LEARNER;
pub use requests::status::Status;
pub use requests::watch_stream::WatchStream;
pub use server::Server;
pub use shared::service::Service;
pub use shared::waiters::{CancelOnDrop, Cancellation};
pub use shared::waiters::{Outcome, RequestResult, Waiter};
pub use start::Starting;
pub use users::{Credentials, Identity};
pub use watches::RevisionReads;
pub use watches::{
    WatchCommands, WatchEvent, WatchEvents, WatchHandle, WatchItem, WatchOptions, WatchOutbox,
    WatchStage,
};
