//! [`Applicant`], the sender of a request for admission.

use crate::membership::decisions::Start;
use net::Dialer;

/// A member without data that requests an id.
pub(crate) struct Applicant<'a> {
    pub start: Start<'a>,
    pub dialer: &'a Dialer,
    /// For the client ports of members of etcd.
    pub client_dialer: &'a Dialer,
    /// The ticket that this process confirms at its peer port.
    pub ticket: u64,
}
