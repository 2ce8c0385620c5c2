//! Measures the time without a write after the loss of the leader, for clients of the other members.

use process::{Cluster, ConsistencyLoad, Server};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

/// The way in which the leader fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The process is killed, so its kernel closes the connections.
    Killed,
    /// The process is suspended. As after a power cut, its peers receive nothing, and no connection is closed.
    Silent,
}

const WARMUP: Duration = Duration::from_millis(500);

/// Starts the members, and returns the figure of one fault. Panics if an acknowledged write is lost.
pub async fn measure(members: Vec<Server>, fault: Fault) -> Value {
    let mut cluster = Cluster::start_prepared(members);
    let leader = cluster.leader().await;
    let mut leader = cluster.members.remove(leader);
    let followers = cluster.channels();
    let (load, mut clients) = ConsistencyLoad::start(&followers);
    clients.spawn(Arc::clone(&load).probe(followers));
    load.wait_for_progress().await;
    tokio::time::sleep(WARMUP).await;
    // This call discards the gaps of the warmup.
    load.longest_write_gap();
    match fault {
        Fault::Killed => leader.kill(),
        Fault::Silent => leader.pause(),
    }
    // A signal takes effect later, so progress alone does not prove an election.
    cluster.leader().await;
    load.wait_for_progress().await;
    let gap = load.longest_write_gap();
    load.end(clients).await;
    json!({"write_gap_seconds": gap.as_secs_f64()})
}
