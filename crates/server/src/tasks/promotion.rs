//! With `--initial-cluster-state auto`, a member that has joined as a learner requests its own promotion to a voter.

use crate::error::Error;
use crate::server::Server;
use crate::shared::change_observer::AutomaticChange;
use std::time::Duration;
use tokio::time::sleep;

/// Pause after a failed attempt. The attempt itself can take longer: the leader waits for a lagging
/// learner before it rejects the promotion.
const PAUSE: Duration = Duration::from_millis(500);

/// Like [`promote_itself`], after `--promotion-delay`. kubeadm fails to add a node whose learner is already a voter.
pub(crate) async fn promote_after_delay(server: Server) {
    if server.ready().await {
        sleep(server.config().bootstrap.promotion_delay).await;
        promote_itself(server).await;
    }
}

/// Requests the promotion of this member, and retries after each failure. Returns when the member is no longer a
/// learner, or when the server stops. The leader accepts the request once the learner has nearly the whole log.
pub(crate) async fn promote_itself(server: Server) {
    if !server.ready().await {
        return;
    }
    let is_learner = || server.cluster().member(server.id()).is_some_and(|own| own.is_learner);
    while is_learner() {
        match server.make_automatic_change(AutomaticChange::Promote(server.id())).await {
            Ok(()) => {
                tracing::info!("this member was a learner, and is a voter now");
                return;
            }
            Err(Error::Api(api::Error::Stopped)) => return,
            Err(error) => {
                tracing::info!(error = go::error_text(&error), "this member is still a learner")
            }
        }
        sleep(PAUSE).await;
    }
}
