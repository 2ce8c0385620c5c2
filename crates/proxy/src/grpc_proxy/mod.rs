//! `grpc-proxy start`: forwards the calls of many clients over a few connections to each member.
//!
//! `start.rs` reads the flags, `accept.rs` accepts connections, and `route.rs` decides which module handles a call.
//! `accept.rs` reads the first bytes of a connection to detect its HTTP version. It then wraps the connection in a
//! stream that replays these bytes to the HTTP server (`rewound.rs`).
//!
//! By default, the proxy forwards a call to the next ready member without parsing it, so that every method works,
//! including streams (`call.rs`). It handles only these calls itself:
//! - Watches, so that clients can share them (`watch`).
//! - Requests for the member list, if the proxy advertises an address. The response then lists the proxies
//!   (`registry.rs`).
//! - Calls that access keys, if flags select a namespace, a cache, or reads whose revisions never decrease
//!   (`--experimental-serializable-ordering`). See `keys.rs`. A namespace also applies to locks and elections
//!   (`locks.rs`), and to leases (`leases.rs`).
//!
//! `budget.rs` limits the memory of all clients, and of each connection.
//!
//! `pages.rs` serves the HTTP endpoints for monitoring, such as `/health` and `/metrics`. `http.rs` serves HTTP/1
//! connections.
//!
//! Invariant: with `--namespace`, only methods that concern the whole cluster are forwarded without parsing. Some of
//! them also affect keys outside of the namespace, such as `Compact`. Unknown methods are rejected,
//! because they could access any key.
//!
//! Source of the flags and error messages: etcd `server/etcdmain/grpc_proxy.go`.

mod accept;
mod budget;
mod call;
mod counters;
mod decoded_size;
mod http;
mod keys;
mod leases;
mod locks;
mod members;
mod memory;
mod messages;
mod monitored;
mod pages;
mod proxy;
mod registry;
mod reservation;
mod rewound;
mod route;
mod start;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
mod tls;
mod watch;

// `NO_EFFECT` is the help text of the flags that the proxy accepts and ignores.
pub(crate) use start::{NO_EFFECT, start};
