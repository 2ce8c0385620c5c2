//! Finds the backup of an earlier cluster in the target. A cluster that was created again has the same id, so the
//! beginnings of the histories decide.

use super::Context;
use crate::block::{self, Header};
use crate::feed::Conflict;
use crate::{Result, Timeline};
use lineage::{EMPTY_ORIGIN, Relation};

/// `timelines` has the newest last. `continued` is the one that this cluster continues.
pub(super) fn find(
    context: &Context,
    timelines: &[Timeline],
    continued: Option<&Timeline>,
    waits_for_restore: bool,
) -> Result<Option<Conflict>> {
    let (history, position) = {
        let state = context.feed.lock();
        (state.history.clone(), state.notes.last().map(|note| note.position).unwrap_or_default())
    };
    // The log of a copy can continue the timeline of its original.
    let continued = continued.filter(|_| !history.is_copy);
    let (began, first_revision) =
        continued.map_or((i64::MAX, position.revision), |own| (own.began(), own.root().revision));
    let is_foreign = |timeline: &Timeline, header: &Header| match &header.beginning {
        _ if ![0, context.header.cluster_id].contains(&header.cluster_id) => true,
        Some(beginning) => history.relation(beginning) == Relation::Different,
        None if history.is_copy => true,
        // Format: earlier releases record no beginning. Only a forced cluster goes back to a lower revision.
        None => {
            history.forced_at == 0
                && timeline.alive_until <= began
                && timeline.end.revision > first_revision
        }
    };
    let began_empty = history.origin == Some(EMPTY_ORIGIN);
    let may_end_encryption =
        history.is_restored() && continued.is_none() && context.feed.settings.keys.is_empty();
    if !began_empty && !may_end_encryption && !history.is_copy {
        return Ok(None);
    }
    let (mut own_since, mut foreign) = (began, Vec::new());
    for timeline in timelines.iter().filter(|other| {
        !other.bases.is_empty() && Some(other.root()) != continued.map(Timeline::root)
    }) {
        match block::last_block_if_intact(&*context.target, timeline.last_object)? {
            Some(last) if is_foreign(timeline, &last.header) => {
                foreign.push((timeline, !last.header.wrapped_keys.is_empty()))
            }
            Some(_) => own_since = own_since.min(timeline.began()),
            None => {}
        }
    }
    let Some((earlier, is_encrypted)) =
        foreign.into_iter().rfind(|(other, _)| other.began() < own_since)
    else {
        return Ok(None);
    };
    let (folder, is_first_upload) = (earlier.folder(), own_since == i64::MAX);
    let (text, stops_uploads) = if history.is_copy {
        (
            format!(
                "this cluster is a copy, and the folder {folder} of the target has the backup of another one: give it its own target"
            ),
            is_first_upload,
        )
    } else if began_empty {
        let text = format!(
            "this cluster began empty, but the folder {folder} of the target has the backup of an earlier one. To get that data \
             back, stop the members, and restore it with --timeline {:016x}. To keep this cluster, give it another target, or \
             move that folder away",
            earlier.id
        );
        (text, waits_for_restore && is_first_upload)
    } else if is_encrypted && is_first_upload {
        let text = format!(
            "the backup in the folder {folder} is encrypted, but this restored cluster has no key: set \
             --backup-public-key-file. For a backup without encryption, give it another target"
        );
        (text, true)
    } else {
        return Ok(None);
    };
    Ok(Some(Conflict { object: earlier.last_object, text, stops_uploads }))
}
