//! Makes the destination equal to the source, in small steps.
//!
//! A *pass* compares both sides page by page, and writes the differences. It reads each page at the latest revision, so a
//! compaction cannot interrupt it. Between the pages, the changes after the marker's revision are written. They may replace
//! a newer value for a moment, and its own change then follows.

use super::destination::{Destination, Marker};
use super::leases::Leases;
use super::{Failure, Result};
use crate::commands::pages::Pages;
use crate::commands::put_batch::{BYTES_MAX, KEYS_MAX};
use crate::commands::transfer::{Change, Changes};
use crate::key_text::key_text;
use api::etcdserverpb::RequestOp;
use api::mvccpb::KeyValue;
use bytes::Bytes;
use client::{Client, Delete, Error, EtcdError, Put};
use futures_util::FutureExt as _;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use usage::reserved;

/// The time between two checks of the source's revision, the marker and the leases.
const CHECK_PERIOD: Duration = Duration::from_secs(1);

/// The time after which the marker records the progress of a source whose prefix has not changed. Otherwise, the next
/// command would find the marker's revision compacted.
const IDLE_RECORD_PERIOD: Duration = Duration::from_secs(10);

const SHORT_WAIT: Duration = Duration::from_millis(20);

/// A step takes no further responses of the source once it has this many changes.
const STEP_CHANGES: usize = 2000;

pub(super) struct Copier<'a> {
    pub source: &'a Client,
    pub destination: Destination<'a>,
    pub leases: Leases,
    changes: Option<Changes>,
    /// Whether the last step has written all changes that had arrived.
    is_drained: bool,
    source_pages: Pages<'a>,
    /// The largest number of keys in a transaction. It falls if the destination has lower limits.
    keys_max: usize,
    source_revision: i64,
    next_check: Instant,
    recorded_at: Instant,
    pub counts: Counts,
    notes: Vec<String>,
    /// Whether this command has sent a finished marker.
    pub may_be_finished: bool,
}

#[derive(Default)]
pub(super) struct Counts {
    /// The keys of the source, and those that the present pass has visited.
    keys: i64,
    visited: usize,
    /// The keys that a pass after the first has had to write, although they had no later change.
    corrected: usize,
    changes: usize,
    /// The latest put of a client at the source.
    pub last_put: Option<KeyValue>,
    /// Whether a key with a lease was put since this was last cleared.
    pub has_leased_put: bool,
}

impl<'a> Copier<'a> {
    pub(super) async fn new(source: &'a Client, destination: Destination<'a>) -> Result<Self> {
        let leases = Leases::start(source, destination.client, destination.keys.clone());
        leases.survey().await?;
        Ok(Self {
            source,
            source_pages: Pages::new(source, &destination.keys.prefix, 0),
            destination,
            leases,
            changes: None,
            is_drained: false,
            keys_max: KEYS_MAX,
            source_revision: 0,
            next_check: Instant::now(),
            recorded_at: Instant::now(),
            counts: Counts::default(),
            notes: Vec::new(),
            may_be_finished: false,
        })
    }

    /// Starts a pass if keys have disappeared from the destination. Their leases expire while no command renews them.
    pub(super) async fn check_count(&mut self) -> Result<()> {
        let Destination { client, keys, marker, .. } = &self.destination;
        let (known, copies) =
            (marker.clone(), keys.count(client, 0).await.map_err(Failure::at_destination)?);
        let originals = keys.count(self.source, known.revision).await;
        self.destination.refresh().await?;
        // A changed marker shows that another command runs.
        if self.destination.marker == known && known.passes == 0 && originals.ok() != Some(copies) {
            self.start_pass().await?;
        }
        Ok(())
    }

    /// Returns true if no pass is due, and the last step has left no changes.
    pub(super) fn has_caught_up(&self) -> bool {
        self.destination.marker.passes == 0 && self.is_drained
    }

    /// Returns the revision of the source up to which all changes are written, apart from the passes that are due.
    pub(super) fn revision(&self) -> i64 {
        let received = self.changes.as_ref().map(|changes| match changes.waiting.front() {
            Some(change) => change.kv.mod_revision - 1,
            None => changes.received,
        });
        self.destination.marker.revision.max(received.unwrap_or(0))
    }

    pub(super) fn take_notes(&mut self) -> Vec<String> {
        std::mem::take(&mut self.notes)
    }

    pub(super) fn describe(&self) -> String {
        let Counts { keys, visited, changes, .. } = self.counts;
        let lag = if self.is_drained { 0 } else { (self.source_revision - self.revision()).max(0) };
        let work = match self.destination.marker.passes {
            0 => "Following".to_owned(),
            1 => format!("Comparing: {visited} of {keys} keys"),
            _ => format!("Copying: {visited} of {keys} keys"),
        };
        format!("{work}; {changes} changes copied; {lag} revisions behind the source")
    }

    /// Writes the changes that have arrived, and then one page of a pass. Waits for changes if nothing is due.
    pub(super) async fn step(&mut self) -> Result<()> {
        self.step_until(self.next_check).await
    }

    /// Like [`Self::step`], but requests the progress of the source, and hardly waits.
    pub(super) async fn step_at_once(&mut self) -> Result<()> {
        self.changes.iter().for_each(Changes::request_progress);
        self.step_until(Instant::now() + SHORT_WAIT).await
    }

    async fn step_until(&mut self, deadline: Instant) -> Result<()> {
        if Instant::now() >= self.next_check {
            self.check().await?;
        }
        let mut changes = match self.changes.take() {
            Some(changes) => changes,
            None => {
                let Destination { keys, marker, .. } = &self.destination;
                let started = Changes::after(self.source, &keys.prefix, marker.revision).await;
                started.map_err(Failure::at_source)?
            }
        };
        let was_idle = self.has_caught_up();
        self.is_drained = false;
        let (known, deadline) = (changes.waiting.len(), was_idle.then_some(deadline));
        let is_drained = match receive(&mut changes, deadline).await {
            Err(Error::Compacted(_)) => {
                let note =
                    "the source has compacted its next changes, so all keys are compared again";
                self.notes.push(note.to_owned());
                return self.start_pass().await;
            }
            result => result.map_err(Failure::at_source)?,
        };
        changes.waiting.retain(|change| !reserved::is_key(&change.kv.key));
        for Change { kv, .. } in changes.waiting.range(known..).filter(|change| !change.is_deletion)
        {
            self.counts.has_leased_put |= kv.lease != 0;
            self.counts.last_put = Some(kv.clone());
        }
        let written = self.write_changes(&mut changes).await;
        self.changes = Some(changes);
        written?;
        self.is_drained = is_drained;
        if self.destination.marker.passes > 0 && !self.destination.marker.is_finished {
            self.compare_page().await?;
        }
        Ok(())
    }

    async fn check(&mut self) -> Result<()> {
        self.destination.refresh().await?;
        self.source_revision = self.destination.keys.revision(self.source).await?;
        self.changes.iter().for_each(Changes::request_progress);
        let known = &self.destination.marker;
        let mut marker = known.clone();
        if self.source_revision >= known.raised_to && !known.is_finished {
            // The pass writes the keys again whose revisions would otherwise go back.
            let raised_to = self.destination.raise(self.source_revision).await?;
            marker = Marker { raised_to, ..known.with_new_pass() };
        }
        if self.leases.has_lost_lease() {
            marker = marker.with_new_pass();
        }
        self.leases.merge_renewed(&mut marker.renewed_leases);
        if marker != *known || self.recorded_at.elapsed() >= IDLE_RECORD_PERIOD {
            marker.revision = self.revision();
        }
        if marker != *known {
            self.destination.write(Vec::new(), marker).await?;
            self.recorded_at = Instant::now();
        }
        self.next_check = Instant::now() + CHECK_PERIOD;
        Ok(())
    }

    /// Makes all keys be compared again. That replaces the changes up to now.
    pub(super) async fn start_pass(&mut self) -> Result<()> {
        let present = self.destination.keys.revision(self.source).await?;
        while !self.destination.marker.is_finished {
            let known = &self.destination.marker;
            let marker = Marker { revision: present.max(known.revision), ..known.with_new_pass() };
            if self.destination.write(Vec::new(), marker).await? {
                break;
            }
        }
        Ok(())
    }

    async fn write_changes(&mut self, changes: &mut Changes) -> Result<()> {
        let Changes { waiting, received, .. } = changes;
        loop {
            let known = &self.destination.marker;
            while waiting.pop_front_if(|change| change.kv.mod_revision <= known.revision).is_some()
            {
            }
            if waiting.is_empty() || known.is_finished {
                return Ok(());
            }
            let count = self.batch_length(waiting);
            let revision = waiting.get(count).map_or(*received, |next| next.kv.mod_revision - 1);
            let marker = Marker { revision, ..known.clone() };
            if self.write(waiting.range(..count), marker).await? {
                waiting.drain(..count);
                self.counts.changes += count;
            }
        }
    }

    async fn compare_page(&mut self) -> Result<()> {
        let Destination { client, keys, marker, .. } = &self.destination;
        let (first, end) = keys.bounds();
        if marker.next_key.is_empty() {
            self.counts.visited = 0;
        }
        if marker.next_key.is_empty() || self.counts.keys == 0 {
            self.counts.keys = keys.count(self.source, 0).await.map_err(Failure::at_source)?;
        }
        let start = marker.next_key.clone().max(first);
        self.source_pages.continue_at_latest(start.clone());
        let page = self.source_pages.next().await.map_err(Failure::at_source)?.unwrap_or_default();
        let next_key = self.source_pages.next_key().cloned();
        let (visited, mut wanted) = (page.len(), page.into_iter().peekable());
        let mut present = Pages::of_range(client, start, next_key.clone().unwrap_or(end), 0);
        present.expect(&self.source_pages);
        let mut differences = VecDeque::new();
        let put = |kv| Change { kv, is_deletion: false };
        while let Some(copies) = present.next_at_latest().await.map_err(Failure::at_destination)? {
            for copy in copies {
                while let Some(missing) = wanted.next_if(|kv| kv.key < copy.key) {
                    differences.push_back(put(missing));
                }
                match wanted.next_if(|kv| kv.key == copy.key) {
                    Some(kv) if self.is_copy(&copy, &kv) => {}
                    Some(kv) => differences.push_back(put(kv)),
                    None => {
                        let kv =
                            KeyValue { key: Bytes::copy_from_slice(&copy.key), ..<_>::default() };
                        differences.push_back(Change { kv, is_deletion: true });
                    }
                }
            }
        }
        differences.extend(wanted.map(put));
        differences.retain(|change| !reserved::is_key(&change.kv.key));
        if self.write_differences(differences, next_key).await? {
            self.counts.visited += visited;
        }
        Ok(())
    }

    fn is_copy(&self, copy: &KeyValue, original: &KeyValue) -> bool {
        copy.value == original.value
            && copy.mod_revision > original.mod_revision
            && self.leases.is_copy(copy.lease, original.lease)
    }

    /// Returns false if the page must be read again. After the write of another command, it can be older than the marker.
    async fn write_differences(
        &mut self,
        mut differences: VecDeque<Change>,
        next_key: Option<Bytes>,
    ) -> Result<bool> {
        let (revision, passes) = (self.revision(), self.destination.marker.passes);
        loop {
            let (count, known) = (self.batch_length(&differences), &self.destination.marker);
            let marker = match differences.get(count).map(|next| &next.kv.key).or(next_key.as_ref())
            {
                Some(key) => Marker { next_key: key.clone(), ..known.clone() },
                None => Marker { next_key: Bytes::new(), passes: passes - 1, ..known.clone() },
            };
            if !self.write(differences.range(..count), marker).await? {
                return Ok(false);
            }
            let is_old =
                |change: &Change| !change.is_deletion && change.kv.mod_revision <= revision;
            let corrected = differences.drain(..count).filter(is_old).count();
            self.counts.corrected += if passes == 1 { corrected } else { 0 };
            if differences.is_empty() {
                break;
            }
        }
        if next_key.is_none() && self.counts.corrected > 0 {
            let count = std::mem::take(&mut self.counts.corrected);
            self.notes.push(format!(
                "{count} keys were missing or outdated at the destination, and were copied again"
            ));
        }
        Ok(true)
    }

    /// Returns the number of the first changes that fit into a transaction.
    fn batch_length(&self, changes: &VecDeque<Change>) -> usize {
        let mut bytes = 0;
        let fitting = changes.iter().take(self.keys_max).take_while(|Change { kv, .. }| {
            bytes += kv.key.len() + kv.value.len();
            bytes <= BYTES_MAX
        });
        fitting.count().max(1).min(changes.len())
    }

    /// Writes changes in one transaction. Returns false if they must be selected again.
    async fn write(
        &mut self,
        changes: impl Iterator<Item = &Change>,
        marker: Marker,
    ) -> Result<bool> {
        // A transaction may change a key only once, and a later entry replaces an earlier one.
        let changes = BTreeMap::from_iter(changes.map(|change| (&change.kv.key, change)));
        let mut operations: Vec<RequestOp> = Vec::new();
        for Change { kv, is_deletion } in changes.values() {
            operations.push(if *is_deletion {
                Delete::new(kv.key.clone()).into()
            } else {
                let lease = self.leases.copy_of(kv.lease).await?;
                Put::new(kv.key.clone(), kv.value.clone()).lease(lease).into()
            });
        }
        match self.destination.try_write(operations, marker).await? {
            Ok(is_written) => {
                self.recorded_at = Instant::now();
                return Ok(is_written);
            }
            Err(Error::Refused(EtcdError::LeaseNotFound)) => {
                changes.values().for_each(|change| self.leases.forget(change.kv.lease));
            }
            Err(
                Error::Refused(EtcdError::TooManyOps | EtcdError::RequestTooLarge)
                | Error::Other { code: client::Code::ResourceExhausted, .. },
            ) => {
                if changes.len() <= 1 {
                    return Err(Failure::refusal(format!(
                        "the request for {} is too large: increase --max-request-bytes at the destination, and for this command",
                        String::from_iter(changes.keys().map(|key| key_text(key)))
                    )));
                }
                self.keys_max = changes.len() / 2;
            }
            Err(error) => return Err(Failure::at_destination(error)),
        }
        Ok(false)
    }
}

/// Takes the responses that have arrived, and waits for the first until `deadline`. Returns true if none is left.
async fn receive(changes: &mut Changes, deadline: Option<Instant>) -> client::Result<bool> {
    if let Some(deadline) = deadline {
        timeout_at(deadline, changes.receive()).await.unwrap_or(Ok(()))?;
    }
    while changes.waiting.len() < STEP_CHANGES {
        let Some(result) = changes.receive().now_or_never() else { return Ok(true) };
        result?;
    }
    Ok(false)
}
