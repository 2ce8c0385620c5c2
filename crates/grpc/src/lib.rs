//! gRPC's wire format, for the server, the client and the proxy. Error texts equal those of
//! grpc-go, because users know them from the logs of their clients.
//!
//! The crate is in F0, the lowest layer of ARCHITECTURE.md. Except for reading the preface, it does
//! no I/O: HTTP/2 is in the crate `http2` (servers) and the library `h2` (clients).
//!
//! - `message.rs`: the prefix of each message, and [`MessageReader`], which finds messages in received data.
//! - `gzip.rs`: the compression of messages.
//! - `code.rs`, `status.rs`: the result of a call, and its header fields.
//! - `preface.rs`: the first bytes of a connection, which distinguish HTTP/2 and HTTP/1.

mod code;
pub mod gzip;
mod message;
mod preface;
mod status;

pub use code::Code;
pub use message::{MessageReader, PREFIX_LEN, frame, message_too_large, prefix};
pub use preface::{ALLOWS_OLD_DATA, PREFACE, read_preface};
pub use status::{Status, escape, unescape};
