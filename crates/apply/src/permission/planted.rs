//! Planted bugs: deliberate mistakes in permission checks. A test enables one at a time, to show that the tests would
//! notice the missing check. Only unit tests find these bugs, because the simulator's clients have no users. The macro
//! generates `is(bug)`, which always returns false outside of this crate's unit tests.

failpoint::planted_bugs! {
    cfg(test),
    pub(crate) enum Bug {
        /// A put needs no write permission.
        PutUnchecked,
        /// A put returns the previous value without read permission.
        PutPreviousUnchecked,
        /// A put attaches its key to a lease with keys that the user cannot write.
        PutLeaseUnchecked,
        /// A deletion needs no write permission.
        DeleteUnchecked,
        /// A deletion returns the previous values without read permission.
        DeletePreviousUnchecked,
        /// A range request that passes through the raft log, outside of a transaction, needs no read permission.
        RangeUnchecked,
        /// A range in a transaction needs no read permission.
        RangeInTxnUnchecked,
        /// A compare needs no read permission.
        CompareUnchecked,
        /// The permissions for the failure branch of a transaction are not checked.
        FailureUnchecked,
        /// The permissions for nested transactions are not checked.
        NestedUnchecked,
        /// A user can revoke a lease with keys that the user cannot write.
        RevokeUnchecked,
        /// Requests that need an administrator are accepted from all users.
        AdminUnchecked,
        /// A user can read the roles of other users.
        UserGetUnchecked,
        /// A user can read the permissions of roles that the user does not have.
        RoleGetUnchecked,
    }
}
