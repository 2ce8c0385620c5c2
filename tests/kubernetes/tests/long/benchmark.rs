//! The costs of three members under a control plane, next to etcd (`docs/benchmarks.md`). With `QUORATE_EARLIER_BIN`, also
//! next to that release.

use process::{Program, subject};
use quorate_kubernetes::{ControlPlane, Store, deployment, simulated_node};
use std::time::Instant;
use testkit::figures;
use tokio::task::JoinSet;

const NODES: usize = 100;
const PODS: usize = 2000;

/// With the default of 20 requests a second, the controllers would determine all times.
const CONTROLLER_FLAGS: [&str; 2] = ["--kube-api-qps=500", "--kube-api-burst=500"];

/// Returns the sum of a number in the members' files in `/proc`: the word at `index` after `label`.
fn sum(store: &Store, file: &str, label: &str, index: usize) -> f64 {
    let read = |id: u32| {
        let text = std::fs::read_to_string(format!("/proc/{id}/{file}")).ok()?;
        text.split_once(label)?.1.split_whitespace().nth(index)?.parse::<f64>().ok()
    };
    store.process_ids().map(|id| read(id).expect("the member runs")).sum()
}

async fn seconds(work: impl Future<Output = ()>) -> f64 {
    let start = Instant::now();
    work.await;
    start.elapsed().as_secs_f64()
}

async fn measure(program: &Program) -> Vec<(&'static str, f64)> {
    let mut plane = ControlPlane::start_with(program, &[], &[], &CONTROLLER_FLAGS)
        .await
        .expect("Kubernetes is installed");
    let api = plane.api.clone();
    let _nodes = JoinSet::from_iter(
        (0..NODES).map(|node| simulated_node::run(api.clone(), format!("node-{node}"))),
    );
    let has_nodes = async || {
        api.list("/api/v1/nodes").await.is_ok_and(|nodes| {
            nodes.len() == NODES && nodes.iter().all(|node| node["spec"]["taints"].is_null())
        })
    };
    quorate_kubernetes::wait_until("the nodes are ready", has_nodes).await;
    deployment::create(&api, PODS).await;
    let creation = seconds(deployment::wait_for_status(&api)).await;
    deployment::set_image(&api, "second").await;
    let update = seconds(deployment::wait_for_status(&api)).await;
    let latency = api.metric("etcd_request_duration_seconds_sum", "").await
        / api.metric("etcd_request_duration_seconds_count", "").await;
    let api_server_cpu = api.metric("process_cpu_seconds_total", "").await;
    let notifications = api.metric("etcd_bookmark_counts", "").await;
    let restart = seconds(plane.start_api_server(&[])).await;
    let store = &plane.store;
    let results = vec![
        ("processor time, s", (sum(store, "stat", ")", 11) + sum(store, "stat", ")", 12)) / 100.0),
        ("processor time of the API server, s", api_server_cpu),
        ("progress notifications", notifications),
        ("peak memory, MiB", sum(store, "status", "VmHWM:", 0) / 1024.0),
        ("written, MB", sum(store, "io", "write_bytes:", 0) / 1e6),
        ("mean latency of the store, ms", latency * 1e3),
        ("creation of the pods, s", creation),
        ("rolling update, s", update),
        ("restart of the API server, s", restart),
    ];
    println!("{}: {results:.2?}", program.name);
    store.wait_for_equal_hashes().await;
    results
}

#[tokio::test]
async fn costs_next_to_etcd() {
    let Some(etcd) = Program::current_etcd() else { return };
    let mut programs = vec![subject(), etcd];
    programs
        .extend(std::env::var_os("QUORATE_EARLIER_BIN").and_then(|_| Program::earlier_release()));
    let mut runs = vec![Vec::new(); programs.len()];
    for _ in 0..testkit::scale::size::<usize>(1, 1, 3) {
        for (program, results) in programs.iter().zip(&mut runs) {
            results.push(measure(program).await);
        }
    }
    for (other, program) in programs.iter().enumerate().skip(1) {
        let rows = runs[0][0].iter().enumerate().map(|(row, (name, _))| {
            let [ours, theirs] = [0, other].map(|side| {
                let mut values = Vec::from_iter(runs[side].iter().map(|results| results[row].1));
                values.sort_by(f64::total_cmp);
                values[values.len() / 2]
            });
            format!("| {name} | {ours:.1} / {theirs:.1} | {:.2} |", ours / theirs)
        });
        let table = Vec::from_iter(rows).join("\n");
        figures::note("kubernetes-benchmark", format!("next to {}:\n{table}", program.name));
    }
}
