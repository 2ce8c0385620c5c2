//! Copies of the data that a running member sends: the whole store for a client or a follower, and the continuous
//! backup. `offline/restore.rs` creates a data directory from them.

pub(crate) mod continuous;
pub(crate) mod image;
