//! Starts a member from its data directory: opens, recovers or imports the data, or joins a cluster.

pub mod auto_join;
pub(crate) mod bootstrap;
pub(crate) mod callers;
pub(crate) mod checked;
pub(crate) mod decisions;
pub(crate) mod etcd_directory;
pub(crate) mod force_new_cluster;
pub(crate) mod initial_members;
pub(crate) mod join;
pub(crate) mod peer_urls;
pub(crate) mod quorum_check;
pub(crate) mod read_retries;
pub(crate) mod recover;
