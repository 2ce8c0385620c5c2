//! Decides whether this member writes the backup, and which timeline it continues. `run.rs` uploads the entries.
//!
//! A member first *claims* the backup, and then requests the reports of its peers. So of two members that claim it at
//! the same time, at least one sees the other. After any failure, a writer starts again from the target's content.
//!
//! ```text
//! Standby --Claim--> Claimed --+-- a timeline can be continued ------------> Writing
//!    ^              (Repeat)   +-- none can --> StartsTimeline --an image--> Writing
//!    +------ Yield, or a failure, in any phase
//! ```

mod base;
mod job;
mod retention;
mod run;

pub use job::Job;

use crate::block::{self, Header, Mark};
use crate::name::{Root, Run};
use crate::{Catalog, Error, Feed, POLL_PERIOD, Result, Target, Timeline, millis};
use base::Base;
use job::Jobs;
use run::OpenRun;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use vfs::Fs;
use wal::Tail;

/// Another member takes over if an upload takes longer.
const CLAIM_PERIOD: Duration = Duration::from_secs(5);

/// The time for the other members to try, after this one has failed.
const FAILURE_PAUSE: Duration = Duration::from_secs(3);

/// The number of the newest timelines that a writer tries to continue.
const CANDIDATES_MAX: usize = 8;

/// Times never decrease within a timeline. So it ends if it is further ahead of the clock.
const CLOCK_DIFFERENCE_MAX_MILLIS: i64 = 60_000;

/// The work that the caller must start before the next step.
pub enum Step {
    /// Nothing is due for this time.
    Wait(Duration),
    /// See [`Feed::polled`].
    NeedsPoll,
    /// See [`Feed::supply_image`].
    NeedsImage,
    /// Long work for another thread.
    Start(Box<Job>),
}

enum Phase {
    Standby { until: Duration },
    Claimed { at: Duration },
    StartsTimeline,
    Writing(Box<OpenRun>),
}

/// A change of the claim, which follows from the reports of the peers.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Transition {
    /// Nothing is unsaved, another member writes, or this one pauses or lags.
    StayOut,
    Claim,
    /// A member with a higher id has claimed too. The next reports show whether it has yielded.
    Repeat,
    Renew,
    /// A rival has precedence or has saved more, or this member lags.
    Yield,
}

/// The values that a writer shares with its jobs.
#[derive(Clone)]
struct Context {
    feed: Arc<Feed>,
    target: Arc<dyn Target>,
    /// The fields that all blocks have in common.
    header: Header,
}

/// A member's part in writing the backup.
pub struct Writer {
    context: Context,
    fs: Arc<dyn Fs>,
    log_dir: PathBuf,
    phase: Phase,
    jobs: Jobs,
    last_run_id: u64,
    /// The progress of the peers when the target was last listed.
    saved_by_peers: u64,
    /// The log cannot continue a timeline that ends at or before this index.
    unreadable_after: u64,
    /// Whether the peers have had time to continue a timeline that this member cannot continue.
    has_waited: bool,
}

impl Writer {
    /// Creates a writer that reads the log in `log_dir`. `random` makes the names of its runs unique.
    pub fn new(
        feed: Arc<Feed>,
        target: Arc<dyn Target>,
        (fs, log_dir): (Arc<dyn Fs>, PathBuf),
        min_lease_ttl: i64,
        random: u64,
    ) -> Self {
        let keys = Vec::from_iter(feed.settings.keys.iter().flat_map(|key| key.0.clone()));
        let header = Header {
            min_lease_ttl,
            retention_millis: millis(feed.settings.retention),
            release: api::version::QUORATE_VERSION.to_owned(),
            recipients: block::checksum(&keys)[..8].to_vec(),
            ..Header::default()
        };
        Self {
            jobs: Jobs::new(&feed),
            context: Context { feed, target, header },
            fs,
            log_dir,
            phase: Phase::Standby { until: Duration::ZERO },
            last_run_id: random >> 1,
            saved_by_peers: 0,
            unreadable_after: 0,
            has_waited: false,
        }
    }

    /// Does the work that is due. A failure is reported to the feed, and ends the claim.
    pub fn step(&mut self) -> Step {
        let now = self.context.feed.now().monotonic;
        self.update_claim(now);
        let image = self.context.feed.lock().image.take();
        let confirmed_at = self.context.feed.lock().confirmed_at;
        let step = match &mut self.phase {
            Phase::Standby { .. } if confirmed_at.is_none() => Ok(Step::Wait(POLL_PERIOD / 20)),
            Phase::Standby { .. } => Ok(Step::Wait(POLL_PERIOD / 2)),
            Phase::Claimed { at } if confirmed_at <= Some(*at) => Ok(Step::NeedsPoll),
            Phase::Claimed { .. } => self.take_over(),
            Phase::StartsTimeline => {
                image.map_or(Ok(Step::NeedsImage), |image| self.start_timeline(image))
            }
            Phase::Writing(run) => {
                run.image = run.image.take().or(image);
                let step = run.step(&self.context, &mut self.jobs);
                self.unreadable_after = if run.is_log_unreadable { run.end.index } else { 0 };
                step
            }
        };
        step.unwrap_or_else(|error| {
            self.context.feed.failed(&error);
            self.stand_by(FAILURE_PAUSE)
        })
    }

    /// Uploads the last entries of a member that has stopped.
    pub fn finish(mut self) {
        if let Phase::Writing(run) = &mut self.phase {
            while run
                .upload_part(&self.context)
                .inspect_err(|error| self.context.feed.failed(error))
                == Ok(true)
            {}
        }
    }

    fn update_claim(&mut self, now: Duration) {
        let feed = Arc::clone(&self.context.feed);
        let mut state = feed.lock();
        let rival = state.peers.iter().filter(|peer| peer.is_writing).map(|peer| peer.member).min();
        let was_overtaken = state.saved_by_peers > self.saved_by_peers;
        self.has_waited &= !was_overtaken;
        let may_claim = rival.is_none() && !state.unsaved().is_empty() && state.is_current(now);
        let transition = match self.phase {
            Phase::Standby { until } if may_claim && now >= until => Transition::Claim,
            Phase::Standby { .. } => Transition::StayOut,
            _ if rival.is_some_and(|rival| rival < feed.member || !state.is_writing(now)) => {
                Transition::Yield
            }
            Phase::Claimed { .. } if !state.is_current(now) => Transition::Yield,
            Phase::Claimed { .. } if rival.is_some() => Transition::Repeat,
            Phase::StartsTimeline | Phase::Writing(_) if was_overtaken => Transition::Yield,
            _ => Transition::Renew,
        };
        match transition {
            Transition::StayOut => {}
            Transition::Claim | Transition::Repeat => {
                (self.phase, state.claimed_until) = (Phase::Claimed { at: now }, now + CLAIM_PERIOD)
            }
            Transition::Renew => state.claimed_until = now + CLAIM_PERIOD,
            Transition::Yield => {
                (self.phase, state.claimed_until) = (Phase::Standby { until: now }, Duration::ZERO)
            }
        }
    }

    fn stand_by(&mut self, pause: Duration) -> Step {
        self.phase = Phase::Standby { until: self.context.feed.now().monotonic + pause };
        self.context.feed.lock().claimed_until = Duration::ZERO;
        Step::Wait(Duration::ZERO)
    }

    fn take_over(&mut self) -> Result<Step> {
        self.saved_by_peers = self.context.feed.lock().saved_by_peers;
        let catalog = Catalog::read(&*self.context.target)?;
        let timelines = catalog.timelines();
        for timeline in timelines.iter().rev().take(CANDIDATES_MAX) {
            if let Some(mut run) = self.try_continue(timeline)? {
                run.base = Base::of(&catalog, timeline);
                tracing::info!(
                    folder = timeline.folder(),
                    revision = run.end.revision,
                    "continuing the backup"
                );
                return Ok(self.write(run));
            }
        }
        if !self.has_waited && !timelines.is_empty() && !self.context.feed.lock().peers.is_empty() {
            self.has_waited = true;
            return Ok(self.stand_by(FAILURE_PAUSE));
        }
        self.phase = Phase::StartsTimeline;
        Ok(Step::NeedsImage)
    }

    fn try_continue(&mut self, timeline: &Timeline) -> Result<Option<OpenRun>> {
        let (Context { feed, target, header }, end) = (&self.context, timeline.end);
        let applied =
            feed.lock().notes.last().map_or((0, 0), |note| (note.position.index, note.term));
        if !(self.unreadable_after + 1..=applied.0).contains(&end.index)
            || end.time > feed.now().unix_millis + CLOCK_DIFFERENCE_MAX_MILLIS
        {
            return Ok(None);
        }
        let last = match block::last_block(&**target, timeline.last_object) {
            Err(Error::Damaged(..)) => return Ok(None),
            last => last?,
        };
        let mark = last.header.last_request;
        let has_same_settings = (last.header.min_lease_ttl, &last.header.recipients)
            == (header.min_lease_ttl, &header.recipients);
        let (true, Ok(mut tail)) =
            (has_same_settings && last.name.end == end && mark.id != 0, self.tail(mark.index))
        else {
            return Ok(None);
        };
        let (mut own_mark, mut index) = (None, 0);
        let read = tail.read(applied, &mut |entry| {
            (own_mark, index) = (Mark::of(entry).or(own_mark), entry.index());
            index < end.index
        });
        if read.is_err() || (own_mark, index) != (Some(mark), end.index) {
            return Ok(None);
        }
        let run = Run {
            root: last.name.run.root,
            id: self.next_run_id(),
            parent: timeline.id,
            start: end.index,
        };
        let previous = last.name.kind.has_entries().then_some(last.checksum);
        Ok(Some(OpenRun::new(run, tail, end, mark, previous)))
    }

    fn start_timeline(&mut self, (image, note): (apply::Image, crate::feed::Note)) -> Result<Step> {
        let (id, start) = (self.next_run_id(), note.position.index);
        let root = Root { id, revision: note.position.revision };
        let tail = self.tail(start + 1).map_err(Error::other)?;
        let mut run = OpenRun::new(
            Run { root, id, parent: 0, start },
            tail,
            note.position,
            note.last_request,
            None,
        );
        run.image = Some((image, note));
        tracing::info!(
            folder = %root,
            revision = run.end.revision,
            "starting a new timeline of the backup"
        );
        Ok(self.write(run))
    }

    fn write(&mut self, run: OpenRun) -> Step {
        (self.phase, self.has_waited) = (Phase::Writing(Box::new(run)), false);
        Step::Wait(Duration::ZERO)
    }

    fn tail(&self, index: u64) -> wal::Result<Tail> {
        Tail::new(Arc::clone(&self.fs), self.log_dir.clone(), index)
    }

    fn next_run_id(&mut self) -> u64 {
        self.last_run_id += 1;
        self.last_run_id
    }
}
