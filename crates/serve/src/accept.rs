//! Accepts connections on the ports for clients and metrics. `member.rs` starts one [`run`] for
//! each port.
//!
//! Each connection has a task, which passes it to [`Api`]. The task ends when the client
//! disconnects, after an error, when the server stops, or when a full port closes the connection
//! (`limits/permits.rs`). In the last two cases, the task finishes the open requests first.

use crate::connection::{Api, Client};
use crate::limits::{ConnectionPermits, NewestConnections};
use net::{ACCEPT_PAUSE, Listener, boxed};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// Serves a listener until `stopping` becomes true. If no permit is available, a new connection
/// waits while the client with the most connections loses some.
pub async fn run(
    listener: Listener,
    permits: ConnectionPermits,
    api: Api,
    stopping: watch::Receiver<bool>,
) {
    serve(listener, permits, None, api, stopping).await;
}

/// Like [`run`], for a port with metrics and health checks.
pub(crate) async fn run_for_probes(listener: Listener, api: Api, stopping: watch::Receiver<bool>) {
    serve(
        listener,
        ConnectionPermits::unlimited(),
        Some(NewestConnections::default()),
        api,
        stopping,
    )
    .await;
}

async fn serve(
    listener: Listener,
    permits: ConnectionPermits,
    mut newest: Option<NewestConnections>,
    api: Api,
    mut stopping: watch::Receiver<bool>,
) {
    let mut connections = JoinSet::new();
    loop {
        // Only an accepted connection is a reason to close another one. It uses a reserved descriptor while it waits.
        let next = async {
            let incoming = listener.accept().await?;
            let permit = permits.acquire(incoming.remote_address()).await;
            Ok::<_, std::io::Error>((incoming, permit))
        };
        let accepted = tokio::select! {
            next = next => next,
            _ = stopping.wait_for(|stopping| *stopping) => break,
        };
        while connections.try_join_next().is_some() {}
        let (incoming, permit) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(error = go::error_text(&error), "cannot accept a connection");
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let api = api.clone();
        let mut stopping = permit.stopping();
        let task = connections.spawn(boxed(async move {
            let address = incoming.remote_address();
            let opened = tokio::select! {
                opened = incoming.open() => opened.ok(),
                _ = stopping.wait_for(|stopping| *stopping) => None,
            };
            if let Some(stream) = opened {
                let certificate = stream.client_certificate().cloned();
                let client = Client { address, secure: stream.is_secure(), certificate };
                api.serve_with_permit(Some(permit), stream, client, stopping).await;
            }
        }));
        if let Some(newest) = &mut newest {
            newest.add(task).await;
        }
    }
    // Close the port first, so that new clients try another member instead of waiting in the backlog.
    drop(listener);
    permits.stop_all();
    while connections.join_next().await.is_some() {}
}

#[cfg(test)]
mod tests;
