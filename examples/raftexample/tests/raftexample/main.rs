//! Tests of the example with real processes.

mod cluster;
mod common;
mod membership;
mod script;
