//! Recognizes the timeline of a member that was forced from old data. Its revisions are higher than those of its original, so
//! the names of the objects suggest a successor. The raises in its headers show which revisions it has skipped.
//!
//! A member that continues at its own URLs serves the cluster's clients, so it has replaced the cluster. At other URLs, it can be
//! a copy for a test.

use crate::block::{self, Header, Raise};
use crate::{Error, Result, Target, Timeline};
use lineage::Relation;

/// A cluster that has written for this long has replaced its original. A copy for a test rarely outlives the incident in which
/// the original was lost.
const REPLACEMENT_MILLIS: i64 = 24 * 60 * 60 * 1000;

/// The amount of a forced start's raise in the releases that record no raises.
const UNRECORDED_RAISE: i64 = 1_000_000_000;

/// Fails if `chosen` lacks changes of another timeline of its cluster, and may be only a copy.
pub(crate) fn check_has_replaced(
    target: &dyn Target,
    timelines: &[Timeline],
    chosen: &Timeline,
) -> Result<()> {
    if timelines.len() < 2 {
        return Ok(());
    }
    let Some(header) = newest_header(target, chosen)? else { return Ok(()) };
    for raise in raises(chosen, &header) {
        let raised = timelines.iter().filter(|timeline| timeline.end.revision >= raise.to);
        let began = raised.map(Timeline::began).fold(chosen.began(), i64::min);
        if chosen.alive_until.saturating_sub(began) >= REPLACEMENT_MILLIS {
            continue;
        }

        let ends_in_gap = |other: &&Timeline| {
            other.id != chosen.id
                && raise.from < other.end.revision
                && other.end.revision < raise.to
        };
        for other in timelines.iter().rev().filter(ends_in_gap) {
            let Some(original) = newest_header(target, other)? else { continue };
            let keeps_urls =
                header.member_urls.iter().any(|urls| original.member_urls.contains(urls));
            if is_same_cluster(&header, &original) && !keeps_urls {
                return Err(Error::NoState(format!(
                    "several timelines match, because {:016x} has continued from older data at other URLs, and lacks the last \
                     changes of {:016x}. It can be a copy for a test, or the recovered cluster: select one with --timeline",
                    chosen.id, other.id
                )));
            }
        }
    }
    Ok(())
}

/// Returns true if a timeline has begun after a raise that a cluster at `revision` cannot have applied.
pub(crate) fn is_raised_above(timeline: &Timeline, header: &Header, revision: i64) -> bool {
    let first = timeline.root().revision;
    raises(timeline, header).iter().any(|raise| revision < raise.to && raise.to <= first)
}

fn raises(timeline: &Timeline, header: &Header) -> Vec<Raise> {
    if !header.raises.is_empty() {
        return header.raises.clone();
    }
    // Format: earlier releases record no raises. Their forced members start a timeline soon after the raise.
    let first = timeline.root().revision;
    vec![Raise {
        from: first.saturating_sub(UNRECORDED_RAISE),
        to: first.saturating_sub(UNRECORDED_RAISE / 2),
    }]
}

/// A restored cluster can have the id of its original, but has another beginning.
fn is_same_cluster(one: &Header, other: &Header) -> bool {
    let beginnings = one.beginning.as_ref().zip(other.beginning.as_ref());
    one.cluster_id == other.cluster_id
        && beginnings.is_none_or(|(one, other)| one.relation(other) != Relation::Different)
}

/// Returns `None` if the timeline has no state that can be restored.
fn newest_header(target: &dyn Target, timeline: &Timeline) -> Result<Option<Header>> {
    if timeline.bases.is_empty() {
        return Ok(None);
    }
    for object in [&timeline.last_object].into_iter().chain(timeline.bases.iter().rev()) {
        if let Some(block) = block::last_block_if_intact(target, *object)? {
            return Ok(Some(block.header));
        }
    }
    Ok(None)
}
