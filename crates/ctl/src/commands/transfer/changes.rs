//! [`Changes`]: the changes of a source that a command has yet to write to the destination.

use api::mvccpb::KeyValue;
use api::mvccpb::event::EventType;
use client::{Client, Mirror, Watcher};
use std::collections::VecDeque;
use usage::reserved;

pub(in crate::commands) struct Change {
    /// For a deletion, only the key and `mod_revision` count.
    pub kv: KeyValue,
    pub is_deletion: bool,
}

pub(in crate::commands) struct Changes {
    watcher: Watcher,
    /// In the order of their revisions. The last revision is complete.
    pub waiting: VecDeque<Change>,
    /// The revision up to which all changes have arrived.
    pub received: i64,
}

impl Changes {
    /// Watches the keys with a prefix, whose copy has the state of `revision`.
    pub(in crate::commands) async fn after(
        source: &Client,
        prefix: &[u8],
        revision: i64,
    ) -> client::Result<Self> {
        let watcher = Mirror::at(source.clone(), prefix, revision).changes().await?;
        Ok(Self { watcher, waiting: VecDeque::new(), received: revision })
    }

    /// Waits for the next response of the source. Cancel safe.
    pub(in crate::commands) async fn receive(&mut self) -> client::Result<()> {
        let response = self.watcher.next().await?;
        let last = response.events.last().and_then(|event| event.kv.as_ref());
        let revision =
            last.map_or(response.header.unwrap_or_default().revision, |kv| kv.mod_revision);
        self.received = self.received.max(revision);
        for event in response.events {
            let is_deletion = event.r#type() == EventType::Delete;
            let kv = event.kv.filter(|kv| !reserved::is_bound_to_store(&kv.key));
            self.waiting.extend(kv.map(|kv| Change { kv, is_deletion }));
        }
        Ok(())
    }

    /// Makes `received` advance even without changes.
    pub(in crate::commands) fn request_progress(&self) {
        self.watcher.request_progress();
    }
}
