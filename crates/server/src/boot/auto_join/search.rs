//! [`Search`], the state of a member without data that looks for its cluster. `replies.rs` sends the requests.

use crate::boot::decisions::Start;
use net::Dialer;

/// A member without data that looks for its cluster.
pub(super) struct Search<'a> {
    pub start: Start<'a>,
    pub dialer: &'a Dialer,
}
