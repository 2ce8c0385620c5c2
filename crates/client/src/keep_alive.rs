//! Renews leases in the background, each until its last [`KeepAlive`] is dropped.
//!
//! All leases of a client are renewed on one stream, each after a third of its time to live. If the stream fails, or a
//! renewal has no response, the client renews all of them at once on another stream, at the next member. It keeps
//! reading the previous streams too, because a member may only be slow. It continues with the first stream that
//! responds, and closes the other streams.
//!
//! Invariant: a lease counts as lost when its time to live has passed without a confirmed renewal, even if the cluster
//! may still have the lease. Otherwise, two clients could believe that they own the same lock. If the client does not
//! know the time to live yet, it uses `FIRST_RENEWAL_TIMEOUT` instead.

use crate::call::{Caller, jittered};
use crate::command_queue::CommandQueue;
use crate::transport::{Call, Failure, decode, encode};
use crate::{Error, Result};
use api::etcdserverpb::{LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse};
use futures_util::future::select_all;
use net::{Boxed, boxed};
use parking_lot::{Mutex, MutexGuard};
use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap, VecDeque};
use std::future::pending;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

const KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";

limits::limit! {
    /// Time limit of the first renewal of a lease whose time to live is not known yet, as in etcd's clients. Half
    /// of this time is a second limit, which also applies if the time to live is known: if the first renewal of a lease
    /// has no response by then, the client opens another stream.
    const FIRST_RENEWAL_TIMEOUT: Duration = Duration::from_secs(5), random_min Duration::from_secs(2);

    /// Pause before renewals continue at the next member after a stream has ended. It is short compared with a time to
    /// live, which is measured in seconds.
    const RENEWAL_RETRY_DELAY: Duration = Duration::from_millis(50), random_min Duration::from_millis(1);

    /// Minimum time that the client waits for the response to a renewal before it opens another stream. Without it, the
    /// client would repeat an unanswered renewal ever faster towards the end of the lease.
    const RENEWAL_INTERVAL_MIN: Duration = Duration::from_millis(100), random_min Duration::from_millis(1);
}

/// The state of a lease.
#[derive(Debug, Clone)]
enum LeaseState {
    /// The time to live in seconds from the last renewal (0 until the `KeepAlive` receives its first one), and the time
    /// at which the lease counts as lost.
    Alive(i64, Instant),
    Lost(Error),
}

/// Renews a lease in the background until this value is dropped. The lease then expires after its time to live; to end
/// it at once, [`revoke`](crate::Client::revoke) it.
#[derive(Debug)]
#[must_use = "the lease is renewed only until this value is dropped: keep it in a variable"]
pub struct KeepAlive {
    // Must be dropped before `registration`, so it is declared first. Dropping `registration` makes the background task
    // remove the closed channels of the lease, and this channel must be closed by then.
    state: watch::Receiver<LeaseState>,
    registration: Registration,
}

/// Sends `Command::Stop` to the background task when it is dropped.
#[derive(Debug)]
struct Registration {
    lease: i64,
    commands: CommandQueue<Command>,
}

impl KeepAlive {
    /// Returns the lease's id.
    #[must_use]
    pub fn lease(&self) -> i64 {
        self.registration.lease
    }

    /// Waits until the lease is lost, and returns the reason. A lease also counts as lost if no renewal succeeded
    /// within its time to live. Stop any work that depends on it. Cancel safe.
    pub async fn lost(&self) -> Error {
        let mut state = self.state.clone();
        let lost = state.wait_for(|state| matches!(state, LeaseState::Lost(_))).await;
        match lost.as_deref() {
            Ok(LeaseState::Lost(error)) => error.clone(),
            _ => Error::LeaseLost(self.registration.lease),
        }
    }

    /// Returns true if the lease does not count as lost. The client detects a revocation only at the next renewal.
    #[must_use]
    pub fn is_alive(&self) -> bool {
        // After the process was suspended, the task may not have noticed yet that the time has passed.
        matches!(&*self.state.borrow(), LeaseState::Alive(_, until) if Instant::now() < *until)
    }

    /// Waits for a renewal, and returns the time to live in seconds. Returns at once if a renewal has succeeded since
    /// the previous call or, in the first call, since this value was created.
    ///
    /// # Errors
    /// The error that [`lost`](KeepAlive::lost) returns.
    pub async fn renewed(&mut self) -> Result<i64> {
        let changed = self.state.changed().await.is_ok();
        match &*self.state.borrow_and_update() {
            LeaseState::Alive(seconds, _) if changed => Ok(*seconds),
            LeaseState::Lost(error) => Err(error.clone()),
            LeaseState::Alive(..) => Err(Error::LeaseLost(self.registration.lease)),
        }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.commands.push(Command::Stop(self.lease));
    }
}

/// A request to the background task.
#[derive(Debug)]
enum Command {
    /// Starts to renew a lease. The fields are its id, the time at which it counts as lost unless a renewal succeeds,
    /// and the channel to the [`KeepAlive`].
    Renew(i64, Instant, watch::Sender<LeaseState>),
    /// Reports that a [`KeepAlive`] of this lease was dropped. The renewals stop if it was the last one.
    Stop(i64),
}

/// The leases that a client renews.
#[derive(Debug)]
pub(crate) struct Renewals {
    caller: Caller,
    commands: CommandQueue<Command>,
    /// The leases that were last granted to this client, newest first, and when they expire without a renewal.
    grants: Mutex<VecDeque<(i64, Instant)>>,
}

/// Maximum number of granted leases whose expiry the client remembers until their renewals start. A small number is
/// enough, because programs usually start the renewals right after the grant.
const GRANTS_MAX: usize = 64;

impl Renewals {
    pub(crate) fn new(caller: Caller) -> Renewals {
        Renewals { caller, commands: CommandQueue::default(), grants: Mutex::default() }
    }

    fn grants(&self) -> MutexGuard<'_, VecDeque<(i64, Instant)>> {
        self.grants.lock()
    }

    /// Records a new lease, so that its time to live is known before the first response to a renewal. `sent_at` is the
    /// start of the call.
    pub(crate) fn add_grant(&self, response: &LeaseGrantResponse, sent_at: Instant) {
        let time_to_live = Duration::from_secs(u64::try_from(response.ttl).unwrap_or_default());
        // If the call was long because of retries, the server may have created the lease long after `sent_at`. The
        // computed expiry would then be too early, so the grant is not recorded.
        if sent_at.elapsed() < time_to_live / 3 {
            let mut grants = self.grants();
            grants.truncate(GRANTS_MAX - 1);
            grants.push_front((response.id, sent_at + time_to_live));
        }
    }

    /// Forgets when a lease expires without a renewal, and returns this time.
    pub(crate) fn remove_grant(&self, lease: i64) -> Option<Instant> {
        let mut grants = self.grants();
        let expires_at = grants.iter().find(|(granted, _)| *granted == lease).map(|(_, at)| *at);
        grants.retain(|(granted, _)| *granted != lease);
        expires_at
    }

    /// Renews a lease until the returned value is dropped.
    pub(crate) fn start(&self, lease: i64) -> KeepAlive {
        let now = Instant::now();
        // Ignore an expiry in the past. The lease may still exist, because another client or a new leader can have
        // renewed it.
        let expires_at = self.remove_grant(lease).filter(|at| *at > now);
        let deadline = expires_at.unwrap_or_else(|| now + FIRST_RENEWAL_TIMEOUT.get());
        let (sender, state) = watch::channel(LeaseState::Alive(0, deadline));
        self.commands.push(Command::Renew(lease, deadline, sender));
        // `try_start` returns true if no background task is running.
        if self.commands.try_start() {
            self.commands.spawn(boxed(run(self.caller.clone(), self.commands.clone())));
        }
        KeepAlive { state, registration: Registration { lease, commands: self.commands.clone() } }
    }
}

/// A lease in the background task.
#[derive(Debug)]
struct LeaseEntry {
    /// The channels to the [`KeepAlive`] values. The lease is renewed until all of them are closed.
    subscribers: Vec<watch::Sender<LeaseState>>,
    /// The time of the next attempt to renew the lease. If the previous attempt has no response by then, the client
    /// opens another stream for the new attempt.
    next_attempt: Instant,
    /// The time at which the lease counts as lost.
    deadline: Instant,
    /// Whether there was a response to a renewal.
    is_renewed: bool,
}

/// A stream of renewals.
#[derive(Debug)]
struct Stream {
    call: Call,
    /// The send time of each renewal that has no response yet, by lease. The time to live in the response counts from
    /// the send time, because the response can arrive long after the server has renewed the lease.
    sent: HashMap<i64, Instant>,
}

/// Maximum number of open streams. At the limit, a new stream replaces the oldest one. Without this limit, streams
/// would accumulate while no member responds, because a client of many leases then opens new ones all the time.
const STREAMS_MAX: usize = 4;

/// The leases that the background task renews, and their schedule.
#[derive(Debug, Default)]
struct Leases {
    entries: HashMap<i64, LeaseEntry>,
    /// The next time at which each lease needs attention: its renewal or its deadline, whichever is earlier.
    due: BTreeSet<(Instant, i64)>,
    /// Whether the client must open another stream, because the newest stream has ended, or a renewal has had no
    /// response for long. A stream can be useless although it is open: it may lead to a proxy that has lost its member.
    needs_new_stream: bool,
}

/// Renews the leases until the last [`KeepAlive`] is dropped.
async fn run(caller: Caller, commands: CommandQueue<Command>) {
    let mut leases = Leases::default();
    // The client sends renewals on the last of these streams.
    let mut streams: Vec<Stream> = Vec::new();
    let mut opening: Option<Boxed<'_, Result<Call, Failure>>> = None;
    loop {
        for command in commands.drain() {
            leases.handle(command);
        }
        // `try_stop` returns false if a command has arrived since `drain`.
        if leases.entries.is_empty() && commands.try_stop() {
            return;
        }
        let next_due = leases.renew_due(streams.last_mut());
        if opening.is_none() && (leases.needs_new_stream || streams.is_empty()) {
            opening = Some(boxed(async { Ok(caller.stream(KEEP_ALIVE).await?.0) }));
        }
        let event = tokio::select! {
            opened = async { opening.as_mut().expect("a stream is being opened").await }, if opening.is_some() => {
                Event::StreamOpened(opened)
            }
            (index, message) = next_message(&mut streams) => Event::Message(index, message),
            () = sleep_until(next_due) => continue,
            () = commands.added() => continue,
        };
        let stream_error = match event {
            Event::StreamOpened(Ok(call)) => {
                (opening, leases.needs_new_stream) = (None, false);
                if streams.len() == STREAMS_MAX {
                    streams.remove(0);
                }
                streams.push(Stream { call, sent: HashMap::new() });
                leases.schedule_all_now_except(&HashMap::new());
                continue;
            }
            Event::Message(index, Ok(Some(response))) => {
                let mut stream = streams.swap_remove(index);
                let sent_at = stream.sent.remove(&response.id);
                if !streams.is_empty() {
                    // This stream works, so close the other streams. The responses on those are then lost, so renew all
                    // leases again, except those that wait for a response on this stream.
                    streams.clear();
                    leases.schedule_all_now_except(&stream.sent);
                }
                streams.push(stream);
                (opening, leases.needs_new_stream) = (None, false);
                leases.handle_response(&response, sent_at);
                continue;
            }
            Event::StreamOpened(Err(failure)) => {
                opening = None;
                Some(failure.error)
            }
            Event::Message(index, ended) => {
                streams.remove(index);
                // The client sends renewals only on the last stream, so only that one needs a replacement.
                leases.needs_new_stream |= index == streams.len();
                ended.err()
            }
        };
        if let Some(error) = stream_error {
            tracing::debug!(error = go::error_text(&error), "the lease keep-alive stream ended");
            // A learner rejects renewals, but it may be promoted before the lease expires.
            let is_retryable = caller.is_stream_retryable(&error)
                || matches!(error, Error::Refused(api::Error::NotSupportedForLearner));
            // `prepare_auth_retry` discards an invalid token, and returns true if a new stream can pass the
            // authentication.
            if !caller.prepare_auth_retry(&error) && !is_retryable {
                leases.end_all(&error);
            }
        }
        sleep(jittered(RENEWAL_RETRY_DELAY.get())).await;
    }
}

enum Event {
    StreamOpened(Result<Call, Failure>),
    /// The index of a stream, and its next message or its end.
    Message(usize, Result<Option<LeaseKeepAliveResponse>>),
}

/// Waits for the next message of any stream. Cancel safe: if the future is dropped, no message is lost.
async fn next_message(streams: &mut [Stream]) -> (usize, Result<Option<LeaseKeepAliveResponse>>) {
    if streams.is_empty() {
        return pending().await;
    }
    let messages = streams.iter_mut().map(|stream| boxed(stream.call.message()));
    let (message, index, _) = select_all(messages).await;
    let message = message.map_err(|failure| failure.error);
    (index, message.and_then(|message| message.map(decode).transpose()))
}

impl Leases {
    fn schedule(&mut self, lease: i64, next: Instant, deadline: Instant) {
        let entry = self.entries.get_mut(&lease).expect("only existing leases are renewed");
        self.due.remove(&(entry.next_attempt.min(entry.deadline), lease));
        (entry.next_attempt, entry.deadline) = (next, deadline);
        self.due.insert((next.min(deadline), lease));
    }

    fn handle(&mut self, command: Command) {
        let now = Instant::now();
        match command {
            Command::Renew(lease, deadline, subscriber) => match self.entries.get_mut(&lease) {
                Some(entry) => {
                    let until = entry.deadline;
                    // Store the known deadline in the new channel. Returning false prevents a notification, which
                    // `KeepAlive::renewed` would report as a renewal.
                    subscriber.send_if_modified(|state| {
                        *state = LeaseState::Alive(0, until);
                        false
                    });
                    entry.subscribers.push(subscriber);
                }
                None => {
                    let entry = LeaseEntry {
                        subscribers: vec![subscriber],
                        next_attempt: now,
                        deadline,
                        is_renewed: false,
                    };
                    self.entries.insert(lease, entry);
                    self.schedule(lease, now, deadline);
                }
            },
            Command::Stop(lease) => {
                let Some(entry) = self.entries.get_mut(&lease) else { return };
                entry.subscribers.retain(|subscriber| !subscriber.is_closed());
                if entry.subscribers.is_empty() {
                    self.remove(lease);
                }
            }
        }
    }

    fn remove(&mut self, lease: i64) -> Option<LeaseEntry> {
        let entry = self.entries.remove(&lease)?;
        self.due.remove(&(entry.next_attempt.min(entry.deadline), lease));
        Some(entry)
    }

    fn end(&mut self, lease: i64, error: &Error) {
        for subscriber in self.remove(lease).into_iter().flat_map(|entry| entry.subscribers) {
            subscriber.send_replace(LeaseState::Lost(error.clone()));
        }
    }

    fn end_all(&mut self, error: &Error) {
        for lease in self.entries.keys().copied().collect::<Vec<_>>() {
            self.end(lease, error);
        }
    }

    /// Renews the leases that are due, and ends those whose deadline has passed. Returns when to call it again.
    fn renew_due(&mut self, mut stream: Option<&mut Stream>) -> Instant {
        let now = Instant::now();
        while let Some((due, lease)) = self.due.first().copied() {
            if due > now {
                return due;
            }
            let LeaseEntry { deadline, is_renewed, .. } = self.entries[&lease];
            if deadline <= now {
                self.end(lease, &Error::LeaseLost(lease));
                continue;
            }
            // Without a stream, the lease is renewed when the next stream is open.
            let mut next = deadline;
            if let Some(Stream { call, sent }) = stream.as_deref_mut() {
                match sent.entry(lease) {
                    // The previous renewal has no response yet, so it is repeated on another stream.
                    Entry::Occupied(_) => self.needs_new_stream = true,
                    Entry::Vacant(entry) => {
                        entry.insert(now);
                        let frame = encode(&LeaseKeepAliveRequest { id: lease });
                        // If sending fails, the stream has ended, and the next read returns the reason. The log line
                        // reports only the attempt; `handle_response` processes the result.
                        let is_sent = frame.map(|frame| call.send(frame).is_ok());
                        tracing::trace!(lease, ?is_sent, "renewed a lease");
                    }
                }
                // If there is no response after half of the remaining time, the client opens another stream. Until
                // the first response, it waits at most half of `FIRST_RENEWAL_TIMEOUT`.
                let mut remaining = deadline - now;
                if !is_renewed {
                    remaining = remaining.min(FIRST_RENEWAL_TIMEOUT.get());
                }
                next = now + remaining / 2;
            }
            self.schedule(lease, next.max(now + RENEWAL_INTERVAL_MIN.get()), deadline);
        }
        // There are no leases, so any distant time will do.
        now + Duration::from_secs(3600)
    }

    /// Makes the renewal of all leases due now, except for those in `sent`, whose responses can still arrive.
    fn schedule_all_now_except(&mut self, sent: &HashMap<i64, Instant>) {
        let now = Instant::now();
        let all = self.entries.iter().filter(|(lease, _)| !sent.contains_key(lease));
        let all: Vec<_> = all.map(|(lease, entry)| (*lease, entry.deadline)).collect();
        for (lease, deadline) in all {
            self.schedule(lease, now, deadline);
        }
    }

    /// Processes the response to a renewal that was sent at `sent_at`. If `sent_at` is `None`, the stream had no
    /// pending renewal of this lease, and the response can only end the lease.
    fn handle_response(&mut self, response: &LeaseKeepAliveResponse, sent_at: Option<Instant>) {
        let LeaseKeepAliveResponse { id: lease, ttl, .. } = *response;
        // The time to live is 0 if the lease does not exist.
        let Ok(seconds @ 1..) = u64::try_from(ttl) else {
            return self.end(lease, &Error::LeaseLost(lease));
        };
        let Some((entry, sent_at)) = self.entries.get_mut(&lease).zip(sent_at) else { return };
        entry.is_renewed = true;
        let time_to_live = Duration::from_secs(seconds);
        for subscriber in &entry.subscribers {
            subscriber.send_replace(LeaseState::Alive(ttl, sent_at + time_to_live));
        }
        self.schedule(lease, sent_at + time_to_live / 3, sent_at + time_to_live);
    }
}

/// Renews a lease once, on a stream of its own. Retries after temporary errors, without a time limit.
pub(crate) async fn renew_once(caller: &Caller, lease: i64) -> Result<LeaseKeepAliveResponse> {
    loop {
        let frame = encode(&LeaseKeepAliveRequest { id: lease })?;
        let exchange = async {
            let (mut call, _) = caller.stream(KEEP_ALIVE).await?;
            call.send_last(frame)?;
            call.message().await
        };
        match exchange.await.map_err(|failure| failure.error) {
            Ok(Some(message)) => {
                let response: LeaseKeepAliveResponse = decode(message)?;
                return match response.ttl {
                    ..=0 => Err(Error::Refused(api::Error::LeaseNotFound)),
                    _ => Ok(response),
                };
            }
            Ok(None) => {}
            Err(error) if caller.prepare_auth_retry(&error) || caller.is_retryable(&error) => {}
            Err(error) => return Err(error),
        }
        sleep(jittered(RENEWAL_RETRY_DELAY.get())).await;
    }
}

#[cfg(test)]
mod tests;
