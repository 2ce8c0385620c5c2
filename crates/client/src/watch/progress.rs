//! Decides for which watches a progress response is valid.
//!
//! A server sends one progress response for all watches of a stream. Its revision is valid only for watches that had
//! started when the server created the response. etcd uses different queues for progress responses and for the
//! notification that a watch has started, so an older progress response can arrive after this notification.
//!
//! When the client requests a watch, it therefore counts the progress requests that have no response yet. If there are
//! n of them, the next n progress responses are ignored for this watch ([`ProgressFilter`]). etcd can drop a response,
//! so the client expects responses only for a limited time ([`PROGRESS_RESPONSE_TIMEOUT`]).
//!
//! Old releases of etcd also respond before they have sent earlier events. So the client checks the server's release at the
//! first progress response of a stream ([`server_version`]).

use crate::call::Caller;
use crate::method::STATUS;
use crate::pb::{StatusRequest, StatusResponse};
use crate::transport::Connection;
use api::Code;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// The longest time for which the events of a stream wait for the status of its server.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// The length of etcd's queue of progress responses. etcd drops those that do not fit.
const PENDING_MAX: u32 = 128;

/// The number of watches for each millisecond between two requests. Their responses then take a tenth of a processor.
const WATCHES_PER_MILLISECOND: usize = 50;

limits::limit! {
    /// Time after its last progress request at which the client assumes that etcd has dropped all missing responses.
    const PROGRESS_RESPONSE_TIMEOUT: Duration = Duration::from_secs(5), random_min Duration::from_secs(1);
}

/// Returns the release of a server, or `None` if that is not known yet.
pub(super) async fn server_version(caller: &Caller, connection: &Connection) -> Option<String> {
    let status = caller.unary_at::<StatusResponse>(connection, STATUS, &StatusRequest {});
    match timeout(STATUS_TIMEOUT, status).await.ok()? {
        Ok(status) => Some(status.version),
        // The old releases report their status to every client.
        Err(error) => {
            let is_rejected = matches!(error.code(), Code::PermissionDenied | Code::Unimplemented);
            (is_rejected || error.is_invalid_token()).then(|| api::version::VERSION.to_owned())
        }
    }
}

/// The progress requests on a stream that can still get a response.
#[derive(Debug, Default)]
pub(super) struct ProgressRequests {
    pending: u32,
    last_sent: Option<Instant>,
    /// Whether a reader waits for a request that is not sent yet.
    pub is_wanted: bool,
}

impl ProgressRequests {
    /// Returns the time until which a wanted request must wait, on a stream with this number of watches. Each response is
    /// copied to all of them, so the readers of many watches share their requests.
    pub(super) fn paused_until(&self, watches: usize) -> Option<Instant> {
        let pause = Duration::from_millis((watches / WATCHES_PER_MILLISECOND) as u64);
        self.last_sent.map(|last| last + pause).filter(|until| *until > Instant::now())
    }

    /// Records that a progress request was sent.
    pub(super) fn sent(&mut self) {
        self.is_wanted = false;
        self.pending = (self.pending() + 1).min(PENDING_MAX);
        self.last_sent = Some(Instant::now());
    }

    /// Records that a progress response has arrived.
    pub(super) fn received(&mut self) {
        self.pending = self.pending.saturating_sub(1);
    }

    /// Returns the number of requests without a response, or 0 if the last request is older than the timeout.
    pub(super) fn pending(&self) -> u32 {
        let is_recent =
            self.last_sent.is_some_and(|last| last.elapsed() < PROGRESS_RESPONSE_TIMEOUT.get());
        if is_recent { self.pending } else { 0 }
    }
}

/// Determines whether a progress response can be older than a watch.
#[derive(Debug, Default)]
pub(super) struct ProgressFilter {
    /// Number of progress requests from before the watch whose responses can still arrive.
    pending: u32,
    /// The server's revision when it created the watch, or `i64::MAX` until then. It is 0 in the default filter, which
    /// is replaced when the client requests the watch.
    revision_at_start: i64,
}

impl ProgressFilter {
    pub(super) fn new(requests: &ProgressRequests) -> ProgressFilter {
        ProgressFilter { pending: requests.pending(), revision_at_start: i64::MAX }
    }

    /// Records that the server has started the watch at this revision.
    pub(super) fn start(&mut self, revision: i64) {
        self.revision_at_start = revision;
    }

    /// Stops ignoring progress responses. Called after a response that is newer than the start of the watch, such as an
    /// event: the responses to all earlier progress requests have arrived by then.
    pub(super) fn stop_ignoring(&mut self) {
        self.pending = 0;
    }

    /// Counts a progress response with this revision, and returns false if it can belong to a request from before the
    /// watch. Call it once for each response, in order. The caller must also check that the watch has started.
    pub(super) fn allows(&mut self, revision: i64) -> bool {
        // A response with a revision after the start of the watch was created after that start.
        if revision > self.revision_at_start {
            self.stop_ignoring();
        }
        let is_valid = self.pending == 0;
        self.pending = self.pending.saturating_sub(1);
        is_valid
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::millis;
    use tokio::time::advance;

    #[tokio::test(start_paused = true)]
    async fn pending_progress_requests_are_capped_and_expire_after_the_timeout() {
        let _timeout = PROGRESS_RESPONSE_TIMEOUT.set(millis(2000));
        let mut requests = ProgressRequests::default();
        assert_eq!(requests.pending(), 0);
        for count in 1..=130 {
            requests.sent();
            assert_eq!(requests.pending(), count.min(128));
        }
        requests.received();
        assert_eq!(requests.pending(), 127);
        advance(millis(1999)).await;
        assert_eq!(requests.pending(), 127);
        advance(millis(1)).await;
        assert_eq!(requests.pending(), 0);
        requests.sent();
        assert_eq!(requests.pending(), 1, "expired requests are not counted again");
        requests.received();
        requests.received();
        assert_eq!(requests.pending(), 0);
    }

    #[test]
    fn responses_to_earlier_requests_do_not_count_for_a_watch() {
        let mut requests = ProgressRequests::default();
        requests.sent();
        requests.sent();
        let mut filter = ProgressFilter::new(&requests);
        assert!(
            !filter.allows(9),
            "before the start, even a high revision can be older than the watch"
        );
        filter.start(7);
        assert!(!filter.allows(7), "the second response can be older than the watch");
        assert!(filter.allows(7), "the third request was sent after the watch");
        let mut filter = ProgressFilter::new(&requests);
        filter.start(7);
        assert!(filter.allows(8), "the revision is later than the start of the watch");
        let mut filter = ProgressFilter::new(&requests);
        filter.start(7);
        filter.stop_ignoring();
        assert!(filter.allows(7), "the watch had an event");
    }
}
