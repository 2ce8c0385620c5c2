//! [`Search`], the state of a member without data that looks for its cluster. `replies.rs` sends the requests.

use crate::boot::decisions::Start;
use net::Dialer;

/// A member without data that looks for its cluster.
pub(super) struct Search<'a> {
    pub start: Start<'a>,
    pub dialer: &'a Dialer,
    /// The ticket that this process confirms at its peer port; `None` if it does not serve that port.
    pub ticket: Option<u64>,
}
