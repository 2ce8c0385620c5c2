//! Tests of `driver_loop.rs`.

use super::*;
use crate::assemble::Parts;
use crate::config::Config;
use crate::log_storage::LogStorage;
use crate::simulated::Stage as SimulatedStage;
use crate::simulated::testing::{NoPeers, SingleMember, parts, put};
use crate::stages::channels;
use crate::stages::inline_task::InlineTask;
use futures_util::FutureExt as _;
use raft::RawNode;
use raftpb::{ConfState, Message, MessageType};
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::sync::oneshot;
use tokio::time::sleep;
use vfs::MemFs;

/// Stops the driver when it campaigns for the second time.
struct StopAtCampaign {
    stop: Option<oneshot::Sender<()>>,
    has_campaigned: bool,
}

impl OutputHandler for StopAtCampaign {
    fn now(&self) -> Duration {
        Duration::ZERO
    }

    fn handle(&mut self, out: &mut Outbox, _: RaftState) {
        let mut sent = std::mem::take(&mut out.to_peers).into_iter();
        if sent.any(|message| message.r#type() == MessageType::MsgPreVote)
            && std::mem::replace(&mut self.has_campaigned, true)
        {
            self.stop = None;
        }
    }
}

/// A stage that completes nothing.
struct Stalled;

impl Stage for Stalled {
    fn run(&mut self, _: Vec<Message>) -> Result<(), Fatal> {
        Ok(())
    }
}

/// Returns the driver of member 3. The cluster also has the members 1 and 2.
fn third_member() -> Driver {
    let mut storage = LogStorage::new();
    storage.set_conf_state(ConfState { voters: vec![1, 2, 3], ..ConfState::default() });
    let config = raft::Config {
        id: 3,
        async_storage_writes: true,
        senders_confirm_reads: true,
        ..raft::Config::default()
    };
    Driver::new(3, RawNode::new(config, storage).unwrap(), 0, &Config::default())
}

/// A follower normally delays a tick until the next message arrives (`tick_timer.rs`). After the leader, member 1,
/// has exited, member 3 campaigns at once, and again at its next tick. If it still delayed that tick, the
/// cluster could be without a leader for longer.
#[tokio::test(start_paused = true)]
async fn the_ticks_of_a_follower_are_punctual_after_its_leader_has_exited() {
    let (started, period) = (Instant::now(), Duration::from_millis(100));
    let (senders, mut channels, _receivers, task_channels) = channels::create();
    let driver_loop = DriverLoop::new(
        third_member(),
        StopAtCampaign { stop: Some(task_channels.stop), has_campaigned: false },
    );
    let stages =
        Stages { log: Arc::new(Mutex::new(Stalled)), apply: Arc::new(Mutex::new(Stalled)) };
    let inputs = async {
        let (kind, from, to) = (Some(MessageType::MsgHeartbeat.into()), Some(1), Some(3));
        let heartbeat = Message { r#type: kind, from, to, term: Some(2), ..<_>::default() };
        senders.inbox.try_send(Input::Step(Box::new(heartbeat))).unwrap();
        sleep(period * 3 / 2).await;
        senders.inbox.try_send(Input::PeerExited(1)).unwrap();
    };
    let (result, ()) = tokio::join!(run(driver_loop, &mut channels, &stages, period), inputs);
    result.unwrap();
    assert_eq!(started.elapsed(), period * 2);
}

/// Counts the turns of the driver.
struct CountTurns<H>(H, Arc<AtomicUsize>);

impl<H: OutputHandler> OutputHandler for CountTurns<H> {
    fn now(&self) -> Duration {
        self.0.now()
    }

    fn handle(&mut self, out: &mut Outbox, state: RaftState) {
        self.1.fetch_add(1, Ordering::Relaxed);
        self.0.handle(out, state);
    }
}

#[tokio::test(start_paused = true)]
async fn an_idle_member_without_peers_needs_no_ticks() {
    let config = Config { data_dir: "/data".into(), ..Config::default() };
    let Parts {
        shared,
        driver_loop,
        driver_channels: mut channels,
        stages,
        receivers,
        task_channels,
        ..
    } = parts(config, &MemFs::new(), NoPeers);
    let turns = Arc::<AtomicUsize>::default();
    let DriverLoop { driver, output_handler, .. } = driver_loop;
    let driver_loop = DriverLoop::new(driver, CountTurns(output_handler, Arc::clone(&turns)));
    let period = Duration::from_millis(100);
    // Twice: submits a put, waits until the member is idle, and counts the turns in the next 100 tick periods.
    let count_idle_turns = async {
        let mut counts = Vec::new();
        for _ in 0..2 {
            shared.submit(put("key", "value"), Box::new(drop));
            sleep(period * 10).await;
            let before = turns.load(Ordering::Relaxed);
            sleep(period * 100).await;
            counts.push(turns.load(Ordering::Relaxed) - before);
        }
        drop(task_channels);
        counts
    };
    // Simulates the threads of the stages, which the member needs until it leads.
    let run_threads = async {
        loop {
            sleep(period / 10).await;
            lock(&stages.log).run(receivers.appends.try_iter().collect()).unwrap();
            lock(&stages.apply).run(receivers.applies.try_iter().collect()).unwrap();
        }
    };
    let test = async {
        select! { counts = count_idle_turns => counts, () = run_threads => Vec::new() }
    };
    let (result, counts) = tokio::join!(run(driver_loop, &mut channels, &stages, period), test);
    result.unwrap();
    assert_eq!(counts, [0, 0]);
    let commit = lock(&stages.log).stage.wal_mut().hard_state().commit();
    assert_eq!(commit, shared.applied_index(), "the last tick writes the commit index");
    assert_eq!(shared.views.revision(), 3);
}

/// Returns how often the driver of a member without peers lets another task run while it processes one put.
async fn count_yields_during_a_put() -> usize {
    let config = Config { data_dir: "/data".into(), ..Config::default() };
    let Parts {
        shared, driver_loop, mut driver_channels, stages, receivers, task_channels, ..
    } = parts(config, &MemFs::new(), NoPeers);
    let period = Duration::from_millis(100);
    let count_yields = async {
        // Simulates the threads of the stages, which the member needs until it leads.
        for _ in 0..100 {
            sleep(period / 10).await;
            lock(&stages.log).run(receivers.appends.try_iter().collect()).unwrap();
            lock(&stages.apply).run(receivers.applies.try_iter().collect()).unwrap();
        }
        shared.submit(put("key", "value"), Box::new(drop));
        let mut polls = 0;
        while shared.views.revision() < 2 {
            yield_now().await;
            polls += 1;
        }
        drop(task_channels);
        polls - 1
    };
    let running = run(driver_loop, &mut driver_channels, &stages, period);
    let (result, yields) = tokio::join!(biased; running, count_yields);
    result.unwrap();
    yields
}

#[tokio::test(start_paused = true)]
async fn a_member_without_peers_runs_turns_in_a_row_until_its_period_ends() {
    // A put needs one turn for the log, and one to apply it.
    for (period, yields) in [(Duration::from_millis(1), 0), (Duration::ZERO, 1)] {
        let _limit = SINGLE_MEMBER_YIELD_PERIOD.set(period);
        assert_eq!(count_yields_during_a_put().await, yields, "{period:?}");
    }
}

#[test]
fn a_turn_takes_inputs_up_to_the_batch_limit() {
    let _limit = DRIVER_BATCH_MAX.set(2);
    let mut single = SingleMember::start(Config::default());
    let before = single.member.raft().last_index;
    let results = ["a", "b", "c", "d", "e"].map(|key| single.submit(put(key, "value")));
    let mut entries = Vec::new();
    while single.member.has_work(SimulatedStage::Driver) {
        single.run(SimulatedStage::Driver);
        entries.push(single.member.raft().last_index - before);
    }
    entries.dedup();
    // The total number of new entries after each turn: a turn takes at most two of the five requests.
    assert_eq!(entries, [2, 4, 5]);
    assert!(results.iter().all(|result| matches!(result.try_recv(), Ok(Ok(_)))));
}

/// Sends a put for a connection that waits for the response. Returns the connection, and a counter of the
/// responses that it has sent.
fn submit_from_connection(single: &SingleMember) -> (InlineTask, Arc<AtomicUsize>) {
    let (sent, (sender, response)) = (Arc::<AtomicUsize>::default(), oneshot::channel());
    let counter = Arc::clone(&sent);
    let mut connection = InlineTask::new(net::boxed(async move {
        response.await.unwrap();
        counter.fetch_add(1, Ordering::Relaxed);
    }));
    assert!((&mut connection).now_or_never().is_none());
    single.member.submit(put("key", "value"), Box::new(|_| sender.send(()).unwrap()));
    (connection, sent)
}

#[test]
fn a_single_member_sends_a_response_itself_only_without_concurrent_requests() {
    // The number of concurrent requests, the limit of a batch, and how many responses the driver's thread sends.
    // With batches of one, only the last request finds the queue empty when it is applied.
    for (requests, batch_size, inline) in [(1, 2, 1), (2, 2, 0), (3, 1, 1)] {
        let _limit = DRIVER_BATCH_MAX.set(batch_size);
        let mut single = SingleMember::start(Config::default());
        let connections: Vec<_> = (0..requests).map(|_| submit_from_connection(&single)).collect();
        single.settle();
        let sent = connections.iter().map(|(_, sent)| sent.load(Ordering::Relaxed));
        assert_eq!(sent.sum::<usize>(), inline, "{requests} requests");
        for (connection, sent) in connections {
            assert!(connection.now_or_never().is_some());
            assert_eq!(sent.load(Ordering::Relaxed), 1);
        }
    }
}

#[test]
fn the_driver_applies_a_few_entries_itself() {
    let _limit = INLINE_ENTRIES_MAX.set(2);
    let mut single = SingleMember::start(Config::default());
    // The size of a batch, and how many of its entries the driver's thread applies.
    for (entries, inline) in [(1, 1), (2, 2), (3, 0)] {
        let results: Vec<_> = (0..entries).map(|_| single.submit(put("key", "value"))).collect();
        while single.member.has_work(SimulatedStage::Driver) {
            single.run(SimulatedStage::Driver);
        }
        // Consumes the results, so the second call counts only the new ones.
        let applied = || results.iter().filter(|result| result.try_recv().is_ok()).count();
        assert_eq!(applied(), inline);
        single.settle();
        assert_eq!(applied(), entries - inline);
    }
}
