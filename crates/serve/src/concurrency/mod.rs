//! The algorithms of the services Lock and Election, which consist of ordinary requests to the store. `grpc/lock.rs`
//! calls them with this member as the store. The requests have the identity of the service's client, and are checked as
//! if that client had sent them.
//!
//! The algorithms use the code of the client library (`client::concurrency`), and therefore the same keys. So clients
//! that use the services share locks with clients that use the library. The services have no state between calls.
//!
//! Invariant: `lock` and `campaign` create a key and then wait for their turn. Their futures must not be dropped when
//! the client disconnects, because they must then delete that key. Instead, the caller passes the future `canceled`,
//! which completes when the client has disconnected.

mod election;
#[cfg(test)]
mod fake_store;
mod lock;
mod store;

pub(crate) use election::{campaign, leader, observe, proclaim, resign};
pub(crate) use lock::{lock, unlock};
pub(crate) use store::{LeaseStore, events_or_error, to_status};
