//! The scrubber of a simulated member.

use super::Member;
use std::ops::ControlFlow;

impl Member {
    /// Runs a whole pass, and reports damage. A pass that finds an intact store ends a finding of damaged records.
    pub fn scrub(&self) {
        self.shared().scrub("", true, &mut |_| ControlFlow::Continue(()));
    }
}
