//! Shared watches: if many clients watch the same key or range, the proxy opens a single watch for it at a member.
//!
//! A group (`group.rs`) owns this watch, and distributes its events. The stream of a client (`stream.rs`) adds each of
//! the client's watches to the group for its range. A client that reads too slowly gets a separate watch at a member
//! until it has caught up, so that it misses no event and does not delay the other clients.

mod client_watch;
mod commands;
mod group;
mod stream;
mod watches;

pub(super) use stream::serve;
pub(super) use watches::Watches;
