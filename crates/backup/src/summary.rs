//! The facts by which an operator recognizes a timeline.

use crate::{Result, Target, Timeline, block, keys};
use std::fmt;

/// Returns the text by which a prepared folder recognizes its backup: a hash of the cluster's token, a slash, and the name of
/// the recovery that has extended the token.
#[must_use]
pub fn owner(token: &str) -> String {
    let (token, recovery) = token.split_once('/').unwrap_or((token, ""));
    format!("{}/{recovery}", keys::hex(&block::checksum(token.as_bytes())[..8]))
}

/// The description of a timeline, from the header of its last object.
pub struct Summary(block::Header);

impl Summary {
    /// Downloads the last object of a timeline.
    pub fn read(target: &dyn Target, timeline: &Timeline) -> Result<Self> {
        block::last_block(target, timeline.last_object).map(|block| Self(block.header))
    }

    /// Returns the [`owner`] of the timeline, which can be empty.
    #[must_use]
    pub fn owner(&self) -> &str {
        &self.0.owner
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let block::Header { cluster_id, writer_name, key_count, recipients, .. } = &self.0;
        match cluster_id {
            0 => write!(f, "not recorded")?,
            _ => write!(f, "{cluster_id:x} with {key_count} keys, written by {writer_name:?}")?,
        }
        if let Some((_, recovery)) =
            self.owner().split_once('/').filter(|(_, recovery)| !recovery.is_empty())
        {
            write!(f, " after {}", recovery.escape_debug())?;
        }
        match self.0.wrapped_keys.is_empty() {
            true => write!(f, "; not encrypted"),
            false => write!(f, "; encrypted for {}", keys::hex(recipients)),
        }
    }
}
