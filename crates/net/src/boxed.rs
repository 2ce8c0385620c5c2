//! Boxed futures, which reduce compile time.
//!
//! An unboxed future is compiled again in each crate that awaits it, and the runtime's generic code is compiled again
//! for each type of task. These copies bring no gain in speed for long-running tasks, or for functions that are called
//! once per connection or per start. So the futures of such tasks and functions are boxed.

use std::pin::Pin;

/// A future that is compiled in the crate that creates it.
pub type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Boxes a future.
pub fn boxed<'a, T>(future: impl Future<Output = T> + Send + 'a) -> Boxed<'a, T> {
    Box::pin(future)
}
