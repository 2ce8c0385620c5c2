//! The algorithms of the services Lock and Election, which consist of ordinary requests to the store. `services/lock.rs`
//! calls them with this member as the store. The requests have the identity of the service's client, and are checked as
//! if that client had sent them.
//!
//! The algorithms use the code of the client library (`client::concurrency`), and therefore the same keys. So clients
//! that use the services share locks with clients that use the library. The services have no state between calls.
//!
//! Invariant: `lock` and `campaign` create a key and then wait for their turn. If the client disconnects, they must
//! delete that key, which a dropped future cannot do. So the caller must run their futures to completion. It reports
//! the disconnection through the argument `canceled`, a future that completes when the client has disconnected.

mod election;
#[cfg(test)]
mod fake_store;
mod lock;
mod store;

pub(crate) use election::{campaign, leader, observe, proclaim, resign};
pub(crate) use lock::{lock, unlock};
pub(crate) use store::{LeaseStore, events_or_error, to_status};
