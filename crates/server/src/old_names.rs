//! Earlier names of public types and functions, for programs that use them.

use crate::{
    Identity, Outcome, RenewBatchRequest, RenewBatchResponse, RequestResult, Server, WatchHandle,
    WatchOutbox,
};

/// See [`Outcome`].
#[deprecated(note = "use `Outcome`")]
pub type Told = Outcome;

/// See [`RequestResult`].
#[deprecated(note = "use `RequestResult`")]
pub type Answer = RequestResult;

/// See [`RenewBatchRequest`].
#[deprecated(note = "use `RenewBatchRequest`")]
pub type RenewMany = RenewBatchRequest;

/// See [`RenewBatchResponse`].
#[deprecated(note = "use `RenewBatchResponse`")]
pub type RenewedMany = RenewBatchResponse;

impl Server {
    /// See [`Server::is_auth_enabled`].
    #[deprecated(note = "use `is_auth_enabled`")]
    #[must_use]
    pub fn asks_who(&self) -> bool {
        self.is_auth_enabled()
    }

    /// See [`Server::is_auth_unchanged`].
    #[deprecated(note = "use `is_auth_unchanged`")]
    #[must_use]
    pub fn still_knows(&self, who: &Identity) -> bool {
        self.is_auth_unchanged(who)
    }

    /// See [`Server::check_auth_unchanged`].
    ///
    /// # Errors
    /// The same as [`Server::check_auth_unchanged`].
    #[deprecated(note = "use `check_auth_unchanged`")]
    pub fn check_unchanged(&self, who: &Identity) -> Result<(), api::Error> {
        self.check_auth_unchanged(who)
    }

    /// See [`Server::open_watch_stream`].
    #[deprecated(note = "use `open_watch_stream`")]
    #[must_use]
    pub fn watch_to(&self, outbox: Box<dyn WatchOutbox>) -> WatchHandle {
        self.open_watch_stream(outbox)
    }

    /// See [`Server::try_lease_renew`].
    #[deprecated(note = "use `try_lease_renew`")]
    #[must_use]
    pub fn lease_renew_now(&self, id: i64) -> Option<i64> {
        self.try_lease_renew(id)
    }
}

impl Identity {
    /// See [`Identity::is_anonymous`].
    #[deprecated(note = "use `is_anonymous`")]
    #[must_use]
    pub fn is_stranger(&self) -> bool {
        self.is_anonymous()
    }
}

#[cfg(test)]
#[allow(deprecated, reason = "programs can still use the old names")]
mod tests {
    use super::*;
    use crate::Config;
    use crate::simulated::testing::enable_auth;
    use api::etcdserverpb::{InternalRaftRequest, LeaseGrantRequest};
    use std::time::Duration;

    #[tokio::test]
    async fn deprecated_aliases_still_work() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let config = Config { data_dir: dir.path().to_owned(), ..Config::default() };
        let server = Server::start(config).await.expect("the directory is new");
        assert!(server.ready().await);
        let lease_grant = Some(LeaseGrantRequest { id: 7, ttl: 600 });
        let grant = InternalRaftRequest { lease_grant, ..InternalRaftRequest::default() };
        server.propose(grant).await.expect("the id is free");
        assert_eq!([7, 8].map(|id| server.lease_renew_now(id)), [Some(600), None]);
        assert!(!server.asks_who());
        for request in enable_auth() {
            server.propose(request).await.expect("authentication is disabled");
        }
        assert!(server.asks_who());
        let watches = &server.metrics().watches;
        // `made` is the old name of `WatchMetrics::record_response` (`metrics/old_names.rs`). This call records one
        // progress notification, which has no events.
        let (took, events, is_progress) = (Duration::from_secs(1), 0, true);
        watches.made(took, events, is_progress);
        assert_eq!(watches.progress_sends.read().count, 1);
        server.stop().await;
    }
}
