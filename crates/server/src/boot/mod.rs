//! Starts a member from its data directory: opens, recovers or imports the data, or joins a cluster.

pub mod auto_join;
pub(crate) mod bootstrap;
pub(crate) mod callers;
pub(crate) mod checked;
pub(crate) mod decisions;
pub(crate) mod dirs;
pub(crate) mod etcd_directory;
pub(crate) mod failpoint_fs;
pub(crate) mod force_new_cluster;
pub(crate) mod history_file;
pub(crate) mod initial_members;
// Replaces the store with a database that another member sent.
pub(crate) mod install;
pub(crate) mod join;
pub(crate) mod peer_urls;
pub(crate) mod quorum_check;
pub(crate) mod read_retries;
pub(crate) mod received_stores;
pub(crate) mod recover;
// Renames the directories of a member that was removed from its cluster.
pub(crate) mod removed_data;
