//! Checks the items that watchers receive with the rules of `tests/checks`, and counts their coverage points.

use super::coverage::{Coverage, Point};
use apply::decode_record;
use checks::{KeyEvent, Model, WatchChecker, WatchMessage, WatchSettings};
use server::{WatchEvent, WatchItem, WatchOptions};

/// The check of one watcher, across its streams.
#[derive(Debug)]
pub(crate) struct ItemChecker {
    pub(crate) options: WatchOptions,
    pub(crate) watch: WatchChecker,
    /// The highest revision in a response header of the current stream.
    sent: i64,
}

/// The effect of an item on its watcher.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ItemEffect {
    Received,
    /// The stream has ended. The watcher can open a new one.
    StreamEnded,
}

impl ItemChecker {
    /// Creates the check of a watcher that starts at `options.start_revision`.
    pub(crate) fn new(options: WatchOptions) -> Self {
        let WatchOptions { key, range_end, no_put, no_delete, prev_kv, .. } = options.clone();
        let settings = WatchSettings { key, range_end, no_put, no_delete, prev_kv };
        Self { watch: WatchChecker::new(settings, options.start_revision), options, sent: 0 }
    }

    pub(crate) fn check(
        &mut self,
        item: &WatchItem,
        model: &Model,
        coverage: &mut Coverage,
    ) -> Result<ItemEffect, String> {
        let item = convert(item);
        let counts = self.watch.check(&item, model)?;
        coverage.add(Point::Events, counts.events);
        coverage.add(Point::EventsFiltered, counts.filtered);
        coverage.add(Point::PastEvents, counts.caught_up);
        coverage.add(Point::PreviousValues, counts.previous);
        match item {
            WatchMessage::Created { revision } => self.sent = revision,
            WatchMessage::Events { revision, .. } => self.sent = self.sent.max(revision),
            WatchMessage::Progress { revision } => {
                if revision < self.sent {
                    return Err(format!(
                        "progress at {revision} after a response at {}",
                        self.sent
                    ));
                }
                self.sent = revision;
                coverage.hit(Point::ProgressNotifications);
            }
            WatchMessage::Compacted { .. } => {
                coverage.hit(Point::WatchesCompacted);
                return Ok(ItemEffect::StreamEnded);
            }
            WatchMessage::Rejected(_) => {}
        }
        Ok(ItemEffect::Received)
    }
}

/// Converts an item to the form that `tests/checks` expects.
fn convert(item: &WatchItem) -> WatchMessage {
    match item {
        WatchItem::Created { revision, .. } => WatchMessage::Created { revision: *revision },
        WatchItem::Events { revision, events, .. } => {
            let event = |event: &WatchEvent| KeyEvent {
                tombstone: event.tombstone,
                kv: decode_record(event.record.clone()),
                previous: event.previous.clone().map(decode_record),
            };
            WatchMessage::Events {
                revision: *revision,
                events: events.list().iter().map(event).collect(),
            }
        }
        WatchItem::Progress { revision, .. } => WatchMessage::Progress { revision: *revision },
        WatchItem::Canceled { compact_revision, .. } => {
            WatchMessage::Compacted { revision: *compact_revision }
        }
        WatchItem::Refused { reason, .. } => WatchMessage::Rejected(reason.to_string()),
    }
}
