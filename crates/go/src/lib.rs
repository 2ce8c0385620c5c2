//! Ports of functions from Go's standard library. They have the same results and error messages as in Go, because
//! etcd's clients, scripts or stored data depend on these details.
//!
//! This crate is in the lowest layer (F0) of `ARCHITECTURE.md`. Each module contains a part of a Go package: `sort.rs`
//! of `sort`, `number.rs` and `quote.rs` of `strconv`, `duration.rs` of `time`, `error.rs` of `os`, `json.rs` of
//! `encoding/json`, `varint.rs` of `encoding/binary`, and `http.rs` of `net/http`. `shell.rs` adds quoting for shells.

mod duration;
mod error;
#[cfg(feature = "http")]
mod http;
mod json;
mod number;
mod quote;
mod shell;
mod sort;
mod varint;

pub use duration::{format_duration, format_nanos, parse_duration, parse_duration_with_days};
pub use error::{ParseError, error_text, io_error_text, path_error_text};
#[cfg(feature = "http")]
pub use http::{http_error, http_invalid_host, http_method_not_allowed, http_not_found};
pub use json::{push_json_string, quote_json};
pub use number::{parse_bool, parse_int, parse_uint};
pub use quote::{is_printable, quote, quote_char, unquote};
pub use shell::{
    double_quoted_word, path_word, script_word, shell_bytes, shell_command, shell_word,
};
pub use sort::sort;
pub use varint::{push_varint, take_varint};
