//! The requests that clients and other members can make to a member: proposals, reads, membership changes and
//! status. Most of them are methods of [`crate::Server`].
//!
//! `etcd_3_4.rs` creates requests in a form that members of etcd 3.4 can apply.

pub(crate) mod admission;
pub(crate) mod apply_lag;
mod automatic_changes;
pub(crate) mod catch_up;
pub(crate) mod change_observer;
pub(crate) mod deferred_reads;
pub(crate) mod downgrade;
pub(crate) mod etcd_3_4;
pub(crate) mod forward;
pub(crate) mod headers;
pub(crate) mod ids;
pub(crate) mod members;
pub(crate) mod no_space;
pub(crate) mod permitted_promotions;
mod probes;
pub(crate) mod propose;
pub(crate) mod raft_status;
pub(crate) mod read;
pub(crate) mod rejected_requests;
mod service;
pub(crate) mod status;
pub(crate) mod times;
pub(crate) mod versions;
pub(crate) mod waiters;
