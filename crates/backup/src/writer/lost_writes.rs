//! Finds writes in the target that this cluster has lost: an earlier timeline of its history ends in the gap of a raise.

use super::Context;
use crate::feed::LostWrites;
use crate::own_timelines::{describe_loss, own_header};
use crate::{Result, Timeline};

/// `timelines` has the newest last. `continued` is the one that this cluster continues.
pub(super) fn find(
    context: &Context,
    timelines: &[Timeline],
    continued: Option<&Timeline>,
) -> Result<Option<LostWrites>> {
    let (history, gaps) = {
        let state = context.feed.lock();
        (state.history.clone(), state.gaps.clone())
    };
    for other in timelines.iter().rev() {
        let (id, end) = (other.id, other.end.revision);
        let gap = gaps.list().iter().find(|gap| (gap.common + 1..gap.raised_to).contains(&end));
        let Some(gap) = gap.filter(|_| Some(id) != continued.map(|own| own.id)) else { continue };
        let is_same_cluster =
            own_header(&*context.target, other, context.header.cluster_id, &history)?.is_some();
        if is_same_cluster && !other.bases.is_empty() {
            let text = describe_loss(&context.feed, other, gap.last);
            return Ok(Some(LostWrites { timeline: id, text }));
        }
    }
    Ok(None)
}
