//! Long work within a task.

/// Runs work that takes long, such as compressing a large response. In a multi-threaded runtime, other threads take
/// over the tasks of this thread while the work runs.
pub(crate) fn block_in_place<T>(work: impl FnOnce() -> T) -> T {
    if server::InlineTask::can_block_in_place() {
        tokio::task::block_in_place(work)
    } else {
        work()
    }
}
