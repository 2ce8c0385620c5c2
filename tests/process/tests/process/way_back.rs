//! A cluster of an older etcd goes to Quorate and back, member by member under load.

use crate::http::client::send_request;
use api::etcdserverpb::DowngradeRequest;
use api::etcdserverpb::downgrade_request::DowngradeAction;
use api::etcdserverpb::maintenance_client::MaintenanceClient;
use client::{Client, Config};
use quorate_process::{Cluster, Options, Program, Server, TIMEOUT, subject, users};
use std::time::Duration;
use testkit::eventually;
use tokio::task::block_in_place;
use tokio::time::{sleep, timeout};

const HOLD: &str = "--hold-cluster-version";

/// Returns a client for calls that are repeated or may fail.
fn root(members: &[Server]) -> Client {
    root_with_timeout(members, Duration::from_secs(3))
}

fn root_with_timeout(members: &[Server], call_timeout: Duration) -> Client {
    let urls = members.iter().map(|member| format!("http://{}", member.client_address()));
    Config::new(urls)
        .user("root", users::ROOT_PASSWORD)
        .timeout(call_timeout)
        .connect()
        .expect("the settings are valid")
}

pub(crate) async fn wait_for_version(cluster: &Cluster, minor: &str) {
    for member in &cluster.members {
        eventually("the version is set", async || {
            let versions =
                block_in_place(|| send_request(member.client_address(), "GET", "/version", &[]))
                    .body;
            if versions.contains(&format!("\"etcdcluster\":\"{minor}.0")) {
                Ok(())
            } else {
                Err(versions)
            }
        })
        .await;
    }
}

async fn downgrade(member: &Server, action: DowngradeAction, version: &str) {
    let token = users::log_in(member, "root", users::ROOT_PASSWORD).await.expect("the member runs");
    let request = users::with_token(
        &token,
        DowngradeRequest { action: action.into(), version: version.to_owned() },
    );
    MaintenanceClient::new(member.channel())
        .downgrade(request)
        .await
        .expect("the step is permitted");
}

/// Replaces a member by a new one of etcd.
async fn replace(cluster: &mut Cluster, index: usize, etcd: &Program) {
    let (client, url) = (root(&cluster.members), cluster.members[index].peer_url());
    let member = &mut cluster.members[index];
    member.kill();
    member.delete_data();
    eventually("the member is replaced", async || {
        let members = client.member_list(true).await.map_err(|error| error.to_string())?.members;
        let change = match members.iter().find(|member| member.peer_urls == [&*url]) {
            Some(added) if added.name.is_empty() => return Ok(()),
            Some(old) => client.member_remove(old.id).await.map(drop),
            None => client.member_add([url.clone()], false).await.map(drop),
        };
        Err(format!("{change:?}"))
    })
    .await;
    member.set_program(etcd);
    member.set_flags(&["--initial-cluster-state=existing"]);
    block_in_place(|| member.restart());
    if etcd.release() == Some("3.5") {
        // After a snapshot, etcd 3.5.1 rejects all tokens until its next start (etcd#13134).
        // It handles SIGTERM only after this line, and can lose a write if it is killed (etcd#13766).
        let handles_signals = async || member.log().contains("notifying init daemon");
        eventually("etcd handles signals", handles_signals).await;
        block_in_place(|| member.stop());
        block_in_place(|| member.restart());
    }
}

async fn assert_equal_data(cluster: &Cluster) {
    let read = eventually("a read works", async || root(&cluster.members).get("key").await).await;
    let revision = read.header.unwrap_or_default().revision;
    let mut states = Vec::new();
    for member in cluster.members.chunks(1) {
        let keys = async || root(member).get("/load/").prefix().revision(revision).await;
        let keys = eventually("the member has the revision", keys).await.kvs;
        let hash = eventually("the hash is known", async || root(member).hash_kv(revision).await);
        states.push((keys, hash.await.hash));
    }
    let programs: Vec<_> = cluster.members.iter().map(|member| &member.program().name).collect();
    for (member, (keys, hash)) in cluster.members.iter().zip(&states) {
        let context = format!("{} differs among {programs:?}: {}", member.name(), member.log());
        let difference = keys.iter().zip(&states[0].0).find(|(own, first)| own != first);
        assert_eq!(difference, None, "{context}");
        assert_eq!(*hash, states[0].1, "{context}");
    }
}

async fn go_to_quorate_and_back(release: &str, holds_version: bool, downgrades: &[&str]) {
    let Some(etcd) = Program::etcd(release) else { return };
    let mut cluster = block_in_place(|| {
        Cluster::start(&vec![etcd.clone(); 3], &Options::default().flag("--bcrypt-cost=4"))
    });
    wait_for_version(&cluster, &release[..3]).await;
    users::enable(&cluster.members[0]).await;
    let client = root(&cluster.members);
    let granted = root_with_timeout(&cluster.members, TIMEOUT).grant(3600).await;
    let lease = granted.expect("the cluster works").id;
    let (stop, mut stopped) = tokio::sync::oneshot::channel::<()>();
    let load = tokio::spawn(async move {
        let mut acknowledged = Vec::new();
        for key in (0..).map(|number| format!("/load/{number}")) {
            if acknowledged.len() > 100 && stopped.try_recv().is_ok() {
                break;
            }
            acknowledged.extend(client.put(&*key, "").lease(lease).await.map(|_| key));
            sleep(Duration::from_millis(20)).await;
        }
        acknowledged
    });

    for member in &mut cluster.members {
        block_in_place(|| member.stop());
        member.set_program(&subject());
        holds_version.then(|| member.add_flag(HOLD));
        block_in_place(|| member.restart());
    }
    if holds_version {
        // The leader checks the versions every four seconds.
        sleep(Duration::from_secs(9)).await;
    }
    wait_for_version(&cluster, if holds_version { &release[..3] } else { "3.7" }).await;
    for version in downgrades {
        downgrade(&cluster.members[0], DowngradeAction::Enable, version).await;
        wait_for_version(&cluster, version).await;
    }
    for index in 0..3 {
        replace(&mut cluster, index, &etcd).await;
        if index == 0 && !downgrades.is_empty() {
            downgrade(&cluster.members[1], DowngradeAction::Cancel, "").await;
        }
        assert_equal_data(&cluster).await;
    }
    stop.send(()).expect("the load runs");
    let joined = timeout(TIMEOUT, load).await.expect("enough puts succeed");
    let acknowledged = joined.expect("the load has ended");
    let client = root_with_timeout(&cluster.members, TIMEOUT);
    let kept = client.time_to_live(lease, true).await.expect("the cluster works").keys;
    assert!(
        acknowledged.len() > 100
            && acknowledged.iter().all(|key| kept.iter().any(|kept| kept == key.as_bytes()))
    );
    cluster.members.iter().for_each(Server::assert_no_panic);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcd_3_5_returns_after_two_downgrades() {
    go_to_quorate_and_back("3.5.1", false, &["3.6", "3.5"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcd_3_6_returns_after_a_downgrade() {
    go_to_quorate_and_back("3.6.17", false, &["3.6"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcd_3_5_returns_at_once_if_the_version_was_held() {
    go_to_quorate_and_back("3.5.1", true, &[]).await;
}
