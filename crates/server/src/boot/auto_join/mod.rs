//! `--initial-cluster-state auto`: a member without data joins the cluster of the other initial members, and creates it
//! only if none of them has data either.
//!
//! ```text
//! no data --> request to all others --+-- one has a cluster ---> admission by the leader --> learner --> promotion
//!                    ^                +-- all have no data ----> create the cluster
//!                    +----- wait -----+-- one does not reply
//! ```
//! [`search::round`] runs repeatedly before the member starts. During this time, [`EmptyMember`] reports to the other members that
//! this member has no data. `admission.rs` sends the request for admission.
//! `promotion.rs` makes the learner a voter.
//!
//! Invariants:
//! - a member that does not reply may have data. So a member creates a cluster only after every other initial member
//!   has replied that it would create the same one, or that it has created it and this member was never active in it.
//!   The ids of a new cluster are computed from the flags, so members that create it at the same time create only one;
//! - a member that has lost its data joins as a learner with a new id if it was active, which means that it may have
//!   voted or acknowledged entries. A removed member also joins in this way if it is started again, because its data is
//!   set aside when it stops (`removed_data.rs`).

pub(crate) mod admission;
pub(crate) mod applicant;
mod client_api;
mod empty_member;
pub(crate) mod joining_file;
pub(crate) mod replies;
pub(crate) mod search;
pub(crate) mod waiting;

pub(crate) use empty_member::EmptyMember;
#[cfg(any(test, feature = "stages"))]
pub(crate) use empty_member::findings_on_disk;
pub(crate) use empty_member::serve_one_request;

#[cfg(test)]
mod tests;
