//! The watch stream of a client of the gRPC proxy. Each watch on the stream joins a group (`group.rs`): the client
//! watches of the same key range, which share one watch on the cluster.

use super::super::budget::{Account, CALL_BYTES, exhausted};
use super::super::memory::Memory;
use super::super::messages::{self, Messages, frame};
use super::client_watch::{ClientWatch, Phase, ProgressGeneration, ProgressRequest};
use super::commands::Command;
use super::credit::Credit;
use super::group::Membership;
use super::watches::{WatchRange, Watches};
use bytes::Bytes;
use client::pb::watch_create_request::FilterType;
use client::pb::watch_request::RequestUnion;
use client::pb::{ResponseHeader, WatchCreateRequest, WatchRequest, WatchResponse};
use h2::SendStream;
use h2::server::SendResponse;
use net::boxed;
use std::collections::{HashMap, HashSet};
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio::task::JoinSet;

limits::limit! {
    /// Maximum number of messages that may wait for a client of the gRPC proxy with few watches. If the queue is full, the client's
    /// watch is paused, and may later need its own watch on the cluster. That is additional work for the members, but the
    /// proxy needs no memory for further events that the client has not read.
    pub(super) const PROXY_WATCH_QUEUE_MAX: usize = 1024, random_min 1;
}

/// The queue of a client with many watches has this many slots for each, because one event can reach all of them at once.
const SLOTS_PER_WATCH: usize = 4;

/// The size up to which a queue grows.
const SLOTS_MAX: usize = 1 << 22;

/// The size up to which waiting messages are joined, so that they share a frame of HTTP/2.
const JOINED_BYTES: usize = 16 << 10;

/// The estimated memory of a watch, without its keys and its group.
const WATCH_BYTES: usize = 384;

/// The next `ClientWatch::number`. A number is unique in the proxy, while a watch id is unique only in its stream.
static NEXT_NUMBER: AtomicU64 = AtomicU64::new(0);

/// Serves the stream until the client cancels it or disconnects. As at a member, its watches continue after the client has
/// closed its sending side.
pub(in super::super) async fn serve(
    watches: Arc<Watches>,
    account: &Account,
    mut requests: Messages,
    mut responder: SendResponse<Bytes>,
) {
    let Some(mut stream) = messages::start_response(&mut responder) else { return };
    let (sender, mut frames) = channel(SLOTS_MAX);
    let mut stream_watches = StreamWatches::new(watches, sender.clone(), account);
    // A channel cannot grow, so the slots that the stream does not need yet are reserved.
    let spare_slots = sender.try_reserve_many(SLOTS_MAX - PROXY_WATCH_QUEUE_MAX.get());
    let mut spare_slots = spare_slots.expect("the channel is empty");
    let mut has_requests = true;
    let result = loop {
        let reads_requests = has_requests && stream_watches.delayed.is_empty();
        tokio::select! {
            request = requests.next::<WatchRequest>(), if reads_requests => match request {
                Ok(Some(request)) => {
                    stream_watches.handle(request.request_union);
                    let needed = stream_watches.memberships.len().saturating_sub(1) * SLOTS_PER_WATCH;
                    let missing = needed.saturating_sub(SLOTS_MAX - spare_slots.len());
                    spare_slots.by_ref().take(missing).for_each(drop);
                }
                Ok(None) if stream_watches.memberships.is_empty() => break Ok(()),
                Ok(None) => has_requests = false,
                Err(status) => break Err(status),
            },
            _ = poll_fn(|context| stream.poll_reset(context)), if !has_requests => return,
            Some(_) = stream_watches.delayed.join_next() => {}
            Some(frame) = frames.recv() => {
                if !send_joined(account, &mut stream, frame, &mut frames).await {
                    return;
                }
            }
        }
    };
    messages::finish(&mut stream, result);
}

/// Sends a message, and joins a small one with the next waiting messages. Returns false if the stream has ended.
async fn send_joined(
    account: &Account,
    stream: &mut SendStream<Bytes>,
    first: Bytes,
    frames: &mut Receiver<Bytes>,
) -> bool {
    if first.len() >= JOINED_BYTES || frames.is_empty() {
        return account.send(stream, first, None).await;
    }

    // The originals keep their shares of the budget until the copy is sent.
    let mut bytes = first.len();
    let mut originals = vec![first];
    while bytes < JOINED_BYTES
        && let Ok(frame) = frames.try_recv()
    {
        bytes += frame.len();
        originals.push(frame);
    }
    let large = originals.pop_if(|last| last.len() >= JOINED_BYTES).unwrap_or_default();

    let joined = Bytes::from(originals.concat::<u8>());
    account.send(stream, joined, None).await && account.send(stream, large, None).await
}

/// The watches of a stream, each of which belongs to a group.
struct StreamWatches {
    /// The groups that this stream shares with all clients that have the same token.
    shared_groups: Arc<Watches>,
    /// The queue of messages to the client.
    sender: Sender<Bytes>,
    /// The memory for the events in that queue.
    event_memory: Memory,
    /// The memory for the watches themselves, and for progress requests.
    watch_memory: Memory,
    /// The watches of this stream, by the ids that the client uses.
    memberships: HashMap<i64, Membership>,
    /// The next id that the proxy assigns.
    next_id: i64,
    /// A generation counter, which never decreases. It increases when the client creates a watch on this stream, and
    /// when such a watch falls behind its group. A pending progress request then gets no response, because the response
    /// could confirm events that this watch has yet to send.
    progress_generation: ProgressGeneration,
    /// The task with the responses that wait for space in the queue. The next request waits for it, because the
    /// responses to that request must not overtake them.
    delayed: JoinSet<()>,
}

impl StreamWatches {
    fn new(shared_groups: Arc<Watches>, sender: Sender<Bytes>, account: &Account) -> StreamWatches {
        let (memberships, progress_generation) = (HashMap::new(), ProgressGeneration::default());
        StreamWatches {
            shared_groups,
            sender,
            event_memory: account.memory_for_watch_stream(),
            watch_memory: account.calls.clone(),
            memberships,
            next_id: 0,
            progress_generation,
            delayed: JoinSet::new(),
        }
    }

    fn handle(&mut self, request: Option<RequestUnion>) {
        match request {
            Some(RequestUnion::CreateRequest(request)) => self.create(request),
            Some(RequestUnion::CancelRequest(request)) => self.cancel(request.watch_id),
            Some(RequestUnion::ProgressRequest(_)) => self.request_progress(),
            None => {}
        }
    }

    /// Removes the watches that their groups have canceled. This visits all watches.
    fn remove_canceled(&mut self) {
        self.memberships.retain(|_, membership| !membership.is_canceled());
    }

    fn cancel(&mut self, id: i64) {
        let Some(membership) = self.memberships.remove(&id) else { return };
        let canceled = WatchResponse { canceled: true, ..response(id) };
        let phase = std::mem::replace(&mut *membership.phase.lock(), Phase::Canceled);
        match phase {
            Phase::Requested => {
                self.respond(&[WatchResponse { created: true, ..response(id) }, canceled])
            }
            Phase::Created => self.respond(&[canceled]),
            Phase::Canceled => {}
        }
    }

    /// Sends responses that do not come from a group. If the queue is full, a separate task waits until the client
    /// has read enough.
    fn respond(&mut self, responses: &[WatchResponse]) {
        let sender = self.sender.clone();
        let frames = responses.iter().map(frame);
        let unsent: Vec<Bytes> =
            frames.skip_while(|frame| sender.try_send(frame.clone()).is_ok()).collect();
        if !unsent.is_empty() {
            self.delayed.spawn(boxed(async move {
                for frame in unsent {
                    drop(sender.send(frame).await);
                }
            }));
        }
    }

    /// Responds to a request for a watch that cannot start.
    fn reject(&mut self, cancel_reason: String) {
        // Compat: -1 is etcd's id for a response that belongs to no watch.
        self.respond(&[WatchResponse {
            created: true,
            canceled: true,
            cancel_reason,
            ..response(-1)
        }]);
    }

    fn create(&mut self, request: WatchCreateRequest) {
        // The group and its watch at the member have their own copies of the keys.
        let bytes = WATCH_BYTES + 3 * (request.key.len() + request.range_end.len());
        let Some(share) = self.watch_memory.try_take(bytes) else {
            return self.reject(exhausted().message.into_owned());
        };

        if self.memberships.len() == self.memberships.capacity() {
            self.remove_canceled();
            // The next visit is due only after as many further watches.
            self.memberships.reserve(self.memberships.len());
        }
        let id = match request.watch_id {
            // The client lets the proxy choose the id.
            0 => {
                while self.memberships.contains_key(&self.next_id) {
                    self.next_id += 1;
                }
                self.next_id += 1;
                self.next_id - 1
            }
            // The client can use the ids of canceled watches again.
            id if self.memberships.get(&id).is_some_and(|used| !used.is_canceled()) => {
                let reason = "mvcc: duplicate watch ID provided on the WatchStream";
                return self.reject(reason.to_owned());
            }
            id => id,
        };
        let number = NEXT_NUMBER.fetch_add(1, Ordering::Relaxed);
        let filters = |filter: FilterType| request.filters.contains(&filter.into());
        let phase = Arc::default();
        let watch = ClientWatch {
            phase: Arc::clone(&phase),
            progress_generation: self.progress_generation.clone(),
            number,
            id,
            next_revision: request.start_revision,
            no_put: filters(FilterType::Noput),
            no_delete: filters(FilterType::Nodelete),
            wants_progress: request.progress_notify,
            is_created: false,
            sender: self.sender.clone(),
            // No slot in the queue of `sender` is reserved yet. A watch reserves one after it has found the queue full.
            space: None,
            credit: Credit::new(self.event_memory.clone()),
            unsent_bytes: 0,
            _share: share,
        };
        self.progress_generation.increment();
        // Compat: as in etcd, an empty key stands for `\0`, the smallest possible key.
        let key = if request.key.is_empty() { &[0] } else { &*request.key };
        // Copy the keys: as slices, they would keep the whole read buffer of the client's connection in memory.
        let [key, end] = [key, &request.range_end].map(Bytes::copy_from_slice);
        let range = WatchRange { key, end, prev_kv: request.prev_kv };
        let commands = self.shared_groups.send(&range, Command::Join(watch));
        self.memberships.insert(id, Membership { commands, number, phase });
    }

    /// Passes a progress request to the groups of all watches. The response has the lowest revision that a group
    /// reports, and is sent when the last reference to the `ProgressRequest` is dropped.
    fn request_progress(&mut self) {
        // Clients repeat a progress request that gets no response.
        let Some(share) = self.watch_memory.try_take(CALL_BYTES) else { return };

        self.remove_canceled();
        let progress =
            ProgressRequest::new(self.progress_generation.clone(), self.sender.clone(), share);
        let progress = Arc::new(progress);
        let (all, mut asked) = (self.memberships.values(), HashSet::new());
        for group in all.map(|one| &one.commands).filter(|group| asked.insert(group.address())) {
            let has_failed = group.push(Command::Progress(Arc::clone(&progress))).is_some();
            if has_failed {
                progress.suppress();
            }
        }
        if self.memberships.is_empty() {
            // Without watches, the client has received all events, so the latest revision is the response. The header
            // of any read contains that revision.
            let client = self.shared_groups.client.clone();
            tokio::spawn(boxed(async move {
                if let Ok(range_response) = client.get([0]).await {
                    let revision = range_response.header.unwrap_or_default().revision;
                    progress.min_revision.store(revision, Ordering::Relaxed);
                }
            }));
        }
    }
}

fn response(watch_id: i64) -> WatchResponse {
    WatchResponse { header: Some(ResponseHeader::default()), watch_id, ..WatchResponse::default() }
}

#[cfg(test)]
mod tests;
