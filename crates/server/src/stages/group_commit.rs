//! Group-commit delay for slow disks.
//!
//! Clients that receive their responses together also send their next requests at about the same time, but not at the
//! same instant. If the first of them got a sync of its own, the others would wait for that sync and then for their
//! own, so that each request takes two syncs. So on a slow disk, the next sync is delayed until these clients have sent
//! their requests, but at most for a small part of the time that a sync takes. On a fast disk, there is no delay:
//! a second sync takes little time there, so waiting would cost more than it saves (`DELAY_MIN`).

use crate::sync::Receiver;
use std::time::{Duration, Instant};

/// The maximum delay is the duration of the last sync, divided by this number.
const SYNC_TIME_DIVISOR: u32 = 8;

/// If the calculated delay is shorter than this, there is no delay: it would cost more than it saves.
const DELAY_MIN: Duration = Duration::from_micros(250);

limits::limit! {
    /// Maximum time that a sync of a slow disk waits for the requests of clients that have just received their
    /// responses. They then need one sync instead of two.
    pub(crate) const GROUP_COMMIT_DELAY_MAX: Duration = Duration::from_millis(20), random_min Duration::from_millis(1);
}

/// The measurements of the last sync, which determine the next delay.
#[derive(Debug, Default)]
pub(crate) struct GroupCommitDelay {
    /// Number of requests that the next sync waits for: as many as were part of the last sync or arrived during it.
    expected: usize,
    sync_time: Duration,
}

impl GroupCommitDelay {
    /// Records a sync for `completed` requests, which started at `began` and has just ended. `waiting` requests have
    /// arrived during the sync.
    pub(crate) fn record_sync(&mut self, began: Instant, completed: usize, waiting: usize) {
        *self = Self { expected: completed + waiting, sync_time: began.elapsed() };
    }

    /// Moves items from the channel `from` to `group` until `group` has the expected number of requests, or the delay
    /// is over. `requests` returns the number of client requests in an item. Does nothing if the disk is fast, or if
    /// `group` contains no request.
    pub(crate) fn gather<T>(
        &self,
        group: &mut Vec<T>,
        from: &Receiver<T>,
        requests: impl Fn(&T) -> usize,
    ) {
        let delay = (self.sync_time / SYNC_TIME_DIVISOR).min(GROUP_COMMIT_DELAY_MAX.get());
        let mut gathered: usize = group.iter().map(&requests).sum();
        if delay < DELAY_MIN || gathered == 0 {
            return;
        }
        let until = Instant::now() + delay;
        while gathered < self.expected
            && let Ok(item) = from.recv_deadline(until)
        {
            gathered += requests(&item);
            group.push(item);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sync::bounded;

    const LONG: Duration = Duration::from_secs(1);

    /// Returns the state after a sync that took `sync_time`. The other arguments are those of `record_sync`.
    fn state_after_sync(sync_time: Duration, completed: usize, waiting: usize) -> GroupCommitDelay {
        let mut group_commit = GroupCommitDelay::default();
        group_commit.record_sync(
            Instant::now().checked_sub(sync_time).unwrap(),
            completed,
            waiting,
        );
        group_commit
    }

    #[test]
    fn a_sync_waits_for_the_expected_requests() {
        let group_commit = state_after_sync(LONG, 2, 1);
        let (sender, receiver) = bounded(9);
        // Each item is its number of requests. Three requests are expected, and `group` starts with one. So the last
        // item must stay in the channel.
        [1, 0, 1, 1].iter().for_each(|item| sender.send(*item).unwrap());
        let mut group = vec![1];
        group_commit.gather(&mut group, &receiver, |item| *item);
        assert_eq!((group, receiver.len()), (vec![1, 1, 0, 1], 1));
    }

    #[test]
    fn the_delay_is_limited() {
        let (_sender, receiver) = bounded::<u8>(9);
        let began = Instant::now();
        state_after_sync(LONG, 5, 0).gather(&mut vec![1], &receiver, |_| 1);
        assert!(began.elapsed() >= GROUP_COMMIT_DELAY_MAX.get());
        // With a limit of 0 ms, `gather` does not even take the request that is already in the channel.
        for (limit, gathered) in [(0, 1), (1, 2)] {
            let _limit = GROUP_COMMIT_DELAY_MAX.set(Duration::from_millis(limit));
            let ((sender, receiver), mut group) = (bounded(9), vec![1]);
            sender.send(1).unwrap();
            state_after_sync(LONG, 5, 0).gather(&mut group, &receiver, |_| 1);
            assert_eq!(group.len(), gathered, "{limit} ms");
        }
    }

    #[test]
    fn a_fast_disk_has_no_delay() {
        let (sender, receiver) = bounded(9);
        sender.send(1).unwrap();
        let mut group = vec![1];
        // With a start in the future, the measured time is zero even if this thread is preempted.
        let mut fast = GroupCommitDelay::default();
        fast.record_sync(Instant::now() + Duration::from_hours(1), 5, 0);
        fast.gather(&mut group, &receiver, |_| 1);
        assert_eq!(group, [1]);
        state_after_sync(LONG, 5, 0).gather(&mut Vec::new(), &receiver, |_| 1);
        assert_eq!(receiver.len(), 1, "an empty group gathers no requests");
    }
}
