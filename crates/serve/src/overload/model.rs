//! Tests the fair queue, the pool and the write window together, on a paused clock. The seed determines the clients,
//! their costs and timeouts, and the syncs of a simulated log.
//!
//! The model is perfect sharing: each identity that always has waiting writes gets an equal part of the log, and each
//! of its connections an equal part of that. A quiet client waits for little more than the work of its own sync.

use super::account::Account;
use super::write_window::{OpenWrite, WriteWindow};
use futures_util::future::join_all;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use testkit::Rng;
use tokio::sync::{Notify, oneshot};
use tokio::task::{LocalSet, spawn_local};
use tokio::time::{Instant, sleep, timeout};

/// The cost that the log processes in a millisecond, in addition to the time of its syncs.
const COST_PER_MS: u64 = 128;

/// The cost that each greedy identity keeps waiting. It exceeds the widest window.
const BACKLOG: u64 = 10_000;

const MEAN_COST_MAX: u64 = 64;

/// A member whose log syncs all admitted writes together.
struct Member {
    window: Arc<WriteWindow>,
    rng: RefCell<Rng>,
    sync_ms: u64,
    /// The additional time of the next sync.
    stall_ms: Cell<u64>,
    admitted: RefCell<Vec<(OpenWrite, Instant, oneshot::Sender<()>)>>,
    has_admitted: Notify,
    committed_cost: Cell<u64>,
}

impl Member {
    fn start(seed: u64) -> Rc<Self> {
        let mut rng = Rng::new(seed);
        let member = Rc::new(Self {
            window: WriteWindow::new(u64::MAX),
            sync_ms: 1 + rng.below(4),
            rng: rng.into(),
            stall_ms: Cell::default(),
            admitted: RefCell::default(),
            has_admitted: Notify::new(),
            committed_cost: Cell::default(),
        });
        spawn_local(Rc::clone(&member).run_log());
        member
    }

    fn draw(&self, min: u64, max: u64) -> u64 {
        min + self.rng.borrow_mut().below(max - min + 1)
    }

    async fn run_log(self: Rc<Self>) {
        loop {
            self.has_admitted.notified().await;
            let group = self.admitted.take();
            let cost: u64 = group.iter().map(|(write, ..)| write.ticket.cost()).sum();
            sleep(Duration::from_millis(self.sync_ms + self.stall_ms.take() + cost / COST_PER_MS))
                .await;
            self.committed_cost.update(|total| total + cost);
            for (write, admitted_at, response) in group {
                write.close(Some(admitted_at.elapsed()));
                response.send(()).expect("the caller waits");
            }
        }
    }

    /// Returns false if the write was not admitted within `limit`.
    async fn write(&self, account: &Arc<Account>, cost: u64, limit: Duration) -> bool {
        let mut write = self.window.open(account, cost, cost).expect("the queue has no limit");
        if timeout(limit, write.ticket.granted()).await.is_err() {
            return false;
        }
        let (response, committed) = oneshot::channel();
        self.admitted.borrow_mut().push((write, Instant::now(), response));
        self.has_admitted.notify_one();
        committed.await.is_ok()
    }

    /// Starts the callers of a greedy identity. Returns the cost that each of its connections has committed.
    fn flood(self: &Rc<Self>, identity: &str) -> Vec<Rc<Cell<u64>>> {
        let (connections, mean_cost) = (self.draw(1, 4), self.draw(16, MEAN_COST_MAX));
        // The short timeout is far below the time that the backlog takes.
        let limit = Duration::from_millis(if self.draw(0, 1) == 0 { 100 } else { 10_000 });
        let connect = |_| {
            let (account, committed) = (Arc::new(Account::new(None, identity)), Rc::default());
            for _ in 0..self.draw(1, 2) * BACKLOG / connections / mean_cost {
                let (member, account) = (Rc::clone(self), Arc::clone(&account));
                let committed: Rc<Cell<u64>> = Rc::clone(&committed);
                spawn_local(async move {
                    loop {
                        let cost = member.draw(1, 2 * mean_cost);
                        if member.write(&account, cost, limit).await {
                            committed.update(|total| total + cost);
                        }
                    }
                });
            }
            committed
        };
        (0..connections).map(connect).collect()
    }
}

/// Asserts that all `shares` are equal, except for a tenth and a few writes.
fn assert_equal(shares: &[u64], description: &str) {
    let fair = shares.iter().sum::<u64>() / shares.len() as u64;
    let is_fair = |share: &u64| share.abs_diff(fair) <= fair / 10 + 8 * MEAN_COST_MAX;
    assert!(fair > 0 && shares.iter().all(is_fair), "{description}: {shares:?}");
}

async fn run(seed: u64) {
    let (member, quiet) = (Member::start(seed), Arc::new(Account::new(None, "quiet")));
    let put = async || assert!(member.write(&quiet, 1, Duration::from_secs(60)).await);
    for _ in 0..member.draw(4, 8) {
        put().await;
    }
    // Simultaneous writes share one sync, which can be slow.
    member.stall_ms.set(member.draw(0, 1) * member.draw(100, 1000));
    join_all((0..member.draw(1, 20)).map(|_| put())).await;

    let greedy: Vec<_> = (0..member.draw(2, 3)).map(|n| member.flood(&n.to_string())).collect();
    let overtaking_cost_max = 5 * COST_PER_MS * (member.sync_ms + 2);
    while member.committed_cost.get() < 10 * BACKLOG {
        if member.draw(0, 20) == 0 {
            member.stall_ms.set(member.draw(20, 300));
        }
        let before = member.committed_cost.get();
        put().await;
        let overtaking_cost = member.committed_cost.get() - before;
        assert!(
            overtaking_cost <= overtaking_cost_max,
            "QUORATE_SEED={seed}: the quiet client has waited for a cost of {overtaking_cost}"
        );
    }

    let mut identities = Vec::new();
    for connections in greedy {
        let shares: Vec<u64> = connections.iter().map(|committed| committed.get()).collect();
        assert_equal(&shares, &format!("QUORATE_SEED={seed}: the shares of connections"));
        identities.push(shares.iter().sum());
    }
    assert_equal(&identities, &format!("QUORATE_SEED={seed}: the shares of identities"));
}

#[tokio::test(start_paused = true)]
async fn greedy_clients_get_equal_shares_and_a_quiet_one_hardly_waits() {
    for seed in testkit::seeds_from_environment().unwrap_or(0..12) {
        LocalSet::new().run_until(run(seed)).await;
    }
}
