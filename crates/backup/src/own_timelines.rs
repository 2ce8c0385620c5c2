//! Recognizes the timelines that a cluster has written itself, perhaps in a past that it has lost.

use crate::block::{self, Header};
use crate::{Catalog, Feed, Result, Target, Timeline, forced};
use lineage::{History, Relation};

/// Returns the highest revision above `revision` that this cluster has written to the target. `feed` must have the cluster's
/// history and URLs.
pub fn own_revision_above(
    target: &dyn Target,
    feed: &Feed,
    cluster_id: u64,
    revision: i64,
) -> Result<Option<i64>> {
    let history = feed.lock().history.clone();
    let own_urls = feed.lock().member_urls.clone();

    let mut highest = None;
    for timeline in Catalog::read(target)?.timelines() {
        if timeline.end.revision <= revision {
            continue;
        }
        let Some(header) = own_header(target, &timeline, cluster_id, &history)? else { continue };

        // The clients of this cluster have not seen a copy that was forced at other URLs.
        let has_other_urls = !header.member_urls.is_empty()
            && !header.member_urls.iter().any(|urls| own_urls.contains(urls));
        if !(has_other_urls && forced::is_raised_above(&timeline, &header, revision)) {
            highest = highest.max(Some(timeline.end.revision));
        }
    }
    Ok(highest)
}

/// Returns the last header of a timeline if it has the id of the cluster, and nothing shows that it has begun differently.
pub(crate) fn own_header(
    target: &dyn Target,
    timeline: &Timeline,
    cluster_id: u64,
    history: &History,
) -> Result<Option<Header>> {
    let last = block::last_block_if_intact(target, timeline.last_object)?;
    Ok(last.map(|last| last.header).filter(|header| {
        let relation = header.beginning.as_ref().map(|beginning| history.relation(beginning));
        header.cluster_id == cluster_id && relation != Some(Relation::Different)
    }))
}
