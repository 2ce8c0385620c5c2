//! Keeps one client from hurting the others (`docs/load.md`). `call/` uses these parts.
//!
//! Invariant: each decision is made before a request enters the log. So a rejected request has no effect, and members
//! with other limits, or with none, still apply the same entries.

pub(crate) mod account;
mod active_rule;
pub(crate) mod effects;
mod fair_queue;
pub(crate) mod footprint;
pub(crate) mod freezes;
pub(crate) mod held_rules;
#[cfg(test)]
mod model;
pub(crate) mod pool;
mod prefix_space;
pub(crate) mod refusal_counts;
pub(crate) mod rule_error;
pub(crate) mod rule_set;
mod rule_state;
pub(crate) mod rules;
pub(crate) mod space_queue;
pub(crate) mod tenants;
pub(crate) mod watch_memory;
pub(crate) mod write_window;
