//! The members of a cluster, the cluster version, and the rules for changes of both.
//!
//! [`Cluster`] is the state that raft replicates. The state machine (crate `apply`) changes it when it applies an
//! entry, and stores it in the buckets `members`, `members_removed` and `cluster`. [`InitialCluster`] contains the
//! members of a new cluster, as given by the flag `--initial-cluster`. `Context` is the decoded field `context` of a
//! membership change (raft's `ConfChange`), and `parse_context` decodes it.
//!
//! Ids, JSON, the first log entries of a cluster, and the member list in a snapshot (`v2_dump.rs`) are encoded exactly
//! as in etcd, because members that run etcd read them from the log and from disk.
//!
//! Invariants:
//! - The result of a change depends only on the buckets, the change, and the configured maximum number of learners. So
//!   all members with the same maximum accept and reject the same changes.
//! - The id of a removed member is never used again.
//! - [`Cluster`] in memory is always equal to the content of its buckets.
//!
//! This crate uses no network, and proposes no changes: `server` does both.

mod cluster;
mod cluster_version;
mod error;
mod initial_cluster;
mod json;
mod member;
mod v2_dump;
mod v2_store;
mod version;

pub use cluster::{Cluster, ValidChange, check_change};
pub use cluster_version::{
    Downgrade, InvalidDowngradeTarget, decide_cluster_version, min_server_version,
};
pub use error::{Error, Rejected, UrlError};
pub use identity::{cluster_id, format_id, member_id, parse_id};
pub use initial_cluster::{InitialCluster, bootstrap_entries, parse_urls};
pub use member::{
    Context, Member, conf_state_json, members_json, parse_context, parse_members, promote_context,
};
pub use v2_dump::{parse_v2_store, v2_store_json};
pub use v2_store::{ETCD_3_5_MAX_LEARNERS, V2Store};
pub use version::{InvalidVersion, MIN_VERSION, SERVER_VERSION, Version};
