//! Computes the configuration after a membership change (raft section 6, thesis chapter 4).
//!
//! A [`Changer`] borrows the tracker, changes a copy, and returns the new configuration with its progress, or an error.
//! The tracker, which has the current configuration and the replication progress of each member, is never changed.

mod restore;

pub use restore::restore;

use crate::quorum::MajorityConfig;
use crate::tracker::{Config, Progress, ProgressMap, ProgressTracker};
use raftpb::{ConfChangeSingle, ConfChangeType, ConfStateMismatch};

/// The reason why the current configuration does not allow a change.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ChangeError {
    /// A joint configuration must be left before another one is entered.
    #[error("config is already joint")]
    AlreadyJoint,
    /// A joint configuration needs existing voters.
    #[error("can't make a zero-voter config joint")]
    NoVoters,
    /// The current configuration is not joint.
    #[error("can't leave a non-joint config")]
    NotJoint,
    /// The only change allowed in a joint configuration is to leave it.
    #[error("can't apply simple config change in joint config")]
    SimpleInJoint,
    /// Majorities of two sets that differ by more than one voter do not always overlap.
    #[error("more than one voter changed without entering joint config")]
    TooManyVotersChanged,
    /// The new configuration would have no voters.
    #[error("removed all voters")]
    RemovedAllVoters,
    /// An inconsistent configuration in a stored `ConfState`: an id has two roles or is listed twice, or only some
    /// fields of a joint configuration are set.
    #[error("inconsistent configuration: {0}")]
    Contradiction(Box<ConfStateMismatch>),
    /// A type of change that this version does not support.
    #[error("unexpected conf type {number}")]
    UnknownType {
        /// The type's number in the message.
        number: i32,
    },
}

/// Computes the configuration after a change.
#[derive(Debug, Clone, Copy)]
pub struct Changer<'a> {
    /// The current configuration and progress.
    pub tracker: &'a ProgressTracker,
    /// The last index of the log, where the leader starts to probe a new member.
    pub last_index: u64,
}

/// A configuration and the progress of exactly its members.
pub type ConfigAndProgress = (Config, ProgressMap);

impl Changer<'_> {
    /// Enters a joint configuration: the current voters become the outgoing set, and the current voters with `changes`
    /// become the incoming set. With `auto_leave`, the leader later proposes to leave the joint configuration by
    /// itself.
    ///
    /// # Errors
    /// If the configuration is already joint or has no voters, the new one would have none, or a change has an unknown
    /// type.
    pub fn enter_joint(
        &self,
        auto_leave: bool,
        changes: &[ConfChangeSingle],
    ) -> Result<ConfigAndProgress, ChangeError> {
        let (mut config, mut progress) = self.copy();
        if config.is_joint() {
            return Err(ChangeError::AlreadyJoint);
        }
        if config.voters.incoming.is_empty() {
            return Err(ChangeError::NoVoters);
        }
        config.voters.outgoing = config.voters.incoming.clone();
        self.apply(&mut config, &mut progress, changes)?;
        config.auto_leave = auto_leave;
        Ok(checked(config, progress))
    }

    /// Leaves the joint configuration. The incoming voters remain. An outgoing voter in `learners_next` becomes a
    /// learner. The other members that are only in the outgoing set are removed.
    ///
    /// # Errors
    /// If the configuration is not joint.
    pub fn leave_joint(&self) -> Result<ConfigAndProgress, ChangeError> {
        let (mut config, mut progress) = self.copy();
        if !config.is_joint() {
            return Err(ChangeError::NotJoint);
        }
        for id in std::mem::take(&mut config.learners_next) {
            config.learners.insert(id);
            progress.get_mut(&id).expect("each member has a progress").is_learner = true;
        }
        let outgoing = std::mem::take(&mut config.voters.outgoing);
        for id in outgoing.iter() {
            if !config.voters.incoming.contains(id) && !config.learners.contains(&id) {
                progress.remove(&id);
            }
        }
        config.auto_leave = false;
        Ok(checked(config, progress))
    }

    /// Applies changes that add or remove at most one voter.
    ///
    /// # Errors
    /// If the configuration is joint, more than one voter would change, no voter would remain, or a change has an
    /// unknown type.
    pub fn simple(&self, changes: &[ConfChangeSingle]) -> Result<ConfigAndProgress, ChangeError> {
        let (mut config, mut progress) = self.copy();
        if config.is_joint() {
            return Err(ChangeError::SimpleInJoint);
        }
        self.apply(&mut config, &mut progress, changes)?;
        if differences(&self.tracker.config.voters.incoming, &config.voters.incoming) > 1 {
            return Err(ChangeError::TooManyVotersChanged);
        }
        Ok(checked(config, progress))
    }

    fn copy(&self) -> ConfigAndProgress {
        checked(self.tracker.config.clone(), self.tracker.progress.clone())
    }

    fn apply(
        &self,
        config: &mut Config,
        progress: &mut ProgressMap,
        changes: &[ConfChangeSingle],
    ) -> Result<(), ChangeError> {
        for change in changes {
            let id = change.node_id();
            // An application rejects a change by setting its node id to 0.
            if id == 0 {
                continue;
            }
            // The generated accessor would return `ConfChangeAddNode` for an unknown type.
            let number = change.r#type.unwrap_or_default();
            match ConfChangeType::try_from(number) {
                Ok(ConfChangeType::ConfChangeAddNode) => self.make_voter(config, progress, id),
                Ok(ConfChangeType::ConfChangeAddLearnerNode) => {
                    self.make_learner(config, progress, id);
                }
                Ok(ConfChangeType::ConfChangeRemoveNode) => remove(config, progress, id),
                Ok(ConfChangeType::ConfChangeUpdateNode) => {}
                Err(_) => return Err(ChangeError::UnknownType { number }),
            }
        }
        if config.voters.incoming.is_empty() {
            return Err(ChangeError::RemovedAllVoters);
        }
        Ok(())
    }

    fn make_voter(&self, config: &mut Config, progress: &mut ProgressMap, id: u64) {
        let member = progress.entry(id).or_insert_with(|| self.new_progress(false));
        member.is_learner = false;
        config.learners.remove(&id);
        config.learners_next.remove(&id);
        config.voters.incoming.insert(id);
    }

    fn make_learner(&self, config: &mut Config, progress: &mut ProgressMap, id: u64) {
        let Some(member) = progress.get(&id) else {
            config.learners.insert(id);
            progress.insert(id, self.new_progress(true));
            return;
        };
        if member.is_learner {
            return;
        }
        let mut member = member.clone();
        remove(config, progress, id);
        // A voter of the outgoing set becomes a learner only after the joint configuration is left.
        if config.voters.outgoing.contains(id) {
            config.learners_next.insert(id);
        } else {
            member.is_learner = true;
            config.learners.insert(id);
        }
        progress.insert(id, member);
    }

    fn new_progress(&self, is_learner: bool) -> Progress {
        // Probing starts at the end of the log. If the member lacks entries, its rejection says where to continue.
        // The member counts as active, because otherwise a leader that checks its quorum could step
        // down before the new member has responded.
        let next = self.last_index.max(1);
        let progress = Progress::new(next, self.tracker.new_inflights(), is_learner);
        Progress { recent_active: true, ..progress }
    }
}

fn remove(config: &mut Config, progress: &mut ProgressMap, id: u64) {
    if !progress.contains_key(&id) {
        return;
    }
    config.voters.incoming.remove(id);
    config.learners.remove(&id);
    config.learners_next.remove(&id);
    // An outgoing voter still counts for commits, so it keeps its progress until the joint configuration is left.
    if !config.voters.outgoing.contains(id) {
        progress.remove(&id);
    }
}

/// Returns the number of voters that are in only one of the sets.
fn differences(left: &MajorityConfig, right: &MajorityConfig) -> usize {
    left.iter().filter(|id| !right.contains(*id)).count()
        + right.iter().filter(|id| !left.contains(*id)).count()
}

/// Checks the invariants of [`Config`]. A violation is a bug in this module.
fn checked(config: Config, progress: ProgressMap) -> ConfigAndProgress {
    let voters = config.voters.ids();
    for id in voters.iter().chain(&config.learners).chain(&config.learners_next) {
        assert!(progress.contains_key(id), "member {id} has no progress");
    }
    for id in &config.learners_next {
        assert!(config.voters.outgoing.contains(*id), "{id} is in LearnersNext, but not outgoing");
        assert!(!progress[id].is_learner, "{id} is in LearnersNext, but a learner already");
    }
    for id in &config.learners {
        assert!(!voters.contains(id), "{id} is both learner and voter");
        assert!(progress[id].is_learner, "{id} is in Learners, but not marked as learner");
    }
    if !config.is_joint() {
        assert!(config.learners_next.is_empty(), "LearnersNext without a joint configuration");
        assert!(!config.auto_leave, "AutoLeave without a joint configuration");
    }
    (config, progress)
}

#[cfg(test)]
mod tests;
