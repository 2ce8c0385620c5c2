//! The quota of the store, and the NOSPACE alarm, which a member activates when its store is full.
//!
//! A request that is rejected for lack of space gets its response only when the alarm is active, its activation has
//! failed, or the member stops. The reason is that clients request the list of alarms after this error, and expect the
//! alarm in it.

use crate::error::Error;
use crate::server::Server;
use crate::shared::Shared;
use api::etcdserverpb::AlarmType;

/// Returns true if a NOSPACE alarm is active for this member. Alarms of other members do not count.
pub(crate) fn is_active(shared: &Shared) -> bool {
    let kind = AlarmType::Nospace as i32;
    shared.alarms().iter().any(|alarm| alarm.member_id == shared.id && alarm.alarm == kind)
}

impl Server {
    /// Rejects a request if the size of the store plus `cost` reaches the quota. A rejection also starts the activation
    /// of the alarm.
    ///
    /// `cost` is the estimated space that the request needs, in bytes. It is 0 for a request that adds no data, which
    /// is accepted even if the store is full.
    ///
    /// # Errors
    /// [`api::Error::NoSpace`].
    pub fn check_quota(&self, cost: i64) -> Result<(), Error> {
        let Some(quota) = self.shared.config.store.quota_bytes.filter(|_| cost != 0) else {
            return Ok(());
        };
        let size = self.shared.file_bytes();
        let bytes = u64::try_from(cost).unwrap_or_default();
        if self.shared.has_space(bytes, quota) || self.expects_compaction(bytes) {
            return Ok(());
        }
        self.shared.rejected_for_space.set_file_bytes(size);
        if !is_active(&self.shared) {
            // This wakes `tasks/space.rs`. The closure does nothing, because the caller sends the response itself, through
            // `after_nospace_alarm`.
            self.shared.rejected_for_space.add(Box::new(|| {}));
        }
        Err(api::Error::NoSpace.into())
    }

    /// Returns the size of the store, including what is not written yet. This is much cheaper than [`Server::status`].
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        self.shared.size_bytes()
    }

    /// Returns true while puts should wait, because history that is about to be freed fills the quota.
    #[must_use]
    pub fn is_making_room(&self) -> bool {
        let quota = self.shared.config.store.quota_bytes;
        quota.is_some_and(|quota| self.shared.file_bytes() >= quota)
            && (self.shared.is_making_room() || self.expects_compaction(0))
    }

    /// Delays the response to a request that [`Server::check_quota`] has rejected. Calls `respond` as soon as the
    /// NOSPACE alarm is active, its activation has failed, or the member stops. If the alarm is already active, the
    /// call happens at once. `respond` must not block.
    pub fn after_nospace_alarm(&self, respond: impl FnOnce() + Send + 'static) {
        match is_active(&self.shared) {
            true => respond(),
            false => self.shared.rejected_for_space.add(Box::new(respond)),
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::config::{Config, RequestConfig, StoreConfig};
    use crate::server::Server;
    use api::etcdserverpb::{InternalRaftRequest, PutRequest};
    use std::time::Duration;
    use testkit::Logs;
    use tokio::sync::oneshot;
    use tokio::time::{sleep, timeout};
    use tracing::Level;

    #[tokio::test]
    async fn a_full_store_accepts_only_requests_without_cost() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let data_dir = dir.path().to_owned();
        let config = Config {
            data_dir,
            store: StoreConfig { quota_bytes: Some(1), ..<_>::default() },
            ..Config::default()
        };
        let server = Server::start(config).await.expect("the directory is new");
        assert!(server.ready().await);
        assert_eq!(server.check_quota(1), Err(api::Error::NoSpace.into()));
        // A transaction that only deletes keys has a cost of 0. Clients need it to free space.
        assert_eq!(server.check_quota(0), Ok(()));
        // The rejected request also activates the alarm.
        let activated = async {
            while server.alarms().is_empty() {
                sleep(Duration::from_millis(1)).await;
            }
        };
        timeout(Duration::from_secs(20), activated).await.expect("the alarm is activated");
        server.stop().await;
    }

    #[tokio::test]
    async fn with_tenants_the_history_does_not_fill_the_quota_unless_that_is_turned_off() {
        for with_tenants in [true, false] {
            let dir = tempfile::tempdir().expect("a temporary directory");
            let store = StoreConfig {
                quota_bytes: Some(10_000_000),
                compact_near_quota_with_tenants: with_tenants,
                ..<_>::default()
            };
            let config = Config { data_dir: dir.path().to_owned(), store, ..Config::default() };
            let server = Server::start(config).await.expect("the directory is new");
            assert!(server.ready().await);
            let put = async |key: &'static str, len: usize| {
                let put =
                    PutRequest { key: key.into(), value: vec![0; len].into(), ..<_>::default() };
                let request = InternalRaftRequest { put: Some(put), ..<_>::default() };
                server.propose(request).await.expect("a valid put");
            };

            for _ in 0..5 {
                put("/a/status", 1_000_000).await;
            }
            assert!(!server.compacts_near_quota() && !server.expects_compaction(7_000_000));

            put("__quorate/tenants/a", 1).await;
            assert_eq!(server.compacts_near_quota(), with_tenants);
            // The history has 4 MB. The first request fits without it, and the second one does not.
            assert_eq!(server.expects_compaction(7_000_000), with_tenants);
            assert!(!server.expects_compaction(15_000_000));
            server.stop().await;
        }
    }

    #[tokio::test]
    async fn the_alarm_ends_if_the_store_shrinks_before_its_activation() {
        let (dir, quota) = (tempfile::tempdir().expect("a temporary directory"), 1_000_000);
        let config = Config {
            data_dir: dir.path().to_owned(),
            store: StoreConfig { quota_bytes: Some(quota), ..<_>::default() },
            ..Config::default()
        };
        let server = Server::start(config).await.expect("the directory is new");
        assert!(server.ready().await);
        server.shared.rejected_for_space.set_file_bytes(quota);
        let (sender, activated) = oneshot::channel();
        server.after_nospace_alarm(move || sender.send(()).expect("the test waits"));
        assert_eq!(activated.await, Ok(()));
        let cleared = async {
            while !server.alarms().is_empty() {
                sleep(Duration::from_millis(1)).await;
            }
        };
        timeout(Duration::from_secs(20), cleared).await.expect("the alarm is cleared");
        server.stop().await;
    }

    #[tokio::test]
    async fn rejected_requests_get_a_response_if_the_alarm_cannot_be_activated() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        // No request is small enough, not even the one that activates the alarm.
        let config = Config {
            data_dir: dir.path().to_owned(),
            requests: RequestConfig { max_request_bytes: 1, ..<_>::default() },
            ..Config::default()
        };
        let server = Server::start(config).await.expect("the directory is new");
        let (sender, responded) = oneshot::channel();
        let logs = Logs::record("quorate_server");
        server.after_nospace_alarm(move || sender.send(()).expect("the test waits"));
        assert_eq!(responded.await, Ok(()));
        let warnings = logs.take(Level::WARN);
        let failed = "failed to raise the NOSPACE alarm error=\"etcdserver: request is too large\"";
        assert!(warnings.iter().any(|line| line == failed), "{warnings:?}");
        assert!(server.alarms().is_empty());
        server.stop().await;
    }
}
