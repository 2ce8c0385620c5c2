//! Watches, which report the changes of keys in order. A watch never skips or repeats an event, even if connections or
//! members fail. If the next events of a watch were compacted, the watch ends with an error.
//!
//! All watches of a client share one stream. A background task ([`hub`]) reads the stream, and puts the responses into
//! a queue for each [`Watcher`]. If the stream fails, the task requests each watch again at the next member. The watch
//! continues at the first revision that the task has not yet added to the watch's queue.

mod entry;
mod hub;
mod progress;
mod queue;
mod watcher;

pub(crate) use hub::{CONTINUES_COPY, Hub};
pub use watcher::Watcher;

#[cfg(test)]
mod tests;
