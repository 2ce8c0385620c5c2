//! Copies of the whole store, which a running member sends to a client or a follower. `offline/restore.rs` creates a
//! data directory from such a copy.

pub(crate) mod image;
