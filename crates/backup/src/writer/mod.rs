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
mod conflict;
mod folder_guard;
mod job;
mod listing;
mod lost_writes;
mod merge;
mod probe;
mod retention;
mod rival;
mod run;

pub use folder_guard::FolderRecord;
pub use job::Job;

use crate::block::{self, Block, Header, Mark, Raise};
use crate::clock_check::SET_BACK_MAX_MILLIS;
use crate::name::{Root, Run};
use crate::{Catalog, Error, Feed, POLL_PERIOD, Result, Target, Timeline, millis};
use base::Base;
use folder_guard::GuardedFolder;
use job::Jobs;
use probe::Probe;
use run::OpenRun;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use vfs::Fs;
use wal::internal::Tail;

/// Another member takes over if the time between two steps is longer.
const CLAIM_PERIOD: Duration = Duration::from_secs(5);

/// Another member takes over if a step takes longer, and the target has no time limits of its own.
const STEP_TIME_MAX: Duration = Duration::from_secs(60);

/// The time for the other members to try, after this one has failed.
const FAILURE_PAUSE: Duration = Duration::from_secs(3);

/// The number of the newest timelines that a writer tries to continue.
const CANDIDATES_MAX: usize = 8;

/// The number of the latest raises of the revision that each header lists.
const RAISES_MAX: usize = 4;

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
    /// Another member writes, or this one pauses, lags or must not upload.
    StayOut,
    Claim,
    /// A member with a higher id has claimed too. The next reports show whether it has yielded.
    Repeat,
    Renew,
    /// A rival has precedence or has saved more, or this member lags or must not upload.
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

/// The member whose entries a writer uploads.
pub struct Source {
    /// The disk with the log.
    pub fs: Arc<dyn Fs>,
    /// The directory of the log.
    pub log_dir: PathBuf,
    /// The file of the member's [`FolderRecord`], on the same disk.
    pub folder_record: PathBuf,
    /// The id of the member's cluster.
    pub cluster_id: u64,
    /// The [`owner`](crate::owner()) of a prepared cluster, or nothing.
    pub owner: String,
    /// The member's name.
    pub name: String,
    /// The shortest time to live of a lease, in seconds. A replay needs it.
    pub min_lease_ttl: i64,
    /// Whether a cluster that began empty uploads nothing beside an earlier backup.
    pub waits_for_restore: bool,
}

/// A member's part in writing the backup.
pub struct Writer {
    context: Context,
    /// The target, if it is a folder.
    folder: Option<Arc<GuardedFolder>>,
    fs: Arc<dyn Fs>,
    log_dir: PathBuf,
    phase: Phase,
    jobs: Jobs,
    probe: Probe,
    last_run_id: u64,
    /// The progress of the peers when the target was last listed.
    saved_by_peers: u64,
    /// The log cannot continue a timeline that ends at or before this index.
    unreadable_after: u64,
    /// Whether the peers have had time to continue a timeline that this member cannot continue.
    has_waited: bool,
    waits_for_restore: bool,
}

impl Writer {
    /// Creates a writer. `random` makes the names of its runs unique.
    pub fn new(feed: Arc<Feed>, target: Arc<dyn Target>, source: Source, random: u64) -> Self {
        let Source {
            fs,
            log_dir,
            folder_record,
            cluster_id,
            owner,
            name,
            min_lease_ttl,
            waits_for_restore,
        } = source;
        let record = FolderRecord { fs: Arc::clone(&fs), path: folder_record };
        let folder = GuardedFolder::new(&target, &feed, record).map(Arc::new);
        let target = folder.clone().map_or(target, |folder| folder as Arc<dyn Target>);

        let header = Header {
            min_lease_ttl,
            release: api::version::QUORATE_VERSION.to_owned(),
            recipients: crate::keys::recipients(&feed.settings.keys),
            cluster_id,
            writer_name: name,
            owner,
            ..Header::default()
        };
        Self {
            jobs: Jobs::new(&feed),
            probe: Probe::default(),
            context: Context { feed, target, header },
            folder,
            fs,
            log_dir,
            phase: Phase::Standby { until: Duration::ZERO },
            last_run_id: random >> 1,
            saved_by_peers: 0,
            unreadable_after: 0,
            has_waited: false,
            waits_for_restore,
        }
    }

    /// Does the work that is due. A failure is reported to the feed, and ends the claim.
    pub fn step(&mut self) -> Step {
        let feed = Arc::clone(&self.context.feed);
        self.update_claim(feed.now().monotonic);
        if let Some(Err(error)) = self.folder.as_ref().map(|folder| folder.check()) {
            return self.wait_for_folder(&error);
        }

        self.agree_on_retention(0);
        self.update_header();
        let step = self.work().unwrap_or_else(|error| {
            feed.failed(&error);
            let now = feed.now().monotonic;
            feed.lock().set_restorable(false, now);
            self.stand_by(FAILURE_PAUSE)
        });
        if let (Some(folder), Some(base)) = (&self.folder, self.probe.found.take()) {
            folder.remember(base);
        }

        let (now, mut state) = (feed.now().monotonic, feed.lock());
        state.claimed_until = match self.phase {
            Phase::Standby { .. } => Duration::ZERO,
            _ => now + CLAIM_PERIOD,
        };
        step
    }

    /// Leaves the backup to the members that have its folder.
    fn wait_for_folder(&mut self, error: &Error) -> Step {
        let feed = &self.context.feed;
        let now = feed.now().monotonic;
        self.phase = Phase::Standby { until: now };

        let mut state = feed.lock();
        state.claimed_until = Duration::ZERO;
        state.set_restorable(false, now);
        // Until the first poll, the peers may know of a newer timeline in the folder.
        if state.confirmed_at.is_none() {
            return Step::Wait(POLL_PERIOD / 20);
        }
        drop(state);

        feed.failed(error);
        Step::Wait(POLL_PERIOD)
    }

    /// Records the facts by which a restore recognizes a forced copy.
    fn update_header(&mut self) {
        let Context { feed, header, .. } = &mut self.context;
        let state = feed.lock();
        let latest = state.gaps.list().iter().rev().take(RAISES_MAX).rev();
        header.raises = latest.map(|gap| Raise { from: gap.last, to: gap.raised_to }).collect();
        header.member_urls.clone_from(&state.member_urls);
    }

    fn work(&mut self) -> Result<Step> {
        let image = self.context.feed.lock().image.take();
        let confirmed_at = self.context.feed.lock().confirmed_at;
        match &mut self.phase {
            Phase::Standby { .. } if confirmed_at.is_none() => Ok(Step::Wait(POLL_PERIOD / 20)),
            Phase::Standby { .. } => {
                self.probe.check_as_standby(&self.context);
                Ok(Step::Wait(POLL_PERIOD / 2))
            }
            Phase::Claimed { at } if confirmed_at <= Some(*at) => Ok(Step::NeedsPoll),
            Phase::Claimed { .. } => self.take_over(),
            Phase::StartsTimeline => {
                image.map_or(Ok(Step::NeedsImage), |image| self.start_timeline(image))
            }
            Phase::Writing(run) => {
                run.image = run.image.take().or(image);
                let step = run.step(&self.context, &mut self.jobs, &mut self.probe);
                self.unreadable_after = if run.is_log_unreadable { run.end.index } else { 0 };
                step
            }
        }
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
        let may_upload = feed.check_may_upload().is_ok();
        let mut state = feed.lock();
        let rival = state.peers.writer().map(|peer| peer.member);
        let was_overtaken = state.saved_by_peers > self.saved_by_peers;
        self.has_waited &= !was_overtaken;
        // An idle cluster has a writer too, which notices the loss of objects.
        let may_claim =
            may_upload && rival.is_none() && !state.notes.is_empty() && state.is_current(now);
        let transition = match self.phase {
            Phase::Standby { until } if may_claim && now >= until => Transition::Claim,
            Phase::Standby { .. } => Transition::StayOut,
            _ if !may_upload => Transition::Yield,
            _ if rival.is_some_and(|rival| rival < feed.member || !state.is_writing(now)) => {
                Transition::Yield
            }
            Phase::Claimed { .. } if !state.is_current(now) => Transition::Yield,
            Phase::Claimed { .. } if rival.is_some() => Transition::Repeat,
            Phase::StartsTimeline | Phase::Writing(_) if was_overtaken => Transition::Yield,
            _ => Transition::Renew,
        };
        match transition {
            Transition::StayOut | Transition::Renew => {}
            Transition::Claim | Transition::Repeat => self.phase = Phase::Claimed { at: now },
            Transition::Yield => self.phase = Phase::Standby { until: now },
        }
        state.claimed_until = match self.phase {
            Phase::Standby { .. } => Duration::ZERO,
            _ if self.context.target.has_time_limits() => Duration::MAX,
            _ => now + STEP_TIME_MAX,
        };
    }

    /// Sets the retention for the next objects. `recorded` is the one that an earlier writer has used, or 0.
    fn agree_on_retention(&mut self, recorded: i64) {
        let Context { feed, header, .. } = &mut self.context;
        let (own, previous) =
            (millis(feed.settings.retention), header.retention_millis.max(recorded));
        header.retention_millis = feed.lock().peers.retention(own, previous);
    }

    fn stand_by(&mut self, pause: Duration) -> Step {
        self.phase = Phase::Standby { until: self.context.feed.now().monotonic + pause };
        Step::Wait(Duration::ZERO)
    }

    fn take_over(&mut self) -> Result<Step> {
        self.saved_by_peers = self.context.feed.lock().saved_by_peers;
        let catalog = Arc::new(Catalog::read(&*self.context.target)?);
        let timelines = catalog.timelines();
        self.jobs.listed(&catalog);
        let timelines = &timelines[timelines.len().saturating_sub(CANDIDATES_MAX)..];
        self.context.header.beginning = Some(self.context.feed.lock().history.beginning());
        // The last header of this cluster, or else of the newest timeline.
        let mut previous: Option<Header> = None;
        let cluster_id = self.context.header.cluster_id;
        for timeline in timelines.iter().rev() {
            let last = block::last_block_if_intact(&*self.context.target, timeline.last_object)?;
            let Some(last) = last else { continue };
            let is_own = |header: &Header| header.cluster_id == cluster_id;
            if previous.as_ref().is_none_or(|previous| !is_own(previous) && is_own(&last.header)) {
                previous = Some(last.header.clone());
            }
            // An earlier timeline would receive the entries of a period with other keys.
            if previous
                .as_ref()
                .is_some_and(|newest| is_own(newest) && newest.recipients != last.header.recipients)
            {
                continue;
            }
            if let Some(mut run) = self.try_continue(timeline, &last) {
                self.adopt_settings(previous.as_ref())?;
                self.check_conflict(timelines, Some(timeline))?;
                run.base = Base::of(&catalog, timeline);
                tracing::info!(
                    folder = timeline.folder(),
                    revision = run.end.revision,
                    "continuing the backup"
                );
                return Ok(self.write(run));
            }
        }
        self.adopt_settings(previous.as_ref())?;
        self.check_conflict(timelines, None)?;
        let has_peers = !self.context.feed.lock().peers.reports.is_empty();
        if !self.has_waited && !timelines.is_empty() && has_peers {
            self.has_waited = true;
            return Ok(self.stand_by(FAILURE_PAUSE));
        }
        self.phase = Phase::StartsTimeline;
        Ok(Step::NeedsImage)
    }

    fn check_conflict(&self, timelines: &[Timeline], continued: Option<&Timeline>) -> Result<()> {
        // This only informs the operator, so its failure stops no upload.
        let lost = lost_writes::find(&self.context, timelines, continued).unwrap_or_else(|error| {
            self.context.feed.failed(&error);
            self.context.feed.lock().lost_writes.clone()
        });
        let known = std::mem::replace(&mut self.context.feed.lock().lost_writes, lost.clone());
        if let Some(lost) = lost.filter(|lost| Some(lost) != known.as_ref()) {
            // Manual (recovery): A forced member lacks writes that the other members had uploaded.
            // Remedy: [Compare them](recovery.md#the-quorum-is-lost) with the command in `evidence`.
            tracing::warn!(
                evidence = lost.text,
                "the backup has writes that this cluster has lost"
            );
        }

        // A conflict stops only the first upload of a cluster.
        let has_uploaded = continued.is_some() && !self.context.feed.lock().history.is_copy;
        let conflict =
            match conflict::find(&self.context, timelines, continued, self.waits_for_restore) {
                Err(error) if has_uploaded => {
                    self.context.feed.failed(&error);
                    return Ok(());
                }
                result => result?,
            };
        self.context.feed.lock().conflict.clone_from(&conflict);
        match conflict {
            Some(conflict) if conflict.stops_uploads => {
                Err(Error::Other(format!("this member uploads nothing, because {}", conflict.text)))
            }
            _ => Ok(()),
        }
    }

    /// Keeps the retention and the encryption of the previous writer, unless all members agree on others.
    fn adopt_settings(&mut self, previous: Option<&Header>) -> Result<()> {
        self.agree_on_retention(previous.map_or(0, |header| header.retention_millis));
        let feed = &self.context.feed;
        let peers = &feed.lock().peers;
        let reason = match previous {
            _ if !feed.settings.keys.is_empty() => return Ok(()),
            Some(header) if !header.wrapped_keys.is_empty() && !peers.are_all_known() => {
                "the backup is encrypted: set --backup-public-key-file. To end the encryption, run all members without it"
            }
            None if !peers.is_majority_known() => "most members do not report whether they encrypt",
            _ => return Ok(()),
        };
        Err(Error::Other(format!("this member has no key and uploads nothing, because {reason}")))
    }

    fn try_continue(&mut self, timeline: &Timeline, last: &Block) -> Option<OpenRun> {
        let (Context { feed, header, .. }, end) = (&self.context, timeline.end);
        let applied =
            feed.lock().notes.last().map_or((0, 0), |note| (note.position.index, note.term));
        // A forced member can be a copy. If it continued the timeline, its original would look like its past.
        let first_index = (self.unreadable_after + 1).max(feed.lock().history.forced_at);
        if !(first_index..=applied.0).contains(&end.index)
            || end.time > feed.now().unix_millis + SET_BACK_MAX_MILLIS
        {
            return None;
        }
        let mark = last.header.last_request;
        let has_same_settings = (last.header.min_lease_ttl, &last.header.recipients)
            == (header.min_lease_ttl, &header.recipients);
        let (true, Ok(mut tail)) =
            (has_same_settings && last.name.end == end && mark.id != 0, self.tail(mark.index))
        else {
            return None;
        };
        let (mut own_mark, mut index) = (None, 0);
        let read = tail.read(applied, &mut |entry| {
            (own_mark, index) = (Mark::of(entry).or(own_mark), entry.index());
            index < end.index
        });
        if read.is_err() || (own_mark, index) != (Some(mark), end.index) {
            return None;
        }
        let run = Run {
            root: last.name.run.root,
            id: self.next_run_id(),
            parent: timeline.id,
            start: end.index,
        };
        let previous = last.name.kind.has_entries().then_some(last.checksum);
        Some(OpenRun::new(run, tail, end, mark, previous))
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
        debug_assert!(
            matches!(self.phase, Phase::Claimed { .. } | Phase::StartsTimeline),
            "a run starts only after a claim"
        );
        (self.phase, self.has_waited) = (Phase::Writing(Box::new(run)), false);
        self.probe = Probe::default();
        self.context.feed.lock().base = None;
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
