//! The stream that all watches of a client share, and the background task that reads it.
//!
//! The task adds the responses of each watch to a queue. The *reader* is the application's end of that queue
//! (`queue.rs`). A watch has a *number*, which is local to the client and never changes, and an *id* at the server,
//! which changes each time the watch is requested again.
//!
//! Invariants:
//! - The stored request of a watch ([`Entry::request`]) starts at the first revision that was not yet added to its
//!   queue. The watch can therefore continue at any member at any time.
//! - A reader receives only complete revisions. If the server splits the events of a revision into several responses
//!   (*fragments*), the task joins them first.
//! - Each watch in [`Watches::ids`] is in `entries`, and its `server_id` is its key in `ids`.
//! - At most one watch is unconfirmed until the server has accepted an id of the client. etcd's gRPC proxy assigns its own
//!   ids, and confirms watches in any order, so their events would reach the wrong readers.
//!
//! The task runs while the client has watches.

use super::entry::{Entry, take_last_revision};
use super::progress::{ProgressFilter, ProgressRequests, server_version};
use super::queue::{Command, Commands, Push, Reader, ResponseQueue};
use super::watcher::Watcher;
use crate::call::{Caller, jittered};
use crate::transport::{Call, Connection, decode, encode};
use crate::{Error, Result};
use api::Code;
use api::etcdserverpb::watch_request::RequestUnion;
use api::etcdserverpb::{
    WatchCancelRequest, WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
};
use api::version::{drops_compacted_deletion, has_early_progress};
use net::boxed;
use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

const WATCH: &str = "/etcdserverpb.Watch/Watch";

limits::limit! {
    /// Pause before watches continue at the next member after a stream has ended. It doubles with each stream
    /// that ends before its first response. If a stream cannot be opened, the next attempt follows after this pause,
    /// without doubling.
    pub(super) const WATCH_RETRY_DELAY: Duration = Duration::from_millis(10), random_min Duration::from_millis(1);

    /// Longest pause before watches continue at the next member. Once a member can serve the watches, their
    /// events are late by at most about this time.
    pub(super) const WATCH_RETRY_DELAY_MAX: Duration = Duration::from_secs(1), random_min Duration::from_millis(1);
}

/// The client assigns ids above this number to its watches. A server or proxy can ignore them and assign its own ids.
/// Those are much lower, so the client can distinguish both kinds in responses.
const CLIENT_ID_BASE: i64 = 1 << 40;

const IDS_REJECTED: &str = "unsupported options in watch request";

/// The id in the request of a watch that continues a copy of the keys. The server never receives it.
pub(crate) const CONTINUES_COPY: i64 = CLIENT_ID_BASE;

/// All watches of a client.
#[derive(Debug)]
pub(crate) struct Hub {
    caller: Caller,
    commands: Commands,
    /// The next number that identifies a watch in this client. Unlike the id at the server, it never changes.
    next_number: AtomicU64,
}

impl Hub {
    pub(crate) fn new(caller: Caller) -> Hub {
        Hub { caller, commands: Commands::default(), next_number: AtomicU64::new(0) }
    }

    /// Starts a watch, and waits until the server has confirmed it.
    pub(crate) async fn watch(&self, request: WatchCreateRequest) -> Result<Watcher> {
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        let queue = ResponseQueue::default();
        let reader = Reader::new(&queue, self.commands.clone(), number);
        self.commands.push(Command::Open(number, request, queue));
        // `try_start` returns true if no task is running. The task calls `try_stop` before it exits, which returns
        // false if a command has arrived that it must still process.
        if self.commands.try_start() {
            self.commands.spawn(boxed(run(self.caller.clone(), self.commands.clone())));
        }
        self.caller.with_timeout(poll_fn(|cx| reader.poll_started(cx))).await?;
        Ok(Watcher::new(reader))
    }
}

#[derive(Debug, Default)]
struct Watches {
    /// The watches by their numbers.
    entries: BTreeMap<u64, Entry>,
    /// The numbers of the watches by their ids at the server.
    ids: HashMap<i64, u64>,
    /// The watches that were requested and not yet confirmed, in order: the id from the client, and the number of
    /// the watch.
    unconfirmed: VecDeque<(i64, u64)>,
    /// Whether the server has confirmed a watch of the current stream with the id from the client.
    accepts_ids: bool,
    /// Whether the server of the current stream has rejected a watch because of that id. Compat: kine does so.
    rejects_ids: bool,
    /// The numbers of the watches that wait for the confirmation of another one before they are requested.
    waiting: VecDeque<u64>,
    /// The progress requests that have no response yet.
    progress_requests: ProgressRequests,
    /// The release of the current stream's server; `None` until that is needed and known.
    server_version: Option<String>,
    /// The last assigned id. The ids on a stream must be unique.
    last_id: i64,
    /// Whether the client can replace an expired token.
    can_renew_token: bool,
}

/// Runs until the last watch is dropped.
async fn run(caller: Caller, commands: Commands) {
    let can_renew_token = caller.can_renew_token();
    let mut watches = Watches { last_id: CLIENT_ID_BASE, can_renew_token, ..Watches::default() };
    let mut pause = WATCH_RETRY_DELAY.get();
    while let Some((mut call, connection)) = open(&caller, &commands, &mut watches).await {
        let Err((error, has_response)) =
            serve(&caller, &connection, &commands, &mut watches, &mut call).await
        else {
            return;
        };
        drop((call, connection));
        watches.reset_stream();
        tracing::debug!(error = go::error_text(&error), "the watch stream ended");
        // If the token was rejected, `prepare_auth_retry` discards it, so that the next stream logs in again. It
        // returns true after an authentication error that a new stream can resolve.
        if !caller.prepare_auth_retry(&error) && !caller.is_stream_retryable(&error) {
            watches.end_all(&error);
        }
        if has_response {
            pause = WATCH_RETRY_DELAY.get();
        }
        sleep(jittered(pause)).await;
        pause = (pause * 2).min(WATCH_RETRY_DELAY_MAX.get());
    }
}

/// Opens a stream and requests all watches on it. Returns `None` if there are no more watches.
async fn open(
    caller: &Caller,
    commands: &Commands,
    watches: &mut Watches,
) -> Option<(Call, Connection)> {
    loop {
        let mut opening = std::pin::pin!(caller.stream(WATCH));
        let opened = loop {
            for command in commands.drain() {
                watches.handle_command(command, None);
            }
            if watches.entries.is_empty() && commands.try_stop() {
                return None;
            }
            tokio::select! {
                opened = &mut opening => break opened,
                () = commands.added() => {}
            }
        };
        match opened {
            Ok((mut call, connection)) => {
                let numbers: Vec<u64> = watches.entries.keys().copied().collect();
                for number in numbers {
                    watches.create(number, &mut call);
                }
                return Some((call, connection));
            }
            Err(failure) if caller.is_stream_retryable(&failure.error) => {
                sleep(jittered(WATCH_RETRY_DELAY.get())).await;
            }
            Err(failure) => watches.end_all(&failure.error),
        }
    }
}

/// Distributes the responses until the stream fails or the last watch is dropped. An error comes with a flag that is
/// true if the stream has delivered a response; the caller then resets the pause between retries.
async fn serve(
    caller: &Caller,
    connection: &Connection,
    commands: &Commands,
    watches: &mut Watches,
    call: &mut Call,
) -> Result<(), (Error, bool)> {
    let mut has_response = false;
    loop {
        let progress_at = watches.send_wanted_progress(call);
        tokio::select! {
            () = async { sleep_until(progress_at.expect("it is set")).await }, if progress_at.is_some() => {}
            message = call.message() => {
                let message = match message {
                    Ok(Some(message)) => message,
                    Ok(None) => {
                        let (endpoint, cause) = (Arc::clone(call.endpoint()), "the stream ended".into());
                        return Err((Error::Lost { endpoint, cause }, has_response));
                    }
                    Err(failure) => return Err((failure.error, has_response)),
                };
                let bytes = message.len();
                let response = decode(message).map_err(|error| (error, has_response))?;
                if watches.server_version.is_none() && watches.depends_on_version(&response) {
                    watches.server_version = server_version(caller, connection).await;
                }
                watches.handle_response(response, bytes, call).map_err(|error| (error, has_response))?;
                watches.create_waiting(call);
                has_response = true;
            }
            () = commands.added() => {
                for command in commands.drain() {
                    watches.handle_command(command, Some(&mut *call));
                }
                if watches.entries.is_empty() && commands.try_stop() {
                    return Ok(());
                }
            }
        }
    }
}

/// Returns true for the response to a progress request.
fn is_for_all_watches(response: &WatchResponse) -> bool {
    response.watch_id == -1 && !response.created
}

fn send(call: &mut Call, request: RequestUnion) {
    let frame = encode(&WatchRequest { request_union: Some(request) });
    // If sending fails, the stream has ended, and the next read returns the reason.
    let sent = frame.map(|frame| call.send(frame).is_ok());
    tracing::trace!(?sent, "sent a request on the watch stream");
}

impl Watches {
    /// Executes a command. If no stream is open, `call` is `None`, and [`open`] sends the requests of all watches
    /// later. A progress request is then dropped.
    fn handle_command(&mut self, command: Command, call: Option<&mut Call>) {
        match command {
            Command::Open(number, request, queue) => {
                let (progress_filter, paused) = (ProgressFilter::default(), false);
                let entry = Entry {
                    is_continued: request.watch_id == CONTINUES_COPY,
                    starts_early: false,
                    request,
                    queue,
                    server_id: None,
                    fragments: None,
                    paused,
                    progress_filter,
                };
                self.entries.insert(number, entry);
                if let Some(call) = call {
                    self.create(number, call);
                }
            }
            Command::Close(number) => {
                self.cancel(number, call);
                self.entries.remove(&number);
            }
            Command::Resume(number) => {
                if let Some(entry) = self.entries.get_mut(&number) {
                    entry.paused = false;
                    if let Some(call) = call {
                        self.create(number, call);
                    }
                }
            }
            Command::Progress => {
                if let Some(call) = call {
                    self.progress_requests.is_wanted = true;
                    self.send_wanted_progress(call);
                }
            }
        }
    }

    /// Sends a progress request that a reader wants, or returns the time until which it must wait.
    fn send_wanted_progress(&mut self, call: &mut Call) -> Option<Instant> {
        let requests = Some(&mut self.progress_requests).filter(|requests| requests.is_wanted)?;
        let paused_until = requests.paused_until(self.entries.len());
        if paused_until.is_none() {
            requests.sent();
            send(call, RequestUnion::ProgressRequest(WatchProgressRequest {}));
        }
        paused_until
    }

    /// Requests a watch from the server, with a new id. Does nothing if the watch is closed, paused or already requested.
    fn create(&mut self, number: u64, call: &mut Call) {
        if !self.can_create() {
            return self.waiting.push_back(number);
        }
        let Some(entry) = self.entries.get_mut(&number) else { return };
        if entry.paused || entry.server_id.is_some() {
            return;
        }
        self.last_id += 1;
        entry.server_id = Some(self.last_id);
        entry.progress_filter = ProgressFilter::new(&self.progress_requests);
        self.ids.insert(self.last_id, number);
        self.unconfirmed.push_back((self.last_id, number));
        let watch_id = if self.rejects_ids { 0 } else { self.last_id };
        let mut request = WatchCreateRequest { watch_id, ..entry.request.clone() };
        let is_old = self.server_version.as_deref().is_some_and(drops_compacted_deletion);
        entry.starts_early = is_old && entry.is_continued && request.start_revision > 1;
        request.start_revision -= i64::from(entry.starts_early);
        send(call, RequestUnion::CreateRequest(request));
    }

    /// Returns true if the handling of a response depends on the server's release.
    fn depends_on_version(&self, response: &WatchResponse) -> bool {
        // A server that assigns its own ids has only one unconfirmed watch.
        let number = self.ids.get(&response.watch_id);
        let number = number.or(self.unconfirmed.front().map(|(_, number)| number));
        let entry = number.and_then(|number| self.entries.get(number));
        is_for_all_watches(response)
            || (response.created && entry.is_some_and(|entry| entry.may_miss_deletion(response)))
    }

    fn can_create(&self) -> bool {
        self.accepts_ids || self.unconfirmed.is_empty()
    }

    fn create_waiting(&mut self, call: &mut Call) {
        while self.can_create()
            && let Some(number) = self.waiting.pop_front()
        {
            self.create(number, call);
        }
    }

    /// Cancels a watch at the server, and discards its fragments. The watch stays in `entries`.
    fn cancel(&mut self, number: u64, call: Option<&mut Call>) {
        let Some(entry) = self.entries.get_mut(&number) else { return };
        entry.fragments = None;
        // Without a stream, the server has no watches.
        let Some((watch_id, call)) = entry.server_id.take().zip(call) else { return };
        self.ids.remove(&watch_id);
        send(call, RequestUnion::CancelRequest(WatchCancelRequest { watch_id }));
    }

    /// Resets the state that belongs to a stream.
    fn reset_stream(&mut self) {
        self.ids.clear();
        self.unconfirmed.clear();
        self.waiting.clear();
        (self.accepts_ids, self.rejects_ids) = (false, false);
        self.progress_requests = ProgressRequests::default();
        self.server_version = None;
        for entry in self.entries.values_mut() {
            (entry.server_id, entry.fragments) = (None, None);
        }
    }

    fn end_all(&mut self, error: &Error) {
        for entry in std::mem::take(&mut self.entries).into_values() {
            entry.queue.end(error.clone());
        }
        self.reset_stream();
    }

    /// Processes a response whose encoding has `bytes` bytes. After an error, the caller must close the whole stream.
    fn handle_response(
        &mut self,
        mut response: WatchResponse,
        bytes: usize,
        call: &mut Call,
    ) -> Result<()> {
        let number = if response.created {
            self.handle_created(&response, call)
        } else if is_for_all_watches(&response) {
            self.handle_progress(&response, call);
            return Ok(());
        } else {
            self.ids.get(&response.watch_id).copied()
        };
        // Responses for a canceled watch can still arrive.
        let Some(number) = number else { return Ok(()) };
        if response.cancel_reason.ends_with(IDS_REJECTED) && !self.rejects_ids {
            self.rejects_ids = true;
            self.cancel(number, None);
            self.create(number, call);
            return Ok(());
        }
        if response.canceled || response.compact_revision != 0 {
            if response.compact_revision != 0 {
                // The server keeps a watch whose revision is compacted, and sends no progress responses on the stream
                // while that watch exists. So cancel it explicitly.
                let watch_id = response.watch_id;
                send(call, RequestUnion::CancelRequest(WatchCancelRequest { watch_id }));
            }
            return self.end_canceled(number, &response);
        }
        let entry = self.entries.get_mut(&number).expect("`ids` contains only existing watches");
        let is_old = self.server_version.as_deref().is_some_and(drops_compacted_deletion);
        if response.created && is_old && entry.may_miss_deletion(&response) {
            self.cancel(number, Some(&mut *call));
            self.create(number, call);
            return Ok(());
        }
        if entry.starts_early && !response.events.is_empty() {
            let start = entry.request.start_revision;
            response
                .events
                .retain(|event| event.kv.as_ref().is_none_or(|kv| kv.mod_revision >= start));
            if response.events.is_empty() {
                return Ok(());
            }
        }
        if response.created {
            entry.progress_filter.start(response.header.unwrap_or_default().revision);
            entry.queue.start();
            return Ok(());
        }
        // The server created this response after it started the watch. Progress responses from before that start have
        // arrived by now, so the filter can accept all further ones.
        entry.progress_filter.stop_ignoring();
        let (mut joined, mut total_bytes) = (response, bytes);
        if let Some((mut earlier, bytes_before)) = entry.fragments.take() {
            earlier.events.append(&mut joined.events);
            joined.events = earlier.events;
            total_bytes += bytes_before;
        }
        if joined.fragment {
            // More fragments follow, but only the last revision can be incomplete, so deliver the earlier ones now.
            // If they had to wait for the last fragment, and each connection failed before it, the watch would restart
            // at the same revision forever.
            let incomplete = take_last_revision(&mut joined);
            if joined.events.is_empty() {
                entry.fragments = Some((incomplete, total_bytes));
                return Ok(());
            }
            // All bytes so far are counted with the events that are delivered below; none remain for `incomplete`.
            entry.fragments = Some((incomplete, 0));
        }
        let revision = joined.header.unwrap_or_default().revision;
        let last = joined.events.last().and_then(|event| event.kv.as_ref());
        // A response without events confirms that all events up to its revision were sent.
        let last_revision = last.map_or(revision, |kv| kv.mod_revision);
        entry.advance(last_revision);
        if entry.queue.push(joined, total_bytes) == Push::Full {
            entry.paused = true;
            self.cancel(number, Some(call));
        }
        Ok(())
    }

    /// Processes a progress response for all watches of the stream.
    fn handle_progress(&mut self, response: &WatchResponse, call: &mut Call) {
        self.progress_requests.received();
        let revision = response.header.unwrap_or_default().revision;
        let mut paused_numbers = Vec::new();
        let unconfirmed: HashSet<u64> =
            self.unconfirmed.iter().map(|(_, number)| *number).collect();
        for (number, entry) in
            self.entries.iter_mut().filter(|(_, entry)| entry.server_id.is_some())
        {
            let has_started = !unconfirmed.contains(number);
            // `allows` has a side effect: it counts the progress responses. So call it even if `has_started` is false.
            if entry.progress_filter.allows(revision) && has_started {
                let mut response = response.clone();
                if self
                    .server_version
                    .as_deref()
                    .is_some_and(|release| !has_early_progress(release))
                {
                    entry.advance(revision);
                } else if let Some(header) = &mut response.header {
                    // Report only the revision that the events have proved.
                    header.revision = revision.min(entry.request.start_revision - 1);
                }
                // Count the size in memory: for a response without events, it is much larger than the encoded size.
                if entry.queue.push(response, size_of::<WatchResponse>()) == Push::Full {
                    entry.paused = true;
                    paused_numbers.push(*number);
                }
            }
        }
        for number in paused_numbers {
            self.cancel(number, Some(&mut *call));
        }
    }

    /// Processes a response with which the server has started or rejected a watch: records the server's id and the
    /// start revision. Returns the number of the watch, or `None` if the client no longer waits for this response.
    fn handle_created(&mut self, response: &WatchResponse, call: &mut Call) -> Option<u64> {
        let response_id = response.watch_id;
        // Rejections have no id, and arrive in the order of the requests. A server that assigns its own ids has only one
        // unconfirmed watch. So both kinds of responses belong to the watch at index 0.
        let is_client_id = response_id > CLIENT_ID_BASE;
        self.accepts_ids |= is_client_id;
        let index = match is_client_id {
            true => self.unconfirmed.iter().position(|(id, _)| *id == response_id)?,
            false => 0,
        };
        let (requested_id, number) = self.unconfirmed.remove(index)?;
        let entry =
            self.entries.get_mut(&number).filter(|entry| entry.server_id == Some(requested_id));
        let Some(entry) = entry else {
            // Since the request, the watch was dropped or paused, and so canceled with the id that the client chose. A
            // server that assigns its own ids does not know that id, so cancel the watch again with the server's id.
            if !is_client_id && !response.canceled {
                let watch_id = response_id;
                send(call, RequestUnion::CancelRequest(WatchCancelRequest { watch_id }));
            }
            return None;
        };
        if !is_client_id && !response.canceled {
            entry.server_id = Some(response_id);
            self.ids.remove(&requested_id);
            self.ids.insert(response_id, number);
        }
        // A rejection must not set the start revision: the watch may be requested again after a login, and the gRPC
        // proxy sends revision 0 in the header of a rejection.
        if entry.request.start_revision == 0 && !response.canceled {
            // 0 means "from now on". Replace it with the actual revision, so that the watch misses nothing if the
            // stream fails before the first event.
            entry.advance(response.header.unwrap_or_default().revision);
        }
        Some(number)
    }

    /// Ends a watch that the server has canceled. If the reason is an invalid token that the client can renew, keeps
    /// the watch and returns the error instead.
    fn end_canceled(&mut self, number: u64, response: &WatchResponse) -> Result<()> {
        let error = if response.compact_revision != 0 {
            Error::Compacted(response.compact_revision)
        } else {
            // The reason can be a complete gRPC status, as Go formats it: `rpc error: code = ... desc = <text>`.
            let reason = &response.cancel_reason;
            let text = reason.split_once(" desc = ").map_or(&**reason, |(_, text)| text);
            let text = if text.is_empty() { "the server ended the watch" } else { text };
            Error::of_status(Code::Cancelled, text.to_owned())
        };
        if self.can_renew_token && error.is_invalid_token() {
            // All watches of the stream use the same token, so the stream must be opened again with a new one.
            return Err(error);
        }
        let entry = self.entries.remove(&number).expect("`ids` contains only existing watches");
        self.ids.remove(&entry.server_id.expect("the watch is in `ids`"));
        entry.queue.end(error);
        Ok(())
    }
}

#[cfg(test)]
mod tests;
