//! A real API server is a tenant, and fails no request beside each kind of excess by other tenants.

mod excess;
mod load;

use crate::tenants::start_cluster;
use excess::Scene;
use load::Load;
use process::subject;
use quorate_kubernetes::ControlPlane;

/// The members are small, so that an excess reaches their limits within seconds.
const MEMBER_FLAGS: &str = "--quota-backend-bytes=64000000 --memory-budget=128MiB";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_api_server_fails_no_request_beside_careless_tenants() {
    let folder = tempfile::tempdir().unwrap();
    let (operator, _members, _) = start_cluster(folder.path(), MEMBER_FLAGS).await;
    excess::add_tenant(&operator, "neighbour", "");
    let flags = operator.api_server_flags("neighbour");
    let flags = Vec::from_iter(flags.lines());
    let Some(mut plane) = ControlPlane::start(&subject(), &[], &flags).await else { return };
    let load = Load::start(&plane.api).await;

    let scene = Scene { operator: &operator, load: &load };
    scene.revoke_all_leases().await;
    scene.fill_the_history().await;
    scene.leak_leases().await;
    scene.leak_watchers().await;
    scene.leak_connections().await;
    scene.compare_ranges().await;
    scene.write_without_permission().await;
    scene.leave_messages_unfinished().await;
    scene.call_after_the_removal().await;
    scene.add_rotate_and_remove_tenants().await;

    load.stop_and_check(&plane.api).await;
    plane.assert_running();
}
