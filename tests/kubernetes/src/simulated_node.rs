//! A node without containers. It renews its lease, and reports each of its pods as ready or as deleted at once.

use crate::api::Result;
use crate::{Api, name};
use http_body_util::BodyExt as _;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::sleep;

const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
const PODS: &str = "/api/v1/namespaces/default/pods";

/// Registers the node, and runs until the future is dropped. Errors are expected while the API server restarts.
pub async fn run(api: Api, node: String) {
    let api = api.with_own_connection();
    let status = json!({
        "capacity": {"cpu": "100", "memory": "100Gi", "pods": "110"},
        "conditions": [{"type": "Ready", "status": "True"}],
    });
    let metadata = json!({"name": node});
    api.send("POST", "/api/v1/nodes", &json!({"metadata": metadata, "status": status}))
        .await
        .expect("the node is valid");
    api.send("POST", LEASES, &json!({"metadata": metadata})).await.expect("the lease is valid");
    let renewals = async {
        for count in 1..u32::MAX {
            sleep(Duration::from_secs(10)).await;
            let patch = json!({"spec": {"leaseTransitions": count}});
            let _ = api.send("PATCH", &format!("{LEASES}/{node}"), &patch).await;
        }
    };
    let pods = async {
        while watch_pods(&api, &node).await.is_err() {
            sleep(Duration::from_secs(2)).await;
        }
    };
    tokio::join!(renewals, pods);
}

async fn watch_pods(api: &Api, node: &str) -> Result<()> {
    let path = format!("{PODS}?watch=1&resourceVersion=0&fieldSelector=spec.nodeName%3D{node}");
    let (mut body, mut received) = (api.open("GET", &path, &Value::Null).await?, Vec::new());
    loop {
        let frame = body.frame().await.ok_or("the watch has ended")??;
        received.extend_from_slice(&frame.into_data().unwrap_or_default());
        while let Some(end) = received.iter().position(|byte| *byte == b'\n') {
            let event: Value = serde_json::from_slice(received.drain(..=end).as_slice())?;
            if event["type"] == "ADDED" || event["type"] == "MODIFIED" {
                report(api, &event["object"]).await?;
            }
        }
    }
}

async fn report(api: &Api, pod: &Value) -> Result<()> {
    let path = format!("{PODS}/{}", name(pod));
    match pod["metadata"]["deletionGracePeriodSeconds"].as_u64() {
        Some(1..) => api.send("DELETE", &path, &json!({"gracePeriodSeconds": 0})).await.map(drop),
        None if pod["status"]["phase"] == "Pending" => {
            let status =
                json!({"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]});
            api.send("PATCH", &format!("{path}/status"), &json!({"status": status})).await.map(drop)
        }
        _ => Ok(()),
    }
}
