//! The checks, limits and records of calls, for all methods and protocols. Start with `gate.rs`.

pub(crate) mod admission;
pub(crate) mod border;
pub(crate) mod budget;
pub(crate) mod caller;
pub(crate) mod connection;
pub(crate) mod count;
pub(crate) mod encode;
pub(crate) mod gate;
pub(crate) mod refusals;
pub(crate) mod request;
pub(crate) mod request_queue;
pub(crate) mod resources;
pub(crate) mod response_size;
mod routes;
pub(crate) mod sending_on;
pub(crate) mod session;
pub(crate) mod slow_requests;
pub(crate) mod stats;
pub(crate) mod usage_periods;
pub(crate) mod usage_requests;
mod watch_attempts;
pub(crate) mod watch_counter;
pub(crate) mod watched_ranges;
pub(crate) mod write_record;
