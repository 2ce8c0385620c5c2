//! `--initial-cluster-state=auto`: members without data create their cluster or join it, without commands of an operator.

mod mishaps;
mod repairs;
mod strangers;

use client::Client;
use quorate_process::{Options, Server, TIMEOUT, equal_hashes, subject};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::task::{JoinHandle, block_in_place};
use tokio::time::{Instant, sleep, timeout};

/// The time between two checks of a condition.
const POLL_PERIOD: Duration = Duration::from_millis(20);

/// Prepares the members `m0`, `m1` and so on. Each has the first `listed` ones in `--initial-cluster`.
pub(crate) fn prepare(count: usize, listed: usize) -> Vec<Server> {
    let member = |index| {
        let options = Options { name: format!("m{index}"), ..Options::without_sync() }
            .with_drawn_workers(testkit::first_seed());
        Server::prepare(&subject(), options.flag("--initial-cluster-state=auto"))
    };
    let mut members: Vec<Server> = (0..count).map(member).collect();
    let all = initial_cluster(&members[..listed]);
    members.iter_mut().for_each(|member| member.add_flag(&all));
    members
}

/// Returns the flag with these members.
pub(crate) fn initial_cluster(members: &[Server]) -> String {
    let urls = members.iter().map(|member| format!("{}={}", member.name(), member.peer_url()));
    format!("--initial-cluster={}", urls.collect::<Vec<_>>().join(","))
}

pub(crate) fn start(members: &mut [Server]) {
    block_in_place(|| {
        members.iter_mut().for_each(Server::spawn);
        members.iter().for_each(Server::wait_ready);
    });
}

/// Kills a member, and deletes its data.
fn lose_data(member: &mut Server) {
    member.kill();
    member.delete_data();
}

pub(crate) fn client(members: &[Server]) -> Client {
    let urls = members.iter().map(|member| format!("http://{}", member.client_address()));
    Client::connect(urls).expect("the URLs are valid")
}

/// Returns a client that also reaches a member that has not caught up since its start.
pub(crate) fn tool(member: &Server) -> Client {
    let config = client::Config::new([format!("http://{}", member.client_address())]);
    config.allow_old().timeout(TIMEOUT).connect().expect("the URL is valid")
}

/// Waits until the cluster consists of these members, and all of them are voters.
pub(crate) async fn wait_for_voters(members: &[Server]) {
    let deadline = Instant::now() + TIMEOUT;
    // A learner rejects calls until it has applied its own promotion, so each member must confirm the list.
    for server in members {
        let client = client(std::slice::from_ref(server));
        loop {
            let listed = client.members().await.map(|list| list.members);
            if let Ok(listed) = &listed
                && listed.len() == members.len()
                && listed.iter().all(|member| !member.is_learner && !member.name.is_empty())
            {
                break;
            }
            assert!(Instant::now() < deadline, "{listed:?}; {}", server.log());
            sleep(POLL_PERIOD).await;
        }
    }
}

/// Waits until a member logs a text.
pub(crate) async fn wait_for_log(member: &Server, text: &str) {
    let deadline = Instant::now() + TIMEOUT;
    while !member.log().contains(text) {
        assert!(Instant::now() < deadline, "{text:?} is not in the log: {}", member.log());
        sleep(POLL_PERIOD).await;
    }
}

/// Writes keys until the test ends and more than ten are acknowledged. All acknowledged writes must survive.
struct Writer {
    stop: Arc<AtomicBool>,
    task: JoinHandle<Vec<String>>,
}

impl Writer {
    fn start(client: Client) -> Self {
        let stop = Arc::<AtomicBool>::default();
        let stopped = Arc::clone(&stop);
        let task = tokio::spawn(async move {
            let mut acknowledged = Vec::new();
            for number in 0.. {
                if stopped.load(Ordering::Relaxed) && acknowledged.len() > 10 {
                    break;
                }
                let key = format!("written/{number:06}");
                if client.put(&*key, "value").await.is_ok() {
                    acknowledged.push(key);
                }
                sleep(Duration::from_millis(2)).await;
            }
            acknowledged
        });
        Self { stop, task }
    }

    /// Stops, and checks that the members have all acknowledged writes. Returns their number.
    async fn check(self, members: &[Server]) -> usize {
        self.stop.store(true, Ordering::Relaxed);
        let joined = timeout(TIMEOUT, self.task).await.expect("enough writes succeed");
        let acknowledged = joined.expect("the writer does not panic");
        let found =
            client(members).get("written/").prefix().await.expect("the cluster has a quorum");
        let found: Vec<&str> = found.kvs.iter().map(|kv| kv.key_str().expect("text")).collect();
        for key in &acknowledged {
            assert!(found.binary_search(&&**key).is_ok(), "{key} was acknowledged, and is lost");
        }
        let channels: Vec<_> = members.iter().map(Server::channel).collect();
        equal_hashes(&channels).await;
        acknowledged.len()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_return_without_their_data_and_new_ones_join() {
    let mut members = prepare(5, 3);
    start(&mut members[..3]);
    wait_for_voters(&members[..3]).await;
    let writer = Writer::start(client(&members[..3]));
    // Two members lose their data one after the other.
    for lost in [1, 2] {
        lose_data(&mut members[lost]);
        start(&mut members[lost..=lost]);
        wait_for_voters(&members[..3]).await;
    }
    // Two new members start at the same time. The first one lists all members, and the second one not even itself.
    // The other members list neither.
    let all = initial_cluster(&members);
    members[3].add_flag(&all);
    start(&mut members[3..]);
    wait_for_voters(&members).await;
    // A member with data does not need the list.
    let alone = initial_cluster(&members[..1]);
    members[0].add_flag(&alone);
    block_in_place(|| {
        members[0].terminate();
        members[0].wait_for_exit();
        members[0].restart();
    });
    wait_for_voters(&members).await;
    assert!(writer.check(&members).await > 10);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_delay_leaves_the_promotion_to_the_tool_that_adds_a_learner() {
    let mut members = prepare(3, 1);
    start(&mut members[..1]);
    let client = client(&members[..1]);
    let added = client.member_add([members[1].peer_url()], true).await.unwrap().member.unwrap();
    members[1].add_flag("--promotion-delay=1h");
    start(&mut members[1..2]);
    // Without the delay, the member would be a voter after this time.
    sleep(Duration::from_secs(1)).await;
    client.member_promote(added.id).await.expect("it is still a learner");

    members[2].add_flag("--promotion-delay=100ms");
    start(&mut members[2..]);
    wait_for_voters(&members).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_member_returns_only_if_a_flag_permits_it() {
    let mut members = prepare(3, 3);
    start(&mut members);
    wait_for_voters(&members).await;
    client(&members).put("key", "value").await.expect("the cluster has a quorum");
    // As after scaling down and up: the member is removed while it is stopped.
    block_in_place(|| {
        members[2].terminate();
        members[2].wait_for_exit();
    });
    let client = client(&members[..2]);
    let listed = client.members().await.expect("the cluster has a quorum").members;
    let removed = listed.iter().find(|member| member.name == "m2").expect("it is listed").id;
    client.member_remove(removed).await.expect("the others are a quorum");
    // It learns of its removal, and exits.
    block_in_place(|| {
        members[2].spawn();
        members[2].wait_for_exit();
    });
    assert!(members[2].data_dir().join("member.removed").exists(), "{}", members[2].log());
    let refusal = "was removed from its cluster";
    crate::lost_disks::assert_predicted(&members[2], refusal);
    mishaps::assert_refused(&mut members[2], refusal);
    members[2].add_flag("--stay-removed=false");
    start(&mut members[2..]);
    wait_for_voters(&members).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_cluster_is_created_while_a_member_may_have_data() {
    let mut members = prepare(3, 3);
    members[..2].iter_mut().for_each(Server::spawn);
    for member in &members[..2] {
        wait_for_log(member, "no reply from m2, which may have data").await;
    }
    // A waiting member stops at once.
    block_in_place(|| {
        members[0].terminate();
        members[0].wait_for_exit();
    });
    assert!(!members[0].data_dir().join("member").exists());
    members[0].spawn();
    members[2].spawn();
    block_in_place(|| members.iter().for_each(Server::wait_ready));
    wait_for_voters(&members).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_without_data_do_not_replace_a_lost_quorum() {
    let mut members = prepare(3, 3);
    start(&mut members);
    wait_for_voters(&members).await;
    client(&members).put("key", "value").await.expect("the cluster has a quorum");
    // The others may have accepted the write without the first member. This linearizable read waits for it.
    client(&members[..1]).get("key").await.expect("the cluster has a quorum");
    members[1..].iter_mut().for_each(lose_data);
    members[1..].iter_mut().for_each(Server::spawn);
    for member in &members[1..] {
        wait_for_log(member, "restart a member that has data with --force-new-cluster").await;
        assert!(!member.data_dir().join("member").exists(), "{}", member.log());
    }
    // The remedy in the log line.
    members[0].add_flag("--force-new-cluster");
    block_in_place(|| {
        members[0].kill();
        members[0].restart();
    });
    members[0].take_flag("--force-new-cluster");
    block_in_place(|| members.iter().for_each(Server::wait_ready));
    wait_for_voters(&members).await;
    for member in &members {
        let client = client(std::slice::from_ref(member));
        let found = client.get("key").await.expect("the member has a quorum");
        assert_eq!(found.kvs[0].value, "value");
    }
}
