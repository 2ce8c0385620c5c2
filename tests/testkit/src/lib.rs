//! Functions shared by several test suites. Only tests depend on this crate.

pub mod certificates;
pub mod figures;
pub mod http2;
pub mod installed;
mod logs;
pub mod ports;
mod rng;
pub mod scale;
pub mod script;
mod seeds;
mod wait;

pub use logs::Logs;
pub use rng::Rng;
pub use seeds::{first_seed, seeds, seeds_from_environment, seeds_up_to};
pub use wait::{Outcome, TIMEOUT, eventually, until};
