//! The state that the handlers of the Usage service share.

use crate::call::usage_periods::Periods;
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::Mutex;

/// The state of the Usage service of a member.
#[derive(Debug)]
pub(crate) struct UsageRequests {
    /// The time when the member started to count client requests.
    pub start: Instant,
    /// The periods for which recent activity is reported.
    pub periods: Periods,
    /// Locked while a thread scans all keys. Several such threads would slow down the member.
    pub visit: Arc<Mutex<()>>,
}

impl Default for UsageRequests {
    fn default() -> Self {
        Self { start: Instant::now(), periods: Periods::default(), visit: Arc::default() }
    }
}
