//! Shared watches: if many clients watch the same key or range, the proxy opens a single watch for it at a member.
//!
//! A group (`group.rs`) owns this watch, and distributes its events. The stream of a client (`stream.rs`) adds each of
//! the client's watches to the group for its range. A client that reads too slowly is paused, and later gets its missing
//! events from the group's history or from a separate watch at a member. So it misses no event, needs limited memory,
//! and does not delay the other clients.

mod client_watch;
mod commands;
mod credit;
mod group;
mod history;
mod stream;
mod watches;

pub(super) use stream::serve;
pub(super) use watches::Watches;
