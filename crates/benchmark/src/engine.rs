//! Runs loads: sends requests at the right times, and records latencies and resource costs. `bench.rs` calls [`run`].
//!
//! The clients of a [`Group`] run the operations of its [`Load`]. An operation is a sequence of one or more requests.
//! Each client is a [`Slot`], with one operation at a time. Without a rate, the group is **closed**: each client starts
//! its next operation when the previous one ends. This measures the throughput. With a rate, the group is **open**:
//! operations are due at fixed times, whether or not earlier ones are complete, and a latency counts from the due time.
//! So if the server stalls for a second, all operations of that second show the delay (no coordinated omission).
//!
//! Invariant: an operation that was sent is recorded once, if it ends (closed group) or is due (open group) during the
//! measurement ([`Window`]). After the measurement, no operation starts, even if it is overdue. The run then waits up
//! to `IDLE_TIMEOUT` for pending operations, and records the rest as failed.

use crate::meter::{Cost, Meter};
use crate::recorder::Recorder;
use crate::wire::{EventKind, Events, Failure, Method, Pool, StreamRef};
use anyhow::Result;
use api::Code;
use std::time::{Duration, Instant};

/// The requests that the clients of a group send.
pub(crate) trait Load {
    /// Writes the first request of an operation to `message`, and returns how to send and record it.
    fn request(&mut self, context: RequestContext, message: &mut Vec<u8>) -> Call;

    /// Processes a response for `slot`. If the operation needs another request, it is written to `message`.
    fn response(&mut self, slot: usize, response: &[u8], message: &mut Vec<u8>) -> Step {
        let _ = (slot, response, message);
        Step::Done
    }

    /// Processes the response to a [`CallKind::LengthOnly`] call, of which only the length is known.
    fn response_length(&mut self, slot: usize, bytes: u64) -> Step {
        let _ = (slot, bytes);
        Step::Done
    }

    /// Handles the failure of the operation of `slot`.
    fn failed(&mut self, slot: usize) {
        let _ = slot;
    }

    /// Processes a message of a stream that the load has opened itself.
    fn stream_message(&mut self, received: StreamMessage<'_>, recorders: &mut [Recorder]) {
        let _ = (received, recorders);
    }

    /// Returns true if the load expects no more messages on the streams that it has opened itself.
    fn is_done(&self) -> bool {
        true
    }
}

/// The sender of a request, and the time when the request is due.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RequestContext {
    /// The index of the client's slot within the group. The slot has no other request in flight.
    pub(crate) slot: usize,
    /// The number of the operation within the group, from 0. Those of the warmup are included.
    pub(crate) number: u64,
    pub(crate) due: Instant,
}

/// A message on a stream that the load has opened itself.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StreamMessage<'a> {
    /// The index of the stream among the load's streams: its token minus [`FIRST_STREAM_TOKEN`].
    pub(crate) stream: usize,
    pub(crate) message: &'a [u8],
    pub(crate) at: Instant,
    pub(crate) window: Window,
}

/// The measurement: the time during which operations are recorded. `end` is `None` while it is not known yet.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Window {
    begin: Instant,
    end: Option<Instant>,
}

impl Window {
    pub(crate) fn contains(&self, time: Instant) -> bool {
        time >= self.begin && self.end.is_none_or(|end| time < end)
    }
}

/// The method of a request, and how its response is received and recorded.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Call {
    pub(crate) method: Method,
    /// The index of the recorder for the operation.
    pub(crate) recorder: usize,
    pub(crate) kind: CallKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallKind {
    /// One request message. The load processes each response message, and the client waits for the end of the call.
    Call,
    /// Like `CallKind::Call`, but the load only receives the length of each response message.
    LengthOnly,
    /// A bidirectional stream for this request only. The client cancels the stream after the first response.
    Once,
    /// A bidirectional stream of the slot, which stays open for its next requests.
    Stream,
}

impl Call {
    pub(crate) fn new(method: Method, recorder: usize) -> Self {
        Self { method, recorder, kind: CallKind::Call }
    }
}

/// The next step of an operation after a response.
pub(crate) enum Step {
    Done,
    /// The operation continues with another request.
    Continue(Call),
    /// The response is wrong, so the operation has failed.
    Failed(&'static str),
}

/// Clients with the same load.
pub(crate) struct Group<'a> {
    pub(crate) load: &'a mut dyn Load,
    /// The number of clients of a closed group. An open group adds a client whenever all those of a connection are busy.
    pub(crate) clients: usize,
    /// Operations per second. If set, the group is open.
    pub(crate) rate: Option<f64>,
    /// The total number of operations, without those of the warmup. `None` means no limit.
    pub(crate) total: Option<u64>,
    /// Whether the group starts with the measurement instead of the warmup.
    pub(crate) starts_after_warmup: bool,
}

/// The two phases of a run: the warmup and the measurement.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RunLength {
    pub(crate) warmup: Duration,
    pub(crate) length: Length,
}

/// The duration of the measurement: a fixed time, or until a number of operations is complete.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Length {
    Time(Duration),
    /// Until each group with a `Group::total` has recorded that many operations, and no load expects stream messages.
    Totals,
    /// Like `Totals`, but only the group with this index counts. The other groups stop when it is complete.
    Group(usize),
}

#[derive(Debug)]
pub(crate) struct Outcome {
    /// The duration of the measurement in seconds.
    pub(crate) seconds: f64,
    pub(crate) cost: Cost,
    /// The number of operations that succeeded during the measurement, even if they were due before it. If the server
    /// is too slow for an open load, this is less than the number of operations that were due.
    pub(crate) succeeded_in_window: u64,
    /// The error of the first lost connection.
    pub(crate) connection_error: Option<Failure>,
}

/// The first token of streams that loads have opened themselves. A token is the number that identifies a call in the
/// events of the pool; lower tokens belong to slots. The load of group 0 receives the messages of these streams.
pub(crate) const FIRST_STREAM_TOKEN: u32 = 1 << 31;

limits::limit! {
    /// Time without any response after which a run ends, unless the run has a fixed duration. Also the longest wait for
    /// pending responses at the end of every run. Even the response to a compaction of a large store arrives earlier.
    const IDLE_TIMEOUT: Duration = Duration::from_secs(60), random_min Duration::from_secs(1);
}

/// The interval at which the server's memory usage is read.
const MEMORY_SAMPLE_INTERVAL: Duration = Duration::from_millis(100);

/// Runs the groups. `count` returns the number of operations by which the resource costs are divided.
pub(crate) fn run(
    pool: &mut Pool,
    groups: &mut [Group<'_>],
    run_length: RunLength,
    recorders: &mut [Recorder],
    meter: &mut Meter,
    count: impl Fn(&[Recorder]) -> u64,
) -> Result<Outcome> {
    let now = Instant::now();
    let mut run = Run::new(pool, groups, run_length, recorders, now);
    let begin = run.window.begin;
    let mut events = Events::default();
    // The resource usage at the start and at the end of the measurement.
    let (mut first_reading, mut last_reading, mut next_sample, mut silent_since) =
        (None, None, now + MEMORY_SAMPLE_INTERVAL, now);
    loop {
        let now = Instant::now();
        if first_reading.is_none() && now >= begin {
            first_reading = Some(meter.read()?);
        }
        if run.in_flight == 0 && run.next_due(/* ended */ false).is_some() {
            // No response is expected until the next request of an open group is due, so this silence does not count.
            silent_since = now;
        }
        // A server that never responds must not block the run forever.
        let is_stuck = now.saturating_duration_since(silent_since) >= IDLE_TIMEOUT.get();
        if run.window.end.is_none() && (is_stuck || run.should_end(run_length.length)) {
            run.window.end = Some(now);
        }
        let ended = run.window.end.is_some_and(|end| now >= end);
        if ended && last_reading.is_none() {
            last_reading = Some((meter.read()?, count(run.recorders)));
        }
        if ended
            && (run.is_drained()
                || run.window.end.is_some_and(|end| now >= end + IDLE_TIMEOUT.get()))
        {
            break;
        }
        if !ended {
            run.send_due(now);
        }
        run.pool.flush();
        if now >= next_sample {
            next_sample = now + MEMORY_SAMPLE_INTERVAL;
            meter.sample()?;
        }
        let future_begin = first_reading.is_none().then_some(begin);
        let future_end = run.window.end.filter(|_| !ended);
        let wake_times = [run.next_due(ended), future_begin, future_end].into_iter().flatten();
        let wake = wake_times.fold(next_sample, Instant::min);
        let ready = run.pool.wait(Some(wake.saturating_duration_since(Instant::now())))?;
        if ready > 0 {
            silent_since = Instant::now();
        }
        for nth in 0..ready {
            run.pool.receive(nth, &mut events);
            run.handle_events(&events);
            run.pool.flush();
        }
    }
    run.fail_pending();
    let end = run.window.end.unwrap_or(now);
    let seconds = end.saturating_duration_since(begin).as_secs_f64();
    let first_reading = first_reading.map_or_else(|| meter.read(), Ok)?;
    let (last_reading, operations) = match last_reading {
        Some(reading_and_count) => reading_and_count,
        None => (meter.read()?, 0),
    };
    let cost = meter.cost(first_reading, last_reading, operations)?;
    let connection_error = run.pool.connection_error().cloned();
    Ok(Outcome { seconds, cost, succeeded_in_window: run.succeeded_in_window, connection_error })
}

struct Run<'a, 'b> {
    pool: &'a mut Pool,
    groups: &'a mut [Group<'b>],
    recorders: &'a mut [Recorder],
    states: Vec<GroupState>,
    /// The slots of all groups. The index of a slot is its token, which identifies its calls in [`Events`].
    slots: Vec<Slot>,
    /// The number of busy slots.
    in_flight: usize,
    /// The encoded request that `send` sends next.
    message: Vec<u8>,
    window: Window,
    succeeded_in_window: u64,
}

struct GroupState {
    /// The time of the next request in an open group. `None` in a closed group, and after the last request.
    next_due: Option<Instant>,
    period: Duration,
    /// Whether the clients of a closed group have sent their first requests.
    has_started: bool,
    starts_at: Instant,
    sent: u64,
    /// The number of operations in `sent` that belong to the warmup, and do not count towards the total.
    sent_in_warmup: u64,
    recorded: u64,
    /// The tokens of the group's slots, by `Slot::index`.
    tokens: Vec<u32>,
    /// The tokens of the slots of an open group that have no request in flight, by connection.
    idle: Vec<Vec<u32>>,
}

/// A client with at most one operation in flight. `group` is its index in `Run::groups`, and `conn` is the index of its
/// connection in the pool.
struct Slot {
    group: usize,
    /// The index of the slot in `GroupState::tokens`. The load identifies the slot by this number.
    index: usize,
    conn: usize,
    busy: bool,
    due: Instant,
    call: Call,
    /// The stream of [`CallKind::Once`] and [`CallKind::Stream`].
    stream: Option<StreamRef>,
    /// The step to take when the call has ended, and the next request if the operation continues.
    next: Option<(Step, Vec<u8>)>,
}

impl GroupState {
    fn new(group: &Group<'_>, starts_at: Instant, conns: usize) -> Self {
        let period = group.rate.map(|rate| Duration::from_secs_f64(1.0 / rate));
        Self {
            next_due: period.map(|_| starts_at),
            period: period.unwrap_or_default(),
            has_started: false,
            starts_at,
            sent: 0,
            sent_in_warmup: 0,
            recorded: 0,
            tokens: Vec::new(),
            idle: vec![Vec::new(); conns],
        }
    }
}

impl<'a, 'b> Run<'a, 'b> {
    fn new(
        pool: &'a mut Pool,
        groups: &'a mut [Group<'b>],
        run_length: RunLength,
        recorders: &'a mut [Recorder],
        now: Instant,
    ) -> Self {
        let begin = now + run_length.warmup;
        let end = match run_length.length {
            Length::Time(length) => Some(begin + length),
            Length::Totals | Length::Group(_) => None,
        };
        let start = |group: &Group<'_>| if group.starts_after_warmup { begin } else { now };
        let states =
            groups.iter().map(|group| GroupState::new(group, start(group), pool.len())).collect();
        Run {
            pool,
            groups,
            recorders,
            states,
            slots: Vec::new(),
            in_flight: 0,
            message: Vec::new(),
            window: Window { begin, end },
            succeeded_in_window: 0,
        }
    }

    /// Returns true if the operations that `length` requires are complete, or if no connection accepts calls any more.
    fn should_end(&self, length: Length) -> bool {
        let completed = |index: usize| {
            let (group, state) = (&self.groups[index], &self.states[index]);
            group.total.is_none_or(|total| state.recorded >= total) && group.load.is_done()
        };
        let is_complete = match length {
            Length::Time(_) => false,
            Length::Totals => (0..self.groups.len()).all(completed),
            Length::Group(index) => completed(index),
        };
        // Without a connection that accepts calls, the remaining operations cannot be sent.
        is_complete || (0..self.pool.len()).all(|conn| !self.pool.accepts_calls(conn))
    }

    fn is_drained(&self) -> bool {
        self.in_flight == 0 && self.groups.iter().all(|group| group.load.is_done())
    }

    /// Sends all requests that are due.
    fn send_due(&mut self, now: Instant) {
        for group in 0..self.groups.len() {
            if now < self.states[group].starts_at {
                continue;
            }
            if self.groups[group].rate.is_none() {
                if !std::mem::replace(&mut self.states[group].has_started, true) {
                    for client in 0..self.groups[group].clients {
                        let token = self.create_slot(group, client % self.pool.len());
                        self.send_next(token, now);
                    }
                }
                continue;
            }
            while let Some(due) = self.states[group].next_due.filter(|due| *due <= now) {
                if self.is_all_sent(group) || self.window.end.is_some_and(|end| due >= end) {
                    self.states[group].next_due = None;
                    break;
                }
                let state = &mut self.states[group];
                state.next_due = Some(due + state.period);
                // The connections take turns, so that all members get the same load.
                let conn = usize::try_from(state.sent).unwrap_or_default() % self.pool.len();
                let token = state.idle[conn].pop().unwrap_or_else(|| self.create_slot(group, conn));
                self.send_next(token, due);
            }
        }
    }

    /// Returns the earliest due time of any open group. Returns `None` if there is none, or the measurement has
    /// `ended`, because no operation starts after that.
    fn next_due(&self, ended: bool) -> Option<Instant> {
        self.states.iter().filter_map(|state| state.next_due).min().filter(|_| !ended)
    }

    fn is_all_sent(&self, group: usize) -> bool {
        let state = &self.states[group];
        self.groups[group].total.is_some_and(|total| state.sent - state.sent_in_warmup >= total)
    }

    /// Creates a slot in a group, on the connection `conn`, and returns its token.
    fn create_slot(&mut self, group: usize, conn: usize) -> u32 {
        let state = &mut self.states[group];
        let token = u32::try_from(self.slots.len()).expect("there are fewer than 2^31 slots");
        assert!(token < FIRST_STREAM_TOKEN, "the tokens for slots are used up");
        let index = state.tokens.len();
        state.tokens.push(token);
        let call = Call::new(Method::Status, 0); // A placeholder until `send_next` sets the call.
        let due = self.window.begin;
        self.slots.push(Slot {
            group,
            index,
            conn,
            busy: false,
            due,
            call,
            stream: None,
            next: None,
        });
        token
    }

    /// Sends the group's next request from a slot, unless the group has sent `Group::total` operations.
    fn send_next(&mut self, token: u32, due: Instant) {
        let group = self.slots[token as usize].group;
        if self.is_all_sent(group) {
            return;
        }
        let state = &mut self.states[group];
        let number = state.sent;
        state.sent += 1;
        if self.groups[group].rate.is_some() && due < self.window.begin {
            state.sent_in_warmup += 1;
        }
        self.message.clear();
        let slot = &mut self.slots[token as usize];
        let context = RequestContext { slot: slot.index, number, due };
        let call = self.groups[group].load.request(context, &mut self.message);
        (slot.call, slot.due, slot.busy) = (call, due, true);
        self.in_flight += 1;
        self.send(token);
    }

    /// Sends the request in `message`.
    fn send(&mut self, token: u32) {
        let slot = &mut self.slots[token as usize];
        let (conn, method) = (slot.conn, slot.call.method);
        match (slot.call.kind, slot.stream) {
            (CallKind::Call, _) => self.pool.start(conn, token, method, &self.message, false),
            (CallKind::LengthOnly, _) => self.pool.start(conn, token, method, &self.message, true),
            (CallKind::Stream, Some(stream)) => self.pool.send(stream, &self.message),
            (CallKind::Once | CallKind::Stream, _) => {
                slot.stream = self.pool.open(conn, token, method, &self.message);
            }
        }
    }

    fn handle_events(&mut self, events: &Events) {
        for event in events.list() {
            let (token, at) = (event.token, event.at);
            if token >= FIRST_STREAM_TOKEN {
                if let EventKind::Message(from, to) = event.kind {
                    let (stream, window) = ((token - FIRST_STREAM_TOKEN) as usize, self.window);
                    let received =
                        StreamMessage { stream, message: events.message(from, to), at, window };
                    self.groups[0].load.stream_message(received, self.recorders);
                }
                continue;
            }
            match &event.kind {
                EventKind::Message(from, to) => {
                    self.handle_response(token, at, events.message(*from, *to))
                }
                EventKind::Counted(bytes) => {
                    let slot = &mut self.slots[token as usize];
                    let step = self.groups[slot.group].load.response_length(slot.index, *bytes);
                    slot.next = Some((step, Vec::new()));
                }
                EventKind::Ended(outcome) => self.end_call(token, at, outcome),
            }
        }
    }

    fn handle_response(&mut self, token: u32, at: Instant, response: &[u8]) {
        let slot = &mut self.slots[token as usize];
        if !slot.busy {
            return;
        }
        self.message.clear();
        let load = &mut *self.groups[slot.group].load;
        let step = load.response(slot.index, response, &mut self.message);
        match slot.call.kind {
            // The next step starts when the call has ended.
            CallKind::Call | CallKind::LengthOnly => {
                let continues = matches!(step, Step::Continue(_));
                slot.next = Some((step, if continues { self.message.clone() } else { Vec::new() }));
            }
            CallKind::Once => {
                if let Some(stream) = slot.stream.take() {
                    self.pool.cancel(stream);
                }
                self.take_step(token, at, step);
            }
            CallKind::Stream => self.take_step(token, at, step),
        }
    }

    fn end_call(&mut self, token: u32, at: Instant, outcome: &Result<(), Failure>) {
        let slot = &mut self.slots[token as usize];
        slot.stream = None;
        if !slot.busy {
            return;
        }
        let next = slot.next.take();
        if let Err(error) = outcome {
            return self.end_operation(token, at, Err(error));
        }
        match next {
            Some((step, message)) => {
                if matches!(step, Step::Continue(_)) {
                    self.message = message;
                }
                self.take_step(token, at, step);
            }
            None => self.take_step(token, at, Step::Failed("the call ended without a response")),
        }
    }

    /// Takes the next step of an operation. [`Step::Continue`] sends the request in `message`.
    fn take_step(&mut self, token: u32, at: Instant, step: Step) {
        match step {
            Step::Done => self.end_operation(token, at, Ok(())),
            Step::Continue(call) => {
                self.slots[token as usize].call = call;
                self.send(token);
            }
            Step::Failed(text) => {
                let error = Failure::new(Code::Internal, text);
                self.end_operation(token, at, Err(&error));
            }
        }
    }

    fn end_operation(&mut self, token: u32, at: Instant, outcome: Result<(), &Failure>) {
        let slot = &mut self.slots[token as usize];
        slot.busy = false;
        self.in_flight -= 1;
        let (group, due, conn) = (slot.group, slot.due, slot.conn);
        let recorder = &mut self.recorders[slot.call.recorder];
        let is_open = self.groups[group].rate.is_some();
        // The time that decides whether the operation belongs to the measurement.
        let deciding_time = if is_open { due } else { at };
        self.succeeded_in_window += u64::from(outcome.is_ok() && self.window.contains(at));
        if self.window.contains(deciding_time) {
            self.states[group].recorded += 1;
            match outcome {
                Ok(()) => recorder.succeeded(due, at),
                Err(error) => recorder.failed(error),
            }
        }
        if outcome.is_err() {
            self.groups[group].load.failed(slot.index);
        }
        if is_open {
            self.states[group].idle[conn].push(token);
            return;
        }
        if at < self.window.begin {
            self.states[group].sent_in_warmup += 1;
        }
        if self.pool.accepts_calls(conn) && self.window.end.is_none_or(|end| at < end) {
            self.send_next(token, at);
        }
    }

    /// Records pending operations as failed, and closes the slots' streams.
    fn fail_pending(&mut self) {
        let error = Failure::new(Code::DeadlineExceeded, "no response before the end of the run");
        for slot in &mut self.slots {
            if std::mem::take(&mut slot.busy) {
                self.recorders[slot.call.recorder].failed(&error);
            }
            if let Some(stream) = slot.stream.take() {
                self.pool.cancel(stream);
            }
        }
        self.pool.flush();
    }
}

#[cfg(test)]
mod tests;
