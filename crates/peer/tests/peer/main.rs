//! Tests of the protocol between members.

#![allow(clippy::unwrap_used, reason = "a poisoned lock fails the test, as it should")]

mod common;
mod handler;
mod loopback;
