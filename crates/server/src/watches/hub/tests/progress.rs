//! Progress notifications after revision reads, and their repetitions.

use super::*;
use crate::watches::RevisionReads;
use crate::watches::hub::progress::REPETITIONS;
use api::etcdserverpb::RangeRequest;

/// Returns the options of the API server's watcher for the prefix `pods/`.
fn pods(watch_id: i64) -> WatchOptions {
    let range_end = "pods0".into();
    WatchOptions { watch_id, range_end, progress_notify: true, ..watch("pods/") }
}

fn revision_read() -> RangeRequest {
    RangeRequest { key: "pods".into(), limit: 1, ..RangeRequest::default() }
}

impl Watching {
    /// Lets a stream follow the reads of a new connection, and returns them.
    fn follow(&mut self, id: u64) -> RevisionReads {
        let watchers = PrefixWatchers::default();
        self.stage.hub.command(id, Command::FollowReads(watchers.clone()));
        RevisionReads { watchers, inputs: self.changes.inputs.clone() }
    }

    /// Changes a key that has no watcher, and completes the revision read of `pods/`.
    fn put_and_read(&mut self, reads: &RevisionReads) {
        self.put("other");
        reads.completed(&revision_read(), self.mvcc.revision());
    }

    /// Returns the events and notifications since the last call, with their watch ids and revisions.
    fn revisions(&mut self) -> Vec<String> {
        self.items().into_iter().filter_map(describe).collect()
    }
}

fn describe(item: WatchItem) -> Option<String> {
    match item {
        WatchItem::Events { watch_id, revision, .. } => {
            Some(format!("{watch_id}: events {revision}"))
        }
        WatchItem::Progress { watch_id, revision } => {
            Some(format!("{watch_id}: progress {revision}"))
        }
        _ => None,
    }
}

#[test]
fn a_read_notifies_only_the_watchers_of_its_prefix_with_progress_notify() {
    let mut watching = Watching::start();
    watching.create(pods(1));
    let reads = watching.follow(1);
    watching.create(pods(2));
    watching.create(WatchOptions { progress_notify: false, ..pods(3) });
    watching.create(WatchOptions { key: "nodes/".into(), range_end: "nodes0".into(), ..pods(4) });
    watching.create(WatchOptions { range_end: Bytes::new(), ..pods(5) });
    watching.create(pods(-1));
    watching.put_and_read(&reads);
    assert_eq!(watching.revisions(), ["1: progress 2", "2: progress 2"]);
}

#[test]
fn other_reads_do_not_wake_the_watch_thread() {
    let mut watching = Watching::start();
    watching.create(pods(1));
    let reads = watching.follow(1);
    for request in [
        RangeRequest { key: "pods/a".into(), ..revision_read() },
        RangeRequest { key: "nodes".into(), ..revision_read() },
        RangeRequest { range_end: "podt".into(), ..revision_read() },
        RangeRequest { serializable: true, ..revision_read() },
        RangeRequest { limit: 0, ..revision_read() },
    ] {
        reads.completed(&request, 1);
        assert!(!watching.stage.has_inputs(), "{request:?}");
    }
}

#[test]
fn a_read_does_not_find_watchers_that_have_ended() {
    let mut watching = Watching::start();
    let reads = watching.follow(1);
    watching.create(pods(1));
    watching.stage.hub.command(1, Command::Cancel(1));
    reads.completed(&revision_read(), 1);
    assert!(!watching.stage.has_inputs());
    watching.stage.hub.command(1, Command::Create(pods(2)));
    watching.stage.hub.close(1);
    reads.completed(&revision_read(), 1);
    assert!(!watching.stage.has_inputs());
}

#[test]
fn a_notification_waits_for_the_changes_up_to_the_revision_of_the_read() {
    let mut watching = Watching::start();
    watching.create(pods(1));
    let reads = watching.follow(1);
    let event = watching.write(&[("pods/a", 1)]);
    let other = watching.write(&[("other", 1)]);
    reads.completed(&revision_read(), other.revision);
    assert_eq!(watching.revisions(), [""; 0]);
    watching.send(event);
    assert_eq!(watching.revisions(), ["1: events 2"]);
    watching.send(other);
    assert_eq!(watching.revisions(), ["1: progress 3"]);
}

#[test]
fn a_notification_is_not_below_a_revision_that_was_sent() {
    let mut watching = Watching::start();
    watching.create(pods(1));
    let reads = watching.follow(1);
    ["other", "pods/a", "other"].into_iter().for_each(|key| watching.put(key));
    reads.completed(&revision_read(), 2);
    assert_eq!(watching.revisions(), ["1: events 3", "1: progress 4"]);
}

#[test]
fn a_revision_is_sent_only_once() {
    let mut watching = Watching::start();
    watching.create(pods(1));
    let reads = watching.follow(1);
    let assert_nothing_new = |watching: &mut Watching| {
        reads.completed(&revision_read(), watching.mvcc.revision());
        assert_eq!(watching.revisions(), [""; 0]);
    };
    watching.put_and_read(&reads);
    assert_eq!(watching.revisions(), ["1: progress 2"]);
    assert_nothing_new(&mut watching);
    watching.put("pods/a");
    assert_eq!(watching.revisions(), ["1: events 3"]);
    assert_nothing_new(&mut watching);
    watching.put("other");
    watching.settle();
    watching.stage.hub.command(1, Command::Progress);
    assert_eq!(watching.revisions(), ["-1: progress 4"]);
    assert_nothing_new(&mut watching);
}

#[test]
fn watchers_that_lag_or_start_later_are_not_notified() {
    let mut watching = Watching::start();
    let reads = watching.follow(1);
    watching.put("pods/a");
    watching.settle();
    watching.stage.hub.command(1, Command::Create(WatchOptions { start_revision: 2, ..pods(1) }));
    watching.stage.hub.command(1, Command::Create(WatchOptions { start_revision: 5, ..pods(2) }));
    watching.put_and_read(&reads);
    assert_eq!(watching.revisions(), ["1: events 3"]);
    watching.put_and_read(&reads);
    assert_eq!(watching.revisions(), ["1: progress 4"]);
    watching.put_and_read(&reads);
    assert_eq!(watching.revisions(), ["1: progress 5", "2: progress 5"]);
}

#[test]
fn a_new_watcher_with_the_same_id_needs_progress_notify() {
    let mut watching = Watching::start();
    watching.create(pods(1));
    let reads = watching.follow(1);
    watching.put_and_read(&reads);
    watching.stage.hub.command(1, Command::Cancel(1));
    let options = WatchOptions { progress_notify: false, ..pods(1) };
    watching.stage.hub.command(1, Command::Create(options));
    assert_eq!(watching.revisions(), [""; 0]);
}

#[test]
fn a_notification_is_dropped_if_the_outbox_is_full() {
    let mut watching = Watching::start();
    let client = Pausing(watching.client.clone(), Arc::new(AtomicBool::new(true)));
    watching.stage.hub.open(2, Box::new(client.clone()));
    watching.stage.hub.command(2, Command::Create(pods(1)));
    let reads = watching.follow(2);
    client.1.store(false, Ordering::Relaxed);
    watching.put_and_read(&reads);
    watching.settle();
    client.1.store(true, Ordering::Relaxed);
    watching.stage.catch_up();
    assert_eq!(watching.revisions(), [""; 0]);
    reads.completed(&revision_read(), 2);
    assert_eq!(watching.revisions(), ["1: progress 2"]);
}

#[test]
fn repetitions_send_new_revisions_and_end() {
    let mut watching = Watching::start();
    watching.create(pods(1));
    watching.create(watch("without progress"));
    watching.stage.hub.command(1, Command::RepeatProgress);
    for (keys, expected) in [(2, &["1: progress 3"][..]), (0, &[]), (1, &["1: progress 4"])] {
        (0..keys).for_each(|_| watching.put("other"));
        watching.settle();
        assert!(watching.stage.repeat_progress());
        assert_eq!(watching.revisions(), expected);
    }
    let last = (4..=REPETITIONS).find(|_| !watching.stage.repeat_progress());
    assert_eq!(last, Some(REPETITIONS));
}

#[test]
fn only_a_single_watcher_of_a_prefix_has_repetitions() {
    let single_key = WatchOptions { range_end: Bytes::new(), ..pods(1) };
    for watchers in [vec![], vec![single_key], vec![pods(1), pods(2)]] {
        let mut watching = Watching::start();
        watchers.into_iter().for_each(|options| watching.create(options));
        watching.stage.hub.command(1, Command::RepeatProgress);
        assert!(!watching.stage.hub.has_repetitions());
    }
}
