//! Measurements of a member's surroundings, for `quoratectl doctor`.

use crate::Server;
use crate::peers::join_all_small::join_all_small;
use peer::PeerRequest;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// The first request may have to open a connection.
const PROBES: usize = 3;

impl Server {
    /// Returns the shortest round trip to each peer that responds within `limit`.
    #[doc(hidden)]
    pub async fn round_trips(&self, limit: Duration) -> Vec<(u64, Duration)> {
        let (deadline, request) =
            (Instant::now() + limit, &PeerRequest::get("/raft/probing", 4 << 10));
        let probes = self.peers().into_iter().filter(|(_, is_active)| *is_active).map(
            |(id, _)| async move {
                let mut times = Vec::new();
                for _ in 0..PROBES {
                    let sent = Instant::now();
                    times.extend(
                        timeout_at(deadline, self.transport.request(id, request))
                            .await
                            .ok()
                            .and_then(Result::ok)
                            .map(|_| sent.elapsed()),
                    );
                }
                Some((id, times.into_iter().min()?))
            },
        );
        join_all_small(probes).await.into_iter().flatten().collect()
    }

    /// Returns the free bytes on the fuller one of the disks of the log and the store. Blocks.
    #[doc(hidden)]
    #[must_use]
    pub fn free_disk_bytes(&self) -> Option<u64> {
        let dirs = &self.shared.dirs;
        [&dirs.wal, &dirs.store].into_iter().filter_map(|dir| dirs.fs.free_bytes(dir)).min()
    }
}
