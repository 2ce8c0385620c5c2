//! With `--compact-near-quota`, Kubernetes can write more than the quota between two of its own compactions.

use process::subject;
use quorate_kubernetes::deployment::{deploy, set_image, wait_for_pods};
use quorate_kubernetes::{ControlPlane, Kubelet, Writers, wait_until};
use serde_json::json;

const QUOTA_BYTES: usize = 64 << 20;
const OBJECT_BYTES: usize = 256 << 10;
const PATH: &str = "/api/v1/namespaces/default/configmaps";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kubernetes_overwrites_three_times_the_quota() {
    let flags = ["--compact-near-quota=true", &format!("--quota-backend-bytes={QUOTA_BYTES}")];
    let Some(mut plane) =
        ControlPlane::start(&subject(), &flags, &["--etcd-compaction-interval=1h"]).await
    else {
        return;
    };
    let (api, _kubelet) = (plane.api.clone(), Kubelet::start(&plane).await);
    deploy(&api).await;
    let object = |number: usize| json!({"metadata": {"name": "large"}, "data": {"value": number.to_string() + &"x".repeat(OBJECT_BYTES)}});
    api.send("POST", PATH, &object(0)).await.unwrap();
    let (writers, mut failures) = (Writers::start(&api, "full").await, 0);
    for number in 1..=3 * QUOTA_BYTES / OBJECT_BYTES {
        wait_until("the object is overwritten", async || {
            api.send("PUT", &format!("{PATH}/large"), &object(number))
                .await
                .inspect_err(|_| failures += 1)
                .is_ok()
        })
        .await;
    }
    writers.stop().await.assert_stored(&api).await;
    set_image(&api, "second").await;
    wait_for_pods(&api, "second").await;
    plane.assert_running();
    testkit::figures::note(
        "kubernetes-quota",
        format!("three times the quota, {failures} repeated writes"),
    );
}
