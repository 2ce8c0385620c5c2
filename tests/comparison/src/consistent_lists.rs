//! Measures consistent lists of a quiet resource at a real API server, which has the endpoints of three members.
//!
//! Another resource changes, so the store's revision is usually above that of the last event of the listed resource. The
//! API server must then wait for a progress notification of its watch.

use crate::results::median;
use anyhow::{Context as _, Result, anyhow};
use kubernetes::{Api, ControlPlane};
use process::Program;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

const LISTED: &str = "/api/v1/namespaces/default/configmaps";
const CHANGED: &str = "/api/v1/namespaces/default/serviceaccounts/default";

/// The time for the controllers to finish their start.
const SETTLING: Duration = Duration::from_secs(5);
const CHANGE_INTERVAL: Duration = Duration::from_millis(10);
/// The pauses between two lists, in milliseconds. They vary, so that the lists meet the timers at different phases.
const PAUSES: [u64; 5] = [7, 31, 13, 29, 20];

/// Starts a control plane, and returns the median latency of its lists.
pub fn measure(program: &Program, seconds: u32) -> Result<Value> {
    // The control plane needs worker threads.
    tokio::runtime::Runtime::new()?.block_on(run(program, seconds))
}

async fn run(program: &Program, seconds: u32) -> Result<Value> {
    let plane = ControlPlane::start(program, &[], &[]).await;
    let plane = plane.context("Kubernetes cannot start: run cargo xtask peers")?;
    tokio::time::sleep(SETTLING).await;
    let latencies = tokio::select! {
        latencies = list(&plane.api, Duration::from_secs(seconds.into())) => latencies?,
        error = change(&plane.api) => return Err(error),
    };
    Ok(json!({"reports": [{"latency_us": {"p50": median(&latencies)}}]}))
}

/// Returns the latency of each list in microseconds.
async fn list(api: &Api, duration: Duration) -> Result<Vec<f64>> {
    let end = Instant::now() + duration;
    let mut latencies = Vec::new();
    for pause in PAUSES.into_iter().cycle().take_while(|_| Instant::now() < end) {
        tokio::time::sleep(Duration::from_millis(pause)).await;
        let start = Instant::now();
        api.get(LISTED).await.map_err(|error| anyhow!(error).context(LISTED))?;
        latencies.push(start.elapsed().as_secs_f64() * 1e6);
    }
    Ok(latencies)
}

/// Changes an object until a request fails.
async fn change(api: &Api) -> anyhow::Error {
    let mut interval = tokio::time::interval(CHANGE_INTERVAL);
    let mut count = 0_u64;
    loop {
        interval.tick().await;
        count += 1;
        let patch = json!({"metadata": {"labels": {"count": count.to_string()}}});
        if let Err(error) = api.send("PATCH", CHANGED, &patch).await {
            return anyhow!(error).context(CHANGED);
        }
    }
}
