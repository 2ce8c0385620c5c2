//! A real control plane on three members.

use process::subject;
use quorate_kubernetes::deployment::{deploy, set_image, wait_for_pods};
use quorate_kubernetes::{Api, ControlPlane, Kubelet, Store, Writers, output, wait_until};
use serde_json::json;
use std::os::unix::process::CommandExt as _;
use std::time::Instant;

const NAMESPACE: &str = "/api/v1/namespaces/default";

/// Makes compactions and the expiry of leases happen during a test.
const SHORT_TIMES: [&str; 2] = ["--etcd-compaction-interval=15s", "--event-ttl=15s"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kubernetes_survives_a_killed_leader_a_rolling_restart_and_a_restore() {
    let start = Instant::now();
    let Some(mut plane) = ControlPlane::start(&subject(), &[], &SHORT_TIMES).await else { return };
    let (api, _kubelet) = (plane.api.clone(), Kubelet::start(&plane).await);
    let event = json!({"metadata": {"name": "short"}, "involvedObject": {"namespace": "default"}});
    api.send("POST", &format!("{NAMESPACE}/events"), &event).await.unwrap();
    deploy(&api).await;
    let fills_at_start = cache_fills(&api).await;
    assert!(fills_at_start > 30.0, "each resource has a cache");

    // The restart is first, because requests that a killed member has received can fail seconds later.
    let failures = failed_requests(&api).await;
    let writers = Writers::start(&api, "restart").await;
    set_image(&api, "second").await;
    for member in Store::MEMBERS {
        plane.store.stop(member).await;
        plane.store.start().await;
        writers.wait_for_progress().await;
    }
    let during_restart = writers.stop().await;
    assert_eq!(during_restart.errors, [""; 0]);
    assert_eq!(failed_requests(&api).await, failures);
    wait_for_pods(&api, "second").await;

    let writers = Writers::start(&api, "kill").await;
    set_image(&api, "third").await;
    let leader = plane.store.leader().await;
    plane.store.kill(leader);
    writers.wait_for_progress().await;
    plane.store.start().await;
    let during_kill = writers.stop().await;
    wait_for_pods(&api, "third").await;
    // A few are normal, because a watch can resume after a compaction.
    let refills = cache_fills(&api).await - fills_at_start;
    assert!(refills <= 10.0, "the API server has filled {refills} caches again");

    let event = format!("{NAMESPACE}/events/short");
    wait_until("the event has expired", async || is_absent(&api, &event).await).await;
    wait_until("the API server has compacted the store", async || {
        let read = plane.store.etcdctl(0).args(["get", "/", "--rev=2"]).output().unwrap();
        String::from_utf8_lossy(&read.stderr).contains("has been compacted")
    })
    .await;
    plane.store.wait_for_equal_hashes().await;

    let backup = plane.store.back_up("backup.db");
    let late = json!({"metadata": {"name": "late"}});
    api.send("POST", &format!("{NAMESPACE}/configmaps"), &late).await.unwrap();
    let cached = format!("{NAMESPACE}/configmaps/late?resourceVersion=0");
    wait_until("the cache has the object", async || api.get(&cached).await.is_ok()).await;
    plane.store.restore(&backup).await;
    wait_until("the cache follows the restore", async || is_absent(&api, &cached).await).await;
    set_image(&api, "fourth").await;
    wait_for_pods(&api, "fourth").await;
    during_restart.assert_stored(&api).await;
    during_kill.assert_stored(&api).await;
    plane.store.wait_for_equal_hashes().await;
    plane.assert_running();

    let figures = format!(
        "{} objects; {} requests failed with the killed leader; {refills} caches filled again; {:.0?}",
        during_restart.names.len() + during_kill.names.len(),
        during_kill.errors.len(),
        start.elapsed()
    );
    testkit::figures::note(&format!("kubernetes-{}", plane.version), figures);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleted_objects_come_back_and_stay() {
    let Some(plane) = ControlPlane::start(&subject(), &[], &[]).await else { return };
    let api = &plane.api;
    let quoratectl =
        |arguments: &[&str]| output(plane.store.etcdctl(0).arg0("quoratectl").args(arguments));
    let [claims, maps] =
        ["persistentvolumeclaims", "configmaps"].map(|kind| format!("{NAMESPACE}/{kind}"));
    let spec =
        json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    for name in ["a", "b", "witness"] {
        api.send("POST", &claims, &json!({"metadata": {"name": name}, "spec": spec}))
            .await
            .unwrap();
    }
    api.send("POST", &maps, &json!({"metadata": {"name": "c"}, "data": {"level": "info"}}))
        .await
        .unwrap();
    let snapshot = plane.store.back_up("backup.db").display().to_string();
    let delete = async |path: &str| {
        api.send("DELETE", path, &json!({})).await.unwrap();
        wait_until("the object is deleted", async || is_absent(api, path).await).await;
    };
    let paths = [format!("{claims}/a"), format!("{claims}/b"), format!("{maps}/c")];
    for path in &paths {
        delete(path).await;
    }
    quoratectl(&["revert", "/registry/persistentvolumeclaims/default/a"]);
    for key in ["/registry/persistentvolumeclaims/default/b", "/registry/configmaps/default/c"] {
        quoratectl(&["undo", key, "--from", &snapshot]);
    }
    // The controller that completes this deletion has seen the restored claims before.
    delete(&format!("{claims}/witness")).await;
    for path in &paths {
        assert!(api.get(path).await.unwrap()["metadata"]["deletionTimestamp"].is_null(), "{path}");
    }
    assert!(
        quoratectl(&["get", "/registry/configmaps/default/c", "--decode"])
            .contains("data:\n  level: info\n")
    );
}

async fn is_absent(api: &Api, path: &str) -> bool {
    api.get(path).await.is_err_and(|error| error.to_string().contains("404 Not Found"))
}

async fn cache_fills(api: &Api) -> f64 {
    api.metric("apiserver_watch_cache_initializations_total", "").await
}

/// Returns the numbers of failed requests to the store, and of internal errors in responses to any client.
async fn failed_requests(api: &Api) -> [f64; 2] {
    [
        api.metric("etcd_request_errors_total", "").await,
        api.metric("apiserver_request_total", "code=\"5").await,
    ]
}
