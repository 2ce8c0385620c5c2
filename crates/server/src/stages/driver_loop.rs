//! Runs the driver stage, as a task on the thread that also receives and sends the messages of the peer protocol. This
//! thread also applies small batches of entries and sends their responses. If the member has no peers, the thread
//! writes the log too.
//!
//! The driver is the stage that runs raft. It works in *turns*: it processes a batch of inputs, and passes the
//! resulting work to the log stage (`appends`) and to the apply stage (`applies`).

use crate::error::Fatal;
use crate::queues::driver::{Input, Outbox, RaftState};
use crate::stages::busy_poll::BusyPoll;
use crate::stages::channels::DriverChannels;
use crate::stages::driver::Driver;
use crate::stages::group_commit::GroupCommitDelay;
use crate::stages::inline_task::{WokenTasks, collect_wakes};
use crate::stages::stage::Stage;
use crate::stages::sync_pacing::SyncPacing;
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
    /// Maximum number of requests that the driver takes from its queue in one turn. A higher limit would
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
    let mut sync_pacing = SyncPacing::new(Instant::now().into_std());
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
            sync_pacing.record_sync(started.into_std(), proposals);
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
            for append in driver_loop.driver.appends.take_last() {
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
            let waiting = driver_loop.batch.iter().map(count_proposals).sum();
            if let Some(pause) = sync_pacing.pause(waiting, now.into_std()) {
                #[expect(
                    clippy::disallowed_methods,
                    reason = "a wait for the queue would wake this thread for each request"
                )]
                std::thread::sleep(pause);
                driver_loop.batch.extend(channels.inputs.try_iter().take(DRIVER_BATCH_MAX.get()));
            }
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
        driver.check_storage()?;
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
mod tests;
