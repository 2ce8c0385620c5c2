//! Planted bugs: deliberate errors that a test can enable, to prove that the tests notice missing permission checks.
//!
//! The macro generates the function `is(bug)`, which returns true if a bug is enabled. Outside of tests, it is a
//! constant `false`, so the compiler removes the code of the bugs.

failpoint::planted_bugs! {
    cfg(test),
    pub(crate) enum Bug {
        /// Requests with an outdated auth revision are accepted.
        OldRevisionAccepted,
        /// Requests without a user are accepted.
        MissingUserAccepted,
        /// A range is permitted if its first key is.
        RangeCheckedAsKey,
        /// A range without an end is permitted if its first key is (GHSA-xg4h-6gfc-h4m8).
        OpenRangeCheckedAsKey,
        /// A read permission also permits writes.
        ReadPermitsWrite,
        /// Users keep the previous permissions of a role after it has changed.
        RoleChangeIgnored,
        /// Every user with a role is treated as root.
        AnyRoleIsRoot,
    }
}
