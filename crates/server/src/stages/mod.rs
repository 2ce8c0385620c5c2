//! The stages of a member, and the channels between them.
//!
//! A stage is a plain struct that does one step of a member's work. The driver runs raft, on the thread that exchanges
//! messages with other members. The log, the apply stage and the store's writer each have a thread, and one more thread
//! serves all watches.
//!
//! To avoid waking another thread, the driver's thread applies small batches itself. If the member has no peers, that
//! thread also writes the log, and waits for the disk (`driver_loop.rs`).
//!
//! ```text
//!            inbox                 appends              acks
//!  tasks ----------> driver ----------------> log ----------------> driver
//!  peers               |  applies                   applied
//!                      +--------------> apply ---------------------> driver
//!                                         |  changes
//!                                         +----------> watch --> streams
//!                                         |  frames
//!                                         +----------> store --> segment files
//! ```
//! `appends` are writes to the log, `applies` are batches of committed entries, and `frames` are groups of records in
//! the format of the store's files.
//!
//! Invariants:
//! - the driver of a member with peers never waits for another stage;
//! - the log and the apply stage never wait for the driver, because the channel for their results has no limit;
//! - a stage processes one batch after the other, whichever thread runs it;
//! - a failure to write new data to the log or the store stops the member. In contrast, a rewrite that reclaims space
//!   in the store is retried if it cannot write its new file.

pub(crate) mod apply;
mod busy_poll;
pub(crate) mod channels;
pub(crate) mod driver;
pub(crate) mod driver_loop;
pub(crate) mod group_commit;
pub(crate) mod handlers;
pub(crate) mod inline_task;
pub(crate) mod log;
pub(crate) mod log_retention;
pub(crate) mod peers;
pub(crate) mod snapshot;
pub(crate) mod stage;
pub(crate) mod store;
mod sync_pacing;
pub(crate) mod threads;
pub(crate) mod tick_timer;
mod wake_timer;
