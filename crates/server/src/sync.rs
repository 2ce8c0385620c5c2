//! Channels, locks, atomics and threads. Unit tests replace these types with those of the crate `schedules`
//! (`tests/schedules` in the workspace), to run the same code with many interleavings of its threads.

#[cfg(not(test))]
pub(crate) use crossbeam_channel::{Receiver, Sender, bounded, unbounded};
#[cfg(not(test))]
pub(crate) use crossbeam_utils::sync::{Parker, Unparker};
#[cfg(test)]
pub(crate) use schedules::{
    AtomicUsize, Builder, JoinHandle, Mutex, MutexGuard, Parker, Receiver, Sender, Unparker,
    bounded, unbounded,
};
#[cfg(not(test))]
pub(crate) use std::{
    sync::atomic::AtomicUsize,
    sync::{Mutex, MutexGuard},
    thread::{Builder, JoinHandle},
};

/// Locks a stage or another part of a member. Unlike the locks of `parking_lot`, which all other code uses, these record
/// a panic, after which the log must not be closed (`stages/threads.rs`). The member then stops, so locking ignores it.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}
