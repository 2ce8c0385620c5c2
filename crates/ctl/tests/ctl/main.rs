//! Tests of `quoratectl` as a process.

mod signals;
mod stored_text;
mod top;
