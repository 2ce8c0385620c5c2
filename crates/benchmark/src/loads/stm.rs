//! `stm` (software transactional memory): transactions of several keys, which are retried after a conflict, or
//! protected by a lock.
//!
//! Unlike the other loads, this one uses the client library, because the library is what it measures. The measured CPU
//! time of this program therefore includes the time of the library.

use crate::args::{Locker, Stm};
use crate::bench::Bench;
use crate::keys::{Rng, key};
use crate::recorder::Recorder;
use crate::wire::Failure;
use anyhow::{Context as _, Result, ensure};
use api::Code;
use api::v3lockpb::lock_client::LockClient;
use api::v3lockpb::{LockRequest, UnlockRequest};
use bytes::Bytes;
use client::concurrency::Session;
use client::{Client, Config};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::task::LocalSet;
use tonic::transport::{Channel, Endpoint};

/// The name of the lock.
const LOCK: &str = "stm";

/// The time to live, in seconds, of the lease that holds the lock. If a client fails, its lock is released after this
/// time.
const LOCK_TTL: i64 = 60;

/// Runs the sub-command.
pub(crate) fn run(mut bench: Bench, flags: &Stm) -> Result<()> {
    ensure!(
        flags.keys_per_txn <= flags.keys,
        "expected --keys-per-txn no larger than --keys, got {} of {}",
        flags.keys_per_txn,
        flags.keys
    );
    let common = bench.common.clone();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let recorders = Rc::new(RefCell::new([bench.recorder("stm")]));
    let before = bench.meter.read()?;
    let result = runtime.block_on(LocalSet::new().run_until(async {
        let connect = |_| Config::new(common.endpoints.clone()).connect().context("--endpoints");
        let clients = (0..common.conns).map(connect).collect::<Result<Vec<_>>>()?;
        let next_number = Rc::new(Cell::new(0));
        let ends_at = common.seconds.map(|duration| Instant::now() + duration);
        let tasks = (0..common.clients).map(|number| {
            let stm_client = StmClient {
                client: clients[number % clients.len()].clone(),
                flags: flags.clone(),
                value: Rng::new(number as u64).bytes(flags.val_size),
                rng: Rng::new(number as u64 + 1),
                next_number: Rc::clone(&next_number),
                ends_at,
                recorders: Rc::clone(&recorders),
            };
            tokio::task::spawn_local(stm_client.run())
        });
        for task in tasks.collect::<Vec<_>>() {
            task.await??;
        }
        Ok::<_, anyhow::Error>(())
    }));
    result?;
    let after = bench.meter.read()?;
    let recorders = recorders.borrow();
    let cost = bench.meter.cost(before, after, recorders[0].count())?;
    bench.show(&recorders[0], cost.seconds)?;
    crate::bench::print_cost(&cost);
    bench.finish()
}

/// The lock that a client holds during its transactions.
enum Lock {
    /// No lock: a transaction is retried after a conflict.
    None,
    /// The lock that the client library implements with keys.
    Client(Session),
    /// The server's Lock service. The session provides the lease.
    Server(Session, LockClient<Channel>),
}

/// A client of the load, which runs one transaction at a time.
struct StmClient {
    client: Client,
    flags: Stm,
    value: Bytes,
    rng: Rng,
    /// The number of the next transaction, shared by all clients.
    next_number: Rc<Cell<u64>>,
    /// The end of a run with a time limit. With `None`, the run ends after `--total` transactions.
    ends_at: Option<Instant>,
    recorders: Rc<RefCell<[Recorder; 1]>>,
}

impl StmClient {
    async fn run(mut self) -> Result<()> {
        let mut lock = match self.flags.stm_locker {
            Locker::Stm => Lock::None,
            Locker::LockClient => Lock::Client(Session::new(&self.client, LOCK_TTL).await?),
            Locker::LockRpc => {
                let session = Session::new(&self.client, LOCK_TTL).await?;
                let endpoint = self
                    .client
                    .endpoints()
                    .first()
                    .map_or(String::new(), |endpoint| endpoint.to_string());
                let url =
                    if endpoint.contains("://") { endpoint } else { format!("http://{endpoint}") };
                let channel = Endpoint::from_shared(url).context("--endpoints")?.connect_lazy();
                Lock::Server(session, LockClient::new(channel))
            }
        };
        let started_at = Instant::now();
        loop {
            let number = self.next_number.replace(self.next_number.get() + 1);
            let is_complete = match self.ends_at {
                Some(ends_at) => Instant::now() >= ends_at,
                None => number >= self.flags.total,
            };
            if is_complete {
                break;
            }
            // With `--rate`, each transaction is due at a fixed time. Its latency counts from that time, even if it
            // starts later.
            let mut due = Instant::now();
            if self.flags.rate > 0.0 {
                due = started_at + Duration::from_secs_f64(number as f64 / self.flags.rate);
                tokio::time::sleep_until(due.into()).await;
            }
            // The keys, and whether each is written instead of read.
            let steps: Vec<(Bytes, bool)> = (0..self.flags.keys_per_txn)
                .map(|_| {
                    let key = key("", KEY_BYTES, self.rng.below(self.flags.keys));
                    (key, self.rng.below(100) < self.flags.txn_wr_percent)
                })
                .collect();
            let result = match &mut lock {
                Lock::None => self.run_txn(&steps).await,
                Lock::Client(session) => self.run_txn_with_client_lock(session, &steps).await,
                Lock::Server(session, locks) => {
                    self.run_txn_with_server_lock(session, locks, &steps).await
                }
            };
            let recorder = &mut self.recorders.borrow_mut()[0];
            match result {
                Ok(()) => recorder.succeeded(due, Instant::now()),
                Err(error) => recorder.failed(&error),
            }
        }
        Ok(())
    }

    async fn run_txn_with_client_lock(
        &self,
        session: &Session,
        steps: &[(Bytes, bool)],
    ) -> Result<(), Failure> {
        let failure = |error: client::concurrency::Error| {
            Failure::new(Code::Unknown, format!("acquiring the lock failed: {error}"))
        };
        let lock = session.lock(LOCK).await.map_err(failure)?;
        let result = self.run_txn(steps).await;
        lock.unlock().await.map_err(failure)?;
        result
    }

    async fn run_txn_with_server_lock(
        &self,
        session: &Session,
        locks: &mut LockClient<Channel>,
        steps: &[(Bytes, bool)],
    ) -> Result<(), Failure> {
        let failure = |status: tonic::Status| {
            Failure::new(Code::Unknown, format!("acquiring the lock failed: {}", status.message()))
        };
        let request = LockRequest { name: LOCK.into(), lease: session.lease() };
        let key = locks.lock(request).await.map_err(failure)?.into_inner().key;
        let result = self.run_txn(steps).await;
        locks.unlock(UnlockRequest { key }).await.map_err(failure)?;
        result
    }

    async fn run_txn(&self, steps: &[(Bytes, bool)]) -> Result<(), Failure> {
        let result = self
            .client
            .atomically(async |keys| {
                for (key, writes) in steps {
                    if *writes {
                        keys.put(&**key, &*self.value);
                    } else {
                        keys.get(&**key).await?;
                    }
                }
                Ok(())
            })
            .await;
        result.map_err(|error| Failure::new(error.code(), error.to_string()))
    }
}

/// The size of a key in bytes.
const KEY_BYTES: usize = 8;
