//! Runs the driver stage, as a task on the thread that also receives and sends the messages of the peer protocol. This
//! thread also applies small batches of entries and sends their responses. If the member has no peers, the thread
//! writes the log too.
//!
//! The driver is the stage that runs raft. It works in *turns*: it processes a batch of inputs, and passes the
//! resulting work to the log stage (`appends`) and to the apply stage (`applies`).

use crate::Fatal;
use crate::inline_task::{WokenTasks, collect_wakes};
use crate::stages::busy_poll::BusyPoll;
use crate::stages::channels::DriverChannels;
use crate::stages::driver::{Driver, Input, Outbox, RaftState};
use crate::stages::group_commit::GroupCommitDelay;
use crate::stages::stage::Stage;
use crate::stages::tick_timer::TickTimer;
use crate::stages::wake_timer::WakeTimer;
use crate::sync::{Mutex, lock};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::select;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::task::yield_now;
use tokio::time::Instant;

limits::limit! {
    /// Maximum number of requests and messages that the driver takes from its queue in one turn. A higher limit would
    /// delay ticks, and the results of the log and the apply stage.
    const DRIVER_BATCH_MAX: usize = 1024, random_min 1;
    /// Maximum number of committed entries that the driver's thread applies itself in one turn. For a larger batch, it
    /// is quicker to wake the thread of the apply stage.
    const INLINE_ENTRIES_MAX: usize = 8, random_min 1;
    /// Time for which the driver of a member without peers runs turns in a row before it lets the other tasks of its
    /// thread run. These tasks only serve the peer port, and each check for their work costs a system call.
    const SINGLE_MEMBER_YIELD_PERIOD: Duration = Duration::from_millis(1), random_min Duration::ZERO;
}

/// Receives the driver's output on the driver's thread.
pub(crate) trait OutputHandler {
    /// Returns the present time on the member's clock.
    fn now(&self) -> Duration;

    /// Runs a step of the driver. An implementation can drop inputs and outputs.
    fn step(&mut self, driver: &mut Driver, inputs: &mut Vec<Input>, out: &mut Outbox) {
        driver.step(inputs, out);
    }

    /// Handles messages to peers, results of requests, and changes of leadership.
    fn handle(&mut self, out: &mut Outbox, state: RaftState);
}

/// The two stages that receive work from the driver.
pub(crate) struct Stages<W, A> {
    pub log: Arc<Mutex<W>>,
    pub apply: Arc<Mutex<A>>,
}

/// Runs the driver until the member stops or a stage exits. Returns the error of a stage that ran on this thread.
///
/// After each turn, the other tasks of the thread run: they exchange messages with the peers. Without peers, they run
/// less often (`SINGLE_MEMBER_YIELD_PERIOD`).
///
/// If the member has no peers, this thread also writes the log, and waits for the disk. This saves three thread
/// switches for a single request, and requests that arrive during a sync still share the next sync. If the member has
/// peers, the log's own thread writes the log, because the disk must not delay the messages to the peers.
pub(crate) async fn run<W: Stage, A: Stage>(
    mut driver_loop: DriverLoop<impl OutputHandler>,
    channels: &mut DriverChannels,
    stages: &Stages<W, A>,
    tick_period: Duration,
) -> Result<(), Fatal> {
    let mut group_commit = GroupCommitDelay::default();
    let mut tick_timer = TickTimer::new(tick_period, Instant::now());
    let mut wake_timer = WakeTimer::new();
    let mut busy_poll = BusyPoll::new();
    let mut yielded_at = Instant::now();
    let count_proposals = |input: &Input| usize::from(matches!(input, Input::Propose { .. }));
    loop {
        let proposals = driver_loop.batch.iter().map(count_proposals).sum();
        let started = Instant::now();
        let turn = driver_loop.run_turn(channels, stages)?;
        // If a turn had proposals and ran a stage, a member without peers has normally synced the log in it. So record
        // the duration of the turn as that of a sync. A member with peers does not use this measurement.
        if proposals > 0 && turn == Turn::RanStage {
            group_commit.record_sync(started.into_std(), proposals, channels.inputs.len());
        }
        let (ended, is_single_member) = (Instant::now(), driver_loop.driver.is_single_member());
        let has_work = match turn {
            Turn::Stopped => return Ok(()),
            Turn::RanStage => true,
            // While the apply stage works on its own thread, the wait is for a whole batch, which is too long to poll.
            Turn::Idle if driver_loop.driver.outstanding_applies() > 0 => false,
            Turn::Idle => is_single_member && busy_poll.poll(|| channels.has_work()),
        };
        if !has_work {
            wait_for_work(channels, &mut wake_timer, driver_loop.deadline(&tick_timer)).await;
            yielded_at = Instant::now();
        } else if !is_single_member || ended >= yielded_at + SINGLE_MEMBER_YIELD_PERIOD.get() {
            yield_now().await;
            yielded_at = Instant::now();
        }
        let now = Instant::now();
        if turn == Turn::Idle {
            busy_poll.record_wait(now - ended);
        }
        if channels.stop.try_recv() == Err(TryRecvError::Closed) {
            // The log must still write the appends that the driver has delayed: their entries may be applied already.
            // `send` fails only if the log stage has exited, and that stage has then already reported its error.
            for append in driver_loop.driver.take_last_appends() {
                let _ = channels.appends.send(append);
            }
            return Ok(());
        }
        let ticks = tick_timer.take_due(now);
        driver_loop.batch.extend((0..ticks).map(|_| Input::Tick));
        driver_loop.gather(channels);
        if driver_loop.batch.iter().any(|input| matches!(input, Input::Step(_))) {
            tick_timer.message_received();
        }
        if driver_loop.driver.is_single_member() {
            // If the disk is slow, wait briefly for more proposals, so that they share the next sync.
            group_commit.gather(&mut driver_loop.batch, &channels.inputs, count_proposals);
        }
    }
}

/// Waits until there is an input or a result of a stage, the member stops, or `deadline` is reached (`None`: no limit).
async fn wait_for_work(
    channels: &mut DriverChannels,
    wake_timer: &mut WakeTimer,
    deadline: Option<Instant>,
) {
    loop {
        let mut woken = pin!(channels.wake.notified());
        let was_notified = woken.as_mut().enable();
        if channels.has_work() {
            return yield_now().await;
        }
        // The queues are empty. So a stored notification was for inputs that the last turn has already processed.
        // `enable` has consumed it, and the next iteration waits for a new notification.
        if !was_notified {
            return select! {
                () = woken => {}
                () = wake_timer.wait_until(deadline) => {}
                _ = &mut channels.stop => {}
            };
        }
    }
}

/// The state of the driver's thread between its turns.
pub(crate) struct DriverLoop<O> {
    pub driver: Driver,
    pub output_handler: O,
    /// The inputs of the next turn.
    pub batch: Vec<Input>,
    out: Outbox,
}

/// The result of a turn.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Turn {
    /// No stage ran on this thread. The next turn waits for an input, a result or a deadline.
    Idle,
    /// A stage ran on this thread, and its results are available.
    RanStage,
    /// A stage has exited.
    Stopped,
}

impl<O: OutputHandler> DriverLoop<O> {
    pub(crate) fn new(driver: Driver, output_handler: O) -> Self {
        Self { driver, output_handler, batch: Vec::new(), out: Outbox::default() }
    }

    /// Returns true if the driver has work without any input.
    #[cfg(any(test, feature = "stages"))]
    pub(crate) fn is_due(&self) -> bool {
        self.driver.wake_at().is_some_and(|due| due <= self.output_handler.now())
    }

    /// Returns the time of the next turn if no input arrives; `None` if the driver then needs no turn.
    fn deadline(&self, tick_timer: &TickTimer) -> Option<Instant> {
        // Convert `wake_at` from the member's clock to tokio's. The member's clock is read first, so that the time
        // between the two readings makes the result later, not earlier. If the thread woke up too early, the driver
        // would have no work yet.
        let next_step = self.driver.wake_at().map(|wake_at| {
            let delay = wake_at.saturating_sub(self.output_handler.now());
            Instant::now() + delay
        });
        let RaftState { lead: leader_id, leads: is_leader, .. } = self.driver.raft_state();
        // An idle driver needs no ticks. The argument of `wake_at` is true for a follower that knows its leader. Such a
        // follower can delay a tick until its next message (`tick_timer.rs`).
        let next_tick = (!self.driver.is_idle())
            .then(|| tick_timer.wake_at(leader_id != raft::NONE && !is_leader));
        next_tick.into_iter().chain(next_step).min()
    }

    /// Adds the results of the stages and the available inputs to the next turn.
    ///
    /// On a member without peers, a turn with new requests blocks until the disk has synced them. So if there are
    /// results, such a member takes no inputs for this turn. The clients of the earlier requests then do not have to
    /// wait for the next sync.
    pub(crate) fn gather(&mut self, channels: &DriverChannels) {
        let before = self.batch.len();
        self.batch.extend(channels.results.try_iter());
        if self.batch.len() == before || !self.driver.is_single_member() {
            self.batch.extend(channels.inputs.try_iter().take(DRIVER_BATCH_MAX.get()));
        }
    }

    /// Runs one turn: the driver processes its inputs, and the resulting work is passed on or runs on this thread.
    pub(crate) fn run_turn<W: Stage, A: Stage>(
        &mut self,
        channels: &DriverChannels,
        stages: &Stages<W, A>,
    ) -> Result<Turn, Fatal> {
        let Self { driver, output_handler, batch, out } = self;
        driver.set_time(output_handler.now());
        output_handler.step(driver, batch, out);
        let (mut appends, mut applies) =
            (std::mem::take(&mut out.appends), std::mem::take(&mut out.applies));
        let state = driver.raft_state();
        failpoint::hit(if state.leads { "raftBeforeLeaderSend" } else { "raftBeforeFollowerSend" });
        output_handler.handle(out, state);
        let mut has_run_stage = false;
        if driver.is_single_member() {
            // Write here only if no earlier append is outstanding. Otherwise, these appends could overtake those that
            // the log's thread still has to write. The same rule holds for `applies` below.
            if !appends.is_empty() && driver.outstanding_appends() == appends.len() {
                lock(&stages.log).run(std::mem::take(&mut appends))?;
                has_run_stage = true;
            }
        }
        let entries = || applies.iter().flat_map(|apply| &apply.entries);
        // The peers wait for messages of this thread, so it must not apply entries that can take long.
        let is_quick = || {
            applies.iter().all(|apply| apply.snapshot.is_none())
                && entries().all(|entry| apply::is_quick(entry.data()))
        };
        let entry_count = entries().count();
        // This thread can send the responses to clients itself, which saves waking the tasks of their connections. A
        // member with peers always does so. A member without peers does so only for a single entry, and only if no
        // input waits. Its thread also syncs the log, so sending several responses in a row would delay both the later
        // responses and the next sync.
        let sends_responses =
            !driver.is_single_member() || (entry_count == 1 && channels.inputs.is_empty());
        let mut connections = WokenTasks::default();
        if (1..=INLINE_ENTRIES_MAX.get()).contains(&entry_count)
            && driver.outstanding_applies() == applies.len()
            && (driver.is_single_member() || is_quick())
            && let Ok(mut apply) = stages.apply.try_lock()
        {
            let mut run = || apply.run(std::mem::take(&mut applies));
            if sends_responses {
                // The connections that get a response are not woken, but recorded for `connections.poll()` below.
                let (result, woken) = collect_wakes(run);
                result?;
                connections = woken;
            } else {
                run()?;
            }
            has_run_stage = true;
        }
        let are_stages_running =
            appends.into_iter().all(|append| channels.appends.send(append).is_ok())
                && applies.into_iter().all(|apply| channels.applies.send(apply).is_ok());
        // Sends the responses of the applied entries, after the other stages have received their work.
        connections.poll();
        Ok(match (are_stages_running, has_run_stage) {
            (false, _) => Turn::Stopped,
            (true, true) => Turn::RanStage,
            (true, false) => Turn::Idle,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Config;
    use crate::assemble::Parts;
    use crate::inline_task::InlineTask;
    use crate::simulated::Stage as SimulatedStage;
    use crate::simulated::testing::{NoPeers, SingleMember, parts, put};
    use crate::stages::channels;
    use futures_util::FutureExt as _;
    use raft::{MemoryStorage, RawNode};
    use raftpb::{ConfState, Message, MessageType};
    use std::sync::atomic::{AtomicUsize, Ordering};
    use tokio::sync::oneshot;
    use tokio::time::sleep;
    use vfs::MemFs;

    /// Stops the driver when it campaigns.
    struct StopAtCampaign(Option<oneshot::Sender<()>>);

    impl OutputHandler for StopAtCampaign {
        fn now(&self) -> Duration {
            Duration::ZERO
        }

        fn handle(&mut self, out: &mut Outbox, _: RaftState) {
            let mut sent = std::mem::take(&mut out.to_peers).into_iter();
            if sent.any(|message| message.r#type() == MessageType::MsgPreVote) {
                self.0 = None;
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
        let mut storage = MemoryStorage::new();
        storage.set_conf_state(ConfState { voters: vec![1, 2, 3], ..ConfState::default() });
        let config = raft::Config { id: 3, async_storage_writes: true, ..raft::Config::default() };
        Driver::new(3, RawNode::new(config, storage).unwrap(), 0, &Config::default())
    }

    /// A follower normally delays a tick until the next message arrives (`tick_timer.rs`). After the leader, member 1,
    /// has exited, member 2 campaigns at once, and member 3 at its next tick. If member 3 still delayed that tick, the
    /// cluster could be without a leader for longer.
    #[tokio::test(start_paused = true)]
    async fn the_ticks_of_a_follower_are_punctual_after_its_leader_has_exited() {
        let (started, period) = (Instant::now(), Duration::from_millis(100));
        let (senders, mut channels, _receivers, task_channels) = channels::create();
        let driver_loop = DriverLoop::new(third_member(), StopAtCampaign(Some(task_channels.stop)));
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
            shared,
            driver_loop,
            mut driver_channels,
            stages,
            receivers,
            task_channels,
            ..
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
            let connections: Vec<_> =
                (0..requests).map(|_| submit_from_connection(&single)).collect();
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
            let results: Vec<_> =
                (0..entries).map(|_| single.submit(put("key", "value"))).collect();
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
}
