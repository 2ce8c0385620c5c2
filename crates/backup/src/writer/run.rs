//! Uploads the parts of one run, and decides when a base is due.

use super::base::{BASES_PER_RETENTION, Base};
use super::job::{Jobs, Task};
use super::probe::Probe;
use super::{Context, Step};
use crate::block::{self, BACKUP_OBJECT_BYTES, Checksum, Header, Mark};
use crate::clock_check::{SET_BACK_MAX_MILLIS, TOLERANCE_MILLIS};
use crate::feed::{LOG_PERIOD, Note};
use crate::name::{Kind, Name, Run};
use crate::{Error, POLL_PERIOD, Position, Result};
use apply::Image;
use std::time::Duration;
use wal::internal::Tail;

/// The log counts as damaged if it does not have an applied entry after this time.
const LOG_DELAY_MAX: Duration = Duration::from_secs(10);

limits::limit! {
    /// Bytes of parts that a backup must have after its last base, before their size makes a new base due.
    const BACKUP_REPLAY_BYTES: u64 = 512 << 20, random_min 4 << 10;
}

pub(super) struct OpenRun {
    run: Run,
    tail: Tail,
    pub end: Position,
    last_request: Mark,
    previous: Option<Checksum>,
    last_part: Option<Name>,
    pub base: Option<Base>,
    /// The next base. It waits until the parts have reached it.
    pub image: Option<(Image, Note)>,
    pub is_log_unreadable: bool,
    waits_for_log_since: Option<Duration>,
    next_part_at: Duration,
    /// The time at which the next base is reported as overdue.
    overdue_at: Option<Duration>,
}

impl OpenRun {
    pub(super) fn new(
        run: Run,
        tail: Tail,
        end: Position,
        last_request: Mark,
        previous: Option<Checksum>,
    ) -> Self {
        Self {
            run,
            tail,
            end,
            last_request,
            previous,
            last_part: None,
            base: None,
            image: None,
            is_log_unreadable: false,
            waits_for_log_since: None,
            next_part_at: Duration::ZERO,
            overdue_at: None,
        }
    }

    pub(super) fn step(
        &mut self,
        context: &Context,
        jobs: &mut Jobs,
        probe: &mut Probe,
    ) -> Result<Step> {
        let (now, start) = (context.feed.now().monotonic, self.end.index);
        match jobs.take_result(now) {
            Some((run, base)) if run == self.run => {
                self.overdue_at
                    .take_if(|_| base.map(|new| new.name) != self.base.map(|old| old.name));
                self.base = base;
            }
            Some((run, Some(_))) if run.root == self.run.root => jobs.request_cleanup(),
            _ => {}
        }
        if let Some(base) = self.base {
            jobs.saw_base(base.name.end);
            if probe.check_as_writer(context, base.name)? {
                self.base = None;
            }
        }
        if now >= self.next_part_at && !self.upload_part(context)? {
            self.next_part_at = now + context.feed.settings.interval;
        }
        self.publish(context, probe);
        // Earlier releases cannot replay a raise of the revision.
        let raised_to = context.feed.lock().gaps.list().last().map_or(0, |gap| gap.raised_to);
        let needs_base = self.base.is_none_or(|base| {
            base.name.end.revision < raised_to
                || base.later_bytes > base.bytes.max(BACKUP_REPLAY_BYTES.get())
                || self.end.time - base.name.end.time
                    > context.header.retention_millis / BASES_PER_RETENTION
        });
        self.report_overdue_base(context, needs_base);
        if !jobs.can_start(now) || !needs_base {
            self.image = None;
        }
        if jobs.can_start(now) {
            if self.end.index > start && jobs.is_cleanup_due(now, needs_base) {
                return Ok(jobs.start(context, self.run, self.end, Task::Cleanup));
            } else if let Some((image, note)) =
                self.image.take_if(|(_, note)| note.position.index <= self.end.index)
            {
                return Ok(jobs.start(
                    context,
                    self.run,
                    self.end,
                    Task::Base(Box::new(image), note),
                ));
            } else if needs_base && self.image.is_none() {
                return Ok(Step::NeedsImage);
            } else if !needs_base && jobs.is_check_due(&context.feed, now) {
                return Ok(jobs.start(context, self.run, self.end, Task::Check));
            }
        }
        Ok(Step::Wait(
            self.next_part_at.saturating_sub(context.feed.now().monotonic).min(POLL_PERIOD),
        ))
    }

    /// Without any base, the lag shows the trouble.
    fn report_overdue_base(&mut self, context: &Context, needs_base: bool) {
        let now = context.feed.now().monotonic;
        let period = Duration::from_millis(
            (context.header.retention_millis / BASES_PER_RETENTION).unsigned_abs(),
        );
        self.overdue_at =
            self.overdue_at.or(Some(now + period)).filter(|_| needs_base && self.base.is_some());
        if self.overdue_at.is_some_and(|at| now > at) {
            self.overdue_at = Some(now + LOG_PERIOD);
            let text = "a base is overdue, so nothing expires and restores take longer: check the speed of the target";
            context.feed.failed(&Error::Other(text.to_owned()));
        }
    }

    /// Tells the feed what can be restored.
    fn publish(&self, context: &Context, probe: &Probe) {
        let (now, mut state) = (context.feed.now().monotonic, context.feed.lock());
        state.base = self.base.map(|base| base.name);
        if self.base.is_some() {
            state.saved = self.end.index;
        }
        // The target may have lost parts that a peer has reported as saved.
        let is_complete = self.base.is_some() && self.end.index >= state.saved_by_peers;
        state.set_restorable(is_complete && probe.misses == 0 && !probe.has_failed, now);
    }

    /// Fails if the folder is no longer the one with the earlier objects. The next part would leave a gap there.
    fn check_same_disk(&self, context: &Context) -> Result<()> {
        if context.target.folder().is_some() {
            for name in self.base.map(|base| base.name).into_iter().chain(self.last_part) {
                if let Err(missing @ Error::Missing(_)) = context.target.probe(&name.to_string()) {
                    return Err(missing);
                }
            }
        }
        Ok(())
    }

    /// Uploads the next entries, if there are any. Returns true if more should follow at once.
    pub(super) fn upload_part(&mut self, context: &Context) -> Result<bool> {
        self.check_same_disk(context)?;
        let mut notes = context.feed.lock().notes_after(self.end.index).to_vec();
        let Some(&newest) = notes.last() else { return Ok(false) };
        notes.truncate(notes.iter().take_while(|note| !note.is_unconfirmed).count());
        let Some(last_confirmed) = notes.last().map(|note| note.position) else { return Ok(false) };
        if self.end.time
            > last_confirmed.time.max(context.feed.now().unix_millis) + SET_BACK_MAX_MILLIS
        {
            return Err(Error::Other("the clock was set back".to_owned()));
        }
        let mut previous = self.end;
        for note in &mut notes {
            note.is_late |= note.position.time < previous.time - TOLERANCE_MILLIS;
            // Otherwise, each restart would make the idle time before it a gap.
            note.is_late &= note.position.revision != previous.revision;
            note.position.time = note.position.time.max(previous.time);
            previous = note.position;
        }
        // Late entries whose time stands still need a part of their own: see `Span::time_gaps`.
        let kind =
            |note: &Note| (note.is_late, note.is_late && note.position.time == self.end.time);
        let (first, is_late) = (notes[0], notes[0].is_late);
        notes.truncate(notes.iter().take_while(|note| kind(note) == kind(&first)).count());
        let last_index = notes[notes.len() - 1].position.index;

        let read = self.read_entries(context, &newest, last_index);
        let (items, index) = read.inspect_err(|_| self.is_log_unreadable = true)?;
        if items.is_empty() {
            return Ok(false);
        }
        notes.retain(|note| note.position.index <= index);
        let end = Position { index, ..notes.last().map_or(self.end, |note| note.position) };
        debug_assert!(end.index > self.end.index, "each part of a run has a new name");
        debug_assert!(end.time >= self.end.time, "the times in a timeline never decrease");
        let name = Name {
            run: self.run,
            after: self.end.index,
            end,
            kind: if is_late { Kind::LatePart } else { Kind::Part },
        };
        let header = Header {
            previous: self.previous.map(Vec::from).unwrap_or_default(),
            moments: notes.iter().map(|note| note.position.into()).collect(),
            last_request: self.last_request,
            base: self.base.map_or(0, |base| base.name.end.index),
            key_count: notes.last().unwrap_or(&first).key_count,
            ..context.header.clone()
        };
        let (checksum, bytes) =
            block::upload(&*context.target, name, header, &items, &context.feed.settings.keys)?;
        (self.end, self.previous, self.last_part) = (end, Some(checksum), Some(name));
        if let Some(base) = &mut self.base {
            base.later_bytes += bytes;
        }
        Ok(items.len() >= BACKUP_OBJECT_BYTES.get() || last_index < last_confirmed.index)
    }

    /// Returns the items of a part, and its last index.
    fn read_entries(
        &mut self,
        context: &Context,
        newest: &Note,
        last_index: u64,
    ) -> Result<(Vec<u8>, u64)> {
        let (mut items, mut index, mut last_request) = (Vec::new(), 0, None);
        let read = self.tail.read((newest.position.index, newest.term), &mut |entry| {
            let request = block::request(entry).inspect(|_| last_request = Some(entry.clone()));
            let request = request.cloned().unwrap_or_default();
            // A token or a password would let the reader of a backup act in the running cluster.
            block::push_item(
                &mut items,
                apply::without_secrets(&request).as_deref().unwrap_or(&request),
            );
            index = entry.index();
            index < last_index && items.len() < BACKUP_OBJECT_BYTES.get()
        });
        read.map_err(|error| {
            Error::Other(format!(
                "the log no longer has the next entries: {}",
                go::error_text(&error)
            ))
        })?;
        self.last_request = last_request.as_ref().and_then(Mark::of).unwrap_or(self.last_request);

        let now = context.feed.now().monotonic;
        self.waits_for_log_since =
            self.waits_for_log_since.or(Some(now)).filter(|_| items.is_empty());
        match self.waits_for_log_since {
            Some(since) if now > since + LOG_DELAY_MAX => {
                Err(Error::Other("the next entry of the log cannot be read".to_owned()))
            }
            _ => Ok((items, index)),
        }
    }
}
