//! Finds damage in a member's files, and repairs it (`docs/repairs.md`).

pub(crate) mod findings;
pub(crate) mod rewind;
mod ticket;
