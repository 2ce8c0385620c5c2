//! Arranges the names of a target's objects in timelines.

use crate::clock_check::SET_BACK_MAX_MILLIS;
use crate::name::{Kind, Name, Root, Run};
use crate::target::UNFINISHED_SUFFIX;
use crate::{Position, Result, Target};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// A writer can complete this many uploads before it learns that another one has taken over.
const DUPLICATE_PARTS_MAX: usize = 2;

/// The names and sizes of the objects in a target.
#[derive(Debug, Default)]
pub struct Catalog {
    pub(crate) sizes: BTreeMap<Name, u64>,
    pub(crate) unfinished: Vec<Name>,
    pub(crate) foreign: Vec<String>,
    runs: BTreeMap<u64, Vec<Name>>,
}

/// One history of a cluster: a run, and its ancestors up to the places where they were continued.
#[derive(Debug)]
pub struct Timeline {
    /// The id of the last run.
    pub id: u64,
    /// The last state.
    pub end: Position,
    /// The time of the last object, which can be a sign of life.
    pub(crate) alive_until: i64,
    pub(crate) last_object: Name,
    pub(crate) runs: Vec<Run>,
    pub(crate) parts: Vec<Part>,
    /// The last piece of each complete base.
    pub(crate) bases: Vec<Name>,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Part {
    pub name: Name,
    /// Before the end of the object, if the timeline continues in another run.
    pub end: Position,
}

impl Part {
    /// No name has the revision and the time at which a part was cut. The part before it gives a lower bound, but can
    /// expire. The last earlier one of the sorted `bases` gives another.
    fn raise_cut_end(&mut self, bases: &[Name]) {
        if self.end.index < self.name.end.index
            && let Some(base) = bases.iter().rfind(|base| base.end.index <= self.end.index)
        {
            self.end.revision = self.end.revision.max(base.end.revision);
            self.end.time = self.end.time.max(base.end.time);
        }
    }
}

/// States that can be restored: a base, and the parts that follow it without a gap.
#[derive(Debug, Clone, Copy)]
pub struct Span<'a> {
    /// The first state.
    pub start: Position,
    /// The last state.
    pub end: Position,
    pub(crate) bases: &'a [Name],
    pub(crate) parts: &'a [Part],
}

/// Returns the names of all pieces of a base.
pub(crate) fn pieces(base: Name) -> impl DoubleEndedIterator<Item = Name> {
    (0..base.after).map(move |after| Name { after, kind: Kind::BasePiece, ..base }).chain([base])
}

impl Catalog {
    /// Lists a target.
    pub fn read(target: &dyn Target) -> Result<Self> {
        target.list().map(Self::new)
    }

    /// Sorts names with their sizes. Reads no object.
    pub fn new(objects: impl IntoIterator<Item = (String, u64)>) -> Self {
        let mut catalog = Self::default();
        for (text, bytes) in objects {
            if let Some(name) = Name::parse(&text) {
                catalog.sizes.insert(name, bytes);
                catalog.runs.entry(name.run.id).or_default().push(name);
            } else if let Some(name) = text.strip_suffix(UNFINISHED_SUFFIX).and_then(Name::parse) {
                catalog.unfinished.push(name);
            } else if bytes > 0 || !(text.is_empty() || Root::parse(&text).is_some()) {
                // The other objects are those with which a console of S3 shows a folder.
                catalog.foreign.push(text);
            }
        }
        for names in catalog.runs.values_mut() {
            names.sort_by_key(|name| (name.after, Reverse(name.end)));
        }
        catalog
    }

    /// Returns the size of the backup's own objects.
    #[must_use]
    pub fn total_bytes(&self) -> u64 {
        self.sizes.values().sum()
    }

    pub(crate) fn bytes(&self, names: impl IntoIterator<Item = Name>) -> u64 {
        names.into_iter().filter_map(|name| self.sizes.get(&name)).sum()
    }

    /// Returns all timelines, the newest last.
    #[must_use]
    pub fn timelines(&self) -> Vec<Timeline> {
        let mut continued_at = BTreeMap::new();
        for run in self.runs.values().map(|names| names[0].run) {
            let index = continued_at.entry(run.parent).or_default();
            *index = run.start.max(*index);
        }
        let last_runs = self.runs.iter().filter(|(id, names)| {
            names.iter().any(|name| Some(&name.end.index) > continued_at.get(id))
        });
        let mut timelines: Vec<_> = last_runs.filter_map(|(id, _)| self.timeline(*id)).collect();

        timelines.sort_by_key(|timeline| Reverse((timeline.end.index, timeline.bases.len())));
        let (mut known_runs, mut known_parts) = (BTreeSet::new(), BTreeSet::new());
        timelines.retain(|timeline| {
            let own = Vec::from_iter(
                timeline
                    .parts
                    .iter()
                    .filter(|part| !known_parts.contains(&(part.name, part.end.index))),
            );
            let is_short = own.len() <= DUPLICATE_PARTS_MAX
                && own.iter().all(|part| part.name.kind != Kind::Merged);
            let is_duplicate = !known_runs.insert(timeline.runs[0]) && is_short;
            known_parts.extend(
                own.iter().filter(|_| !is_duplicate).map(|part| (part.name, part.end.index)),
            );
            !is_duplicate
        });
        timelines.sort_by_key(|timeline| timeline.alive_until);
        timelines
    }

    /// Returns the timeline that ends with a run.
    pub(crate) fn timeline(&self, id: u64) -> Option<Timeline> {
        let ancestors =
            std::iter::successors(self.runs.get(&id), |names| self.runs.get(&names[0].run.parent));
        let mut runs: Vec<Run> =
            ancestors.take(self.runs.len()).map(|names| names[0].run).collect();
        runs.reverse();

        let (mut parts, mut bases, mut end) = (Vec::new(), Vec::new(), Position::default());
        let mut last_sign = 0;
        for (position, run) in runs.iter().enumerate() {
            let limit = runs.get(position + 1).map_or(u64::MAX, |next| next.start);
            for &name in &self.runs[&run.id] {
                if name.is_sign_of_life() {
                    last_sign = name.end.time.max(last_sign);
                } else if name.kind.has_entries()
                    && name.after < limit
                    && name.end.index.min(limit) > end.index
                {
                    end = if name.end.index > limit {
                        Position { index: limit, ..end }
                    } else {
                        name.end
                    };
                    parts.push(Part { name, end });
                } else if name.end.index <= limit && self.is_complete_base(name) {
                    bases.push(name);
                }
            }
        }
        bases.sort_by_key(|base| base.end);
        parts.iter_mut().for_each(|part| part.raise_cut_end(&bases));
        let last_base =
            bases.last().filter(|base| base.end.index > end.index).map(|base| (*base, base.end));
        let (last_object, end) = last_base.or(parts.last().map(|part| (part.name, part.end)))?;
        let alive_until = end.time.max(last_sign);
        Some(Timeline { id, end, alive_until, last_object, runs, parts, bases })
    }

    pub(crate) fn is_complete_base(&self, name: Name) -> bool {
        name.kind == Kind::LastBasePiece
            && pieces(name).all(|piece| self.sizes.contains_key(&piece))
    }
}

impl Timeline {
    /// Returns the periods in which every state can be restored.
    #[must_use]
    pub fn spans(&self) -> Vec<Span<'_>> {
        let (mut spans, mut remaining) = (Vec::new(), &self.bases[..]);
        while let Some(&Name { end: start, .. }) = remaining.first() {
            let parts =
                &self.parts[self.parts.partition_point(|part| part.end.index <= start.index)..];
            let (mut end, mut count) = (start, 0);
            while let Some(part) = parts.get(count).filter(|part| part.name.after <= end.index) {
                end = Position {
                    index: part.end.index,
                    revision: part.end.revision.max(end.revision),
                    time: part.end.time.max(end.time),
                };
                count += 1;
            }
            let bases;
            (bases, remaining) =
                remaining.split_at(remaining.partition_point(|base| base.end.index <= end.index));
            spans.push(Span { start, end, bases, parts: &parts[..count] });
        }
        spans
    }

    /// Returns the newest base, if the timeline's end can be restored from it.
    pub(crate) fn current_base(&self) -> Option<Name> {
        self.spans().pop().filter(|span| span.end.index == self.end.index)?.bases.last().copied()
    }

    pub(crate) fn root(&self) -> Root {
        self.last_object.run.root
    }

    /// Returns the time of the oldest object.
    pub(crate) fn began(&self) -> i64 {
        let (base, part) = (self.bases.first(), self.parts.first());
        let first = [base.map(|base| base.end.time), part.map(|part| part.name.end.time)];
        first.into_iter().flatten().fold(self.end.time, i64::min)
    }

    /// Returns true if the clusters of both timelines have run at the same time.
    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        self.began() < other.alive_until && other.began() < self.alive_until
    }

    /// Returns the object that shows whether this timeline has the last request of a shorter one. That request is the
    /// entry `request`, and the shorter timeline ends with the entry `end`.
    pub(crate) fn witness(&self, request: u64, end: u64) -> Option<Name> {
        let part =
            self.parts.iter().find(|part| part.name.after < request && request <= part.end.index);
        let base = self.bases.iter().find(|base| (request..=end).contains(&base.end.index));
        part.map(|part| part.name).or(base.copied())
    }

    /// Returns the name of the folder with the timeline's objects.
    #[must_use]
    pub fn folder(&self) -> String {
        self.root().to_string()
    }
}

impl Span<'_> {
    /// Returns the periods in which the times of the changes are unknown. Their revisions can be restored.
    pub fn time_gaps(&self) -> impl Iterator<Item = Range<i64>> {
        let starts = std::iter::once(self.start).chain(self.parts.iter().map(|part| part.end));
        let late = starts.zip(self.parts).filter(|(_, part)| part.name.kind == Kind::LatePart);
        late.map(|(start, part)| {
            // Times never decrease. So if they stand still, the earlier ones can be from a clock that was ahead.
            let is_stopped = part.end.time == start.time && part.end.revision > start.revision;
            let doubt = if is_stopped { SET_BACK_MAX_MILLIS } else { 0 };
            start.time.saturating_add(1 - doubt)..part.end.time
        })
        .filter(|gap| !gap.is_empty())
    }
}
