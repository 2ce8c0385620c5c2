//! Starts a member from its data directory.
//!
//! `opening.rs` is the loop of a start. It gets the flags from `intent.rs` and the facts from `disk.rs`, lets `table.rs`
//! choose a step, and has one of the other files carry it out.

pub mod auto_join;
mod backup_listing;
pub(crate) mod bootstrap;
mod disk;
pub(crate) mod etcd_directory;
pub(crate) mod force_new_cluster;
pub(crate) mod founding;
mod history_record;
pub(crate) mod network;
pub(crate) mod opening;
mod own_urls;
pub mod preflight;
mod proven_commit;
mod recover;
mod replaced;
mod restored;
mod short_log;
mod table;
pub(crate) mod without_log;
