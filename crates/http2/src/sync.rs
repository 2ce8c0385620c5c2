//! The mutex and the atomics that a connection shares with the threads that respond to its calls. Unit tests replace
//! them with those of the crate `schedules` (`tests/schedules`), which runs the same code with many interleavings of
//! its threads.

#[cfg(test)]
pub(crate) use schedules::{AtomicBool, AtomicU32, AtomicUsize, Mutex, MutexGuard};
#[cfg(not(test))]
pub(crate) use std::sync::{
    Mutex, MutexGuard,
    atomic::{AtomicBool, AtomicU32, AtomicUsize},
};
