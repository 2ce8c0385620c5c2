//! A cluster of etcd 3.4 whose members are replaced with Quorate one by one. Until the last one is replaced, the log
//! may only contain entries that etcd 3.4 knows: its members would panic at any other entry, and again at every start.
//!
//! Lease checkpoints of a Quorate leader are used only by later Quorate leaders. Members of etcd ignore them.

use api::etcdserverpb::auth_client::AuthClient;
use api::etcdserverpb::cluster_client::ClusterClient;
use api::etcdserverpb::kv_client::KvClient;
use api::etcdserverpb::lease_client::LeaseClient;
use api::etcdserverpb::maintenance_client::MaintenanceClient;
use api::etcdserverpb::{
    AuthEnableRequest, AuthStatusRequest, AuthUserAddRequest, AuthUserChangePasswordRequest,
    AuthUserGrantRoleRequest, AuthenticateRequest, DowngradeRequest, LeaseGrantRequest,
    LeaseKeepAliveRequest, LeaseTimeToLiveRequest, MemberListRequest, PutRequest, RangeRequest,
    downgrade_request,
};
use api::version::VERSION;
use futures_util::future::join_all;
use process::{Cluster, Options, Program, TIMEOUT, equal_hashes, status, subject};
use std::time::{Duration, Instant};
use tokio::time::sleep;
use tonic::transport::Channel;

/// Flags of all members: a snapshot after 50 entries, and up to 128 operations in a transaction.
const FLAGS: [&str; 2] = ["--snapshot-count=50", "--max-txn-ops=128"];

/// The number of entries after which a stopped member needs a snapshot. etcd 3.4 keeps 5,000 entries.
const MISSED_ENTRIES: usize = 5200;

/// The number of concurrent puts.
const CONCURRENT_PUTS: usize = 100;

fn old_etcd() -> Option<Program> {
    Program::etcd("3.4.23")
}

fn options() -> Options {
    FLAGS.into_iter().fold(Options::default().with_rare_elections(), Options::flag)
}

/// Waits until every member knows the names and client URLs of all members.
async fn wait_published(cluster: &Cluster) {
    let mut expected: Vec<(String, Vec<String>)> = cluster
        .members
        .iter()
        .map(|member| {
            let url = format!("http://{}", member.client_address());
            (member.name().to_owned(), vec![url])
        })
        .collect();
    expected.sort();
    let deadline = Instant::now() + TIMEOUT;
    for channel in cluster.channels() {
        loop {
            let request = MemberListRequest { linearizable: true };
            let list = ClusterClient::new(channel.clone()).member_list(request).await;
            let members = list.map(|list| list.into_inner().members).unwrap_or_default();
            let mut members: Vec<_> =
                members.into_iter().map(|member| (member.name, member.client_urls)).collect();
            members.sort();
            if members == expected {
                break;
            }
            assert!(Instant::now() < deadline, "{members:?} is not {expected:?}");
            sleep(Duration::from_millis(50)).await;
        }
    }
}

/// Returns the cluster version that a member reports.
async fn cluster_version(cluster: &Cluster, index: usize) -> String {
    let url = format!("http://{}/version", cluster.members[index].client_address());
    let get = move || ureq::get(&url).call().ok()?.body_mut().read_to_string().ok();
    let response = tokio::task::spawn_blocking(get).await.unwrap().unwrap_or_default();
    let response: serde_json::Value = serde_json::from_str(&response).unwrap_or_default();
    response["etcdcluster"].as_str().unwrap_or_default().to_owned()
}

async fn wait_version(cluster: &Cluster, version: &str) {
    let deadline = Instant::now() + TIMEOUT;
    for index in 0..cluster.members.len() {
        loop {
            let found = cluster_version(cluster, index).await;
            if found == version {
                break;
            }
            assert!(
                Instant::now() < deadline,
                "member {index} reports the cluster version {found}, not {version}"
            );
            sleep(Duration::from_millis(100)).await;
        }
    }
}

async fn put(channel: &Channel, key: String) {
    let put = PutRequest { key: key.into(), value: vec![7; 32].into(), ..PutRequest::default() };
    KvClient::new(channel.clone()).put(put).await.unwrap();
}

/// Sends the requests that etcd 3.5 and later write to the log in a form that etcd 3.4 does not know.
async fn send_converted_requests(cluster: &Cluster, index: usize) {
    let channel = cluster.channels()[index].clone();
    let grant = LeaseGrantRequest { ttl: 3600, id: 0 };
    LeaseClient::new(channel.clone()).lease_grant(grant).await.unwrap();
    let action = downgrade_request::DowngradeAction::Enable.into();
    for version in ["3.3.0", "3.4.0"] {
        let downgrade = DowngradeRequest { action, version: version.to_owned() };
        MaintenanceClient::new(channel.clone()).downgrade(downgrade).await.unwrap_err();
    }
    put(&channel, format!("by {index}")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_of_etcd_3_4_continue_until_the_last_is_replaced() {
    let Some(etcd) = old_etcd() else { return };
    let programs = [etcd.clone(), etcd.clone(), etcd.clone()];
    let mut cluster = Cluster::start_with_proxies(&programs, &options()).await;
    wait_version(&cluster, "3.4.0").await;
    put(&cluster.channels()[0], "before".to_owned()).await;

    replace(&mut cluster, 2);
    wait_published(&cluster).await;
    for leader in [0, 2] {
        cluster.transfer_leadership(leader).await;
        send_converted_requests(&cluster, 2).await;
    }
    // A member of etcd 3.4 starts from the log, and then from a snapshot of Quorate.
    cluster.members[0].kill();
    cluster.members[0].restart();
    cluster.members[0].kill();
    cluster.transfer_leadership_among(&[1, 2], 2).await;
    let channel = cluster.channels()[2].clone();
    for round in 0..MISSED_ENTRIES / CONCURRENT_PUTS {
        join_all(
            (0..CONCURRENT_PUTS).map(|key| put(&channel, format!("missed {key}, {}", round % 9))),
        )
        .await;
    }
    cluster.members[0].restart();
    equal_hashes(&cluster.channels()).await;
    wait_published(&cluster).await;
    wait_version(&cluster, "3.4.0").await;
    cluster.members.iter().for_each(process::Server::assert_no_panic);

    replace(&mut cluster, 0);
    wait_published(&cluster).await;
    replace(&mut cluster, 1);
    let (release, _) = VERSION.rsplit_once('.').unwrap();
    wait_version(&cluster, &format!("{release}.0")).await;
    wait_published(&cluster).await;
    equal_hashes(&cluster.channels()).await;
    let range = RangeRequest { key: "before".into(), ..RangeRequest::default() };
    let found = KvClient::new(cluster.channels()[1].clone()).range(range).await.unwrap();
    assert_eq!(found.into_inner().count, 1);
}

/// Quorate writes passwords to the log in a form that etcd 3.4 can read.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn users_of_quorate_can_log_in_at_members_of_etcd_3_4() {
    let Some(etcd) = old_etcd() else { return };
    let programs = [etcd.clone(), etcd.clone(), etcd];
    let mut cluster = Cluster::start_with_proxies(&programs, &options()).await;
    replace(&mut cluster, 2);
    let channels = cluster.channels();
    let mut users = AuthClient::new(channels[2].clone());
    let name = "root".to_owned();
    let password = "first".to_owned();
    let add = AuthUserAddRequest { name: name.clone(), password, ..Default::default() };
    users.user_add(add).await.unwrap();
    let password = "second".to_owned();
    let change =
        AuthUserChangePasswordRequest { name: name.clone(), password, ..Default::default() };
    users.user_change_password(change).await.unwrap();
    let grant = AuthUserGrantRoleRequest { user: name.clone(), role: name.clone() };
    users.user_grant_role(grant).await.unwrap();
    users.auth_enable(AuthEnableRequest::default()).await.unwrap();
    let response = users.auth_status(AuthStatusRequest::default()).await.unwrap().into_inner();
    assert!(response.enabled);
    for (index, channel) in channels.into_iter().enumerate() {
        let log_in = async |password: &str| {
            let login = AuthenticateRequest { name: name.clone(), password: password.to_owned() };
            AuthClient::new(channel.clone()).authenticate(login).await
        };
        log_in("second").await.unwrap_or_else(|error| panic!("{index}: {error}"));
        log_in("").await.expect_err("the password is wrong");
    }
    cluster.members.iter().for_each(process::Server::assert_no_panic);
}

/// Stops a member, and starts Quorate on its data.
fn replace(cluster: &mut Cluster, index: usize) {
    let member = &mut cluster.members[index];
    member.terminate();
    member.wait_for_exit();
    member.set_program(&subject());
    tokio::task::block_in_place(|| member.restart());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_member_joins_a_cluster_of_3_4() {
    let Some(etcd) = old_etcd() else { return };
    let programs = [etcd.clone(), etcd.clone(), etcd];
    let mut cluster = Cluster::start_with_proxies(&programs, &options()).await;
    cluster.members[0].set_program(&subject());
    cluster.replace_member(0).await;
    wait_published(&cluster).await;
    equal_hashes(&cluster.channels()).await;
    cluster.members.iter().for_each(process::Server::assert_no_panic);
}

/// Returns the remaining seconds of the lease [`ID`].
async fn remaining_ttl(cluster: &Cluster) -> i64 {
    let request = LeaseTimeToLiveRequest { id: ID, keys: false };
    let response =
        LeaseClient::new(cluster.channels()[1].clone()).lease_time_to_live(request).await;
    response.map_or(TTL, |response| response.into_inner().ttl)
}

/// Waits until several seconds of the lease have passed. The leader's last checkpoint includes most of them.
async fn wait_for_checkpoint(cluster: &Cluster) {
    let deadline = Instant::now() + TIMEOUT;
    while remaining_ttl(cluster).await > TTL - 6 {
        assert!(Instant::now() < deadline, "the remaining time of the lease does not decrease");
        sleep(Duration::from_millis(100)).await;
    }
}

/// The id of the lease, and its time to live in seconds.
const ID: i64 = 7;
const TTL: i64 = 60;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lease_keeps_its_ttl_after_a_leader_of_etcd() {
    for etcd in old_etcd().into_iter().chain(Program::current_etcd()) {
        let programs = [etcd.clone(), etcd.clone(), etcd];
        let mut cluster = Cluster::start_with_proxies(&programs, &options()).await;
        replace(&mut cluster, 1);
        replace(&mut cluster, 2);
        cluster.transfer_leadership(1).await;
        let mut leases = LeaseClient::new(cluster.channels()[1].clone());
        leases.lease_grant(LeaseGrantRequest { ttl: TTL, id: ID }).await.unwrap();
        cluster.transfer_leadership(2).await;
        wait_for_checkpoint(&cluster).await;
        let term = async || status(&cluster.members[1]).await.map_or(0, |status| status.raft_term);
        let before = term().await;
        cluster.transfer_leadership(1).await;
        // The new leader uses the checkpoint of the previous one, unless another member has led for a moment.
        assert!(remaining_ttl(&cluster).await < TTL - 1 || term().await > before + 1);

        wait_for_checkpoint(&cluster).await;
        // Returns true if the remaining time is the full time to live minus the time since `start`.
        let is_complete = async |start: Instant| {
            let remaining = remaining_ttl(&cluster).await;
            remaining >= TTL - 1 - i64::try_from(start.elapsed().as_secs()).unwrap()
        };
        let start = Instant::now();
        cluster.transfer_leadership(0).await;
        assert!(is_complete(start).await, "after a leader of {}", programs[0].name);
        let start = Instant::now();
        let renewal = futures_util::stream::iter([LeaseKeepAliveRequest { id: ID }]);
        let mut renewed = leases.lease_keep_alive(renewal).await.unwrap().into_inner();
        assert_eq!(renewed.message().await.unwrap().unwrap().ttl, TTL);
        assert!(is_complete(start).await, "after a renewal");
        cluster.transfer_leadership(2).await;
        assert!(is_complete(start).await, "the renewal is newer than the checkpoint");
    }
}
