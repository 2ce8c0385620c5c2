//! Sends random requests to the Quorate members of mixed clusters, and checks that all members keep equal data.
//!
//! The requests are about keys, nested transactions, leases, users and roles, with many mistakes. They
//! are sent one at a time, each to one of the two Quorate members. The etcd member receives none,
//! because members of etcd 3.5 and 3.6 can diverge from each other after some of these requests.

use api::etcdserverpb as pb;
use api::etcdserverpb::auth_client::AuthClient;
use api::version::VERSION;
use differential::generator::with_users;
use differential::{CURRENT, Load, Request, Step};
use process::users::{log_in, with_token};
use process::{Cluster, Options, Program, Rng, TIMEOUT, subject};
use quorate_interop::store::Database;
use std::time::{Duration, Instant};
use testkit::figures;
use tokio::time::sleep;

const STEPS: usize = 250;

/// The Quorate members of a cluster.
const QUORATE_MEMBERS: [usize; 2] = [0, 2];

/// Buckets whose content depends only on the requests.
const BUCKETS: [&str; 5] = ["auth", "authRoles", "authUsers", "key", "lease"];

/// Returns the steps that replace `step`, so that the data of older members can be compared.
///
/// Compat: hashes of 3.5.1 differ if the last compacted revision is a deletion.
fn comparable(step: Step, version: &str) -> Vec<Step> {
    if !matches!(step, Step::Unary(Request::Compact(_))) || version != "3.5.1" {
        return vec![step];
    }
    let put = pb::PutRequest { key: "~compact".into(), ..Default::default() };
    let compact = pb::CompactionRequest { revision: CURRENT, physical: true };
    vec![Step::Unary(Request::Put(put)), Step::Unary(Request::Compact(compact))]
}

/// Returns a member's data in the buckets that must be equal.
async fn data(cluster: &Cluster, member: usize) -> Database {
    let mut database = Database::fetch(cluster.members[member].channel()).await.unwrap();
    database.0.retain(|name, _| BUCKETS.iter().any(|bucket| bucket.as_bytes() == name));
    database
}

/// Waits until the data of all members is equal. Returns the difference if it never is.
async fn difference(cluster: &Cluster) -> Option<String> {
    let deadline = Instant::now() + TIMEOUT / 4;
    loop {
        let first = data(cluster, 0).await;
        let mut difference = None;
        for member in 1..cluster.members.len() {
            let other = data(cluster, member).await;
            let found = first.difference(&other).map(|found| format!("m0 and m{member}: {found}"));
            difference = difference.or(found);
        }
        if difference.is_none() || Instant::now() > deadline {
            return difference;
        }
        sleep(Duration::from_millis(50)).await;
    }
}

/// Runs programs at the Quorate members of a cluster with one member of an etcd release.
async fn run(version: &str) {
    let Some(etcd) = Program::etcd(version) else {
        return;
    };
    let programs = [subject(), etcd, subject()];
    let options = Options::without_sync().with_rare_elections().flag("--bcrypt-cost=4");
    let seeds = testkit::seeds_up_to(2, 50);
    let (mut requests, mut rejected) = (0, 0);
    for seed in seeds.clone() {
        // Compat: 3.5.1 sorts more than 12 permissions differently. Roles of a new cluster have fewer.
        let cluster = tokio::task::block_in_place(|| Cluster::start(&programs, &options));
        let mut rng = Rng::new(seed);
        let mut clients = Vec::new();
        for member in QUORATE_MEMBERS {
            clients.push(Load::connect(cluster.members[member].channel()).await.unwrap());
        }
        for step in with_users(seed, STEPS) {
            let steps = comparable(step, version);
            // Members record an alarm for the member that receives the request, so always send it to the same one.
            let is_alarm = matches!(steps[..], [Step::Unary(Request::Alarm(_))]);
            let chosen = if is_alarm { 0 } else { rng.below(clients.len()) };
            for (index, client) in clients.iter_mut().enumerate() {
                // All clients log in as the same user.
                if index == chosen || matches!(steps[..], [Step::Switch(..)]) {
                    client.run(&steps).await.unwrap();
                }
            }
        }
        requests += clients.iter().map(|client| client.requests).sum::<u64>();
        rejected += clients.iter().map(|client| client.rejected).sum::<u64>();
        disable_authentication(&cluster).await;
        let found = difference(&cluster).await;
        assert_eq!(found, None, "seed {seed} with etcd {version}");
        cluster.equal_hashes().await;
        cluster.members.iter().for_each(process::Server::assert_no_panic);
    }
    figures::note(
        &format!("random-requests-{version}"),
        format!(
            "seeds {seeds:?}: {requests} requests, {rejected} rejected, equal data at all members"
        ),
    );
}

/// Disables authentication if a program left it enabled, so that hashes can be read without a login.
async fn disable_authentication(cluster: &Cluster) {
    let member = &cluster.members[QUORATE_MEMBERS[0]];
    if let Ok(root) = log_in(member, "root", "secret").await {
        let disable = with_token(&root, pb::AuthDisableRequest {});
        AuthClient::new(member.channel()).auth_disable(disable).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_of_etcd_3_5_keep_equal_data() {
    run("3.5.1").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_of_etcd_3_6_keep_equal_data() {
    run("3.6.17").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_of_etcd_3_7_keep_equal_data() {
    run(VERSION).await;
}
