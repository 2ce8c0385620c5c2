//! Deletes old objects. Each timeline keeps every moment of the last period of retention, one base from each of the three
//! periods before, and always its last state.

use super::Context;
use super::base::BASES_PER_RETENTION;
use crate::block::Header;
use crate::catalog::pieces;
use crate::name::{Kind, Name};
use crate::target::UNFINISHED_SUFFIX;
use crate::{Catalog, Error, Position, Result, Timeline, block};
use std::collections::{BTreeMap, BTreeSet};

const PERIODS_WITH_A_BASE: i64 = 4;

/// The age of each object, by its time. Only the time in which objects were written counts. So neither a clock that
/// jumps, nor a cluster that returns after a month, expires the backup at once.
struct Ages(BTreeMap<i64, i64>);

impl Ages {
    fn new(catalog: &Catalog, now: i64, retention: i64) -> Self {
        let mut ages: BTreeMap<_, _> = catalog
            .sizes
            .keys()
            .chain(&catalog.unfinished)
            .map(|name| (name.end.time, 0))
            .collect();
        let (mut later, mut total) = (now, 0);
        for (time, age) in ages.range_mut(..now).rev() {
            // Thinned bases are a whole period apart.
            total += (later - time).min(if total < retention {
                retention / BASES_PER_RETENTION
            } else {
                retention
            });
            (later, *age) = (*time, total);
        }
        Self(ages)
    }

    fn of(&self, name: &Name) -> i64 {
        self.0[&name.end.time]
    }
}

pub(super) fn expire(context: &Context, catalog: &Catalog, own: &Timeline) -> Result<()> {
    let (target, timelines) = (&*context.target, catalog.timelines());
    let mut headers = Vec::new();
    for timeline in &timelines {
        headers.push(
            block::last_block_if_intact(target, timeline.last_object)?.map(|block| block.header),
        );
    }
    let (mut kept, mut expired) = (BTreeSet::new(), BTreeSet::new());
    for (timeline, header) in timelines.iter().zip(&headers) {
        // A cluster that was started by mistake may have other flags, so it cannot shorten the retention of a timeline.
        let recorded = header.as_ref().map_or(i64::MAX, |header| header.retention_millis);
        let retention = recorded.max(context.header.retention_millis);
        let ages = Ages::new(catalog, own.end.time, retention);
        let related =
            catalog.sizes.keys().filter(|name| name.run.root == timeline.last_object.run.root);
        let Some(first) = first_needed_base(context, timeline, |base| ages.of(base) >= retention)?
        else {
            kept.extend(
                timeline
                    .parts
                    .iter()
                    .map(|part| part.name)
                    .chain(timeline.bases.iter().copied().flat_map(pieces)),
            );
            kept.extend(related.filter(|name| name.kind == Kind::Expired));
            continue;
        };
        let mut bases = Vec::from_iter(timeline.bases.iter().filter(|base| base.end < first.end));
        bases.dedup_by_key(|base| base.end.time / retention);
        bases.retain(|base| ages.of(base) < retention.saturating_mul(PERIODS_WITH_A_BASE));
        bases.extend(timeline.bases.iter().filter(|base| base.end >= first.end));
        kept.extend(bases.iter().flat_map(|base| pieces(**base)));
        kept.extend(
            timeline
                .parts
                .iter()
                .filter(|part| part.end.index > first.end.index)
                .map(|part| part.name),
        );
        let mut oldest = witnesses(timeline, header.as_ref(), timelines.iter().zip(&headers));
        kept.extend(oldest.iter().flat_map(|name| match name.kind {
            Kind::LastBasePiece => Vec::from_iter(pieces(*name)),
            _ => vec![*name],
        }));
        oldest.push(*bases[0]);
        kept.extend(mark_expired(context, catalog, timeline, &oldest, first)?);
        expired.extend(
            related.filter(|name| name.end.index <= first.end.index && ages.of(name) >= retention),
        );
    }
    expired.retain(|name: &Name| !kept.contains(name));
    timelines.iter().try_for_each(|timeline| check_last_state_stays(timeline, &expired))?;
    // The last piece of a base goes first, so that an interruption leaves no broken chain.
    for name in expired.iter().rev() {
        target.delete(&name.to_string())?;
    }
    let ages = Ages::new(catalog, own.end.time, context.header.retention_millis);
    let mut abandoned =
        catalog.unfinished.iter().filter(|name| ages.of(name) >= context.header.retention_millis);
    abandoned.try_for_each(|name| target.delete(&format!("{name}{UNFINISHED_SUFFIX}")))
}

/// Returns the objects with which a restore proves that other timelines are only duplicates of this one.
fn witnesses<'a>(
    timeline: &Timeline,
    header: Option<&Header>,
    all: impl Iterator<Item = (&'a Timeline, &'a Option<Header>)>,
) -> Vec<Name> {
    let witness = |(other, last): (&Timeline, &Option<Header>)| {
        let (own, last) = (header?.cluster_id, last.as_ref()?);
        let may_be_duplicate = other.id != timeline.id && [0, own].contains(&last.cluster_id);
        timeline.witness(last.last_request.index, other.end.index).filter(|_| may_be_duplicate)
    };
    all.filter_map(witness).collect()
}

fn check_last_state_stays(timeline: &Timeline, expired: &BTreeSet<Name>) -> Result<()> {
    let base = timeline.bases.last().copied();
    let parts = timeline
        .parts
        .iter()
        .filter(|part| base.is_none_or(|base| part.end.index > base.end.index));
    let mut needed = base.into_iter().flat_map(pieces).chain(parts.map(|part| part.name));
    needed.find(|name| expired.contains(name)).map_or(Ok(()), |name| {
        Err(Error::Other(format!("no object was deleted, because the last state needs the expired {name}: report this as a bug")))
    })
}

/// Returns the newest old base that is intact, unless the timeline has nothing before it.
fn first_needed_base(
    context: &Context,
    timeline: &Timeline,
    is_old: impl Fn(&Name) -> bool,
) -> Result<Option<Name>> {
    let has_earlier = |base: &&Name| {
        timeline.bases[0] != **base
            || timeline.parts.first().is_some_and(|part| part.end.index <= base.end.index)
    };
    for base in timeline.bases.iter().rev().filter(|base| is_old(base)).filter(has_earlier) {
        match pieces(*base)
            .try_for_each(|piece| block::last_block(&*context.target, piece).map(drop))
        {
            Err(error) if error.bad_object().is_some() => context.feed.failed(&error),
            checked => return checked.map(|()| Some(*base)),
        }
    }
    Ok(None)
}

/// Gives a marker to each run from the first of `oldest` to `first`. The markers tell `verify` that the earlier parts are not lost,
/// and keep runs without other objects in the timeline.
fn mark_expired(
    context: &Context,
    catalog: &Catalog,
    timeline: &Timeline,
    oldest: &[Name],
    first: Name,
) -> Result<Vec<Name>> {
    let mut markers = Vec::new();
    let ends = timeline.runs.iter().skip(1).map(|next| next.start).chain([u64::MAX]);
    for (&run, end) in timeline
        .runs
        .iter()
        .zip(ends)
        .skip_while(|(run, _)| oldest.iter().all(|name| name.run != **run))
    {
        if run.start <= first.end.index {
            let end = Position { index: end.min(first.end.index), ..Position::default() };
            markers.push(Name { run, after: 0, end, kind: Kind::Expired });
        }
    }
    for marker in markers.iter().filter(|marker| !catalog.sizes.contains_key(marker)) {
        block::upload(&*context.target, *marker, context.header.clone(), &[], &[])?;
    }
    Ok(markers)
}
