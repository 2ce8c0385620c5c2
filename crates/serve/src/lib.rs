//! The client API of a member: gRPC, HTTP, JSON, metrics.
//!
//! This crate is above the `server` crate (see the layers in ARCHITECTURE.md). `server` implements the member, and does
//! not depend on gRPC's types. In this crate, `member.rs` starts such a member and opens its ports.
//!
//! A request arrives through `accept.rs` and `connection.rs`. `fast_calls/` handles the frequent gRPC calls in the
//! connection's own task, `grpc_service.rs` all other gRPC calls, and `http/` everything else. `methods.rs` contains
//! the table of all methods, `call/` the checks and records that they share, and `services/` their implementations.

pub mod accept;
mod audit;
mod blocking;
mod body;
mod call;
mod client_stream;
mod concurrency;
mod connection;
mod damage;
mod encoding;
mod fast_calls;
mod grpc;
mod grpc_service;
pub mod http;
pub mod limits;
pub mod member;
mod methods;
pub mod metrics;
mod overload;
mod responses;
mod status;
/// Re-exports the handler of the HTTP API between members. The `server` crate implements and serves that API.
pub mod peer_port {
    pub use server::PeerPaths;
}
pub mod ports;
mod relay;
mod services;
pub mod spans;
#[cfg(test)]
mod testing;
mod unread_body;
mod vitals;

pub use ::config;
pub use ::grpc::Status;
pub use audit::audited_put;
pub use audit::{AuditError, RuleError, check_audit_rules};
pub use config::{discovery, log};
pub use connection::{Api, Client};
pub use grpc_service::GrpcService;
