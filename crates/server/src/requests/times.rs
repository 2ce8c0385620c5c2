//! Lookups of the times of revisions. The peers supply the notes that this member has missed.

use crate::error::Error;
use crate::peer_messages::Path;
use crate::peer_messages::join_all_small::join_all_small;
use crate::server::Server;
use crate::times::RESPONSE_BYTES_MAX;
use api::quoratepb::{TimesRequest, TimesResponse};
use peer::internal::PeerRequest;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

const PEER_TIMEOUT: Duration = Duration::from_secs(1);
const SAVE_PAUSE: Duration = Duration::from_millis(200);

impl Server {
    /// Returns the times of revisions, and the revision at a time.
    ///
    /// # Errors
    /// Those of [`Server::linearizable`].
    pub async fn times(&self, request: &TimesRequest) -> Result<TimesResponse, Error> {
        self.linearizable().await?;
        self.merge_times_of_peers().await;
        let notes = self.shared.times.notes();
        Ok(TimesResponse {
            header: Some(self.headers().at(self.revision())),
            auth_revision: self.auth().revision(),
            times: request
                .revisions
                .iter()
                .map(|revision| notes.time_of(*revision).unwrap_or(0))
                .collect(),
            revision: notes.revision_at(request.time).unwrap_or(0),
        })
    }

    async fn merge_times_of_peers(&self) {
        let (cluster, revision) = (self.cluster(), self.revision());
        let merges = cluster.members().map(|member| async move {
            let (id, shared) = (member.id, Arc::clone(&self.shared));
            let merged = shared.times.merged.lock().get(&id).copied().unwrap_or(0);
            // A member with another history is never active.
            self.transport.active_since(id).filter(|_| merged < revision)?;
            let request = PeerRequest::get(&Path::Times(merged).to_string(), RESPONSE_BYTES_MAX);
            let reply =
                timeout(PEER_TIMEOUT, self.transport.request(id, &request)).await.ok()?.ok()?;
            spawn_blocking(move || shared.times.merge_response(id, &reply.body, revision))
                .await
                .ok()
        });
        join_all_small(merges).await;
    }
}

/// Completes the notes after the start, and then saves new ones.
pub(crate) async fn keep_times(server: Server) {
    if server.ready().await {
        server.merge_times_of_peers().await;
    }
    loop {
        server.shared.times.has_unsaved.notified().await;
        let shared = Arc::clone(&server.shared);
        // This fails only if the runtime shuts down.
        let _ = spawn_blocking(move || shared.times.save()).await;
        sleep(SAVE_PAUSE).await;
    }
}
