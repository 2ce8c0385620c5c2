//! Planted bugs: deliberate mistakes that the simulator (`tests/sim`) enables one at a time, to prove that it detects
//! them. Without the feature `planted-bugs`, `is` always returns false, so the compiler removes the wrong code.

failpoint::planted_bugs! {
    cfg(feature = "planted-bugs"),
    pub enum Bug {
        /// Members with equal cluster ids are assumed to have the same history.
        EqualIdsMeanEqualData,
        /// A member that has forgotten votes or entries continues under its old id.
        ForgetfulMemberVotes,
    }
}
