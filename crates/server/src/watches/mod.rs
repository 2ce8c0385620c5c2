//! The watch thread, and the watch streams of clients.
//!
//! `Hub` (`hub.rs`) sends events to watchers. It is a stage: a struct without its own thread. Two types wrap it:
//!
//! - `HubStage` (`thread.rs`) adds the input queue. The server creates it with `stage`, and runs it on the watch thread
//!   with `spawn`.
//! - `WatchStage` (`stage.rs`) runs on the caller's thread, without a queue. Benchmarks use it.
//!
//! All watch requests of clients and all changes of keys reach the watch thread through one bounded queue (`inbox.rs`),
//! so that the responses and events of a stream have a single order.

mod hub;
pub(crate) mod inbox;
mod item;
mod ranges;
mod revision_reads;
mod stage;
mod thread;

pub(crate) use inbox::{ChangesSender, Watches};
pub use inbox::{RevisionReads, WatchCommands, WatchHandle};
pub use item::{WatchEvent, WatchEvents, WatchItem, WatchOptions, WatchOutbox};
pub use stage::WatchStage;
pub(crate) use thread::{HubStage, spawn, stage};
