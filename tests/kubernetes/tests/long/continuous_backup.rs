//! Deleted objects return from a continuous backup, although the store was compacted.

use process::subject;
use quorate_kubernetes::deployment::{deploy, set_image, wait_for_pods};
use quorate_kubernetes::{ControlPlane, Kubelet, Writers, output, wait_until};
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::time::{Duration, Instant};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn config_maps_and_a_namespace_return() {
    let folder = tempfile::tempdir().unwrap();
    let backup = folder.path().to_str().unwrap();
    let Some(mut plane) =
        ControlPlane::start(&subject(), &[&format!("--backup-to={backup}")], &[]).await
    else {
        return;
    };
    let (api, _kubelet) = (plane.api.clone(), Kubelet::start(&plane).await);
    let kubectl = |args: &str| output(plane.command("kubectl").args(args.split(' ')));
    let has_settings = async || {
        api.list("/api/v1/namespaces/shop/configmaps?resourceVersion=0")
            .await
            .is_ok_and(|all| all.iter().any(|one| one["data"]["color"] == "blue"))
    };
    kubectl("create namespace shop");
    kubectl("create configmap settings --namespace shop --from-literal color=blue");
    deploy(&api).await;

    let writers = Writers::start(&api, "undo").await;
    tokio::time::sleep(Duration::from_secs(3)).await;
    let deleted = Instant::now();
    kubectl("delete configmaps --all --namespace shop");
    let revision = plane.store.query(0, &["get", "/"])["header"]["revision"].to_string();
    output(plane.store.etcdctl(0).args(["compact", "--physical", &revision]));
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert!(!has_settings().await);
    let at = format!("{}s ago", deleted.elapsed().as_secs() + 2);
    output(plane.store.etcdctl(0).arg0("quoratectl").args([
        "undo",
        "--prefix",
        "/registry/configmaps/shop/",
        "--at",
        &at,
        "--from",
        backup,
    ]));
    wait_until("the ConfigMaps are back", has_settings).await;
    writers.stop().await.assert_stored(&api).await;

    tokio::time::sleep(Duration::from_secs(60)).await;
    kubectl("delete namespace shop");
    assert!(!has_settings().await);
    let point = output(Command::new(subject().path).args([
        "restore",
        "--from",
        backup,
        "--to-time",
        "1m ago",
        "--dry-run",
    ]));
    plane.store.restore_with("quorate", &["restore", "--from", backup, "--point", &point]).await;
    wait_until("the namespace is back", has_settings).await;
    assert_eq!(api.get("/api/v1/namespaces/shop").await.unwrap()["status"]["phase"], "Active");
    set_image(&api, "second").await;
    wait_for_pods(&api, "second").await;
    plane.store.wait_for_equal_hashes().await;
    plane.assert_running();
}
