//! The comparison of the states of simulated members.

use super::Member;
use crate::corruption::{Digest, Verdict, digest};

impl Member {
    /// Returns the digest of the whole state after the entry `index`. Returns `None` if the member has damage, has not
    /// applied the entry, or no longer knows that state.
    #[must_use]
    pub fn digest(&self, index: u64) -> Option<Digest> {
        let state = self.apply().machine.recent_state(index)?;
        digest::digest(self.shared(), &state, 0, u32::MAX)
    }

    /// Compares this member's digest with those of `others` for the same index. Reports the difference as damage if a
    /// majority contradicts this member, as it did in the `previous` verdict.
    #[must_use]
    pub fn judge(&self, previous: &Verdict, own: Digest, others: &[(u64, Digest)]) -> Verdict {
        digest::judge(self.shared(), previous, own, others, false)
    }
}
