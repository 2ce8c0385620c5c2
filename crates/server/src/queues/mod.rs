//! The messages between the threads of a member, and the ways to wake their receivers.

pub(crate) mod driver;
pub(crate) mod inputs;
pub(crate) mod renewal_queue;
pub(crate) mod wakeup;
