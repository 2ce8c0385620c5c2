//! Quorate replaces etcd below a control plane, and etcd returns, as in `docs/migrating.md`.

use process::{Program, subject};
use quorate_kubernetes::deployment::{deploy, set_image, wait_for_pods};
use quorate_kubernetes::{ControlPlane, Kubelet, Store, Writers};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn quorate_replaces_etcd_and_back() {
    let Some(etcd) = Program::etcd("3.6.17") else { return };
    let Some(mut plane) =
        ControlPlane::start(&etcd, &[], &["--etcd-compaction-interval=15s"]).await
    else {
        return;
    };
    let (api, _kubelet) = (plane.api.clone(), Kubelet::start(&plane).await);
    deploy(&api).await;
    let writers = Writers::start(&api, "replace").await;
    set_image(&api, "second").await;
    for member in Store::MEMBERS {
        plane.store.stop(member).await;
        plane.store.set_program(member, &subject());
        plane.store.start().await;
        writers.wait_for_progress().await;
        plane.store.wait_for_equal_hashes().await;
    }
    let written = writers.stop().await;
    wait_for_pods(&api, "second").await;

    for member in Store::MEMBERS {
        plane.store.stop(member).await;
    }
    Store::MEMBERS.into_iter().for_each(|member| plane.store.set_program(member, &etcd));
    plane.store.start().await;
    set_image(&api, "third").await;
    wait_for_pods(&api, "third").await;
    written.assert_stored(&api).await;
    // The API server may have responded from its cache.
    let keys = plane
        .store
        .query(0, &["get", "/registry/configmaps/default/replace-", "--prefix", "--limit=1"]);
    assert!(keys["count"].as_u64().unwrap() >= written.names.len() as u64);
    plane.store.wait_for_equal_hashes().await;
    plane.assert_running();
}
