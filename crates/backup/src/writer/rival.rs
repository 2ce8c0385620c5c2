//! Finds another cluster that writes to the same target. The evidence is a new object, so no clocks are compared.

use super::Context;
use crate::block::{self, Header};
use crate::name::{Kind, Name};
use crate::{Catalog, Timeline};
use lineage::Relation;
use std::collections::{BTreeMap, BTreeSet};

/// The last object of each run.
fn last_objects(catalog: &Catalog) -> BTreeMap<u64, Name> {
    let mut runs = BTreeMap::new();
    for name in catalog.sizes.keys().filter(|name| name.kind != Kind::Expired) {
        let last = runs.entry(name.run.id).or_insert(*name);
        *last = std::cmp::max_by_key(*last, *name, |name| name.end);
    }
    runs
}

/// Returns the last object of each run outside of `own` that has grown since the listing `earlier`.
pub(super) fn new_objects(earlier: &Catalog, catalog: &Catalog, own: &Timeline) -> Vec<Name> {
    let earlier = last_objects(earlier);
    let is_new = |name: &Name| earlier.get(&name.run.id).is_none_or(|last| last.end < name.end);
    // A copy of a cluster can continue the run that the original still writes, so only the last run is surely its own.
    last_objects(catalog)
        .into_values()
        .filter(|name| name.run.id != own.id && is_new(name))
        .collect()
}

/// Describes the cluster that has written a new object, unless it can be this one.
pub(super) fn describe(
    context: &Context,
    object: Name,
    suspects: &mut BTreeSet<u64>,
) -> Option<String> {
    let Header { cluster_id, writer_name, beginning, .. } =
        block::last_block(&*context.target, object).ok()?.header;
    let state = context.feed.lock();
    let is_other = ![0, context.header.cluster_id].contains(&cluster_id)
        || beginning.is_some_and(|beginning| state.history.relation(&beginning) == Relation::Different)
        // A forced cluster has the id and the beginning of its original. A single new object can be the last one of a peer.
        || (state.peers.are_all_known() && state.peers.writer().is_none() && !suspects.insert(object.run.id));
    is_other.then(|| {
        format!(
            "the member {writer_name:?} of the cluster {cluster_id:x} has just written revision {} to the folder {}",
            object.end.revision, object.run.root
        )
    })
}
