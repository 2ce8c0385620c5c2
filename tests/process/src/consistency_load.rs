//! A load for tests that inject faults: clients that write and read, and check the consistency of the results.
//!
//! Each writer has its own key and writes the numbers 1, 2, 3, ... to it, each with the condition that the key has the
//! previous number, so that it can repeat a write whose response was lost. A read must not return less than the number
//! that was acknowledged or read before the read started, and not more than the number that was sent before it ended.

use crate::{Rng, TIMEOUT};
use api::etcdserverpb as pb;
use api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use api::etcdserverpb::kv_client::KvClient;
use api::etcdserverpb::request_op::Request;
use bytes::Bytes;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;

const WRITERS: usize = 6;
const READERS: usize = 4;

/// The time after which a client continues at the next member.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(1);

/// The state of a writer's key.
#[derive(Debug, Default)]
struct Register {
    /// The highest number that was acknowledged or read.
    acknowledged_number: AtomicU64,
    /// The highest number that was sent.
    sent_number: AtomicU64,
}

/// The keys and their state, which all clients share.
#[derive(Debug)]
pub struct ConsistencyLoad {
    registers: [Register; WRITERS],
    stop: AtomicBool,
    has_ended: watch::Sender<bool>,
    reads: AtomicU64,
    /// The time of the last acknowledgement, and the longest interval without one since the last call of
    /// [`ConsistencyLoad::longest_write_gap`].
    write_gap: Mutex<(Instant, Duration)>,
}

impl ConsistencyLoad {
    /// The start of the range with all keys.
    pub const FIRST: &[u8] = b"writer/";
    /// The end of the range with all keys.
    pub const END: &[u8] = b"writer0";

    /// Starts writers and readers on connections to all members.
    #[must_use]
    pub fn start(channels: &[Channel]) -> (Arc<Self>, JoinSet<()>) {
        let load = Arc::new(Self {
            registers: Default::default(),
            stop: AtomicBool::new(false),
            has_ended: watch::Sender::new(false),
            reads: AtomicU64::new(0),
            write_gap: Mutex::new((Instant::now(), Duration::ZERO)),
        });
        let mut clients = JoinSet::new();
        for writer in 0..WRITERS {
            clients.spawn(write(Arc::clone(&load), writer, channels.to_vec()));
        }
        for reader in 0..READERS {
            clients.spawn(read(Arc::clone(&load), reader as u64 + 1, channels.to_vec()));
        }
        (load, clients)
    }

    /// Sends a put every 5 ms, to the members in turn, without waiting for earlier ones. Without this, the timeouts of the
    /// other clients round [`Self::longest_write_gap`] up to seconds.
    pub async fn probe(self: Arc<Self>, channels: Vec<Channel>) {
        for turn in (0..channels.len()).cycle() {
            if self.must_stop() {
                return;
            }
            let (load, mut client) = (Arc::clone(&self), KvClient::new(channels[turn].clone()));
            tokio::spawn(async move {
                let put = pb::PutRequest { key: "probe".into(), ..pb::PutRequest::default() };
                if let Ok(Ok(_)) = timeout(CLIENT_TIMEOUT, client.put(put)).await {
                    load.end_write_gap();
                }
            });
            sleep(Duration::from_millis(5)).await;
        }
    }

    /// Stops the clients.
    ///
    /// # Panics
    /// If a client has read an inconsistent value or lost a write.
    pub async fn end(&self, mut clients: JoinSet<()>) {
        self.stop.store(true, Ordering::SeqCst);
        while let Some(result) = clients.join_next().await {
            result.expect("the clients found no inconsistency");
        }
        self.has_ended.send_replace(true);
    }

    /// Returns the keys of all writers, with the last acknowledged number of each.
    pub fn keys(&self) -> impl Iterator<Item = (Bytes, u64)> {
        let numbers = self
            .registers
            .iter()
            .map(|register| register.acknowledged_number.load(Ordering::SeqCst));
        (0..WRITERS).map(key).zip(numbers)
    }

    /// Parses the number in a value.
    ///
    /// # Panics
    /// If the value is not a number.
    #[must_use]
    pub fn number(value: &[u8]) -> u64 {
        String::from_utf8_lossy(value).parse().expect("the value is a number")
    }

    fn must_stop(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    /// Returns true if all clients have stopped.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        *self.has_ended.borrow()
    }

    /// Waits until all clients have stopped.
    pub async fn wait_for_end(&self) {
        // The sender exists as long as this value.
        let _ = self.has_ended.subscribe().wait_for(|has_ended| *has_ended).await;
    }

    /// Returns the number of acknowledged writes.
    #[must_use]
    pub fn written(&self) -> u64 {
        self.registers
            .iter()
            .map(|register| register.acknowledged_number.load(Ordering::SeqCst))
            .sum()
    }

    /// Returns the number of successful reads.
    #[must_use]
    pub fn reads(&self) -> u64 {
        self.reads.load(Ordering::Relaxed)
    }

    /// Returns the longest time without an acknowledgement since the last call.
    pub fn longest_write_gap(&self) -> Duration {
        self.end_write_gap();
        std::mem::take(&mut self.write_gap().1)
    }

    /// Waits until every writer has received an acknowledgement for a write that it started after this call.
    ///
    /// # Panics
    /// If this takes longer than [`TIMEOUT`].
    pub async fn wait_for_progress(&self) {
        let before: Vec<u64> = self
            .registers
            .iter()
            .map(|register| register.sent_number.load(Ordering::SeqCst))
            .collect();
        let deadline = Instant::now() + TIMEOUT;
        let has_progress = |(register, before): (&Register, &u64)| {
            register.acknowledged_number.load(Ordering::SeqCst) > *before
        };
        while !self.registers.iter().zip(&before).all(has_progress) {
            assert!(Instant::now() < deadline, "a writer makes no progress: {self:?}");
            sleep(Duration::from_millis(2)).await;
        }
    }

    /// Updates the longest interval without an acknowledgement, which ends now.
    fn end_write_gap(&self) {
        let mut write_gap = self.write_gap();
        let (last, longest) = *write_gap;
        *write_gap = (Instant::now(), longest.max(last.elapsed()));
    }

    fn write_gap(&self) -> MutexGuard<'_, (Instant, Duration)> {
        self.write_gap.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn key(writer: usize) -> Bytes {
    Bytes::from([ConsistencyLoad::FIRST, writer.to_string().as_bytes()].concat())
}

/// Changes the key from `next` - 1 to `next`. After success, the cluster has acknowledged `next`.
async fn set(channel: Channel, writer: usize, next: u64) -> Result<(), tonic::Status> {
    let target_union = Some(match next {
        1 => TargetUnion::CreateRevision(0),
        next => TargetUnion::Value((next - 1).to_string().into()),
    });
    let target = if next == 1 { CompareTarget::Create } else { CompareTarget::Value };
    let compare = pb::Compare {
        result: CompareResult::Equal as i32,
        target: target as i32,
        key: key(writer),
        target_union,
        ..pb::Compare::default()
    };
    let put = pb::PutRequest {
        key: key(writer),
        value: next.to_string().into(),
        ..pb::PutRequest::default()
    };
    let get = pb::RangeRequest { key: key(writer), ..pb::RangeRequest::default() };
    let op = |request| pb::RequestOp { request: Some(request) };
    let txn = pb::TxnRequest {
        compare: vec![compare],
        success: vec![op(Request::RequestPut(put))],
        failure: vec![op(Request::RequestRange(get))],
    };
    let response = KvClient::new(channel).txn(txn).await?.into_inner();
    if response.succeeded {
        return Ok(());
    }
    // An earlier attempt to write the same number has succeeded.
    let Some(pb::response_op::Response::ResponseRange(found)) =
        response.responses.into_iter().next().and_then(|op| op.response)
    else {
        panic!("the response to a range request is no range");
    };
    let current = found.kvs.first().map_or(0, |kv| ConsistencyLoad::number(&kv.value));
    assert_eq!(current, next, "writer {writer}: an acknowledged write is lost");
    Ok(())
}

async fn write(load: Arc<ConsistencyLoad>, writer: usize, channels: Vec<Channel>) {
    let (register, mut member) = (&load.registers[writer], writer);
    let mut next = 1;
    while !load.must_stop() {
        register.sent_number.store(next, Ordering::SeqCst);
        let channel = channels[member % channels.len()].clone();
        match timeout(CLIENT_TIMEOUT, set(channel, writer, next)).await {
            Ok(Ok(())) => {
                register.acknowledged_number.fetch_max(next, Ordering::SeqCst);
                load.end_write_gap();
                next += 1;
            }
            Ok(Err(_)) => {
                member += 1;
                sleep(Duration::from_millis(5)).await;
            }
            Err(_) => member += 1,
        }
    }
}

async fn read(load: Arc<ConsistencyLoad>, seed: u64, channels: Vec<Channel>) {
    let mut rng = Rng::new(seed);
    while !load.must_stop() {
        let writer = rng.below(WRITERS);
        let register = &load.registers[writer];
        let channel = channels[rng.below(channels.len())].clone();
        let number_min = register.acknowledged_number.load(Ordering::SeqCst);
        let range = pb::RangeRequest { key: key(writer), ..pb::RangeRequest::default() };
        let Ok(Ok(found)) = timeout(CLIENT_TIMEOUT, KvClient::new(channel).range(range)).await
        else {
            sleep(Duration::from_millis(5)).await;
            continue;
        };
        let found =
            found.into_inner().kvs.first().map_or(0, |kv| ConsistencyLoad::number(&kv.value));
        let number_max = register.sent_number.load(Ordering::SeqCst);
        let allowed = number_min..=number_max;
        assert!(allowed.contains(&found), "read {found}, which is not in {allowed:?}");
        register.acknowledged_number.fetch_max(found, Ordering::SeqCst);
        load.reads.fetch_add(1, Ordering::Relaxed);
    }
}
