//! Runs etcd members for tests: single processes, and clusters with proxies that inject faults.
//!
//! [`Member`] is an etcd process. [`Cluster`] runs several, each behind a [`Proxy`] for the traffic of its peers.
//! [`StorelessMember`] is a Quorate member that consists of raft, log and peer protocol, without a store. It joins a
//! cluster of etcd and records the entries that it would apply.

mod cluster;
mod gateway;
pub mod hash;
mod logs;
mod member;
pub mod release;
pub mod store;
mod storeless_member;

pub use cluster::Cluster;
pub use gateway::{Gateway, MemberStatus, Pairs, RequestError};
pub use logs::{Log, read_log};
pub use member::{Member, VERSIONS, etcd_home, etcd_home_of, versions};
pub use process::proxy::{Fault, Proxy, RequestKind, Rule};
pub use storeless_member::{Config, Status, StorelessMember, digest_of};
