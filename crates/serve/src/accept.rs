//! Accepts connections on the ports for clients and metrics. `member.rs` starts one [`run`] for
//! each port.
//!
//! Each connection has a task, which passes it to [`Api`]. The task ends when the client
//! disconnects, after an error, or when the server stops. In the last case, the task finishes the
//! open requests first.

use crate::connection::{Api, Client};
use crate::limits::{ConnectionPermits, FullPortWarning, NewestConnections};
use net::{ACCEPT_PAUSE, Listener, boxed};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// Serves a listener until `stopping` becomes true. While no permit is available, new connections
/// wait to be accepted.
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
    let (mut connections, mut warning) = (JoinSet::new(), FullPortWarning::default());
    loop {
        if permits.available() == 0 {
            warning.log("new ones wait");
        }
        let next = async {
            let permit = permits.acquire().await;
            (listener.accept().await, permit)
        };
        let (accepted, permit) = tokio::select! {
            next = next => next,
            _ = stopping.wait_for(|stopping| *stopping) => break,
        };
        while connections.try_join_next().is_some() {}
        let incoming = match accepted {
            Ok(incoming) => incoming,
            Err(error) => {
                tracing::warn!(error = go::error_text(&error), "cannot accept a connection");
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let (api, mut stopping) = (api.clone(), stopping.clone());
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
    while connections.join_next().await.is_some() {}
}

#[cfg(test)]
mod tests;
