//! Fuzz targets for the parsers of files and of received data. A parser may reject any input. It must not panic, hang,
//! use unlimited memory, or return data that the input does not contain.
//!
//! A target is a plain function. `cargo xtask fuzz <target> [seconds]` runs one with libFuzzer, guided by coverage.
//! `tests/corpus.rs` runs each target with the files in its directory of `corpus`, and with random mutations of them.
//! An input that made a target fail becomes such a file, named after the fault.
//!
//! If a format has checksums, they would reject nearly every mutation. In the targets for these formats, the first byte
//! of the input determines whether the rest is a whole file, or the content of a file for which the target computes the
//! checksums.

mod backend_files;
mod backups;
mod bolt_files;
mod certificates;
mod console_calls;
mod greetings;
mod http2_clients;
mod input;
mod peer_streams;
mod record_repairs;
mod rules;
mod snap_files;
mod store_streams;
mod v2_stores;
mod wal_files;

/// A fuzz target. It panics if it detects a fault.
pub type Target = fn(&[u8]);

/// All targets by name.
pub const TARGETS: [(&str, Target); 18] = [
    ("backup", backups::run),
    ("wal", wal_files::run),
    ("snap", snap_files::run),
    ("peer-message", peer_streams::message),
    ("peer-msgappv2", peer_streams::msgappv2),
    ("peer-greeting", greetings::run),
    ("peer-records", record_repairs::run),
    ("peer-store", store_streams::run),
    ("backend", backend_files::run),
    ("bolt", bolt_files::run),
    ("certificates", certificates::run),
    ("console-file", console_calls::file),
    ("console-value", console_calls::value),
    ("rule", rules::run),
    ("v2-store", v2_stores::run),
    ("http2-frames", http2_clients::frames),
    ("http2-fields", http2_clients::fields),
    ("http2-messages", http2_clients::messages),
];

/// Returns the target with this name.
#[must_use]
pub fn target(name: &str) -> Option<Target> {
    TARGETS.iter().find(|(other, _)| *other == name).map(|(_, target)| *target)
}
