//! The requests that clients and other members can make to a member: proposals, reads, membership changes and
//! status. Most of them are methods of [`crate::Server`].
//!
//! `etcd_3_4.rs` creates requests in a form that members of etcd 3.4 can apply.

pub(crate) mod admission;
mod automatic_changes;
pub(crate) mod catch_up;
pub(crate) mod downgrade;
pub(crate) mod etcd_3_4;
pub(crate) mod forward;
pub(crate) mod headers;
pub(crate) mod members;
pub(crate) mod no_space;
mod probes;
pub(crate) mod propose;
pub(crate) mod raft_status;
pub(crate) mod read;
mod service;
pub(crate) mod status;
pub(crate) mod times;
pub(crate) mod versions;
pub(crate) mod watch_stream;
