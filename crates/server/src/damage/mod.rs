//! The damage that a member knows of. Every stage reports it here, and `repair` acts on it.

pub(crate) mod finding;
pub(crate) mod records;
pub(crate) mod repairs;
