//! Selects the timeline of a restore. It never guesses between histories.

use crate::block::{self, take_item};
use crate::plan::no_state;
use crate::{Catalog, Error, Goal, PrivateKey, Result, Target, Timeline, forced};

/// The arguments of [`replay()`](crate::replay()).
pub struct Request<'a> {
    /// The location of the backup.
    pub target: &'a dyn Target,
    /// The state to build.
    pub goal: Goal,
    /// The id of one of the timeline's runs.
    pub timeline: Option<u64>,
    /// Without `timeline`, only this cluster's timelines and their ancestors are considered.
    pub cluster: Option<RunningCluster>,
    /// The keys to try on encrypted objects.
    pub keys: &'a [PrivateKey],
}

/// The cluster whose past a command reads.
#[derive(Debug, Clone, Copy)]
pub struct RunningCluster {
    /// The cluster's id.
    pub id: u64,
    /// Its present revision, which distinguishes it from a forced copy with the same id.
    pub revision: i64,
}

/// Returns the timeline that has the goal of a request.
pub fn locate(request: &Request<'_>) -> Result<Timeline> {
    select(request, &Catalog::read(request.target)?)
}

/// Returns the only timeline that can be meant, or an error.
pub(crate) fn select(request: &Request<'_>, catalog: &Catalog) -> Result<Timeline> {
    let (goal, mut timelines) = (request.goal, catalog.timelines());
    if let Some(id) = request.timeline {
        let is_exact =
            matches!(goal, Goal::Index(_)) || timelines.iter().any(|timeline| timeline.id == id);
        timelines.retain(|timeline| !is_exact && timeline.runs.iter().any(|run| run.id == id));
        if timelines.is_empty() {
            timelines.push(
                catalog.timeline(id).ok_or_else(|| no_state("the backup has no such timeline"))?,
            );
        }
    } else if timelines.is_empty() {
        return Err(no_state("there is no backup at this location"));
    } else if let Some(cluster) = request.cluster {
        timelines = of_cluster(request, timelines, cluster)?;
    }
    let has_goal = |timeline: &Timeline| goal == Goal::Newest || goal.span(timeline).is_some();
    loop {
        let Some(chosen) = timelines.iter().rposition(has_goal) else {
            let nearest =
                timelines.iter().rfind(|timeline| goal.is_within(timeline)).or(timelines.last());
            return Err(goal.not_in(nearest.expect("one timeline always remains")));
        };
        let is_rival = |other: usize| {
            // A cluster that was created again has the same id, and the other timeline may be the running one.
            let (older, newer) = (&timelines[other.min(chosen)], &timelines[other.max(chosen)]);
            competes(&timelines[other], &timelines[chosen], goal)
                || (request.cluster.is_some() && competes(older, newer, Goal::Newest))
        };
        let Some(rival) = (0..timelines.len()).find(|other| is_rival(*other)) else {
            // A copy shares no raised revision with its original, so a revision identifies one of them too.
            let is_identified = request.timeline.is_some()
                || request.cluster.is_some()
                || matches!(goal, Goal::Revision(_) | Goal::Index(_));
            if !is_identified {
                forced::check_has_replaced(request.target, &timelines, &timelines[chosen])?;
            }
            return Ok(timelines.swap_remove(chosen));
        };
        let is_longer = timelines[rival].end.index > timelines[chosen].end.index;
        let (short, long) = if is_longer { (chosen, rival) } else { (rival, chosen) };
        match is_duplicate(request, &timelines[short], &timelines[long]) {
            Ok(true) => timelines.remove(if has_goal(&timelines[long]) { short } else { long }),
            Err(error @ Error::Unavailable(_)) => return Err(error),
            _ => return Err(no_state("several timelines match: select one with --timeline")),
        };
    }
}

/// Returns true if the user can have meant `other` instead of `chosen`.
fn competes(other: &Timeline, chosen: &Timeline, goal: Goal) -> bool {
    let is_branch = other.root() == chosen.root();
    let is_rival = match other.bases.is_empty() {
        true => !is_branch && other.overlaps(chosen),
        // A cluster that was started by mistake is newer, but has started below the revision of the real one.
        false => is_branch || other.overlaps(chosen) || other.end.revision > chosen.root().revision,
    };
    match goal {
        _ if other.id == chosen.id => false,
        Goal::Newest => is_rival,
        _ if goal.span(other).is_some() => goal.object(other) != goal.object(chosen),
        // The other cluster may have been idle since its last object.
        Goal::Time(time) if other.began() <= time => is_rival,
        // If later entries have earlier times, the clock was ahead from some unknown moment.
        Goal::Time(_) => {
            other.runs[0].start >= chosen.end.index
                && goal.object(chosen).is_some_and(|name| name.end.time > other.began())
        }
        Goal::Revision(revision) => {
            is_rival
                && !is_branch
                && (other.root().revision..=other.end.revision).contains(&revision)
        }
        Goal::Index(_) => false,
    }
}

/// Returns true if `long` has the last request of `short`, and so its whole history.
fn is_duplicate(request: &Request<'_>, short: &Timeline, long: &Timeline) -> Result<bool> {
    let last = block::last_block(request.target, short.last_object)?;
    let mark = last.header.last_request;
    let witness = long.witness(mark.index, short.end.index);
    let Some(witness) = witness.filter(|_| mark.id != 0) else { return Ok(false) };
    for block in block::download(request.target, witness)? {
        let mut block = block?;
        if !witness.kind.has_entries() {
            return Ok(block.header.last_request == mark);
        }
        if block.name.end.index >= mark.index {
            let mut items = block.take_items(request.keys)?;
            let mut entries =
                (block.name.after + 1..).zip(std::iter::from_fn(|| take_item(&mut items)));
            return Ok(entries
                .any(|(index, data)| index == mark.index && apply::request_id(&data) == mark.id));
        }
    }
    Ok(false)
}

/// Keeps the timelines of a cluster, their ancestors, and those that name no cluster.
fn of_cluster(
    request: &Request<'_>,
    all: Vec<Timeline>,
    RunningCluster { id: cluster_id, revision }: RunningCluster,
) -> Result<Vec<Timeline>> {
    let mut candidates = Vec::new();
    for timeline in all {
        let last = block::last_block_if_intact(request.target, timeline.last_object)?;
        let header = last.map(|block| block.header).unwrap_or_default();
        if !forced::is_raised_above(&timeline, &header, revision) {
            candidates.push((timeline, header));
        }
    }

    // The latest raise is the running cluster's. A timeline that was raised into one of its gaps is no part of its past.
    let own_headers = candidates.iter().map(|(_, header)| header);
    let own_raises = own_headers
        .filter(|header| header.cluster_id == cluster_id)
        .map(|header| header.raises.clone())
        .max_by_key(|raises| raises.last().map(|raise| raise.to))
        .unwrap_or_default();
    candidates.retain(|(timeline, header)| {
        !own_raises.iter().any(|raise| {
            timeline.end.revision < raise.to
                && raise.to <= revision
                && forced::is_raised_above(timeline, header, raise.from)
        })
    });
    let (timelines, ids): (Vec<Timeline>, Vec<u64>) =
        candidates.into_iter().map(|(timeline, header)| (timeline, header.cluster_id)).unzip();

    let own = timelines.iter().zip(&ids).filter(|(_, id)| **id == cluster_id);
    let first = own.map(|(timeline, _)| (timeline.began(), timeline.root().revision)).min();
    let is_ancestor = |timeline: &Timeline| {
        first.is_some_and(|(time, revision)| {
            timeline.alive_until <= time && timeline.end.revision <= revision
        })
    };
    let kept = timelines
        .into_iter()
        .zip(ids)
        .filter(|(timeline, id)| [0, cluster_id].contains(id) || is_ancestor(timeline));
    let kept = Vec::from_iter(kept.map(|(timeline, _)| timeline));
    if kept.is_empty() {
        return Err(Error::NoState(format!(
            "the backup is of another cluster than {cluster_id:x}: check --from, or select a timeline with --timeline"
        )));
    }
    Ok(kept)
}
