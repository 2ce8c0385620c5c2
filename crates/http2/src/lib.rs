//! The server side of HTTP/2, optimized for gRPC. `crates/serve` uses it for the client port. This
//! crate does not depend on etcd's API.
//!
//! One task serves a connection ([`serve()`]). There are two kinds of requests, distinguished by
//! their header fields:
//!
//! - A **fast call** is processed by a [`Handler`] inside that task, one message at a time. Any
//!   thread can respond through [`Responder`]. A fast call needs no task, no timer, no header map
//!   and, once the connection has served some calls, no allocation. The task processes all requests
//!   from one read of the socket, and then sends all available responses with one write.
//! - **Every other request** becomes an `http::Request` with a streaming body for a [`Service`], in
//!   a separate task.
//!
//! ```text
//!  serve.rs                  entry point: serves one connection until it is closed
//!  driver/                   the connection's task: transport, handler, service, outbox, timer
//!  handler.rs                fast calls: the `Handler` trait
//!  responder.rs              fast calls: passes responses from any thread to the connection's task
//!  response_message.rs       fast calls: the content of a response, encoded at once or produced in parts
//!  body.rs                   other requests: the body of the request
//!  respond.rs                other requests: the task that waits for the `Service` and sends its response
//!  connection/               the protocol without I/O: converts input into events and output
//!  frame.rs, hpack/          layout of frames, header compression
//!  flow.rs, streams.rs       flow-control windows, open streams
//!  head.rs, status.rs        gRPC: header fields of requests and responses
//!  deadline.rs               gRPC: deadlines
//!  buffer.rs                 output buffer
//!  turns.rs                  semaphore (`Turns`) and permit (`Turn`): limit how many connections produce large
//!                            responses at the same time
//!  header_log.rs             logs received header fields, to diagnose clients
//! ```
//!
//! Start reading at `serve.rs`. Deliberately missing are a client, server push, priorities,
//! extended CONNECT, and a dynamic table for response headers.

mod body;
mod buffer;
mod connection;
mod deadline;
mod driver;
mod error;
mod flow;
mod frame;
mod handler;
mod head;
mod header_log;
mod hpack;
mod options;
mod respond;
mod responder;
mod response_message;
mod serve;
mod status;
mod streams;
/// The HTTP/2 client of the integration tests, included here for unit tests. A test that lowers a `limit!` constant of
/// this crate must be a unit test, because these constants are not public.
#[cfg(test)]
#[path = "../tests/http2/support/mod.rs"]
#[allow(dead_code, reason = "not all of it is needed here")]
mod support;
mod sync;
mod turns;

// `support` refers to this crate by its external name.
#[cfg(test)]
extern crate self as quorate_http2;

pub use body::{Body, BodyError};
pub use buffer::Buffer;
pub use driver::Service;
pub use error::{Error, Reason};
pub use grpc::{Code, Status};
pub use handler::{Handler, NoFastCalls, Route};
pub use head::{Head, timeout_unit};
pub use header_log::HEADER_FIELDS;
pub use hpack::name::GATEWAY_PREFIX;
pub use options::Options;
pub use responder::{PauseGuard, Responder};
pub use response_message::{Parts, ResponseMessage};
pub use serve::serve;
pub use turns::{Turn, Turns};
