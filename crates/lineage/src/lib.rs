//! Decides whether two members share one history, and whether a member has forgotten a part of it.
//!
//! Raft assumes that an id denotes one member with one disk. A restore, an emptied disk, an old copy of a disk and a
//! clone break this assumption. So members add a [`Greeting`] to their requests and responses, and a [`Guard`] stands
//! between the network and raft. It keeps a [`Record`] across restarts.
//!
//! This crate has no I/O, clock or random source. `docs/decisions/0013-members-compare-their-histories.md` has the
//! reasons for the design, and its limits.

mod greeting;
mod guard;
mod history;
mod record;

pub use greeting::{Greeting, Memory, Progress, Run};
pub use guard::{Channel, Exit, Guard, LogState, Work};
pub use history::{EMPTY_ORIGIN, History, Position, Relation};
pub use record::{Record, Recovery};
