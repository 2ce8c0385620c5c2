//! Selects the objects of a timeline from which a state is restored.

use crate::catalog::Part;
use crate::name::Name;
use crate::{Error, Position, Result, Span, Target, Timeline, block};

/// The state to restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Goal {
    /// The last state of the timeline.
    Newest,
    /// The last noted state at or before this number of milliseconds since 1970.
    Time(i64),
    /// The state after the entry that created this revision.
    Revision(i64),
    /// The state after this entry.
    Index(u64),
}

pub(crate) struct Plan {
    pub base: Name,
    pub parts: Vec<Part>,
    /// The replay ends at this index or revision, whichever it reaches first.
    pub index: u64,
    pub revision: i64,
}

pub(crate) fn no_state(text: &str) -> Error {
    Error::NoState(text.to_owned())
}

impl Goal {
    /// Returns whether a position is before, at or after the goal.
    fn order_of(self, position: Position) -> std::cmp::Ordering {
        match self {
            Self::Newest => std::cmp::Ordering::Less,
            Self::Time(time) => position.time.cmp(&time),
            Self::Revision(revision) => position.revision.cmp(&revision),
            Self::Index(index) => position.index.cmp(&index),
        }
    }

    pub(crate) fn span(self, timeline: &Timeline) -> Option<Span<'_>> {
        timeline
            .spans()
            .into_iter()
            .find(|span| self.order_of(span.start).is_le() && self.order_of(span.end).is_ge())
    }

    /// Returns true if the goal is between the first and the last object of a timeline.
    pub(crate) fn is_within(self, timeline: &Timeline) -> bool {
        let first = timeline.parts.first().map(|part| part.end).into_iter();
        let first = first.chain(timeline.bases.first().map(|base| base.end)).min();
        first.is_some_and(|first| self.order_of(first).is_le())
            && self.order_of(timeline.end).is_ge()
    }

    /// Returns the reason why the goal is in no span of a timeline.
    pub(crate) fn not_in(self, timeline: &Timeline) -> Error {
        if self.order_of(timeline.end).is_lt() {
            Error::AfterEnd { timeline: timeline.id, end: timeline.end }
        } else if self.is_within(timeline) {
            no_state(
                "a base or a part of the requested state is missing or has expired: select another time or revision",
            )
        } else {
            no_state(
                "the backup does not contain the requested state: select another time or revision",
            )
        }
    }

    /// Returns the first object that reaches the goal. Timelines that share it have the same state.
    pub(crate) fn object(self, timeline: &Timeline) -> Option<Name> {
        let span = self.span(timeline)?;
        let part = span.parts.iter().find(|part| self.order_of(part.end).is_ge());
        Some(
            part.filter(|_| self.order_of(span.start).is_lt())
                .map_or(span.bases[0], |part| part.name),
        )
    }
}

pub(crate) fn plan(target: &dyn Target, timeline: &Timeline, goal: Goal) -> Result<Plan> {
    let span = goal.span(timeline).ok_or_else(|| goal.not_in(timeline))?;
    let (index, revision) = match goal {
        Goal::Newest => (timeline.end.index, i64::MAX),
        Goal::Index(index) => (index, i64::MAX),
        Goal::Time(time) => (index_at(target, &span, time)?, i64::MAX),
        Goal::Revision(revision) => (u64::MAX, revision),
    };
    let is_before_goal = |base: &&Name| base.end.index <= index && base.end.revision < revision;
    let base = *span.bases.iter().rfind(is_before_goal).unwrap_or(&span.bases[0]);
    let (mut parts, mut end) = (Vec::new(), base.end);
    for part in span.parts.iter().filter(|part| part.end.index > base.end.index) {
        if end.index < index && end.revision < revision {
            parts.push(*part);
            end = part.end;
        }
    }
    Ok(Plan { base, parts, index, revision })
}

fn index_at(target: &dyn Target, span: &Span<'_>, time: i64) -> Result<u64> {
    if span.time_gaps().any(|gap| gap.contains(&time)) {
        return Err(no_state(
            "the times of the changes around this time are unknown: select another time, or a revision",
        ));
    }
    let mut index = span
        .bases
        .iter()
        .rfind(|base| base.end.time <= time)
        .map_or(span.start, |base| base.end)
        .index;
    let earlier = span.parts.partition_point(|part| part.end.time <= time);
    let is_noted = span.parts[..earlier].last().map_or(span.start, |part| part.end).time == time;
    // A part can end after its last moment, or have none.
    for part in span.parts.iter().take(earlier + usize::from(!is_noted)).rev() {
        if part.end.index <= index {
            break;
        }
        for block in block::download(target, part.name)? {
            let block = block?;
            let moment = block
                .header
                .moments
                .iter()
                .rfind(|moment| moment.time <= time && moment.index <= part.end.index);
            index = index.max(moment.map_or(0, |moment| moment.index));
            if block.name.end.time > time {
                break;
            }
        }
    }
    Ok(index)
}
