//! A greedy client does not hurt the others: fair shares, limits, and a store that frees its own space.

mod full_store;
mod rules;

use crate::rejoin::client;
use api::etcdserverpb::kv_client::KvClient;
use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::{PutRequest, RequestOp, TxnRequest};
use client::{Client, Get, Put};
use quorate_process::{
    Cluster, MemberFault, Options, Server, fill, subject, users, wait_for_status,
};
use std::slice::from_ref;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use testkit::eventually;
use tokio::task::{JoinSet, block_in_place};
use tokio::time::Instant;

fn three_members(options: &Options) -> Cluster {
    block_in_place(|| Cluster::start(&vec![subject(); 3], options))
}

/// Callers that repeat a request until this is dropped.
#[derive(Default)]
struct Greedy {
    tasks: JoinSet<()>,
    successes: Arc<AtomicU64>,
}

impl Greedy {
    fn add<F: Future<Output = bool> + Send>(&mut self, request: impl Fn() -> F + Send + 'static) {
        let successes = Arc::clone(&self.successes);
        self.tasks.spawn(async move {
            loop {
                let response = request();
                successes.fetch_add(response.await.into(), Relaxed);
            }
        });
    }

    fn successes(&self) -> u64 {
        self.successes.load(Relaxed)
    }
}

async fn noise(load: &str, client: Client) -> bool {
    match load {
        "puts" => client.put("noise", vec![0; 256]).await.is_ok(),
        "large" => client.put("noise", vec![0; 1 << 20]).await.is_ok(),
        "lists" => client.get("fill/").prefix().await.is_ok(),
        _ => {
            let txn = client.txn().then(Put::new("noise", ""));
            (1..128)
                .fold(txn, |txn, _| txn.then(Get::new("fill/").prefix().limit(1000)))
                .await
                .is_ok()
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn greedy_clients_cause_no_election_and_cost_no_lease() {
    let cluster = three_members(&Options::default());
    let members = &cluster.members;
    fill(&members[0], 10_000, 256).await;
    let quiet = client(members);
    let lease = quiet.grant(5).await.unwrap().id;
    let (_renewals, term) = (quiet.keep_alive(lease), wait_for_status(&members[0]).await.raft_term);
    for (load, callers, requests) in
        [("puts", 2000, 10_000), ("large", 32, 100), ("lists", 16, 50), ("write-txn", 3, 6)]
    {
        let (clients, mut greedy) =
            (Vec::from_iter(members.chunks(1).map(client)), Greedy::default());
        for client in clients.into_iter().cycle().take(callers) {
            greedy.add(move || noise(load, client.clone()));
        }
        eventually(load, async || {
            quiet.put("quiet", load).lease(lease).await.unwrap();
            greedy.successes() >= requests
        })
        .await;
    }
    for member in members {
        assert_eq!(wait_for_status(member).await.raft_term, term);
    }
    assert!(quiet.time_to_live(lease, false).await.unwrap().ttl > 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn users_with_one_and_with_a_hundred_connections_get_equal_shares() {
    let options = Options::default().with_rare_elections().flag("--memory-budget=1GiB");
    let options = options.flag("--bcrypt-cost=4");
    let mut cluster = Cluster::start_with_proxies(&vec![subject(); 3], &options).await;
    let leader = cluster.leader().await;
    let server = &cluster.members[leader];
    let (root, mut tokens) = (users::enable(server).await, Vec::new());
    for name in ["one", "hundred"] {
        users::add_user(server, &root, name, "secret").await;
        users::permit(server, &root, name).await;
        tokens.push(users::log_in(server, name, "secret").await.unwrap());
    }
    // Only a user with waiting requests can get its share. The requests are small and the members far apart, so that one
    // connection delivers them much faster than even optimized members commit them.
    cluster.set_fault(leader, Some(MemberFault::Delayed(Duration::from_millis(200))));
    let server = &cluster.members[leader];
    let puts = (0..60).map(|key| PutRequest { key: format!("/{key}").into(), ..<_>::default() });
    let success = puts.map(|put| RequestOp { request: Some(Request::RequestPut(put)) }).collect();
    let txn = TxnRequest { success, ..<_>::default() };
    // The widest write window holds about 500 of them. Each user needs more callers, so that some always wait. Without
    // fair shares, the first user would get 31 %.
    let greedy =
        [(&tokens[0], 1, 720), (&tokens[1], 100, 16)].map(|(token, connections, callers)| {
            let mut greedy = Greedy::default();
            for channel in (0..connections).flat_map(|_| vec![server.channel(); callers]) {
                let (token, txn) = (token.clone(), txn.clone());
                greedy.add(move || {
                    let (mut kv, request) =
                        (KvClient::new(channel.clone()), users::with_token(&token, txn.clone()));
                    async move { kv.txn(request).await.is_ok() }
                });
            }
            greedy
        });
    let mut counts = Vec::new();
    // The count starts after the first request of each caller, which also opens the connections.
    for total in [2400, 6400] {
        eventually("the writes", async || {
            greedy.iter().map(Greedy::successes).sum::<u64>() >= total
        })
        .await;
        counts.push(greedy.each_ref().map(Greedy::successes));
    }
    let [one, hundred] = [0, 1].map(|user| counts[1][user] - counts[0][user]);
    let percent = 100 * one / (one + hundred);
    testkit::figures::note("fair-share", format!("{percent} % for one connection beside 100"));
    assert!((40..60).contains(&percent), "{one} and {hundred}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_requests_wait_for_memory_without_blocking_their_connection() {
    let server = Server::start(&subject(), Options::without_sync().flag("--memory-budget=32MiB"));
    let client = client(from_ref(&server));
    let puts: JoinSet<bool> = (0..40).map(|_| noise("large", client.clone())).collect();
    client.put("small", "1").await.unwrap();
    assert_eq!(puts.join_all().await, [true; 40]);
    let effects = client.admin().limit_effects().await.unwrap().rows;
    assert!(
        effects.iter().any(|row| row.limit == "memory budget" && row.delayed > 0),
        "{effects:?}"
    );
}
