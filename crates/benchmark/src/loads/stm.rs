//! `stm` (software transactional memory): transactions of several keys, which are retried after a conflict, or
//! protected by a lock.
//!
//! The other loads send their requests with the benchmark's own scheduler and connections (`engine.rs`). This load uses
//! the client library instead, because it measures that library. The measured CPU time of this program therefore
//! includes the time of the library. `--warmup` is ignored.

use crate::args::{Common, Locker, Stm};
use crate::bench::Bench;
use crate::keys::{Rng, key};
use crate::recorder::Recorder;
use crate::wire::Failure;
use anyhow::{Context as _, Result, ensure};
use api::Code;
use api::v3lockpb::lock_client::LockClient;
use api::v3lockpb::{LockRequest, UnlockRequest};
use bytes::Bytes;
use client::Client;
use client::concurrency::Session;
use futures_util::TryFutureExt as _;
use hyper_util::rt::TokioIo;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::task::LocalSet;
use tonic::metadata::MetadataMap;
use tonic::transport::{Channel, Endpoint};

/// The name of the lock.
const LOCK_NAME: &str = "stm";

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
        let connect = |_| {
            common.credentials.client_config(&common.endpoints).connect().context("--endpoints")
        };
        let connections = (0..common.conns).map(connect).collect::<Result<Vec<_>>>()?;
        let mut metadata = MetadataMap::new();
        if let Some(token) = bench.pool.auth_token() {
            metadata.insert("token", token.parse()?);
        }
        let next_txn_number = Rc::new(Cell::new(0));
        let ends_at = common.seconds.map(|duration| Instant::now() + duration);
        let tasks = (0..common.clients).map(|number| {
            let stm_client = StmClient {
                client: connections[number % connections.len()].clone(),
                metadata: metadata.clone(),
                flags: flags.clone(),
                value: Rng::new(number as u64).bytes(flags.val_size),
                rng: Rng::new(number as u64 + 1),
                next_txn_number: Rc::clone(&next_txn_number),
                ends_at,
                recorders: Rc::clone(&recorders),
            };
            tokio::task::spawn_local(stm_client.run(common.clone()))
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

/// Returns a connection to the first endpoint.
fn channel(common: &Common) -> Result<Channel> {
    let (address, dialer) =
        (common.credentials.address(&common.endpoints[0])?, common.credentials.dialer()?);
    let connector = tower::service_fn(move |_| {
        let (address, dialer) = (address.clone(), dialer.clone());
        async move { dialer.connect(&address, crate::bench::DIAL_TIMEOUT).await }
            .map_ok(TokioIo::new)
    });
    Ok(Endpoint::from_static("http://localhost").connect_with_connector_lazy(connector))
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
    /// The headers for the server's Lock service.
    metadata: MetadataMap,
    flags: Stm,
    value: Bytes,
    rng: Rng,
    /// The number of the next transaction, shared by all clients.
    next_txn_number: Rc<Cell<u64>>,
    /// The end of a run with a time limit. With `None`, the run ends after `--total` transactions.
    ends_at: Option<Instant>,
    recorders: Rc<RefCell<[Recorder; 1]>>,
}

impl StmClient {
    async fn run(mut self, common: Common) -> Result<()> {
        let mut lock = match self.flags.stm_locker {
            Locker::Stm => Lock::None,
            Locker::LockClient => Lock::Client(Session::new(&self.client, LOCK_TTL).await?),
            Locker::LockRpc => {
                let session = Session::new(&self.client, LOCK_TTL).await?;
                Lock::Server(session, LockClient::new(channel(&common)?))
            }
        };
        let started_at = Instant::now();
        loop {
            let number = self.next_txn_number.replace(self.next_txn_number.get() + 1);
            let is_run_over = match self.ends_at {
                Some(ends_at) => Instant::now() >= ends_at,
                None => number >= self.flags.total,
            };
            if is_run_over {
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
            let accesses: Vec<(Bytes, bool)> = (0..self.flags.keys_per_txn)
                .map(|_| {
                    let key = key("", KEY_BYTES, self.rng.below(self.flags.keys));
                    (key, self.rng.below(100) < self.flags.txn_wr_percent)
                })
                .collect();
            let result = match &mut lock {
                Lock::None => self.run_txn(&accesses).await,
                Lock::Client(session) => self.run_txn_with_client_lock(session, &accesses).await,
                Lock::Server(session, service) => {
                    self.run_txn_with_server_lock(session, service, &accesses).await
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
        accesses: &[(Bytes, bool)],
    ) -> Result<(), Failure> {
        let failure = |error: client::concurrency::Error| {
            Failure::new(Code::Unknown, format!("acquiring or releasing the lock failed: {error}"))
        };
        let lock = session.lock(LOCK_NAME).await.map_err(failure)?;
        let result = self.run_txn(accesses).await;
        lock.unlock().await.map_err(failure)?;
        result
    }

    async fn run_txn_with_server_lock(
        &self,
        session: &Session,
        service: &mut LockClient<Channel>,
        accesses: &[(Bytes, bool)],
    ) -> Result<(), Failure> {
        let failure = |status: tonic::Status| {
            Failure::new(
                Code::Unknown,
                format!("acquiring or releasing the lock failed: {}", status.message()),
            )
        };
        let request = LockRequest { name: LOCK_NAME.into(), lease: session.lease() };
        let key = service.lock(self.request(request)).await.map_err(failure)?.into_inner().key;
        let result = self.run_txn(accesses).await;
        service.unlock(self.request(UnlockRequest { key })).await.map_err(failure)?;
        result
    }

    fn request<T>(&self, message: T) -> tonic::Request<T> {
        tonic::Request::from_parts(self.metadata.clone(), <_>::default(), message)
    }

    /// Reads or writes the keys in one transaction, which the client library retries after a conflict.
    async fn run_txn(&self, accesses: &[(Bytes, bool)]) -> Result<(), Failure> {
        let result = self
            .client
            .atomically(async |txn| {
                for (key, is_write) in accesses {
                    if *is_write {
                        txn.put(&**key, &*self.value);
                    } else {
                        txn.get(&**key).await?;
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
