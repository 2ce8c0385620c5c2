//! The tests of `cargo xtask long kubernetes` and `cargo xtask long helm`. Each starts its own control plane.

mod benchmark;
mod continuous_backup;
mod cut_off_member;
mod full_store;
mod helm;
mod neighbour;
mod revisions;
mod tenants;
