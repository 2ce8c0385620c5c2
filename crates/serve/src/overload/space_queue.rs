//! Delays puts while the store removes the compacted history that fills its quota. They wait outside of the window of writes,
//! so that they delay no deletion.

use super::pool::{Demand, Pool, Ticket};
use server::Server;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

const CHECK_PERIOD: Duration = Duration::from_millis(5);

#[derive(Debug)]
pub(crate) struct SpaceQueue {
    memory: Pool,
    /// Only the first put checks the store.
    first: Mutex<()>,
}

impl SpaceQueue {
    pub(crate) fn new(bytes_max: u64) -> Self {
        Self { memory: Pool::new(bytes_max, 0), first: Mutex::new(()) }
    }

    /// Returns `None` if the queue is full.
    pub(crate) fn enter(&self, bytes: Demand) -> Option<Ticket> {
        self.memory.request(bytes)
    }

    /// Waits for room, but leaves the put enough time to succeed without it.
    pub(crate) async fn wait(&self, server: &Server) {
        let room = async {
            let _first = self.first.lock().await;
            while server.is_making_room() {
                sleep(CHECK_PERIOD).await;
            }
        };
        // The files may exceed the quota for a while.
        let _ = timeout(server.config().request_timeout() / 4, room).await;
    }
}
