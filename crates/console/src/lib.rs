//! The console in the browser: its files, their header fields, and the rules for its requests.
//!
//! The files in `static/` are plain HTML, CSS and JavaScript. They need no framework and no build step, and send no
//! request to another host. `crates/serve` has the listener, and passes requests below `/v3/` to the JSON gateway.
//!
//! Invariant: only a token that the console's script adds to a request identifies the user. The console sets no cookie,
//! and the listener ignores cookies and client certificates, which a browser adds automatically. So another site cannot
//! send requests as the user (cross-site request forgery).

pub mod calls;
mod files;
mod rules;

pub use files::respond;
pub use rules::{Rejection, Rules};
