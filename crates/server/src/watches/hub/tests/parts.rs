//! Responses that are sent in parts.

use super::*;
use crate::watches::hub::parts::WATCH_PART_BYTES;
use std::sync::atomic::AtomicUsize;

/// A client that accepts parts, and reads a given number of responses.
#[derive(Clone, Default)]
struct Reading(Client, Arc<AtomicUsize>);

impl WatchOutbox for Reading {
    fn has_room(&self) -> bool {
        self.0.0.lock().unwrap().len() < self.1.load(Ordering::Relaxed)
    }

    fn try_send(&mut self, item: WatchItem) -> Result<(), WatchItem> {
        if self.has_room() { self.0.try_send(item) } else { Err(item) }
    }

    fn accepts_parts(&self) -> bool {
        true
    }
}

impl Reading {
    /// Reads up to `count` more responses. Events are described by the length of each previous value.
    fn read(&self, watching: &mut Watching, count: usize) -> Vec<String> {
        self.1.store(count, Ordering::Relaxed);
        assert!(watching.stage.process_inputs(None));
        for _ in 0..50 {
            watching.stage.catch_up();
        }
        self.1.store(0, Ordering::Relaxed);
        let describe = |item| match item {
            WatchItem::Events { watch_id, events, .. } => {
                let previous = events.list().iter().map(|event| event.previous.clone());
                let lengths: Vec<_> = previous
                    .map(|kv| kv.map_or(0, |kv| apply::decode_record(kv).value.len()))
                    .collect();
                format!(
                    "{watch_id}: {lengths:?}{}",
                    if events.is_continued() { " ..." } else { "" }
                )
            }
            WatchItem::Created { watch_id, .. } => format!("{watch_id}: created"),
            WatchItem::Canceled { watch_id, .. } => format!("{watch_id}: canceled"),
            other => format!("{other:?}"),
        };
        std::mem::take(&mut *self.0.0.lock().unwrap()).into_iter().map(describe).collect()
    }
}

fn options(watch_id: i64, key: &'static str) -> WatchOptions {
    let (key, range_end) = (key.into(), "z".into());
    WatchOptions { watch_id, key, range_end, prev_kv: true, fragment: true, ..<_>::default() }
}

/// Deletes five values under a watcher on each of the streams 1 and 2. Returns the client of the second stream.
fn deletion() -> (Watching, Reading) {
    let (mut watching, client) = (Watching::start(), Reading::default());
    let changes = watching.write(&[("a", 101), ("b", 102), ("c", 103), ("d", 104), ("e", 105)]);
    watching.send(changes);
    watching.settle();
    watching.create(options(1, "a"));
    watching.stage.hub.open(2, Box::new(client.clone()));
    watching.stage.hub.command(2, Command::Create(options(1, "a")));
    assert_eq!(client.read(&mut watching, 9), ["1: created"]);
    let mut txn = watching.mvcc.begin(&mut watching.store);
    txn.delete_range(b"a", b"z");
    let changes = txn.end().unwrap();
    watching.publish();
    watching.send(changes);
    (watching, client)
}

#[test]
fn nothing_is_sent_between_the_parts_of_a_response() {
    let _limit = WATCH_PART_BYTES.set(200);
    let (mut watching, client) = deletion();
    let notified = WatchOptions { progress_notify: true, ..options(2, "w/") };
    watching.stage.hub.command(2, Command::Create(notified));
    assert_eq!(client.read(&mut watching, 2), ["2: created", "1: [101, 102] ..."]);
    client.1.store(9, Ordering::Relaxed);
    watching.stage.hub.send_periodic_progress(2);
    watching.stage.hub.command(2, Command::Progress);
    watching.stage.hub.revision_read((2, 2), watching.mvcc.revision());
    watching.stage.hub.command(2, Command::Create(options(3, "y")));
    watching.put("x");
    let mut rest = client.read(&mut watching, 9);
    rest[3..].sort();
    assert_eq!(rest, ["1: [103, 104] ...", "1: [105]", "3: created", "1: [0]", "2: [0]"]);
    assert!(!watching.stage.has_lagging());
}

#[test]
fn an_outbox_that_accepts_no_parts_receives_the_whole_response() {
    let _limit = WATCH_PART_BYTES.set(200);
    let (mut watching, client) = deletion();
    assert_eq!(client.read(&mut watching, 9).len(), 3);
    assert_eq!(watching.items().iter().map(WatchItem::events).collect::<Vec<_>>(), [5]);
}

#[test]
fn a_cancellation_ends_an_unfinished_response() {
    let _limit = WATCH_PART_BYTES.set(200);
    let (mut watching, client) = deletion();
    assert_eq!(client.read(&mut watching, 1), ["1: [101, 102] ..."]);
    watching.stage.hub.command(2, Command::Cancel(1));
    assert_eq!(client.read(&mut watching, 9), ["1: canceled"]);
    assert!(!watching.stage.has_lagging() && !watching.stage.hub.has_waiting());
}

#[test]
fn a_compaction_between_parts_removes_only_previous_values() {
    let _limit = WATCH_PART_BYTES.set(200);
    let (mut watching, client) = deletion();
    assert_eq!(client.read(&mut watching, 1), ["1: [101, 102] ..."]);
    watching.mvcc.compact(&mut watching.store, 3).unwrap();
    watching.publish();
    assert_eq!(client.read(&mut watching, 9), ["1: [0, 0, 0]"]);
}
