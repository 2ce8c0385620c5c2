//! The state that a member shares with its writer: the times of the applied entries, and the reports of its peers.

use crate::block::{Mark, checksum};
use crate::clock_check::{ClockCheck, Now, origin};
use crate::name::{Name, Root};
use crate::peers::{Peers, Report};
use crate::{Position, Settings, millis};
use apply::{Image, StateMachine};
use bytes::Buf as _;
use lineage::History;
use mvcc::{Gaps, KeyRange, Read as _};
use parking_lot::{Mutex, MutexGuard};
use raftpb::Entry;
use std::time::Duration;

/// The time between two calls of [`Feed::polled`].
pub const POLL_PERIOD: Duration = Duration::from_secs(1);

/// A member may lack entries if the leader has not confirmed its state for this long.
const CONFIRMATION_AGE_MAX: Duration = Duration::from_secs(3);

/// The time for which [`Status`] has the text of an error.
const ERROR_AGE_MAX: Duration = Duration::from_secs(15 * 60);

/// The time between two log lines with the same error.
pub(crate) const LOG_PERIOD: Duration = Duration::from_secs(60);

/// Only the last batch of each such period has a note.
const RESOLUTION_MILLIS: i64 = 100;

limits::limit! {
    /// Maximum number of times of entries that a member keeps for its backup. During an outage, they become coarser.
    const BACKUP_NOTES_MAX: usize = 16_384, random_min 8;
}

/// The state of the backup, as one member knows it.
#[derive(Debug, Clone, Default)]
pub struct Status {
    /// The age of the oldest change that may be missing from the backup, or of a doubt that it can be restored.
    pub lag: Duration,
    /// The last entry that any member has uploaded.
    pub saved_index: u64,
    /// Whether this member has the claim.
    pub is_writing: bool,
    /// The number of this process's failed attempts.
    pub failures: u64,
    /// The reason for the last of them, if it is recent.
    pub last_error: String,
    /// Describes an earlier backup in the target on which an operator must decide.
    pub conflict: Option<String>,
    /// Describes another cluster that writes to the same target.
    pub rival: Option<String>,
    /// Describes writes in the backup that this cluster has lost.
    pub lost_writes: Option<String>,
    /// Describes a folder that has lost the backup, and the remedy.
    pub missing_folder: Option<String>,
}

/// An earlier timeline of this cluster, with writes that the cluster lacks.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct LostWrites {
    pub timeline: u64,
    pub text: String,
}

/// The backup of an earlier cluster that this one would hide, or whose encryption it would end.
#[derive(Clone)]
pub(crate) struct Conflict {
    /// The conflict ends when this object is gone.
    pub object: Name,
    pub text: String,
    pub stops_uploads: bool,
}

/// The state after a batch of entries.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Note {
    pub position: Position,
    pub term: u64,
    pub last_request: Mark,
    /// Whether the entries since the previous note can be much older than this one.
    pub is_late: bool,
    /// Whether the time is from a clock that no poll has confirmed yet.
    pub is_unconfirmed: bool,
    pub key_count: i64,
    applied_at: Duration,
}

/// The state that the apply stage, the writer and the requests of peers share.
pub struct Feed {
    pub(crate) member: u64,
    pub(crate) settings: Settings,
    clock: Box<dyn Fn() -> Now + Send + Sync>,
    state: Mutex<State>,
}

#[derive(Default)]
pub(crate) struct State {
    pub notes: Vec<Note>,
    pub image: Option<(Image, Note)>,
    /// The member has all entries that were committed before this time.
    pub confirmed_at: Option<Duration>,
    pub peers: Peers,
    pub clock: ClockCheck,
    pub saved_by_peers: u64,
    pub saved: u64,
    pub claimed_until: Duration,
    /// The base from which this member's writer would restore the newest state.
    pub base: Option<Name>,
    pub history: History,
    /// See [`Feed::set_member_urls`].
    pub member_urls: Vec<u64>,
    pub conflict: Option<Conflict>,
    /// The gaps of the store.
    pub gaps: Gaps,
    pub lost_writes: Option<LostWrites>,
    /// See [`Feed::report_lost_writes`].
    lost_without_raise: Option<String>,
    /// The time until which another cluster counts as running, and its description.
    pub rival: Option<(Duration, String)>,
    /// See [`Report::root`].
    pub recorded_root: Option<Root>,
    pub missing_folder: Option<String>,
    /// Whether the member was stopped, paused or without a quorum since its writer has last looked for other clusters.
    pub was_interrupted: bool,
    in_doubt_since: Option<Duration>,
    failures: u64,
    last_error: Option<(Duration, String)>,
}

impl State {
    /// Records whether the saved entries are known to be restorable.
    pub(crate) fn set_restorable(&mut self, is_restorable: bool, now: Duration) {
        self.in_doubt_since = self.in_doubt_since.or(Some(now)).filter(|_| !is_restorable);
    }

    pub(crate) fn is_current(&self, now: Duration) -> bool {
        self.confirmed_at.is_some_and(|confirmed| now <= confirmed + CONFIRMATION_AGE_MAX)
    }

    pub(crate) fn is_writing(&self, now: Duration) -> bool {
        now < self.claimed_until && self.is_current(now)
    }

    pub(crate) fn notes_after(&self, index: u64) -> &[Note] {
        &self.notes[self.notes.partition_point(|note| note.position.index <= index)..]
    }

    pub(crate) fn unsaved(&self) -> &[Note] {
        self.notes_after(self.saved.max(self.saved_by_peers))
    }

    fn shorten_notes(&mut self) {
        let saved = self.notes.len() - self.unsaved().len();
        if saved > self.notes.len() / 2 {
            self.notes.drain(..self.notes.len() / 2);
            self.notes[0].is_late = true;
        } else {
            let merge = |pair: &[Note]| {
                let (first, last) = (pair[0], pair[pair.len() - 1]);
                let is_coarse = last.applied_at > first.applied_at + CONFIRMATION_AGE_MAX;
                Note {
                    is_late: first.is_late || last.is_late || is_coarse,
                    is_unconfirmed: first.is_unconfirmed || last.is_unconfirmed,
                    applied_at: first.applied_at,
                    ..last
                }
            };
            let merged = Vec::from_iter(self.notes[saved..].chunks(2).map(merge));
            self.notes.splice(saved.., merged);
        }
    }
}

impl Feed {
    /// Creates the feed of the member with this id.
    pub fn new(
        member: u64,
        settings: Settings,
        clock: impl Fn() -> Now + Send + Sync + 'static,
    ) -> Self {
        let state = Mutex::new(State { clock: ClockCheck::new(clock()), ..State::default() });
        Self { member, settings, clock: Box::new(clock), state }
    }

    pub(crate) fn now(&self) -> Now {
        (self.clock)()
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Notes a batch that `machine` has just committed.
    pub fn applied(&self, entries: &[Entry], machine: &StateMachine) {
        let index = machine.consistent_index();
        let Some(first) =
            entries.first().filter(|first| first.index() + entries.len() as u64 > index)
        else {
            return;
        };
        let (now, request, mut state) =
            (self.now(), entries.iter().rev().find_map(Mark::of), self.lock());
        state.gaps.clone_from(machine.mvcc().gaps());
        let previous =
            state.notes.last().copied().filter(|note| note.position.index + 1 == first.index());
        let mut note = Note {
            position: Position {
                index,
                revision: machine.mvcc().revision(),
                time: now.unix_millis,
            },
            term: machine.term(),
            last_request: request.or(previous.map(|note| note.last_request)).unwrap_or_default(),
            is_late: previous.is_none() || !state.is_current(now.monotonic),
            is_unconfirmed: !state.clock.trusts(now),
            key_count: machine.mvcc().views().latest().count(KeyRange::From(b"\0")),
            applied_at: now.monotonic,
        };
        let period = |note: &Note| {
            (note.position.time / RESOLUTION_MILLIS, note.is_late, note.is_unconfirmed)
        };
        if let Some(replaced) = state.notes.pop_if(|last| period(last) == period(&note)) {
            note.applied_at = replaced.applied_at;
        }
        state.notes.push(note);
        if state.notes.len() > BACKUP_NOTES_MAX.get() {
            state.shorten_notes();
        }
    }

    /// Responds to [`Step::NeedsImage`](crate::Step::NeedsImage), between two batches.
    pub fn supply_image(&self, machine: &StateMachine) {
        let mut state = self.lock();
        let note =
            state.notes.last().filter(|note| note.position.index == machine.consistent_index());
        state.image = note.filter(|note| !note.is_unconfirmed).map(|note| (machine.image(), *note));
    }

    /// Receives a reply or `None` for each other member, which were requested at `started`. `is_confirmed` is the result
    /// of a linearizable read that followed them.
    pub fn polled(&self, started: Duration, replies: Vec<Option<Report>>, is_confirmed: bool) {
        let peers = Peers::new(&self.report(), replies);
        let state = &mut *self.lock();
        let now = self.now();
        if let Some(right_origins) = state.clock.compare(now, started, &peers) {
            for note in state.notes.iter_mut().filter(|note| note.is_unconfirmed) {
                if !right_origins.contains(&origin(note.position.time, note.applied_at)) {
                    (note.position.time, note.is_late) = (now.unix_millis, true);
                }
                note.is_unconfirmed = false;
            }
        }
        state.saved_by_peers =
            peers.reports.iter().map(|peer| peer.saved).fold(state.saved_by_peers, u64::max);
        state.peers = peers;
        state.was_interrupted |= is_confirmed && !state.is_current(now.monotonic);
        state.confirmed_at = state.confirmed_at.max(is_confirmed.then_some(started));
    }

    /// Receives the member's present history.
    pub fn set_history(&self, history: History) {
        self.lock().history = history;
    }

    /// Receives the peer and client URLs of each member of the cluster, as one text for each member.
    pub fn set_member_urls(&self, members: impl IntoIterator<Item = String>) {
        let hash = |urls: String| (&checksum(urls.as_bytes())[..]).get_u64();
        let hashes = members.into_iter().map(hash).collect();
        self.lock().member_urls = hashes;
    }

    /// Adds lost writes to the status that the writer cannot find, because no raise has left a gap for them.
    pub fn report_lost_writes(&self, text: String) {
        self.lock().lost_without_raise = Some(text);
    }

    /// Returns this member's reply to a peer's poll.
    pub fn report(&self) -> Report {
        let location = checksum(self.settings.location.trim_end_matches('/').as_bytes()).to_vec();
        let (now, state) = (self.now(), self.lock());
        Report {
            member: self.member,
            location,
            is_writing: state.is_writing(now.monotonic),
            saved: state.saved,
            retention_millis: millis(self.settings.retention),
            encrypts: !self.settings.keys.is_empty(),
            time: now.unix_millis,
            base: state.base.map(|base| base.to_string()).unwrap_or_default(),
            has_doubt: state.in_doubt_since.is_some(),
            root: state.recorded_root.map(|root| root.to_string()).unwrap_or_default(),
        }
    }

    /// Returns the state for metrics and the doctor.
    pub fn status(&self) -> Status {
        let (now, state) = (self.now().monotonic, self.lock());
        let known_until =
            if state.is_current(now) { now } else { state.confirmed_at.unwrap_or_default() };
        let doubts = [state.unsaved().first().map(|note| note.applied_at), state.in_doubt_since];
        let recent = state.last_error.as_ref().filter(|(at, _)| now < *at + ERROR_AGE_MAX);
        Status {
            lag: now.saturating_sub(doubts.into_iter().flatten().fold(known_until, Duration::min)),
            saved_index: state.saved.max(state.saved_by_peers),
            is_writing: state.is_writing(now),
            failures: state.failures,
            rival: state.rival.clone().filter(|(until, _)| now < *until).map(|(_, text)| text),
            conflict: state.conflict.as_ref().map(|conflict| conflict.text.clone()),
            lost_writes: state
                .lost_writes
                .as_ref()
                .map(|lost| lost.text.clone())
                .or_else(|| state.lost_without_raise.clone()),
            missing_folder: state.missing_folder.clone(),
            last_error: recent.map(|(_, text)| text.clone()).unwrap_or_default(),
        }
    }

    /// Returns an error if this member must leave the backup to the others.
    pub(crate) fn check_may_upload(&self) -> crate::Result<()> {
        let state = self.lock();
        let reason = if self.settings.keys.is_empty() && state.peers.any_encrypts() {
            "other members encrypt the backup: give it their --backup-public-key-file"
        } else if state.clock.is_outvoted {
            "its clock differs from those of most members: correct it"
        } else {
            return Ok(());
        };
        Err(crate::Error::Other(format!("this member uploads nothing, because {reason}")))
    }

    pub(crate) fn failed(&self, error: &crate::Error) {
        let (now, text, mut state) = (self.now().monotonic, go::error_text(error), self.lock());
        state.failures += 1;
        if state
            .last_error
            .as_ref()
            .is_some_and(|(at, last)| *last == text && now < *at + LOG_PERIOD)
        {
            return;
        }
        state.last_error = Some((now, text.clone()));
        drop(state);
        // Manual (recovery): The [continuous backup](continuous-backup.md) lags, has lost objects, or keeps old ones. The
        // members try again, and repeat the line once a minute.
        // Remedy: Fix the cause in the field `error`.
        tracing::warn!(error = text, "failed to write the backup");
    }
}
