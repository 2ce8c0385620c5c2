//! Tracks the key ranges of a stream's watchers, to check after each change of permissions that their users may still read them.

use bytes::Bytes;
use parking_lot::Mutex;
use server::{Identity, Server, WatchItem};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// The range of a watcher, with the user that created the watcher.
#[derive(Clone)]
pub(crate) struct WatchedRange {
    pub identity: Identity,
    pub key: Bytes,
    pub range_end: Bytes,
}

/// A shared list of the ranges of one stream, whose permissions are checked again. The stream ends
/// when the permission for one of them is revoked. The list exists only if [`server::Config::recheck_watches`] is set.
/// etcd checks permissions only when a watcher is created.
#[derive(Clone, Default)]
pub(crate) struct RecheckedRanges(Arc<Mutex<State>>);

/// The content of `RecheckedRanges`.
#[derive(Default)]
struct State {
    /// The ranges of the create requests that have no response yet, oldest first. `None` stands for a request that is
    /// already known to be rejected, for example for a missing permission.
    requested: VecDeque<Option<WatchedRange>>,
    /// The ranges of the current watchers, by watch id.
    watched: BTreeMap<i64, WatchedRange>,
}

impl State {
    fn all(&self) -> impl Iterator<Item = &WatchedRange> {
        self.requested.iter().flatten().chain(self.watched.values())
    }
}

/// Time from a change of users or roles to the check of the ranges. It limits the cost of frequent changes, and lets a
/// script replace a permission in two steps.
const CHECK_DELAY: Duration = Duration::from_secs(1);

impl RecheckedRanges {
    /// Returns `None` if permissions are checked only once.
    pub(crate) fn new(server: &Server) -> Option<Self> {
        server.config().auth.recheck_watches.then(Self::default)
    }

    /// Records a create request before it is passed to the member. `range` is `None` if the request will be rejected.
    /// Each request gets exactly one response, `Created` or `Refused`, in the order of the requests. `record_response`
    /// relies on this to find the range of a new watcher.
    pub(crate) fn record_request(&self, range: Option<WatchedRange>) {
        self.0.lock().requested.push_back(range);
    }

    /// Updates the ranges for a response that confirms, rejects or cancels a watcher. Ignores other responses.
    pub(crate) fn record_response(&self, item: &WatchItem) {
        match item {
            WatchItem::Created { watch_id, .. } => {
                let mut ranges = self.0.lock();
                let range = ranges.requested.pop_front().flatten();
                ranges.watched.extend(range.map(|range| (*watch_id, range)));
            }
            WatchItem::Refused { .. } => drop(self.0.lock().requested.pop_front()),
            WatchItem::Canceled { watch_id, .. } => drop(self.0.lock().watched.remove(watch_id)),
            WatchItem::Events { .. } | WatchItem::Progress { .. } => {}
        }
    }

    /// Waits until the permission to read one of the ranges is revoked, and returns that range.
    pub(crate) async fn wait_until_revoked(self, server: Server) -> WatchedRange {
        let mut changes = server.auth_changes();
        // The first check covers changes before the subscription. An idle stream then costs nothing.
        loop {
            tokio::time::sleep(CHECK_DELAY).await;
            changes.mark_unchanged();
            let may_read = |range: &WatchedRange| {
                server.may_still_read(&range.identity, &range.key, &range.range_end)
            };
            if let Some(revoked) = self.0.lock().all().find(|range| !may_read(range)) {
                return revoked.clone();
            }
            changes.changed().await.expect("`server` keeps the sender");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Member;

    #[test]
    fn only_the_ranges_of_current_watchers_are_checked_again() {
        let ranges = RecheckedRanges::default();
        let range = || {
            let (identity, key) = (Identity::default(), Bytes::from_static(b"a"));
            Some(WatchedRange { identity, key, range_end: Bytes::new() })
        };
        let count = || ranges.0.lock().all().count();
        [range(), None, range()].into_iter().for_each(|range| ranges.record_request(range));
        assert_eq!(count(), 2);
        ranges.record_response(&WatchItem::Created { watch_id: 7, revision: 1 });
        // The member rejects the other two requests: the one without a range, and one with a range (as it would for a
        // duplicate watch id).
        for _ in 0..2 {
            ranges.record_response(&WatchItem::Refused { revision: 1, reason: "" });
        }
        assert_eq!(count(), 1);
        ranges.record_response(&WatchItem::Progress { watch_id: 7, revision: 1 });
        assert_eq!(count(), 1);
        let canceled = WatchItem::Canceled { watch_id: 7, revision: 1, compact_revision: 0 };
        ranges.record_response(&canceled);
        assert_eq!(count(), 0);
    }

    #[tokio::test]
    async fn a_watch_continues_until_its_user_may_not_read_the_keys() {
        let member = Member::start().await;
        let ranges = RecheckedRanges::new(&member.server).expect("the default checks again");
        let (identity, key) = (Identity::default(), Bytes::from_static(b"a"));
        ranges.record_request(Some(WatchedRange { identity, key, range_end: Bytes::new() }));
        tokio::time::pause();
        let mut revoked = std::pin::pin!(ranges.wait_until_revoked(member.server.clone()));
        assert!(tokio::time::timeout(CHECK_DELAY * 5, &mut revoked).await.is_err());
        tokio::time::resume();
        member.enable_auth().await;
        tokio::time::pause();
        assert!(tokio::time::timeout(CHECK_DELAY * 2, revoked).await.is_ok());
        tokio::time::resume();
        member.server.stop().await;
    }

    #[tokio::test]
    async fn a_watch_ends_at_the_first_check_after_its_permission_was_revoked() {
        let interval = CHECK_DELAY;
        let member = Member::start().await;
        let ranges = RecheckedRanges::default();
        let (identity, key) = (Identity::default(), Bytes::from_static(b"a"));
        ranges.record_request(Some(WatchedRange { identity, key, range_end: Bytes::new() }));
        // The watcher has no user, so it loses its permission when authentication is enabled.
        member.enable_auth().await;
        tokio::time::pause();
        let start = tokio::time::Instant::now();
        ranges.wait_until_revoked(member.server.clone()).await;
        let revoked_at = tokio::time::Instant::now();
        // Tokio rounds a timer up to a full millisecond, so compare with a `sleep`, and not with `interval` itself.
        tokio::time::sleep(interval).await;
        assert_eq!(revoked_at - start, revoked_at.elapsed());
        tokio::time::resume();
        member.server.stop().await;
    }
}
