//! Long work that must not delay the parts: the upload of a base, the merging of small parts, and the listing that
//! shows whether the timeline is still complete.

use super::base::Base;
use super::{Context, FAILURE_PAUSE, Step, conflict, listing, merge, retention, rival};
use crate::block::{self, BACKUP_OBJECT_BYTES, Header};
use crate::catalog::pieces;
use crate::feed::Note;
use crate::name::{Kind, Name, Run};
use crate::{Catalog, Error, Feed, Position, Result, Timeline};
use apply::Image;
use bolt::Source as _;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

const CLEANUP_PERIOD_MAX: Duration = Duration::from_secs(600);
const INTERVALS_PER_CLEANUP: u32 = 600;
const CHECKS_PER_CLEANUP: u32 = 10;

/// Another cluster responds to a sign of life with its next check.
const CHECKS_FOR_A_RESPONSE: u32 = 3;

/// The state that one job leaves for the next.
#[derive(Default, Clone)]
struct Progress {
    catalog: Arc<Catalog>,
    /// The other runs that have grown while no peer was writing.
    suspects: BTreeSet<u64>,
    /// The index that an unfinished round of merging has reached.
    merged: Option<u64>,
}

/// The base that the job has found in the target for its run.
type Outcome = OnceLock<Result<(Run, Option<Base>)>>;

pub(super) enum Task {
    Base(Box<Image>, Note),
    Cleanup,
    /// Lists the target, to notice a lost object or another cluster.
    Check,
}

/// Starts one job at a time.
pub(super) struct Jobs {
    running: Option<Arc<Outcome>>,
    paused_until: Duration,
    next_pause: Duration,
    cleanup_period: Duration,
    cleanup_at: Duration,
    check_at: Duration,
    last_base: Position,
    was_base: bool,
    progress: Arc<Mutex<Progress>>,
}

impl Jobs {
    pub(super) fn new(feed: &Feed) -> Self {
        let cleanup_period =
            feed.settings.interval.saturating_mul(INTERVALS_PER_CLEANUP).min(CLEANUP_PERIOD_MAX);
        let cleanup_at = feed.now().monotonic + cleanup_period;
        Self {
            running: None,
            paused_until: Duration::ZERO,
            next_pause: FAILURE_PAUSE,
            cleanup_period,
            cleanup_at,
            check_at: feed.now().monotonic + cleanup_period / CHECKS_PER_CLEANUP,
            last_base: Position::default(),
            was_base: false,
            progress: Arc::default(),
        }
    }

    pub(super) fn can_start(&self, now: Duration) -> bool {
        self.running.is_none() && now >= self.paused_until
    }

    /// A base comes first, unless the last job was one, or the cleanup may find that of an earlier run.
    pub(super) fn is_cleanup_due(&self, now: Duration, needs_base: bool) -> bool {
        (now >= self.cleanup_at || self.progress.lock().merged.is_some())
            && (!needs_base || self.was_base || self.cleanup_at.is_zero())
    }

    pub(super) fn listed(&mut self, catalog: &Arc<Catalog>) {
        self.progress =
            Arc::new(Mutex::new(Progress { catalog: Arc::clone(catalog), ..Progress::default() }));
    }

    /// A check follows each interruption, because that is when operators force a copy of a member.
    pub(super) fn is_check_due(&self, feed: &Feed, now: Duration) -> bool {
        std::mem::take(&mut feed.lock().was_interrupted) || now >= self.check_at
    }

    pub(super) fn saw_base(&mut self, end: Position) {
        self.last_base = self.last_base.max(end);
    }

    pub(super) fn request_cleanup(&mut self) {
        self.cleanup_at = Duration::ZERO;
    }

    /// `uploaded` is the end of the run.
    pub(super) fn start(
        &mut self,
        context: &Context,
        run: Run,
        uploaded: Position,
        mut task: Task,
    ) -> Step {
        let now = context.feed.now().monotonic;
        let check_period = self.cleanup_period / CHECKS_PER_CLEANUP;
        self.check_at = now + check_period;
        self.was_base = matches!(task, Task::Base(..));
        match &mut task {
            Task::Check => {}
            Task::Cleanup => self.cleanup_at = now + self.cleanup_period,
            Task::Base(_, Note { position, .. }) => {
                // A second base of the same state needs other names, which sort last.
                if position.index == self.last_base.index {
                    position.time = self.last_base.time + 1;
                }
                self.last_base = *position;
            }
        }
        let outcome = Arc::downgrade(self.running.insert(Arc::default()));
        Step::Start(Box::new(Job {
            context: context.clone(),
            run,
            uploaded,
            task,
            outcome,
            check_period,
            progress: Arc::clone(&self.progress),
        }))
    }

    pub(super) fn take_result(&mut self, now: Duration) -> Option<(Run, Option<Base>)> {
        let result = self.running.as_ref()?.get()?.clone().ok();
        self.running = None;
        (self.paused_until, self.next_pause) = match result {
            Some((_, Some(_))) => (now, FAILURE_PAUSE),
            _ => (
                now + self.next_pause,
                (self.next_pause * 2).min(self.cleanup_period / 10).max(FAILURE_PAUSE),
            ),
        };
        result
    }
}

/// The upload of a base stops early if its writer is dropped.
pub struct Job {
    context: Context,
    run: Run,
    uploaded: Position,
    task: Task,
    outcome: Weak<Outcome>,
    check_period: Duration,
    progress: Arc<Mutex<Progress>>,
}

impl Job {
    /// Does the work, and reports a failure to the feed.
    pub fn run(mut self) {
        let mut progress = self.progress.lock().clone();
        let result = self.work(&mut progress).map(|base| (self.run, base));
        *self.progress.lock() = progress;
        if let Some(outcome) = self.outcome.upgrade() {
            outcome.get_or_init(|| result.inspect_err(|error| self.context.feed.failed(error)));
        }
    }

    fn work(&mut self, progress: &mut Progress) -> Result<Option<Base>> {
        let (is_base, is_check) =
            (matches!(self.task, Task::Base(..)), matches!(self.task, Task::Check));
        if let Task::Base(image, note) = std::mem::replace(&mut self.task, Task::Cleanup) {
            let mut name =
                Name { run: self.run, after: 0, end: note.position, kind: Kind::BasePiece };
            self.upload_base(*image, &note, &mut name).inspect_err(|_| {
                // After the last piece, a reader may already use the base. The retention removes any remains.
                if name.kind == Kind::BasePiece {
                    let _ = pieces(name)
                        .rev()
                        .try_for_each(|piece| self.context.target.delete(&piece.to_string()));
                }
            })?;
            tracing::info!(revision = name.end.revision, "uploaded a base of the backup");
        }
        let refreshed = is_check.then(|| self.refresh(&progress.catalog)).flatten();
        let catalog = Arc::new(refreshed.map_or_else(|| Catalog::read(&*self.context.target), Ok)?);
        let earlier = std::mem::replace(&mut progress.catalog, Arc::clone(&catalog));
        let Some(timeline) = self.complete_timeline(&catalog) else {
            let reason = "objects of the newest state have disappeared from the target: uploading a new base";
            self.context.feed.failed(&Error::Other(reason.to_owned()));
            return Ok(None);
        };
        self.context
            .feed
            .lock()
            .lost_writes
            .take_if(|lost| catalog.timeline(lost.timeline).is_none());
        // The disk with an earlier backup can have been mounted since the writer has found the target empty.
        if is_base
            && let Ok(found) =
                conflict::find(&self.context, &catalog.timelines(), Some(&timeline), false)
        {
            self.context.feed.lock().conflict = found;
        }
        // For the same reason, the objects that are new beside a first base can be old.
        if self.timeline(&earlier).is_some() {
            self.look_for_rival(&rival::new_objects(&earlier, &catalog, &timeline), progress);
        }
        let cleaned = if is_base {
            retention::expire(&self.context, &catalog, &timeline)
        } else if is_check && self.context.feed.status().rival.is_some() {
            Ok(())
        } else if is_check {
            self.show_life(&catalog, &timeline)
        } else {
            let deadline = self.context.feed.now().monotonic + self.check_period;
            merge::merge(&self.context, &catalog, &timeline, &mut progress.merged, deadline)
        };
        // The backup continues if the target permits no deletions.
        let error = cleaned.inspect_err(|error| self.context.feed.failed(error)).err();
        let current = timeline.current_base();
        let is_needed = |name: Name| {
            current.is_some_and(|base| name.run.root == base.run.root && name.end > base.end)
        };
        let needs_base =
            error.as_ref().and_then(Error::bad_object).and_then(Name::parse).is_some_and(is_needed);
        Ok(Base::of(&catalog, &timeline).filter(|_| !needs_base))
    }

    fn timeline(&self, catalog: &Catalog) -> Option<Timeline> {
        // A run has no objects until its first upload.
        catalog.timeline(self.run.id).or_else(|| catalog.timeline(self.run.parent))
    }

    fn complete_timeline(&self, catalog: &Catalog) -> Option<Timeline> {
        self.timeline(catalog).filter(|timeline| {
            timeline.end.index >= self.uploaded.index && timeline.current_base().is_some()
        })
    }

    /// Returns `None` in case of doubt. Only a whole listing proves a loss.
    fn refresh(&self, known: &Catalog) -> Option<Catalog> {
        let base = self.timeline(known)?.current_base()?;
        let catalog = listing::refresh(&*self.context.target, known, base)?;
        (self.complete_timeline(&catalog)?.current_base() == Some(base)).then_some(catalog)
    }

    /// Responds to another cluster with a sign of life, so that both keep finding each other while they are idle.
    fn look_for_rival(&self, new_objects: &[Name], progress: &mut Progress) {
        let Some(text) = new_objects
            .iter()
            .find_map(|object| rival::describe(&self.context, *object, &mut progress.suspects))
        else {
            return;
        };
        let feed = &self.context.feed;
        if feed.status().rival.is_none() {
            // Manual (recovery): Old hosts have booted after a recovery, or a drill uses the same target.
            // Remedy: Stop [one of the clusters](continuous-backup.md#timelines).
            tracing::warn!(evidence = text, "another cluster writes to the target of the backup");
        }
        let until =
            feed.now().monotonic + self.check_period * CHECKS_FOR_A_RESPONSE + FAILURE_PAUSE;
        feed.lock().rival = Some((until, text));
        self.upload_sign_of_life().unwrap_or_else(|error| feed.failed(&error));
    }

    /// Uploads a sign of life if another timeline has begun since the last object. Otherwise, this idle cluster would
    /// look like the ancestor of that one.
    fn show_life(&self, catalog: &Catalog, own: &Timeline) -> Result<()> {
        let now = self.context.feed.now();
        let is_new = |other: &Timeline| {
            other.root() != own.root()
                && (own.alive_until..now.unix_millis).contains(&other.began())
        };
        if catalog.timelines().iter().any(is_new) { self.upload_sign_of_life() } else { Ok(()) }
    }

    fn upload_sign_of_life(&self) -> Result<()> {
        let Context { target, feed, header } = &self.context;
        let now = feed.now();
        if feed.lock().clock.trusts(now) {
            let end = Position { time: now.unix_millis, ..self.uploaded };
            let name = Name { run: self.run, after: end.index, end, kind: Kind::Part };
            block::upload(&**target, name, header.clone(), &[], &feed.settings.keys)?;
        }
        Ok(())
    }

    fn upload_base(&self, mut image: Image, note: &Note, name: &mut Name) -> Result<()> {
        let Context { target, feed, header } = &self.context;
        let (mut items, mut previous) = (Vec::new(), Vec::new());
        let mut upload = |items: &mut Vec<u8>, kind| {
            self.outcome
                .upgrade()
                .ok_or_else(|| Error::Other("the member has stopped".to_owned()))?;
            feed.check_may_upload()?;
            name.kind = kind;
            let header = Header {
                previous: previous.clone(),
                last_request: note.last_request,
                key_count: note.key_count,
                ..header.clone()
            };
            previous =
                block::upload(&**target, *name, header, items, &feed.settings.keys)?.0.to_vec();
            name.after += 1;
            items.clear();
            Ok(())
        };
        for bucket in image.buckets().map_err(Error::other)? {
            let visited = image.visit(&bucket, &mut |key, value| {
                [&bucket, key, value].iter().for_each(|item| block::push_item(&mut items, item));
                match items.len() >= BACKUP_OBJECT_BYTES.get() {
                    true => upload(&mut items, Kind::BasePiece).map_err(bolt::Error::source),
                    false => Ok(()),
                }
            });
            visited.map_err(Error::other)?;
        }
        upload(&mut items, Kind::LastBasePiece)
    }
}
