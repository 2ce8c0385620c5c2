//! Finds damage in a member's files, and repairs it (`docs/repairs.md`).

pub(crate) mod findings;
mod ticket;
