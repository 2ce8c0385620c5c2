//! Finds damage in a member's files, and repairs it (`docs/repairs.md`).

pub(crate) mod at_start;
pub(crate) mod findings;
pub(crate) mod journal;
pub(crate) mod neighbours;
pub(crate) mod network;
mod new_id;
mod own_files;
pub(crate) mod records;
pub(crate) mod rewind;
pub(crate) mod running;
pub(crate) mod scrub;
mod ticket;
pub(crate) mod whole_store;

#[cfg(test)]
mod tests;
