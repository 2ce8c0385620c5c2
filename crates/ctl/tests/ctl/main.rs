//! Tests of `quoratectl` as a process.

mod signals;
mod top;
