//! Runs a real Kubernetes control plane as processes on the loopback interface.
//!
//! [`ControlPlane`] has three members ([`Store`]), the API server, the controller manager and the scheduler, with the
//! certificates and flags that kubeadm generates. [`Api`] is a client of the API server, and [`Writers`] a load that
//! checks its results. [`Kubelet`] stands in for a node, and runs the pods of Quorate's image ([`Containers`]).
//!
//! Functions panic if a step fails. They need a runtime with worker threads, because some block the calling thread.

mod api;
mod containers;
mod control_plane;
mod daemon;
pub mod deployment;
mod informer;
mod kubeadm;
mod kubelet;
pub mod simulated_node;
mod store;
mod writers;

pub use api::Api;
pub use containers::Containers;
pub use control_plane::ControlPlane;
pub use daemon::{error_of, output};
pub use informer::Informer;
pub use kubelet::Kubelet;
pub use store::Store;
pub use writers::{Writers, Written};

use serde_json::Value;
use std::time::{Duration, Instant};

/// The time limit for an event. Controllers pause for up to a minute after errors, and machines may be busy.
const TIMEOUT: Duration = Duration::from_secs(240);

/// The pause between two checks of a condition.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Waits until `condition` is true. `event` describes it for the output of the test.
pub async fn wait_until(event: &str, mut condition: impl AsyncFnMut() -> bool) {
    let start = Instant::now();
    while !condition().await {
        assert!(start.elapsed() < TIMEOUT, "not within {TIMEOUT:?}: {event}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    println!("after {:.1?}: {event}", start.elapsed());
}

/// Returns the items of an array. Kubernetes omits empty arrays.
#[must_use]
pub fn items(array: &Value) -> &[Value] {
    array.as_array().map_or(&[], Vec::as_slice)
}

/// Returns the name of an object.
#[must_use]
pub fn name(object: &Value) -> &str {
    text(&object["metadata"]["name"])
}

/// Returns the content of a string.
#[must_use]
pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("{value} is not a string"))
}
