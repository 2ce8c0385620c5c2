//! The steady load of the API server: creations, reads, a watch, large updates, lists, and events, which have leases.

use quorate_kubernetes::{Api, Writers, wait_until};
use serde_json::json;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use tokio::task::JoinHandle;

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
const EVENTS: &str = "/api/v1/namespaces/default/events";

/// An update of this size needs a share of the members' memory budget.
const UPDATE_BYTES: usize = 140_000;

const ROUND_PAUSE: Duration = Duration::from_millis(500);

pub(super) struct Load {
    writers: Writers,
    progress: Arc<Progress>,
    /// Ends at the first failed request.
    rounds: JoinHandle<()>,
}

#[derive(Default)]
struct Progress {
    rounds: AtomicUsize,
    is_stopping: AtomicBool,
}

impl Load {
    /// Starts the load, and waits until an event exists.
    pub(super) async fn start(api: &Api) -> Self {
        let status = json!({"metadata": {"name": "status"}});
        api.send("POST", CONFIG_MAPS, &status).await.expect("the creation succeeds");

        let progress = Arc::<Progress>::default();
        let rounds = tokio::spawn(run_rounds(api.clone(), Arc::clone(&progress)));
        let load = Self { writers: Writers::start(api, "load").await, progress, rounds };
        load.wait_for_progress().await;
        load
    }

    /// Waits until each kind of request has started and succeeded once more.
    pub(super) async fn wait_for_progress(&self) {
        let rounds = || self.progress.rounds.load(Relaxed);
        let target = rounds() + 2;
        wait_until("the API server has finished a round", async || {
            assert!(!self.rounds.is_finished(), "a request of the API server has failed");
            rounds() >= target
        })
        .await;
        self.writers.wait_for_progress().await;
    }

    /// Checks that no request has failed, and that no object or event is missing.
    pub(super) async fn stop_and_check(self, api: &Api) {
        self.progress.is_stopping.store(true, Relaxed);
        self.rounds.await.expect("no request has failed");
        let written = self.writers.stop().await;
        assert_eq!(written.errors, Vec::<String>::new());
        written.assert_stored(api).await;

        let rounds = self.progress.rounds.load(Relaxed);
        let events = api.list(&format!("{EVENTS}?fieldSelector=reason=Load")).await;
        assert_eq!(events.expect("the list succeeds").len(), rounds);
        println!(
            "without an error: {} creations and reads, and {rounds} updates, lists and events",
            written.names.len()
        );
    }
}

async fn run_rounds(api: Api, progress: Arc<Progress>) {
    let status_path = format!("{CONFIG_MAPS}/status");
    while !progress.is_stopping.load(Relaxed) {
        let round = progress.rounds.load(Relaxed);
        let update =
            json!({"data": {"round": round.to_string(), "text": "x".repeat(UPDATE_BYTES)}});
        api.send("PATCH", &status_path, &update).await.expect("the update succeeds");

        let event = json!({
            "metadata": {"name": format!("round-{round}")},
            "involvedObject": {"kind": "ConfigMap", "namespace": "default", "name": "status"},
            "reason": "Load",
            "type": "Normal",
        });
        api.send("POST", EVENTS, &event).await.expect("the event is stored");
        api.list(&format!("{EVENTS}?limit=20")).await.expect("the list succeeds");

        progress.rounds.fetch_add(1, Relaxed);
        tokio::time::sleep(ROUND_PAUSE).await;
    }
}
