//! The work of API servers: updates at fixed times, and a watch of all objects with their previous values.

use crate::objects::{Objects, PREFIX, PREFIX_END};
use api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use api::etcdserverpb::kv_client::KvClient;
use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::watch_client::WatchClient;
use api::etcdserverpb::watch_request::RequestUnion;
use api::etcdserverpb::{
    Compare, PutRequest, RequestOp, TxnRequest, WatchCreateRequest, WatchRequest,
};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use parking_lot::Mutex;
use quorate_process::{Latencies, TIMEOUT, subject};
use std::sync::Arc;
use std::time::Duration;
use testkit::Rng;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval, sleep, timeout};
use tonic::transport::Channel;

/// 500 updates a second.
const PERIOD: Duration = Duration::from_millis(2);

/// The time limit of an update, as in an API server.
const UPDATE_TIMEOUT: Duration = Duration::from_secs(30);

/// The number of concurrent writers that fill the store.
const WRITERS: usize = 64;

/// Creates each object, and then updates as many at random.
pub async fn fill(member: &Channel, objects: &Arc<Objects>) {
    let mut writers = JoinSet::new();
    for writer in 0..WRITERS {
        let (mut kv, objects) = (KvClient::new(member.clone()), Arc::clone(objects));
        writers.spawn(async move {
            let mut rng = Rng::new(writer as u64);
            for step in (writer..2 * objects.count).step_by(WRITERS) {
                let index = if step < objects.count { step } else { rng.below(objects.count) };
                let (put, since) = (put(index, objects.value(&mut rng)), Instant::now());
                while let Err(error) = kv.put(put.clone()).await {
                    assert!(since.elapsed() < TIMEOUT, "{error}");
                    sleep(Duration::from_millis(100)).await;
                }
                if step % (objects.count / 5) == 0 {
                    println!("{} % are written", (50 * step).div_ceil(objects.count));
                }
            }
        });
    }
    writers.join_all().await;
}

fn put(index: usize, value: Bytes) -> PutRequest {
    PutRequest { key: Objects::key(index), value, ..PutRequest::default() }
}

/// The running updates and watches.
pub struct Load {
    state: Arc<Mutex<State>>,
    tasks: JoinSet<()>,
}

#[derive(Default)]
struct State {
    /// The updates since the last [`Load::collect`].
    updates: JoinSet<(Duration, Option<i64>)>,
    /// The last revision that each watch has received.
    watched: Vec<i64>,
}

impl Load {
    /// Starts the load on these members, whose store is at `revision`.
    pub fn start(members: &[Channel], objects: &Arc<Objects>, revision: i64) -> Self {
        let watched = vec![revision; members.len()];
        let state = Arc::new(Mutex::new(State { watched, ..State::default() }));
        let mut tasks = JoinSet::new();
        for (index, member) in members.iter().enumerate() {
            tasks.spawn(watch(member.clone(), index, Arc::clone(&state)));
        }
        tasks.spawn(send_updates(members.to_vec(), Arc::clone(objects), Arc::clone(&state)));
        Self { state, tasks }
    }

    /// Stops the updates and the watches. The updates that were already sent can still be collected.
    pub async fn stop(&mut self) {
        self.tasks.shutdown().await;
        self.state.lock().watched.clear();
    }

    /// Waits for the updates that were due since the last call, and for their events. Returns their latencies, and the
    /// number of those that failed.
    pub async fn collect(&mut self) -> (Latencies, usize) {
        let updates = std::mem::take(&mut self.state.lock().updates);
        let (latencies, revisions): (Vec<_>, Vec<_>) = updates.join_all().await.into_iter().unzip();
        let (newest, since) = (revisions.iter().flatten().copied().max(), Instant::now());
        while self.state.lock().watched.iter().any(|watched| Some(*watched) < newest) {
            assert!(self.tasks.try_join_next().is_none(), "a watch has ended");
            if since.elapsed() > TIMEOUT {
                assert!(!subject().is_quorate(), "a watch has stopped");
                println!("a watch of etcd has stalled");
                break;
            }
            sleep(PERIOD).await;
        }
        (
            latencies.into_iter().collect(),
            revisions.iter().filter(|revision| revision.is_none()).count(),
        )
    }
}

/// The latency of an update starts when it is due, so that a delay also counts for the updates that it makes late.
async fn send_updates(members: Vec<Channel>, objects: Arc<Objects>, state: Arc<Mutex<State>>) {
    let (mut rng, mut period) = (Rng::new(2), interval(PERIOD));
    for member in members.iter().cycle() {
        let due = period.tick().await;
        let put = put(rng.below(objects.count), objects.value(&mut rng));
        let exists = Compare {
            key: put.key.clone(),
            target: CompareTarget::Mod.into(),
            result: CompareResult::Greater.into(),
            target_union: Some(TargetUnion::ModRevision(0)),
            ..Compare::default()
        };
        let success = vec![RequestOp { request: Some(Request::RequestPut(put)) }];
        let txn = TxnRequest { compare: vec![exists], success, failure: Vec::new() };
        let mut kv = KvClient::new(member.clone());
        state.lock().updates.spawn(async move {
            let response = timeout(UPDATE_TIMEOUT, kv.txn(txn)).await.ok().and_then(Result::ok);
            let response = response.map(tonic::Response::into_inner).filter(|txn| txn.succeeded);
            (due.elapsed(), response.and_then(|txn| Some(txn.header?.revision)))
        });
    }
}

async fn watch(member: Channel, index: usize, state: Arc<Mutex<State>>) {
    let mut revision = state.lock().watched[index];
    let create = WatchCreateRequest {
        key: PREFIX.into(),
        range_end: PREFIX_END.into(),
        start_revision: revision + 1,
        prev_kv: true,
        ..WatchCreateRequest::default()
    };
    let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let mut client = WatchClient::new(member).max_decoding_message_size(usize::MAX);
    let responses = client.watch(stream::iter([request]).chain(stream::pending())).await;
    let mut responses = responses.expect("the watch starts").into_inner();
    while let Some(response) = responses.message().await.expect("the watch continues") {
        assert!(!response.canceled, "{}", response.cancel_reason);
        for kv in response.events.into_iter().filter_map(|event| event.kv) {
            revision += 1;
            assert_eq!(kv.mod_revision, revision, "the watch receives each revision once");
        }
        state.lock().watched[index] = revision;
    }
}
