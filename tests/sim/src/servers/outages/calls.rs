//! The calls that have a deadline. A call stays at its member, has no timeout, and repeats each request that fails.

use crate::plan::Millis;
use crate::servers::watchers::{Items, Outbox};
use crate::servers::world::World;
use api::etcdserverpb::{
    DeleteRangeRequest, InternalRaftRequest, LeaseGrantRequest, LeaseRevokeRequest, PutRequest,
};
use bytes::Bytes;
use server::{WatchHandle, WatchItem, WatchOptions};
use std::sync::mpsc::{Receiver, TryRecvError, sync_channel};

pub(super) const LARGE_VALUE_BYTES: usize = 2000;
/// The lease of all calls. It outlasts the run.
const LEASE: LeaseGrantRequest = LeaseGrantRequest { id: 7, ttl: 3600 };

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Request {
    Grant,
    Revoke,
    Put,
    LargePut,
    Read,
    Renew,
    /// A new watch receives the latest event of the cluster.
    Watch,
    /// The holder of a lock creates its key.
    Lock,
    /// The holder deletes its key.
    Unlock,
    /// The next client receives that deletion from a new watch.
    WatchUnlock,
}

/// The calls of each healthy member. The last one is the handover of a lock.
pub(super) const CALLS: [&[Request]; 5] = [
    &[Request::Put],
    &[Request::Read],
    &[Request::Renew],
    &[Request::Watch],
    &[Request::Lock, Request::Unlock, Request::WatchUnlock, Request::Read],
];

enum Response {
    Write(Receiver<bool>),
    Read(Receiver<bool>),
    /// The leader's result, and the end of the round trip to the leader.
    Renewal(Receiver<Option<i64>>, Millis),
    Events {
        items: Items,
        _stream: WatchHandle,
    },
}

pub(super) struct Call {
    pub(super) member: u64,
    /// The member that the holder of the lock uses.
    pub(super) holder: u64,
    pub(super) requests: &'static [Request],
    pub(super) completed: usize,
    pub(super) starts_at: Millis,
    /// The revision of the cluster before the lock was acquired.
    revision: i64,
    response: Option<Response>,
}

impl Call {
    pub(super) fn new(member: u64, requests: &'static [Request], starts_at: Millis) -> Self {
        Self {
            member,
            holder: member,
            requests,
            completed: 0,
            starts_at,
            revision: 0,
            response: None,
        }
    }

    /// Sends the next request, unless the call waits.
    pub(super) fn send_next(&mut self, world: &mut World) {
        if self.response.is_none() && world.now >= self.starts_at {
            self.response = self.send(self.requests[self.completed], world);
            world.wake(self.member);
        }
    }

    /// Receives the response, if it has arrived. Returns true if the call is complete.
    pub(super) fn receive(&mut self, now: Millis) -> bool {
        let result = self.response.as_ref().map(|response| response.has_succeeded(now));
        self.response.take_if(|_| result != Some(Err(TryRecvError::Empty)));
        self.completed += usize::from(result == Some(Ok(true)));
        self.completed == self.requests.len()
    }

    /// An exception to the promise: a snapshot may contain a pending write, but not its result. As in etcd, that write waits
    /// for its timeout, so the deadline applies to a repetition.
    pub(super) fn snapshot_installed(&mut self, n: u64) {
        self.response
            .take_if(|response| n == self.holder && matches!(response, Response::Write(_)));
    }

    fn send(&mut self, request: Request, world: &mut World) -> Option<Response> {
        let lock = Bytes::from(format!("lock/{}/{}", self.member, self.starts_at));
        let revision = world.history.model.revision;
        let mut write = InternalRaftRequest::default();
        match request {
            Request::Grant => write.lease_grant = Some(LEASE),
            Request::Revoke => write.lease_revoke = Some(LeaseRevokeRequest { id: LEASE.id }),
            Request::Put => write.put = Some(PutRequest { key: "small".into(), ..<_>::default() }),
            Request::LargePut => {
                let value = vec![b'v'; LARGE_VALUE_BYTES].into();
                write.put = Some(PutRequest { key: "large".into(), value, ..<_>::default() });
            }
            Request::Lock => {
                self.revision = revision;
                write.put = Some(PutRequest { key: lock, lease: LEASE.id, ..<_>::default() });
            }
            Request::Unlock => {
                write.delete_range = Some(DeleteRangeRequest { key: lock, ..<_>::default() });
            }
            Request::Read => return self.read(world),
            Request::Renew => return self.renew(world),
            Request::Watch => {
                let all =
                    WatchOptions { key: "\0".into(), range_end: "\0".into(), ..<_>::default() };
                return self.watch(WatchOptions { start_revision: revision, ..all }, world);
            }
            Request::WatchUnlock => {
                let deletion = WatchOptions { key: lock, no_put: true, ..<_>::default() };
                return self
                    .watch(WatchOptions { start_revision: self.revision, ..deletion }, world);
            }
        }
        Some(Response::Write(world.submit_write(self.holder, &write)))
    }

    fn read(&self, world: &mut World) -> Option<Response> {
        let (sender, response) = sync_channel(1);
        world.process(self.member)?.confirm(Box::new(move |outcome| {
            // The call may be dropped.
            let _ = sender.send(outcome.answer.is_ok());
        }));
        Some(Response::Read(response))
    }

    /// Forwards a renewal to the leader that the member knows.
    fn renew(&self, world: &mut World) -> Option<Response> {
        let id = world.process(self.member)?.raft().lead;
        let leader = *world.numbers.get(&id)?;
        let delay =
            if leader == self.member { 0 } else { world.round_trip(self.member, leader)? };
        let result = world.process(leader)?.renew(LEASE.id);
        world.wake(leader);
        Some(Response::Renewal(result, world.now + delay))
    }

    fn watch(&self, options: WatchOptions, world: &mut World) -> Option<Response> {
        let items = Items::default();
        let outbox = Box::new(Outbox { items: items.clone(), capacity: usize::MAX });
        let stream = world.process(self.member)?.open_watch_stream(outbox);
        stream.commands().create(options);
        Some(Response::Events { items, _stream: stream })
    }
}

impl Response {
    fn has_succeeded(&self, now: Millis) -> Result<bool, TryRecvError> {
        // After a compaction, a client reads the keys instead.
        let ends_wait = |item: &WatchItem| {
            matches!(item, WatchItem::Events { .. } | WatchItem::Canceled { .. })
        };
        match self {
            Self::Write(result) | Self::Read(result) => result.try_recv(),
            Self::Renewal(result, arrival) if now >= *arrival => Ok(result.try_recv()?.is_some()),
            Self::Events { items, .. } if items.lock().iter().any(ends_wait) => Ok(true),
            _ => Err(TryRecvError::Empty),
        }
    }
}
