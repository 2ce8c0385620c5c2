//! A *group* consists of the clients' watches of the same keys, and the one watch at a member that they share. Each
//! group has a task ([`run`]), which owns the [`Group`]. A *watcher* is the watch of a client ([`ClientWatch`]). A
//! watcher that lags behind the shared watch gets a *separate watch* at a member, until it has caught up. A watcher
//! whose queue is full is *paused*: it has no watch at a member, and returns to the group when its client has read enough.
//!
//! In the code, a variable named `watch` is a watcher. The type `client::Watcher` is not: it is the proxy's own watch
//! at a member, as in `shared_watch` and `separate_watch`.
//!
//! Invariant: a watcher receives each event from its start revision on exactly once, in order. The watcher's
//! `next_revision` is the first revision that it has not received.

use super::client_watch::{ClientWatch, Phase, ProgressRequest, revision_of};
use super::commands::{Command, Commands};
use super::history::History;
use super::watches::{Checked, WatchRange, Watches};
use bytes::Bytes;
use client::pb::WatchResponse;
use client::{Error, Watcher};
use net::boxed;
use parking_lot::Mutex;
use prost::Message as _;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::mpsc::Sender;
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep, sleep_until};

limits::limit! {
    /// Time between two progress requests to a member while a client waits for a progress response. The request must be
    /// repeated, because a member does not respond while a watch lags behind. A separate watch also requests the
    /// progress after this time without a response.
    pub(super) const SHARED_PROGRESS_INTERVAL: Duration = Duration::from_millis(200), random_min Duration::from_millis(1);
}

/// Maximum number of pending progress requests that a group keeps for one client. It is the length of etcd's queue of
/// progress responses.
pub(super) const PENDING_PROGRESS_MAX: usize = 128;

/// The state of a group. Each watcher is in one of the fields `shared`, `separate`, `unchecked` and `checking`.
struct Group {
    commands: Commands,
    /// The error with which the group has ended, for the tasks of the separate watches.
    failure: watch::Sender<Option<Error>>,
    /// The revision of the latest event of the shared watch; 0 before the first.
    last_revision: i64,
    history: History,
    /// The watchers that receive the events of the shared watch, by `ClientWatch::number`.
    shared: HashMap<u64, ClientWatch>,
    /// The watchers that are paused, or have a separate watch for events that are no longer in `history`.
    separate: HashMap<u64, SeparateWatch>,
    /// New watchers whose access check has not started. The check is a read at a member, which verifies the token and
    /// its permissions, and returns the member's revision. A watcher joins the group only after this check.
    unchecked: Vec<ClientWatch>,
    /// The watchers that wait for the response to that read. Watchers that arrive later need a new read, because the
    /// member may have executed this one before they arrived.
    checking: Vec<ClientWatch>,
    /// The progress requests of clients that wait for a progress response of the shared watch.
    progress_requests: Vec<Arc<ProgressRequest>>,
    /// When to request the progress again if there is no response.
    next_progress_request: Instant,
}

/// A watcher that is paused, or has a separate watch.
struct SeparateWatch {
    task: AbortHandle,
    /// The queue of messages to the client.
    sender: Sender<Bytes>,
}

impl Watches {
    /// Sends a command to the group for `range`, and returns the group's queue. Creates the group if it does not exist.
    pub(super) fn send(self: &Arc<Self>, range: &WatchRange, command: Command) -> Commands {
        let mut groups = self.groups();
        let commands = groups.entry(range.clone()).or_insert_with(|| {
            let commands = Commands::default();
            let group = run(Arc::clone(self), range.clone(), commands.clone());
            tokio::spawn(boxed(group));
            commands
        });
        // A group closes its queue and removes itself from the map under the same lock, so this queue is open.
        drop(commands.push(command));
        commands.clone()
    }
}

/// Runs a group until its last watcher has left, or the shared watch fails.
async fn run(watches: Arc<Watches>, range: WatchRange, commands: Commands) {
    let mut group = Group::new(commands.clone());
    // The shared watch starts now (0), and not at the revision of the first client. A compacted revision would cancel
    // the other clients too, and a future revision would keep them on separate watches.
    let mut shared_watch = match watches.start(&range, 0).await {
        Ok(shared_watch) => shared_watch,
        Err(error) => return group.fail(&watches, &range, &error),
    };
    let mut check = None;
    loop {
        if check.is_none() && !group.unchecked.is_empty() {
            group.checking = std::mem::take(&mut group.unchecked);
            let serializable = !group.needs_latest_revision();
            // The others get a separate watch in any case.
            let starts = group.checking.iter().map(|watch| watch.next_revision);
            let starts = starts.filter(|start| *start >= group.history.start).collect();
            check = Some(Box::pin(watches.check(&range, serializable, starts)));
        }
        let response = tokio::select! {
            checked = async { check.as_mut().expect("it was started").await }, if check.is_some() => {
                check = None;
                group.finish_check(&watches, &range, checked);
                // Requests that have waited for these watchers are repeated at once.
                group.next_progress_request = Instant::now();
                continue;
            }
            () = sleep_until(group.next_progress_request), if !group.progress_requests.is_empty() => {
                group.request_progress(&shared_watch);
                continue;
            }
            command = commands.next() => {
                group.handle(&watches, &range, command, &shared_watch);
                if group.is_empty() {
                    let mut groups = watches.groups();
                    if commands.try_close() {
                        groups.remove(&range);
                        return;
                    }
                }
                continue;
            }
            response = shared_watch.next() => response,
        };
        match response {
            // `ClientWatch::send` adds each client's own id, and needs a response with the id 0.
            Ok(response) => {
                group.distribute(&watches, &range, WatchResponse { watch_id: 0, ..response })
            }
            Err(error) => return group.fail(&watches, &range, &error),
        }
    }
}

impl Group {
    fn new(commands: Commands) -> Group {
        Group {
            commands,
            failure: watch::Sender::default(),
            last_revision: 0,
            history: History::default(),
            shared: HashMap::new(),
            separate: HashMap::new(),
            unchecked: Vec::new(),
            checking: Vec::new(),
            progress_requests: Vec::new(),
            next_progress_request: Instant::now(),
        }
    }

    fn is_empty(&self) -> bool {
        let all =
            [self.shared.len(), self.separate.len(), self.unchecked.len(), self.checking.len()];
        all == [0; 4]
    }

    /// Returns true if the read for the watchers in `checking` must be linearizable, because its revision becomes
    /// `history.start`, or the start of a watcher that starts "now".
    fn needs_latest_revision(&self) -> bool {
        self.history.start == 0 || self.checking.iter().any(|watch| watch.next_revision <= 0)
    }

    /// Adds the watchers in `checking` to the group, or cancels them if the read has failed.
    fn finish_check(
        &mut self,
        watches: &Arc<Watches>,
        range: &WatchRange,
        checked: Result<Checked, Error>,
    ) {
        for mut watch in std::mem::take(&mut self.checking) {
            match &checked {
                Ok(Checked { revision, doubtful }) => {
                    // The shared watch had started before the revision was requested, so it reports all later events.
                    if self.history.start == 0 {
                        self.history.start = revision + 1;
                    }
                    if doubtful.contains(&watch.next_revision) {
                        self.share_or_separate(watches, range, watch, false);
                        continue;
                    }
                    if watch.next_revision <= 0 {
                        watch.next_revision = revision + 1;
                        // The confirmation must contain this revision: after a lost connection, the client resumes
                        // its watch after the revision of the confirmation.
                        watch.is_created = watch.confirm(*revision);
                    }
                    self.join(watches, range, watch);
                }
                Err(error) => cancel_in_background(watch, error.clone()),
            }
        }
    }

    /// Keeps a request until the member responds. Drops the requests of disconnected clients, and the oldest request of
    /// this client if it has too many.
    fn add_progress_request(&mut self, progress: Arc<ProgressRequest>) {
        let requests = &mut self.progress_requests;
        requests.retain(|request| !request.sender.is_closed());
        let is_same_client = |index: &usize| requests[*index].sender.same_channel(&progress.sender);
        let client_indices: Vec<usize> = (0..requests.len()).filter(is_same_client).collect();
        if client_indices.len() >= PENDING_PROGRESS_MAX {
            requests.remove(client_indices[0]).suppress();
        }
        requests.push(progress);
    }

    fn request_progress(&mut self, shared_watch: &Watcher) {
        shared_watch.request_progress();
        self.next_progress_request = Instant::now() + SHARED_PROGRESS_INTERVAL.get();
    }

    fn handle(
        &mut self,
        watches: &Arc<Watches>,
        range: &WatchRange,
        command: Command,
        shared_watch: &Watcher,
    ) {
        match command {
            Command::Join(watch) => self.unchecked.push(watch),
            Command::Return(watch) => {
                // The watcher may have left the group in the meantime.
                if self.separate.remove(&watch.number).is_some() {
                    self.join(watches, range, watch);
                }
            }
            Command::Leave(number) => {
                self.remove_shared(watches, number);
                if let Some(separate) = self.separate.remove(&number) {
                    separate.task.abort();
                }
                self.unchecked.retain(|watch| watch.number != number);
                self.checking.retain(|watch| watch.number != number);
            }
            Command::Progress(progress) => {
                let is_same_client =
                    |watch: &SeparateWatch| watch.sender.same_channel(&progress.sender);
                if self.separate.values().any(is_same_client) {
                    // A watch of this client lags behind. etcd does not respond to a progress request in this case.
                    progress.suppress();
                }
                self.add_progress_request(progress);
                self.request_progress(shared_watch);
            }
        }
    }

    /// Removes a watcher from `shared`, and updates the metric, which does not count the first watcher of a group.
    fn remove_shared(&mut self, watches: &Watches, number: u64) -> Option<ClientWatch> {
        let removed = self.shared.remove(&number)?;
        if !self.shared.is_empty() {
            watches.counters.add_shared_watchers(-1);
        }
        Some(removed)
    }

    /// Adds a watcher whose first revision is known: confirms its creation if necessary, and sends it the events from
    /// `history` that it lacks. If that is not possible, the watcher gets a separate watch.
    fn join(&mut self, watches: &Arc<Watches>, range: &WatchRange, mut watch: ClientWatch) {
        let revision = self.last_revision.max(watch.next_revision - 1);
        watch.is_created = watch.is_created || watch.confirm(revision);
        let can_share = watch.is_created && self.history.replay(&mut watch);
        self.share_or_separate(watches, range, watch, can_share);
    }

    /// Adds a watcher to `shared`, or starts a separate watch for it if `can_share` is false: the client's queue is
    /// full, or the watcher needs events that are older than `history`. Drops the watcher of a disconnected client.
    fn share_or_separate(
        &mut self,
        watches: &Arc<Watches>,
        range: &WatchRange,
        mut watch: ClientWatch,
        can_share: bool,
    ) {
        if watch.sender.is_closed() {
            return;
        }
        if can_share {
            if !self.shared.is_empty() {
                watches.counters.add_shared_watchers(1);
            }
            watch.release_space();
            self.shared.insert(watch.number, watch);
        } else {
            let (number, sender) = (watch.number, watch.sender.clone());
            // The client's pending progress requests must get no response, because this watcher now lacks events.
            // A new generation suppresses all these responses, also for requests that this group does not have.
            // `suppress` would only affect a single request.
            watch.progress_generation.increment();
            // The watcher returns to the shared watch when it has advanced by at least one revision, and has reached
            // the start of `history`.
            let return_revision = self.history.start.max(watch.next_revision + 1);
            let (watches, range) = (Arc::clone(watches), range.clone());
            let (commands, failure) = (self.commands.clone(), self.failure.subscribe());
            let task = catch_up(watches, range, watch, return_revision, commands, failure);
            let task = tokio::spawn(boxed(task)).abort_handle();
            self.separate.insert(number, SeparateWatch { task, sender });
        }
    }

    /// Sends the events of a response of the shared watch to the watchers in `shared`, and adds it to `history`. A
    /// watcher whose queue is full is paused. A response without events is a progress notification.
    fn distribute(&mut self, watches: &Arc<Watches>, range: &WatchRange, response: WatchResponse) {
        let revision = response.header.unwrap_or_default().revision;
        let Some(last) = response.events.iter().filter_map(revision_of).max() else {
            // A progress notification confirms that all events up to its revision were sent.
            let bytes = response.encode_to_vec();
            for watch in self.shared.values_mut() {
                // After a lost connection, a client continues after the revision of its last notification. So a watcher
                // that starts in the future gets no notification, because that would move its start backwards.
                if watch.wants_progress && watch.next_revision <= revision + 1 {
                    watch.send(&response, &bytes);
                }
            }
            return self.report_progress(revision);
        };
        self.last_revision = self.last_revision.max(last);
        let bytes = response.encode_to_vec();
        watches.counters.add_saved_responses(self.shared.len().saturating_sub(1));
        let mut slow = Vec::new();
        for watch in self.shared.values_mut() {
            if !watch.send_events(&response, Some(&bytes)) {
                slow.push(watch.number);
            }
        }
        for number in slow {
            let watch = self.remove_shared(watches, number).expect("the loop above has found it");
            self.share_or_separate(watches, range, watch, false);
        }
        self.history.push(last, bytes.into(), &watches.history_memory);
    }

    /// Completes the progress requests of the clients whose watchers are all at `revision`. The others are repeated: a
    /// watcher that has not joined yet can lack earlier events, and one that starts later would be moved backwards.
    fn report_progress(&mut self, revision: i64) {
        let later = self.shared.values().filter(|watch| watch.next_revision > revision + 1);
        let not_ready = Vec::from_iter(later.chain(&self.unchecked).chain(&self.checking));
        let is_ready = |progress: &mut Arc<ProgressRequest>| {
            !not_ready.iter().any(|watch| watch.sender.same_channel(&progress.sender))
        };
        for progress in self.progress_requests.extract_if(.., is_ready) {
            for watch in
                self.shared.values().filter(|watch| watch.sender.same_channel(&progress.sender))
            {
                watch.progress_generation.pass(watch.next_revision - 1);
            }
            progress.min_revision.fetch_min(revision, Ordering::Relaxed);
        }
    }

    /// Notifies the watchers that the watch has failed, and ends the group.
    fn fail(self, watches: &Watches, range: &WatchRange, error: &Error) {
        self.progress_requests.iter().for_each(|progress| progress.suppress());
        let mut waiting = [self.unchecked, self.checking].into_iter().flatten().collect::<Vec<_>>();
        {
            // While `groups` is locked, no watcher can join a group.
            let mut groups = watches.groups();
            groups.remove(range);
            // The tasks of the separate watches notify their clients.
            self.failure.send_replace(Some(error.clone()));
            for command in self.commands.close() {
                match command {
                    Command::Join(watch) | Command::Return(watch) => waiting.push(watch),
                    Command::Progress(progress) => progress.suppress(),
                    Command::Leave(_) => {}
                }
            }
        }
        // Subtract the watchers in `shared` from the metric, which does not count the first watcher of a group.
        watches
            .counters
            .add_shared_watchers(1 - i64::try_from(self.shared.len().max(1)).unwrap_or(i64::MAX));
        for watch in self.shared.into_values().chain(waiting) {
            cancel_in_background(watch, error.clone());
        }
    }
}

/// Notifies a client that its watch has ended. The client may be slow, and must not delay the others.
fn cancel_in_background(mut watch: ClientWatch, error: Error) {
    tokio::spawn(boxed(async move { watch.cancel(&error).await }));
}

/// Runs the separate watch of a lagging watcher. The watcher returns to the shared watch after it has received the
/// events before `return_revision`. If the separate watch or the group fails, the watcher is canceled.
async fn catch_up(
    watches: Arc<Watches>,
    range: WatchRange,
    mut watch: ClientWatch,
    return_revision: i64,
    commands: Commands,
    mut failure: watch::Receiver<Option<Error>>,
) {
    let result = tokio::select! {
        biased;
        error = wait_for_failure(&mut failure) => Err(error),
        result = send_missing_events(&watches, &range, &mut watch, return_revision) => result,
    };
    let (mut watch, error) = match result {
        Err(error) => (watch, error),
        Ok(()) => {
            // `push` returns the command only if the group has ended.
            let Some(Command::Return(watch)) = commands.push(Command::Return(watch)) else {
                return;
            };
            let error = failure.borrow().clone();
            // A group ends without an error only after all its watchers have left.
            let Some(error) = error else { return };
            (watch, error)
        }
    };
    watch.cancel(&error).await;
    drop(commands.push(Command::Leave(watch.number)));
}

/// Waits until the group fails, and returns the error. Never completes if the group ends without an error.
async fn wait_for_failure(failure: &mut watch::Receiver<Option<Error>>) -> Error {
    let error = failure.wait_for(Option::is_some).await.ok().and_then(|error| error.clone());
    match error {
        Some(error) => error,
        None => std::future::pending().await,
    }
}

/// Sends the events of a separate watch to a watcher. Returns when the watcher has received all events before
/// `return_revision`, its queue is full, or the client has disconnected. A paused watcher only waits for space.
async fn send_missing_events(
    watches: &Watches,
    range: &WatchRange,
    watch: &mut ClientWatch,
    return_revision: i64,
) -> Result<(), Error> {
    // The loop also ends if the client disconnects, because `confirm` then returns true.
    while !watch.is_created {
        watch.is_created = watch.confirm(watch.next_revision - 1);
        if !watch.is_created {
            watch.wait_for_space().await;
        }
    }
    if watch.is_paused() {
        // The history of the group may still have the events.
        watch.wait_for_space().await;
        return Ok(());
    }

    let mut separate_watch = watches.start(range, watch.next_revision).await?;
    while watch.next_revision < return_revision && !watch.sender.is_closed() {
        let response = tokio::select! {
            response = separate_watch.next() => response?,
            // A progress response advances `next_revision` while there are no events.
            () = sleep(SHARED_PROGRESS_INTERVAL.get()) => {
                separate_watch.request_progress();
                continue;
            }
        };
        let response = WatchResponse { watch_id: 0, ..response };
        if !watch.send_events(&response, None) {
            // The separate watch must end, because it would collect further events in memory.
            break;
        }
        if response.events.is_empty() {
            let revision = response.header.unwrap_or_default().revision;
            watch.next_revision = watch.next_revision.max(revision + 1);
        }
    }
    Ok(())
}

/// The membership of a watcher in a group. Dropping it removes the watcher.
#[derive(Debug)]
pub(super) struct Membership {
    pub(super) commands: Commands,
    pub(super) number: u64,
    pub(super) phase: Arc<Mutex<Phase>>,
}

impl Membership {
    pub(super) fn is_canceled(&self) -> bool {
        *self.phase.lock() == Phase::Canceled
    }
}

impl Drop for Membership {
    fn drop(&mut self) {
        // If the group has ended, this has no effect.
        drop(self.commands.push(Command::Leave(self.number)));
    }
}

#[cfg(test)]
mod tests {
    use super::super::client_watch::ProgressGeneration;
    use super::super::credit::Credit;
    use super::*;
    use crate::grpc_proxy::memory::{Memory, Share};
    use client::Config;
    use fake_server::FakeServer;
    use tokio::sync::mpsc::channel;

    #[tokio::test(start_paused = true)]
    async fn the_watcher_of_a_disconnected_client_is_not_kept() {
        let server = FakeServer::default();
        let client = Config::in_process(move || server.open()).connect().expect("valid settings");
        let watches = Arc::new(Watches::new(client, "", Arc::default(), Memory::new(0)));
        let range = WatchRange { key: "a".into(), end: Bytes::new(), prev_kv: false };
        for (is_connected, can_share) in [(true, true), (false, true), (false, false)] {
            let (sender, mut frames) = channel(1);
            if !is_connected {
                frames.close();
            }
            let watch = ClientWatch {
                number: 1,
                id: 1,
                next_revision: 1,
                no_put: false,
                no_delete: false,
                wants_progress: false,
                is_created: true,
                phase: Arc::default(),
                progress_generation: ProgressGeneration::default(),
                sender,
                space: None,
                credit: Credit::new(Memory::new(0)),
                unsent_bytes: 0,
                _share: Share::default(),
            };
            let mut group = Group::new(Commands::default());
            group.share_or_separate(&watches, &range, watch, can_share);
            assert_eq!(group.is_empty(), !is_connected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_failed_group_prevents_the_progress_response_of_the_others() {
        let server = FakeServer::default();
        let client = Config::in_process(move || server.open()).connect().expect("valid settings");
        let range = WatchRange { key: "a".into(), end: Bytes::new(), prev_kv: false };
        let (sender, mut frames) = channel(2);
        let [mut failing, mut other] = [(); 2].map(|()| Group::new(Commands::default()));
        let [pending, queued] = [(); 2].map(|()| {
            Arc::new(ProgressRequest::new(<_>::default(), sender.clone(), Share::default()))
        });
        other.progress_requests = vec![Arc::clone(&pending), Arc::clone(&queued)];
        other.report_progress(9);
        failing.add_progress_request(pending);
        drop(failing.commands.push(Command::Progress(queued)));
        let watches = Watches::new(client, "", Arc::default(), Memory::new(0));
        failing.fail(&watches, &range, &Error::Compacted(5));
        assert!(frames.try_recv().is_err());
    }
}
