//! Coordination between programs: locks, elections, and transactions that are repeated after a conflict.
//!
//! ```no_run
//! # async fn run(client: quorate_client::Client) -> Result<(), quorate_client::concurrency::Error> {
//! use quorate_client::concurrency::Session;
//!
//! // The session's lease has a time to live of 10 seconds.
//! let session = Session::new(&client, 10).await?;
//! let lock = session.lock("printer").await?;
//! println!("this process holds the lock, which has the revision {}", lock.revision());
//! lock.unlock().await?;
//! # Ok(())
//! # }
//! ```
//!
//! Locks and elections are queues of keys (`queue.rs`) in the format of etcd's own clients, which can therefore use the
//! same locks. The lock and election services of the server use this code too, through the module `internal`.

pub(crate) mod election;
pub(crate) mod lock;
pub(crate) mod queue;
mod read_write;
mod retrying_store;
mod session;
mod stm;
pub(crate) mod store;

pub use election::{Leadership, Observer};
pub use lock::Lock;
pub use queue::CancelReason;
pub use session::Session;
pub use stm::Stm;

/// The reason why a lock, an election or a session failed.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The election has no leader.
    #[error("election: no leader")]
    NoLeader,
    /// The candidate's key was deleted, so the candidate is not the leader.
    #[error("election: not leader")]
    NotLeader,
    /// The lease was lost during the wait, or the key of a lock no longer existed when the caller released the lock.
    #[error("mutex: session is expired")]
    SessionExpired,
    /// A watch ended before the expected event: the deletion of an earlier key in the queue, or the next change that
    /// an observer waits for.
    #[error("lost watcher waiting for delete")]
    LostWatch,
    /// The wait was canceled: the caller stopped it, or its deadline passed. The caller's key is then removed from the
    /// queue.
    #[error("{}", match .0 {
        CancelReason::Canceled => "context canceled",
        CancelReason::DeadlineExceeded => "context deadline exceeded",
    })]
    Canceled(CancelReason),
    /// The store rejected a request, or was not reachable.
    #[error(transparent)]
    Store(#[from] crate::Error),
}

/// The result of an operation in this module.
pub type Result<T, E = Error> = std::result::Result<T, E>;

#[cfg(test)]
mod tests;
