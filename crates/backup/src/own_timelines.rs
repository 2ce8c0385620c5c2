//! Recognizes the timelines that a cluster has written itself, perhaps in a past that it has lost.

use crate::block::{self, Header};
use crate::{Catalog, Feed, Result, Target, Timeline, forced};
use lineage::{History, Relation};

/// Writes in the backup that their cluster lacks.
#[derive(Debug)]
pub struct LaterWrites {
    /// The last revision of their timeline.
    pub revision: i64,
    /// A description, with the command that shows them.
    pub text: String,
}

/// Returns the latest writes after `revision` that this cluster has made to the target. `feed` must have the cluster's
/// history and URLs.
pub fn own_writes_after(
    target: &dyn Target,
    feed: &Feed,
    cluster_id: u64,
    revision: i64,
) -> Result<Option<LaterWrites>> {
    let history = feed.lock().history.clone();
    let own_urls = feed.lock().member_urls.clone();

    let mut later = Vec::new();
    for timeline in Catalog::read(target)?.timelines() {
        if timeline.end.revision <= revision {
            continue;
        }
        let Some(header) = own_header(target, &timeline, cluster_id, &history)? else { continue };

        // The clients of this cluster have not seen a copy that was forced at other URLs.
        let has_other_urls = !header.member_urls.is_empty()
            && !header.member_urls.iter().any(|urls| own_urls.contains(urls));
        if !(has_other_urls && forced::is_raised_above(&timeline, &header, revision)) {
            later.push(timeline);
        }
    }

    let latest = later.iter().max_by_key(|timeline| timeline.end.revision);
    Ok(latest.map(|timeline| LaterWrites {
        revision: timeline.end.revision,
        text: describe_loss(feed, timeline, revision),
    }))
}

/// Describes the changes in a timeline that a cluster lacks, because it has continued after the revision `last`.
pub(crate) fn describe_loss(feed: &Feed, timeline: &Timeline, last: i64) -> String {
    let (id, end) = (timeline.id, timeline.end.revision);
    let folder = timeline.folder();
    let location = go::shell_word(&feed.settings.location);
    format!(
        "the cluster has continued after revision {last}, but the folder {folder} of the backup has changes up to \
         revision {end}. `quoratectl undo '' --prefix --from {location} --timeline {id:016x} --revision {end} \
         --dry-run --diff` shows how that state differs"
    )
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
