//! [`Watches`] stores the watch groups (`group.rs`), and starts their upstream watches. The clients of a group share
//! one upstream watch, which is a watch that the proxy has at a member.

use super::super::counters::Counters;
use super::super::memory::Memory;
use super::commands::Commands;
use bytes::Bytes;
use client::{Client, Kv, Namespace, Result, Watcher, pb};
use futures_util::future::join_all;
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

/// The key that identifies a group in `Watches`. All watches of a group have the same range and the same `prev_kv`.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct WatchRange {
    pub(super) key: Bytes,
    /// `range_end` of the request; empty for a single key.
    pub(super) end: Bytes,
    pub(super) prev_kv: bool,
}

/// The result of [`Watches::check`].
pub(super) struct Checked {
    /// The member's revision.
    pub(super) revision: i64,
    /// The start revisions that follow no readable revision. They may be of another past, which only a member can tell.
    pub(super) doubtful: BTreeSet<i64>,
}

/// The watches of all clients with the same token, or of those without one.
#[derive(Debug)]
pub(in super::super) struct Watches {
    pub(super) client: Client,
    /// The prefix that is added to each key (`--namespace`); empty if there is none.
    namespace: String,
    /// The command queue of each running group.
    groups: Mutex<HashMap<WatchRange, Commands>>,
    pub(super) counters: Arc<Counters>,
    /// The memory for the histories of all groups of the proxy.
    pub(super) history_memory: Memory,
}

impl Watches {
    pub(in super::super) fn new(
        client: Client,
        namespace: &str,
        counters: Arc<Counters>,
        history_memory: Memory,
    ) -> Watches {
        let groups = Mutex::default();
        Watches { client, namespace: namespace.to_owned(), groups, counters, history_memory }
    }

    pub(super) fn groups(&self) -> MutexGuard<'_, HashMap<WatchRange, Commands>> {
        self.groups.lock()
    }

    /// Starts an upstream watch. It reports the changes from `start_revision` on; 0 means from now on.
    pub(super) async fn start(&self, range: &WatchRange, start_revision: i64) -> Result<Watcher> {
        let request = pb::WatchCreateRequest {
            key: range.key.clone(),
            range_end: range.end.clone(),
            prev_kv: range.prev_kv,
            progress_notify: true,
            start_revision,
            // Otherwise, etcd sends up to a thousand past revisions in one message.
            fragment: start_revision > 0,
            ..pb::WatchCreateRequest::default()
        };
        match self.namespace.as_str() {
            "" => self.client.watch_request(request).await,
            namespace => {
                Namespace::new(self.client.clone(), namespace).watch_request(request).await
            }
        }
    }

    /// Checks new watchers, which start at `starts`. With `serializable`, the member needs no leader, but the revision
    /// can be older than the cluster's.
    ///
    /// # Errors
    /// Fails if the token is no longer valid, or if its user may not read, and thus not watch, the whole range.
    pub(super) async fn check(
        &self,
        range: &WatchRange,
        serializable: bool,
        starts: BTreeSet<i64>,
    ) -> Result<Checked> {
        let revision = self.count(range, serializable, 0).await?;
        let checks = starts.into_iter().filter(|start| *start > 1).map(|start| async move {
            let is_valid =
                start - 1 == revision || self.count(range, serializable, start - 1).await.is_ok();
            (!is_valid).then_some(start)
        });
        Ok(Checked { revision, doubtful: join_all(checks).await.into_iter().flatten().collect() })
    }

    /// Counts the keys of `range` at a member, and returns the revision in the response's header.
    async fn count(&self, range: &WatchRange, serializable: bool, revision: i64) -> Result<i64> {
        let request = pb::RangeRequest {
            key: range.key.clone(),
            range_end: range.end.clone(),
            count_only: true,
            serializable,
            revision,
            ..pb::RangeRequest::default()
        };
        let response = match self.namespace.as_str() {
            "" => self.client.range(request).await,
            namespace => Namespace::new(self.client.clone(), namespace).range(request).await,
        };
        Ok(response?.header.unwrap_or_default().revision)
    }
}
