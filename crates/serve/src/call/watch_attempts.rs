//! Recognizes a Go client whose redirected watches have no other member to go to.
//!
//! Compat: a member of etcd that is cut off still opens watches, and sends their past events. A client with one endpoint keeps this.

use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::Instant;

/// A redirected watch returns within this time: the pauses of the member and of the client, and a round trip.
const RETURN_TIME: Duration = Duration::from_millis(400);
/// A client with several endpoints does not return for this long.
const SERIES_MAX: Duration = Duration::from_millis(1500);

/// The first and the last time in a series of attempts to open a watch on one connection.
#[derive(Debug, Default)]
pub(crate) struct WatchAttempts(Mutex<Option<(Instant, Instant)>>);

impl WatchAttempts {
    /// Counts an attempt.
    pub(crate) fn may_have_other_endpoint(&self) -> bool {
        let now = Instant::now();
        let mut series = self.0.lock();
        let first =
            series.filter(|(_, last)| now < *last + RETURN_TIME).map_or(now, |(first, _)| first);
        *series = Some((first, now));
        now < first + SERIES_MAX
    }
}
