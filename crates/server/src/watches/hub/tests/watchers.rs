//! Tests the options and ids of watchers, the sharing of events, and the cleanup after watchers have ended. In calls of
//! `Hub::command`, the first argument is the id of a stream; `Watching::start` opens the stream 1.
//!
//! `Watching` is the test fixture: a watch stage and its store. The store starts at revision 1, so the first write has
//! revision 2. `Watching::settle` runs the watch stage until it has no work left. `Watching::items` does the same, and
//! returns the new responses of stream 1.

use super::*;

/// An event as a client receives it: the id of its watcher, the revision in the header, the revision of the change, the
/// revision of the previous value, and whether the response may be split into fragments.
type Received = (i64, i64, i64, Option<i64>, bool);

fn received(items: Vec<WatchItem>) -> Vec<Received> {
    let mut received = Vec::new();
    for item in items {
        if let WatchItem::Events { watch_id, revision, events, fragment } = item {
            received.extend(events.list().iter().map(|event| {
                let mod_revision =
                    |record: &Bytes| apply::decode_record(record.clone()).mod_revision;
                let previous = event.previous.as_ref().map(mod_revision);
                (watch_id, revision, mod_revision(&event.record), previous, fragment)
            }));
        }
    }
    received
}

#[test]
fn watchers_of_the_same_key_receive_what_their_own_options_select() {
    let mut watching = Watching::start();
    watching.put("key");
    watching.settle();
    let options = [
        watch("key"),
        WatchOptions { prev_kv: true, fragment: true, ..watch("key") },
        WatchOptions { no_put: true, ..watch("key") },
        WatchOptions { no_delete: true, ..watch("key") },
    ];
    options.iter().for_each(|options| watching.create(options.clone()));
    watching.put("key");
    watching.delete("key");
    // The watchers have the ids 0 to 3. The put has revision 3, and the deletion has revision 4. See `Received`.
    let expected = [
        (0, 3, 3, None, false),
        (1, 3, 3, Some(2), true),
        (3, 3, 3, None, false),
        (0, 4, 4, None, false),
        (1, 4, 4, Some(3), true),
        (2, 4, 4, None, false),
    ];
    assert_eq!(received(watching.items()), expected);
    // Four more watchers (ids 4 to 7) start at the past revision 3. They receive the same events, but with the current
    // revision, 5, in the header.
    watching.put("other");
    for options in options {
        let past = WatchOptions { start_revision: 3, ..options };
        watching.stage.hub.command(1, Command::Create(past));
    }
    let mut expected_past = expected
        .map(|(id, _, revision, previous, fragment)| (id + 4, 5, revision, previous, fragment));
    // They catch up one after the other, so the events are ordered by watcher.
    expected_past.sort_unstable();
    assert_eq!(received(watching.items()), expected_past);
}

/// Watchers with the same range and options get the same `Arc` of events. With a copy for each watcher, a deletion of
/// many keys with many watchers would exhaust the memory.
#[test]
fn watchers_of_a_range_share_their_changes_and_events() {
    let mut watching = Watching::start();
    for prev_kv in [true, false, true, false] {
        watching.create(WatchOptions { prev_kv, range_end: "z".into(), ..watch("a") });
    }
    watching.create(watch("b"));
    // Put three keys in one transaction, each with a value of 1 byte. The hub receives the changes only with `send`.
    let changes = watching.write(&[("b", 1), ("c", 1), ("d", 1)]);
    let matches = watching.stage.hub.synced.matches(&changes);
    // `matches.lists` has one list for the watcher of the key `b`, and one for all four watchers of the range. Each
    // list contains the indexes of the matching changes.
    assert_eq!(matches.lists, [vec![0], vec![0, 1, 2]]);
    watching.send(changes);
    let events = watching.items().into_iter().map(|item| match item {
        WatchItem::Events { events, .. } => events,
        _ => panic!("{item:?}"),
    });
    let events: Vec<_> = events.collect();
    assert_eq!(
        events.iter().map(|events| events.list().len()).collect::<Vec<_>>(),
        [3, 3, 3, 3, 1]
    );
    assert!(Arc::ptr_eq(&events[0], &events[2]) && Arc::ptr_eq(&events[1], &events[3]));
}

/// Past events are read from the store once for consecutive watchers with the same options. This matters because many
/// clients resume their watches at the same revision when they reconnect.
#[test]
fn watchers_that_resume_at_the_same_revision_share_their_events() {
    let _limit = WATCH_CATCH_UP_CHANGES.set(2);
    let mut watching = Watching::start();
    (0..3).for_each(|_| watching.put("key"));
    watching.settle();
    for (prev_kv, start_revision) in [(false, 2), (false, 2), (true, 2), (false, 3)] {
        let past = WatchOptions { prev_kv, start_revision, ..watch("key") };
        watching.stage.hub.command(1, Command::Create(past));
    }
    // The watchers catch up in batches of two events. A fourth put occurs after the first batch of the first watcher.
    watching.stage.catch_up();
    watching.put("key");
    let mut events: BTreeMap<i64, Vec<Arc<WatchEvents>>> = BTreeMap::new();
    for item in watching.items() {
        if let WatchItem::Events { watch_id, events: received, .. } = item {
            events.entry(watch_id).or_default().push(received);
        }
    }
    let counts = |id: i64| events[&id].iter().map(|events| events.list().len()).collect::<Vec<_>>();
    // The last watcher starts in the middle of the plan that the others use.
    assert_eq!([0, 1, 2, 3].map(counts), [vec![2, 2], vec![2, 2], vec![2, 2], vec![1, 2]]);
    assert!(
        Arc::ptr_eq(&events[&0][0], &events[&1][0]),
        "the second watcher shares the events of the first"
    );
    // `past` caches the batch of past events that was read last. `flush` clears this cache if no watcher lags.
    assert!(watching.stage.hub.past.is_some());
    watching.stage.hub.flush();
    assert!(watching.stage.hub.past.is_none(), "past events are dropped once no watcher lags");
}

#[test]
fn a_watcher_of_all_keys_receives_past_and_new_events() {
    let mut watching = Watching::start();
    watching.put("past");
    watching.settle();
    // Compat: to watch all keys, clients send an empty key and the range end `\0`.
    for start_revision in [0, 2] {
        let all = WatchOptions { range_end: "\0".into(), start_revision, ..watch("") };
        watching.stage.hub.command(1, Command::Create(all));
    }
    // Only the second watcher (id 1) has requested the past event.
    assert_eq!(received(watching.items()), [(1, 2, 2, None, false)]);
    watching.put("new");
    assert_eq!(received(watching.items()), [(0, 3, 3, None, false), (1, 3, 3, None, false)]);
}

#[test]
fn automatic_ids_skip_those_that_the_client_uses() {
    let mut watching = Watching::start();
    let mut create = |watch_id| {
        let options = WatchOptions { watch_id, ..watch("key") };
        watching.stage.hub.command(1, Command::Create(options));
        match watching.items()[..] {
            [WatchItem::Created { watch_id, .. }] => Some(watch_id),
            _ => None,
        }
    };
    // A requested id of 0 lets the hub choose the id. `None`: the second request for the id 1 is rejected.
    assert_eq!([1, 0, 0, 1, 0].map(&mut create), [Some(1), Some(0), Some(2), None, Some(3)]);
}

#[test]
fn closed_streams_and_canceled_watchers_are_removed_from_the_hub() {
    // The store is at revision 5 and was never compacted, so the watchers that start at revision 2 lag.
    let mut hub = Hub::new(5, 0);
    for id in [7, 8] {
        hub.open(id, Client::default());
        for (range_end, start_revision) in [("", 0), ("", 2), ("z", 0), ("z", 2)] {
            let range_end = range_end.into();
            let options = WatchOptions { range_end, start_revision, ..watch("key") };
            hub.command(id, Command::Create(options));
        }
    }
    // The numbers of streams, watchers, and lagging watchers.
    assert_eq!(hub.counts(), [2, 8, 4]);
    hub.close(7);
    assert_eq!(hub.counts(), [1, 4, 2]);
    for watch_id in 0..4 {
        hub.command(8, Command::Cancel(watch_id));
    }
    assert_eq!(hub.counts(), [1, 0, 0]);
    assert!(hub.synced.of_key(b"key").next().is_none() && hub.lagging.stream_count() == 0);
}

/// A client whose queue fills up between the check and the send: `has_room` always returns true, but `try_send` fails
/// unless `accepts` is set.
#[derive(Clone, Default)]
struct FullClient {
    client: Client,
    accepts: Arc<AtomicBool>,
}

impl WatchOutbox for FullClient {
    fn has_room(&self) -> bool {
        true
    }

    fn try_send(&mut self, item: WatchItem) -> Result<(), WatchItem> {
        if self.accepts.load(Ordering::Relaxed) { self.client.try_send(item) } else { Err(item) }
    }
}

#[test]
fn past_events_and_cancellations_are_sent_later_if_the_queue_is_full() {
    let mut watching = Watching::start();
    for _ in 0..3 {
        watching.put("key");
    }
    watching.settle();
    let client = FullClient::default();
    let set_accepts = |accepts| client.accepts.store(accepts, Ordering::Relaxed);
    let take_responses =
        || std::mem::take(&mut *client.client.0.lock().expect("the lock is not poisoned"));
    watching.stage.hub.open(7, Box::new(client.clone()));
    let past = WatchOptions { start_revision: 2, ..watch("key") };
    // Without a compaction, the watcher receives three events. After a compaction at revision 4, it is canceled.
    for compacted in [0, 4] {
        set_accepts(true);
        watching.stage.hub.command(7, Command::Create(past.clone()));
        assert_eq!(take_responses().len(), 1, "the response `Created` is sent");
        watching.stage.hub.compacted(compacted);
        set_accepts(false);
        watching.stage.catch_up();
        assert!(take_responses().is_empty());
        set_accepts(true);
        watching.stage.catch_up();
        let items = take_responses();
        match &items[..] {
            [WatchItem::Events { events, .. }] => {
                assert_eq!((events.list().len(), compacted), (3, 0))
            }
            [WatchItem::Canceled { compact_revision, .. }] => {
                assert_eq!((*compact_revision, compacted), (4, 4));
            }
            _ => panic!("{items:?}"),
        }
    }
}

#[test]
fn events_of_the_apply_stage_do_not_overtake_queued_ones() {
    let mut watching = Watching::start();
    watching.create(watch("key"));
    let hub = std::mem::replace(&mut watching.stage.hub, Hub::new(0, 0));
    *crate::sync::lock(&watching.stage.idle_hub) = Some(hub);
    for bytes in [1, 1 << 20, 1] {
        let changes = watching.write(&[("key", bytes)]);
        watching.send(changes);
    }
    assert_eq!(watching.client.0.lock().unwrap().len(), 1, "only the first event is sent at once");
    watching.stage.hub = crate::sync::lock(&watching.stage.idle_hub).take().unwrap();
    assert_eq!(watching.responses(), ["events"; 3]);
}
