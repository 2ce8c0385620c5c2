//! The facts by which an operator recognizes a timeline.

use crate::{Result, Target, Timeline, block, keys};
use std::fmt;

/// The description of a timeline, from the header of its last object.
pub struct Summary(block::Header);

impl Summary {
    /// Downloads the last object of a timeline.
    pub fn read(target: &dyn Target, timeline: &Timeline) -> Result<Self> {
        block::last_block(target, timeline.last_object).map(|block| Self(block.header))
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let block::Header { cluster_id, writer_name, key_count, recipients, .. } = &self.0;
        match cluster_id {
            0 => write!(f, "not recorded")?,
            _ => write!(f, "{cluster_id:x} with {key_count} keys, written by {writer_name:?}")?,
        }
        match self.0.wrapped_keys.is_empty() {
            true => write!(f, "; not encrypted"),
            false => write!(f, "; encrypted for {}", keys::hex(recipients)),
        }
    }
}
