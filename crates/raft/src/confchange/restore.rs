//! Restores a configuration from a [`ConfState`], the form in which it is stored in snapshots.

use super::{ChangeError, Changer, ConfigAndProgress};
use crate::tracker::ProgressTracker;
use raftpb::{ConfChangeSingle, ConfChangeType, ConfState};

/// Restores the configuration `state`. `empty` is a tracker without members, and `last_index` is the last index of the
/// log, from which the progress of each member starts.
///
/// The configuration is built by the same changes that a cluster would make, so that it passes the same checks. If
/// `state` is not joint, its members are added one by one. If it is joint, the outgoing voters are added one by one,
/// and then a single joint change replaces them with the incoming voters and adds the learners.
///
/// # Errors
/// If `state` is not a valid configuration; [`ChangeError::Contradiction`] if the result would differ from `state`.
pub fn restore(
    empty: &ProgressTracker,
    last_index: u64,
    state: &ConfState,
) -> Result<ConfigAndProgress, ChangeError> {
    use ConfChangeType::{ConfChangeAddLearnerNode, ConfChangeAddNode, ConfChangeRemoveNode};
    let target_changes: Vec<_> = changes(ConfChangeRemoveNode, &state.voters_outgoing)
        .chain(changes(ConfChangeAddNode, &state.voters))
        .chain(changes(ConfChangeAddLearnerNode, &state.learners))
        .chain(changes(ConfChangeAddLearnerNode, &state.learners_next))
        .collect();
    let mut tracker = empty.clone();
    let apply_simple = |tracker: &mut ProgressTracker, change| {
        let changer = Changer { tracker, last_index };
        let (config, progress) = changer.simple(&[change])?;
        (tracker.config, tracker.progress) = (config, progress);
        Ok(())
    };
    if state.voters_outgoing.is_empty() {
        for change in target_changes {
            apply_simple(&mut tracker, change)?;
        }
    } else {
        for change in changes(ConfChangeAddNode, &state.voters_outgoing) {
            apply_simple(&mut tracker, change)?;
        }
        let changer = Changer { tracker: &tracker, last_index };
        let (config, progress) = changer.enter_joint(state.auto_leave(), &target_changes)?;
        (tracker.config, tracker.progress) = (config, progress);
    }
    // The changes can succeed for an inconsistent `state`, for example if a node is both a voter and a learner. The
    // result then differs from `state`. Such a state must be rejected, because members that read the same state could
    // then count different quorums.
    tracker.conf_state().equivalent(state).map_err(ChangeError::Contradiction)?;
    Ok((tracker.config, tracker.progress))
}

fn changes(kind: ConfChangeType, ids: &[u64]) -> impl Iterator<Item = ConfChangeSingle> {
    ids.iter().map(move |id| ConfChangeSingle { r#type: Some(kind.into()), node_id: Some(*id) })
}
