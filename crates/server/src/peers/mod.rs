//! Connects the stages of a member to the transport (the crate `peer`). `network.rs` sends their messages, and
//! `transport_handler.rs` passes received messages to the driver.

pub(crate) mod identity_probe;
pub(crate) mod network;
pub(crate) mod transport_handler;
