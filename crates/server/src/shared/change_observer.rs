//! The callback through which the audit log receives the changes of `automatic_changes.rs`.

use crate::error::Error;
use member::Member;

/// A membership change that no client has requested.
#[derive(Debug, Clone, Copy)]
pub enum AutomaticChange<'a> {
    /// The leader adds a member that has requested to join.
    Add(&'a Member),
    /// The leader removes the previous id of a member that joins again.
    Remove(u64),
    /// The learner with this id promotes itself.
    Promote(u64),
    /// The member with this id replaces its peer URLs.
    Update(u64, &'a [String]),
}

/// A callback that receives each attempted change with its result.
pub(crate) type Observer = Box<dyn Fn(AutomaticChange<'_>, Result<(), Error>) + Send + Sync>;
