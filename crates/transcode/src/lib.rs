//! Converts encoded messages of etcd's API to JSON and text, and JSON to encoded messages, without
//! typed structs. The structure of the messages is in `api::schema`.
//!
//! Layer F2 of ARCHITECTURE.md. The JSON is that of etcd's gateway: Go's `protojson` with the field names of the
//! .proto files, and with the same error messages. The JSON gateway in `serve` uses it. The text is
//! Go's text format with single spaces, for the dump tools in `utl`.
//!
//! Start reading at [`to_json`] and [`from_json`].

mod from_json;
mod json_values;
pub mod routes;
mod scan;
mod text;
mod to_json;
mod wire;

pub use from_json::from_json;
pub use scan::{SyntaxError, value_end};
pub use text::to_text;
pub use to_json::to_json;
pub use wire::Malformed;

/// Maximum depth of nested messages, as in common decoders of protocol buffers.
const DEPTH_MAX: usize = 100;
