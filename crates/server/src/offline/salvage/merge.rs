//! Follows the store from its first record to its last one, and fills its gaps from the log and the `.broken` files.
//!
//! A *span* is the part of the store between two known raft indexes: usually one commit, but more across damage or
//! rewritten files. The last span ends with the log. A damaged span is *covered* if the log has all its entries.

use super::log::Log;
use super::replay::{Replayed, Trust, replay};
use super::state::State;
use crate::error::Fatal;
use crate::offline::{Progress, ProgressCallback};
use backend::salvage::{Files, Piece, Version};
use backend::{Bucket, Revision};
use bytes::Bytes;
use std::collections::BTreeMap;

type Change = (Bucket, Bytes, Option<Bytes>);

/// The readable content of a data directory.
pub(super) struct Sources {
    pub log: Log,
    pub store: Files,
    /// The last index in the store.
    store_index: u64,
    /// The revisions in files that the store does not use.
    spare: BTreeMap<Revision, Version>,
    /// The changes of small buckets in each of these files, with its last revision.
    spare_changes: Vec<(i64, Vec<Change>)>,
}

#[derive(Default)]
struct Span {
    /// The versions before the last gap, which can hide later changes of their keys.
    before_gap: Vec<Version>,
    versions: Vec<Version>,
    changes: Vec<Change>,
    suspects: Vec<Bytes>,
    /// The place of the first gap.
    gap: Option<String>,
    lacks_changes: bool,
    is_rewritten: bool,
    has_checkpoint: bool,
}

impl Span {
    fn add(&mut self, piece: Piece) {
        match piece {
            Piece::Version(version) => self.versions.push(version),
            Piece::Change(bucket, key, value) => self.changes.push((bucket, key, value)),
            Piece::Checkpoint => (self.changes, self.has_checkpoint) = (Vec::new(), true),
            Piece::Rewritten => (self.is_rewritten, self.lacks_changes) = (true, true),
            Piece::LostChanges => self.lacks_changes = true,
            Piece::Suspect(key) => self.suspects.push(key),
            Piece::Gap(place) => {
                self.gap.get_or_insert(place);
                self.before_gap.append(&mut self.versions);
                self.lacks_changes = true;
            }
            Piece::Position(..) => {}
        }
    }

    fn last_revision(&self) -> i64 {
        self.before_gap
            .iter()
            .chain(&self.versions)
            .map(|version| version.revision.main)
            .max()
            .unwrap_or_default()
    }
}

impl Sources {
    pub(super) fn new(log: Log, store: Files) -> Result<Self, Fatal> {
        let store_index = store.last_index()?;
        let (mut spare, mut spare_changes) = (BTreeMap::new(), Vec::new());
        for pieces in store.read_spare() {
            let mut span = Span::default();
            pieces?.into_iter().for_each(|piece| span.add(piece));
            spare_changes.push((span.last_revision(), span.changes));
            spare.extend(span.versions.into_iter().map(|version| (version.revision, version)));
        }
        Ok(Self { log, store, store_index, spare, spare_changes })
    }

    /// Returns the state at the end of the log. `state` is empty, or replaces the store up to its index. Returns `None`
    /// if the store does not continue it.
    pub(super) fn merge(
        &self,
        mut state: State,
        report_progress: &mut ProgressCallback<'_>,
    ) -> Result<Option<State>, Fatal> {
        let (base_index, base_revision) = (state.index, state.revision);
        let mut progress = Progress { step: "reading the store", done: 0, total: self.store.bytes };
        let (mut span, mut previous_index) = (Span::default(), 0);
        for file in self.store.read() {
            let (bytes, pieces) = file?;
            for piece in pieces {
                let Piece::Position(index, term) = piece else {
                    if !matches!(&piece, Piece::Version(version) if version.revision.main <= base_revision)
                    {
                        span.add(piece);
                    }
                    continue;
                };
                let span = std::mem::take(&mut span);
                // Rewritten and imported files can lack the deletions of keys that the base has.
                let lacks_deletions = span.is_rewritten || previous_index == 0;
                if base_index == 0 || (index > base_index && !lacks_deletions) {
                    self.add_span(&mut state, span, Some((index, term)), report_progress)?;
                } else if index > base_index || !span.versions.is_empty() {
                    return Ok(None);
                }
                previous_index = index;
            }
            progress.done += bytes;
            report_progress(progress);
        }
        self.add_span(&mut state, span, None, report_progress)?;
        Ok(Some(state))
    }

    /// Adds the span that ends at this index and term, or the last one.
    fn add_span(
        &self,
        state: &mut State,
        mut span: Span,
        end: Option<(u64, u64)>,
        report_progress: &mut ProgressCallback<'_>,
    ) -> Result<(), Fatal> {
        let log = &self.log;
        let (index, term) = end.unwrap_or((log.last_index.max(state.index), state.term));
        // A torn end of the log can be damage if the store does not end cleanly either.
        let has_log_end =
            !log.lacks_end && log.last_index >= state.index && !(log.is_torn && span.lacks_changes);
        if end.is_none() {
            span.add(Piece::Gap("the end of the store".to_owned()));
        }
        if span.lacks_changes {
            // The commits of an import have the index 0, and no entries.
            let is_import = index == 0 || (state.index == 0 && state.revision > 0);
            let has_same_end = match end {
                Some(_) => log.entries.get(&index).is_none_or(|entry| entry.term() == term),
                None => has_log_end,
            };
            let is_covered = !is_import && has_same_end && log.complete_to(state.index) >= index;
            if span.gap.is_some() {
                self.fill_gap(state, &mut span, index, is_covered, end.is_none(), report_progress)?;
            } else {
                self.fill_values(state, &mut span, index, is_covered, report_progress)?;
            }
        }
        if span.has_checkpoint {
            state.buckets.clear();
            state.may_lack_bucket_changes = false;
        }
        if !span.lacks_changes || span.has_checkpoint || state.may_lack_bucket_changes {
            apply_changes(state, &span.changes);
        }
        span.versions.into_iter().for_each(|version| state.set_certain(version));
        (state.index, state.term) = (index, term);
        Ok(())
    }

    /// Completes a span whose revisions are all known.
    fn fill_values(
        &self,
        state: &mut State,
        span: &mut Span,
        to: u64,
        is_covered: bool,
        report_progress: &mut ProgressCallback<'_>,
    ) -> Result<(), Fatal> {
        self.restore_values(span, state.index, to, is_covered)?;
        if span.has_checkpoint && !span.versions.iter().any(Version::is_lost) {
            return Ok(());
        }
        state.may_lack_bucket_changes |= !is_covered;
        if state.may_lack_bucket_changes {
            apply_changes(state, &span.changes);
        }
        let replayed = self.replay_span(state, span, to, report_progress)?;
        for lost in span.versions.iter_mut().filter(|version| version.is_lost()) {
            let change =
                replayed.changes.get(&lost.key).filter(|change| change.revision == lost.revision);
            if let Some(change) = change {
                lost.restore(&[change.value()?], replayed.trust == Trust::Everything);
            }
        }
        state.buckets = replayed.buckets;
        Ok(())
    }

    /// Adds the part of a span up to its last gap.
    fn fill_gap(
        &self,
        state: &mut State,
        span: &mut Span,
        to: u64,
        mut is_covered: bool,
        is_last: bool,
        report_progress: &mut ProgressCallback<'_>,
    ) -> Result<(), Fatal> {
        self.restore_values(span, state.index, to, is_covered)?;
        let limit = if is_last { i64::MAX } else { span.last_revision() };
        let spare = self.spare.values().filter(|version| {
            version.revision.main > state.revision && version.revision.main <= limit
        });
        span.before_gap.extend(spare.cloned());
        for (_, changes) in
            self.spare_changes.iter().filter(|(last, _)| is_last && *last > state.revision)
        {
            span.changes.extend_from_slice(changes);
        }
        let complete_to = self.log.complete_to(state.index).min(to);
        let replayed = self.replay_span(state, span, complete_to, report_progress)?;
        state.may_lack_bucket_changes |=
            !is_covered || (is_last && span.last_revision() > replayed.revision);
        // The revision that attached a key to a revoked lease can be among the compacted ones.
        is_covered &= span.last_revision() <= replayed.revision
            && !(replayed.has_revoked && self.is_compacted(state));
        state.add_replayed(replayed);
        for version in std::mem::take(&mut span.before_gap) {
            let is_newer = state
                .keys
                .get(&version.key)
                .is_none_or(|slot| slot.newest.revision < version.revision);
            if is_newer && (!is_covered || state.uncertain.contains(&version.key)) {
                state.set(version);
            }
        }
        if is_covered {
            return Ok(());
        }
        if complete_to < to {
            apply_changes(state, &span.changes);
            state.add_replayed(replay(
                state,
                self.log.between(complete_to, to),
                Trust::Nothing,
                report_progress,
            )?);
        }
        state.uncertain.extend(span.suspects.drain(..));
        state.gaps.extend(span.gap.take());
        Ok(())
    }

    fn replay_span(
        &self,
        state: &State,
        span: &Span,
        to: u64,
        report_progress: &mut ProgressCallback<'_>,
    ) -> Result<Replayed, Fatal> {
        let is_compacted = self.is_compacted(state);
        // If a rewrite has removed a put, a later file need not have the deletion anymore.
        let trust = if state.may_lack_bucket_changes || (is_compacted && span.is_rewritten) {
            Trust::Nothing
        } else if is_compacted || state.has_estimates || !state.gaps.is_empty() {
            Trust::Unconditional
        } else {
            Trust::Everything
        };
        replay(state, self.log.between(state.index, to), trust, report_progress)
    }

    /// Returns true if rewrites may have removed revisions that were the newest ones at the index of `state`.
    fn is_compacted(&self, state: &State) -> bool {
        let log = &self.log;
        let lacks_entries =
            log.lacks_end || log.complete_to(state.index) < log.last_index.max(self.store_index);
        state.index < self.store.complete_from && (log.compacted > state.revision || lacks_entries)
    }

    /// Looks for lost values in the spare files, and in the puts after the index `after` up to `to`.
    fn restore_values(
        &self,
        span: &mut Span,
        after: u64,
        to: u64,
        is_covered: bool,
    ) -> Result<(), Fatal> {
        for lost in
            span.before_gap.iter_mut().chain(&mut span.versions).filter(|version| version.is_lost())
        {
            let puts = self.log.puts.get(&lost.key).into_iter().flatten();
            let puts: Vec<_> = puts.filter(|(index, _)| *index > after && *index <= to).collect();
            let values: Vec<_> = puts.iter().filter_map(|(_, value)| value.clone()).collect();
            lost.restore(&values, is_covered && values.len() == puts.len());
            if let Some(spare) = self.spare.get(&lost.revision) {
                lost.restore(&[spare.value()?], false);
            }
        }
        Ok(())
    }
}

fn apply_changes(state: &mut State, changes: &[Change]) {
    for (bucket, key, value) in changes.iter().cloned() {
        match value {
            Some(value) => state.buckets.insert((bucket, key), value),
            None => state.buckets.remove(&(bucket, key)),
        };
    }
}
