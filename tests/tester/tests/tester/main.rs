//! Tests of the tester and its bridge.

mod bridge;
mod short;
