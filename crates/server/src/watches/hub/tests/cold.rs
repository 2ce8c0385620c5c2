//! Watchers whose previous values come from a slow disk.

use super::*;
use std::time::Duration;

/// Returns a stage with a watcher of `cold` and one of `other`, which has waited too long for the disk.
#[expect(clippy::disallowed_methods, reason = "the sleep is a slow read")]
fn after_long_waits() -> Watching {
    let mut watching = Watching::start();
    let changes = watching.write(&[("cold1", 1), ("cold2", 1), ("cold3", 1)]);
    watching.send(changes);
    watching.flusher.step(Duration::ZERO, u64::MAX).unwrap();
    watching.flusher.sync().unwrap();
    watching.settle();
    for key in ["cold", "other"] {
        let range_end = format!("{key}~").into();
        watching.create(WatchOptions {
            key: key.into(),
            range_end,
            prev_kv: true,
            ..<_>::default()
        });
    }
    let waits = &mut watching.stage.hub.disk_waits;
    *waits = DiskWaits::start();
    while !waits.are_too_long() {
        waits.measure(|| std::thread::sleep(Duration::from_millis(3)));
    }
    watching
}

#[test]
fn after_long_waits_only_the_watcher_of_cold_values_lags_and_has_short_turns() {
    let mut watching = after_long_waits();
    for puts in
        [&[("cold1", 1), ("cold2", 1)][..], &[("cold3", 1)], &[("other", 1)], &[("other", 1)]]
    {
        let changes = watching.write(puts);
        watching.send(changes);
    }
    let previous_values = watching.items().into_iter().map(|item| {
        let WatchItem::Events { watch_id, events, .. } = item else { panic!("{item:?}") };
        (watch_id, events.list().iter().filter(|event| event.previous.is_some()).count())
    });
    assert_eq!(Vec::from_iter(previous_values), [(1, 0), (1, 1), (0, 2), (0, 1)]);
}

#[test]
fn a_compaction_cancels_no_watcher_that_only_waits_for_previous_values() {
    for (backlog_bytes, expected) in [(1 << 20, vec![3, 5, 6]), (1, vec![0])] {
        let _limit = WATCH_BACKLOG_BYTES.set(backlog_bytes);
        let mut watching = after_long_waits();
        ["cold1", "elsewhere", "cold1", "cold2"].into_iter().for_each(|key| watching.put(key));
        assert!(watching.stage.process_inputs(None) && watching.stage.has_lagging());
        watching.mvcc.compact(&mut watching.store, 6).unwrap();
        watching.publish();
        let revisions = watching.items().into_iter().flat_map(|item| match item {
            WatchItem::Events { events, .. } => {
                let records = events.list().iter().map(|event| event.record.clone());
                records.map(|record| apply::decode_record(record).mod_revision).collect()
            }
            _ => vec![0],
        });
        assert_eq!(Vec::from_iter(revisions), expected);
        assert!(!watching.stage.hub.backlog.keep_if_claimed());
    }
}
