//! The scrubber of a simulated member.

use super::Member;
use crate::repair::scrub;
use std::ops::ControlFlow;

impl Member {
    /// Runs a whole pass, and reports damage. A pass that finds an intact store ends a finding of damaged records.
    pub fn scrub(&self) {
        scrub::pass(self.shared(), "", true, &mut |_| ControlFlow::Continue(()));
    }
}
