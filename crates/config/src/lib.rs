//! Reads the server's settings from the command line, environment variables or a configuration file. Also contains the
//! discovery of a new cluster's members (`discovery`).
//!
//! `quorate/src/main.rs` uses these functions at the start, in this order:
//!
//! 1. [`parse()`] reads flags and environment variables, or the configuration file that replaces them (`file.rs`), into
//!    [`RawSettings`], which has each value as normalized text. `table.rs` lists the flags.
//! 2. [`check_log`] (`logging.rs`) returns the settings of the log, and [`log::configure`] applies them.
//! 3. [`check()`] converts the strings to a [`ServerSettings`]. The server runs with these typed values.
//!
//! Other modules: `kind.rs` has the types of values, `tls.rs` the TLS settings, `auth_token.rs` the options of
//! `--auth-token`, `gates.rs` the feature gates, `old_flags.rs` the flags of earlier versions, `help.rs` the text of
//! `--help`, `hint.rs` suggestions for errors, and `sample.rs` a sample configuration file. `normalize.rs`
//! removes quotes and spaces around values, and `secrets.rs` keeps passwords out of the log. `note.rs` has `Note`, a
//! log message about a setting that may not have the expected effect. `similar.rs` has `nearest`, which finds the name
//! that is most similar to a misspelled one. `protection.rs` rejects protective settings that would have no effect.
//!
//! If etcd has the same error, the message is etcd's. All other messages name the flag and the expected value.
//!
//! Source: etcd server/etcdmain/config.go, server/embed/config.go, Go's flag package.

mod auth_token;
mod check;
mod client_api;
pub mod discovery;
mod error;
mod file;
mod gates;
mod help;
mod hint;
mod ignored;
mod kind;
mod logging;
mod memory;
mod new_paths;
mod normalize;
mod note;
mod old_flags;
mod parse;
mod protection;
mod raw_settings;
mod sample;
mod secrets;
mod similar;
mod table;
#[cfg(test)]
mod tests;
mod tls;
mod values;

pub use check::{Http2Limits, ServerSettings, check};
pub use client_api::{Access, AuditSettings, ConsoleSettings, Tracing};
pub use error::{ConfigError, FlagError, Phase};
pub use file::parse as parse_file;
pub use gates::Gates;
pub use help::help;
pub use logger as log;
pub use logging::check_log;
pub use memory::budget as memory_budget;
pub use net::notify_ready;
pub use note::Note;
pub use parse::{Action, parse};
pub use raw_settings::RawSettings;
pub use sample::sample;
pub use secrets::{redact_args, without_user_info};
pub use similar::nearest;
pub use table::{FLAGS, Flag};
pub use tls::Tls;
pub use values::Url;
