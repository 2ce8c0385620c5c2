//! Watchers whose previous values come from a slow disk.

use super::*;
use std::time::Duration;

#[test]
#[expect(clippy::disallowed_methods, reason = "the sleep is a slow read")]
fn after_long_waits_only_the_watcher_of_cold_values_lags_and_has_short_turns() {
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
