//! The handlers of the requests in `peer_messages`.
//!
//! Source: etcd `server/etcdserver/api/etcdhttp/peer.go`, `server/etcdserver/corrupt.go`,
//! `server/lease/leasehttp/http.go`.

mod image;
mod leader;
#[cfg(test)]
pub(crate) mod mock;
mod promotion_check;
mod relay;
mod responses;

pub use relay::RELAY_PREFIX;
pub use responses::PeerPaths;
pub(crate) use responses::{WithFallback, WithInlineRenewals};
