//! The task that publishes the name and client URLs of a member through the log. The member serves clients only
//! after that.

use crate::error::Error;
use crate::requests::etcd_3_4;
use crate::server::Server;
use crate::shared::Shared;
use crate::users::RootPassword;
use api::etcdserverpb::InternalRaftRequest;
use api::membershippb::{Attributes, ClusterMemberAttrSetRequest};
use go::format_duration;
use member::Version;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Time after a failure until a member tries again to publish its name and URLs. The member tries earlier if it
/// applies an entry.
const PUBLISH_RETRY_PERIOD: Duration = Duration::from_secs(1);

limits::limit! {
    /// Time between two checks whether the cluster still has a member of etcd 3.4. The leader checks the cluster's
    /// version at the same interval.
    const UPGRADE_CHECK_PERIOD: Duration = Duration::from_secs(4), random_min Duration::from_millis(1);
}

/// Publishes the member's name and client URLs through the log, and tries again until that succeeds. `joined_version`
/// is the version of the cluster that a new member joins; `None` if the member does not join, or the version is
/// unknown.
///
/// The entry is normally a `ClusterMemberAttrSetRequest`, but a member of etcd 3.4 panics if it applies one. So while
/// the cluster may have such a member, the task proposes a request of the v2 API instead. It then keeps running, and
/// proposes a `ClusterMemberAttrSetRequest` after the upgrade.
pub(crate) async fn run(
    server: Server,
    joined_version: Option<Version>,
    root_password: Option<RootPassword>,
) {
    let mut applied = server.shared.applied.subscribe();
    // A learner that refuses to join must leave no trace. The sender lives as long as the member.
    while server.shared.join_gate.is_closed() && server.cluster().member(server.id()).is_none() {
        let _ = applied.changed().await;
    }
    failpoint::hit("beforePublishing");
    let must_publish_again = loop {
        // Any `Ok` means that the name and URLs are published. Its value is `must_publish_again`.
        let result = tokio::select! {
            // If a snapshot contains the name and URLs, a read is enough. It waits for the writes during the transfer.
            biased;
            // Always publish again after a snapshot. The entry that set the name and URLs may have used the v2 API,
            // even if the cluster's version has increased since then.
            () = published_by_snapshot(&server.shared) => server.linearizable().await.map(|()| true),
            result = propose_attributes(&server, joined_version) => result,
        };
        match result {
            Ok(must_publish_again) => break must_publish_again,
            Err(Error::Api(api::Error::Stopped)) => return,
            Err(error) => {
                // Manual (peers): The cluster had no leader or no quorum for a moment, or was overloaded. The member tries
                // again.
                // Remedy: If the line is repeated, check the network, and start the missing members.
                tracing::warn!(
                    error = go::error_text(&error),
                    "failed to publish local member to cluster through raft"
                )
            }
        }
        // A restarted member rejects requests while it has many entries to apply. So each applied batch is a reason
        // to try again.
        tokio::select! {
            _ = applied.changed() => {}
            () = sleep(PUBLISH_RETRY_PERIOD) => {}
        }
    };
    // Clients of a ready member expect that the cluster has a version. A cluster with a single member decides its
    // version at once, so wait for it.
    while server.cluster().members().len() == 1 && server.cluster().version().is_none() {
        // This cannot fail, because the sender lives as long as the member.
        let _ = applied.changed().await;
    }
    // `unchecked` is true while the store may contain writes whose permissions were not checked. The first version of
    // Quorate applied such writes, while the other members rejected them. To detect this, `corruption/unchecked.rs`
    // compares the keys with those of the other members, and then clears the flag. Serve no clients before that.
    let _ = server.shared.comparison.unchecked.subscribe().wait_for(|unchecked| !unchecked).await;
    server.shared.due_raise.released().await;
    if let Some(password) = root_password {
        password.require_authentication(&server).await;
    }
    server.shared.life.ready.send_replace(true);
    let config = &server.shared.config;
    tracing::info!(
        local_member_id = identity::format_id(server.shared.id),
        local_member_attributes = format!(
            "{{Name:{} ClientURLs:[{}]}}",
            config.name,
            config.advertise_client_urls.join(" ")
        ),
        cluster_id = identity::format_id(server.shared.cluster_id),
        publish_timeout = format_duration(config.request_timeout()),
        "published local member to cluster through raft"
    );
    if must_publish_again {
        publish_again(&server).await;
    }
}

/// Waits until this member has installed a snapshot from the leader, and the list of members has its name and URLs. If
/// the snapshot includes the proposed entry, this member never applies that entry, so the proposal receives no result.
async fn published_by_snapshot(shared: &Shared) {
    // `installed` is the index of the last installed snapshot, or 0 if there is none.
    let is_in_snapshot =
        |_: &u64| shared.snapshots.installed.load(Ordering::Acquire) > 0 && is_published(shared);
    // This cannot fail, because the sender lives as long as the member.
    let _ = shared.applied.subscribe().wait_for(is_in_snapshot).await;
}

/// Returns true if this member's name and client URLs are in the list of members, as last applied here.
fn is_published(shared: &Shared) -> bool {
    let config = &shared.config;
    shared.cluster().member(shared.id).is_some_and(|own| {
        own.name == config.name && own.client_urls == config.advertise_client_urls
    })
}

/// Returns the request that publishes this member's name and client URLs.
pub(crate) fn attributes_request(shared: &Shared) -> InternalRaftRequest {
    let (name, client_urls) =
        (shared.config.name.clone(), shared.config.advertise_client_urls.clone());
    let member_attributes = Some(Attributes { name, client_urls });
    let set = ClusterMemberAttrSetRequest { member_id: shared.id, member_attributes };
    InternalRaftRequest { cluster_member_attr_set: Some(set), ..InternalRaftRequest::default() }
}

/// Proposes the name and client URLs of this member, and waits until they are applied. Returns true if the entry used
/// the v2 API, and must therefore be published again after the upgrade from etcd 3.4.
async fn propose_attributes(
    server: &Server,
    joined_version: Option<Version>,
) -> Result<bool, Error> {
    // Use the v2 API only if a member may run etcd 3.4. `has_older_members` cannot decide that here, because it returns
    // false until this member knows the cluster's version.
    if !server.find_older_members(joined_version).await? {
        let request = attributes_request(&server.shared);
        return server.propose(request).await.map(|_| false);
    }
    etcd_3_4::propose_attributes(server)?;
    let shared = &server.shared;
    // The form for etcd 3.4 is a request of the v2 API, which has no result. So wait for a read, which shows that the
    // member has caught up, and then until the entry is applied.
    let published = async {
        server.linearizable().await?;
        // This cannot fail, because the sender lives as long as the member.
        let _ = shared.applied.subscribe().wait_for(|_| is_published(shared)).await;
        Ok(true)
    };
    let published = timeout(shared.config.request_timeout(), published).await;
    published.unwrap_or(Err(api::Error::Timeout.into()))
}

/// Proposes the name and client URLs of this member again, once no member runs etcd 3.4: members of etcd 3.7 ignore the
/// earlier request, which used the v2 API.
async fn publish_again(server: &Server) {
    loop {
        sleep(UPGRADE_CHECK_PERIOD.get()).await;
        if server.has_older_members() {
            continue;
        }
        match propose_attributes(server, None).await {
            Ok(false) | Err(Error::Api(api::Error::Stopped)) => return,
            Ok(true) | Err(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Config, RequestConfig};
    use crate::peer_api::mock::MockMember;
    use crate::simulated::testing::SingleMember;
    use api::membershippb::ClusterVersionSetRequest;
    use apply::Op;

    async fn set_cluster_version(server: &Server, version: &str) {
        let cluster_version_set = Some(ClusterVersionSetRequest { ver: version.to_owned() });
        let request = InternalRaftRequest { cluster_version_set, ..<_>::default() };
        server.propose(request).await.expect("the version is valid");
    }

    #[tokio::test]
    async fn a_member_publishes_its_name_again_once_no_member_runs_etcd_3_4() {
        let _limit = UPGRADE_CHECK_PERIOD.set(Duration::from_millis(1));
        let learner = MockMember::start(|_, _| (404, Vec::new()));
        let (_dir, server) = learner.start_real_leader().await;
        let rename = async || {
            let member_attributes = Some(Attributes { name: "other".to_owned(), ..<_>::default() });
            let set = ClusterMemberAttrSetRequest { member_id: server.id(), member_attributes };
            let request =
                InternalRaftRequest { cluster_member_attr_set: Some(set), ..<_>::default() };
            server.propose(request).await.expect("the member exists");
        };
        let op = Op::of(&attributes_request(&server.shared));
        // Returns the number of successful `ClusterMemberAttrSetRequest`s, including those of `rename`. `good` is the
        // histogram of their durations.
        let request_count = || server.metrics().requests.of(op).good.read().count;
        set_cluster_version(&server, "3.4.0").await;
        rename().await;
        let before = request_count();
        assert_eq!(propose_attributes(&server, None).await, Ok(true));
        assert!(is_published(&server.shared));
        assert_eq!(request_count(), before, "the member must use the v2 API for etcd 3.4");
        rename().await;
        tokio::join!(publish_again(&server), set_cluster_version(&server, "3.7.0"));
        assert!(is_published(&server.shared));
        assert_eq!(request_count(), before + 2, "`rename` and `publish_again` have sent one each");
        server.stop().await;
    }

    #[tokio::test]
    async fn a_name_from_a_snapshot_is_published_again_once_no_member_runs_etcd_3_4() {
        let _limit = UPGRADE_CHECK_PERIOD.set(Duration::from_millis(1));
        let learner = MockMember::start(|_, _| (404, Vec::new()));
        let (_dir, server) = learner.start_real_leader().await;
        let op = Op::of(&attributes_request(&server.shared));
        let request_count = || server.metrics().requests.of(op).good.read().count;
        // The member's name is already in the list of members. Pretend that it came from an installed snapshot.
        server.shared.snapshots.installed.store(1, Ordering::Release);
        for version_in_snapshot in ["3.4.0", "3.7.0"] {
            set_cluster_version(&server, version_in_snapshot).await;
            let before = request_count();
            tokio::join!(run(server.clone(), None, None), set_cluster_version(&server, "3.7.0"));
            assert_eq!(request_count(), before + 1, "{version_in_snapshot}");
        }
        server.stop().await;
    }

    #[tokio::test]
    async fn a_snapshot_alone_does_not_make_a_member_ready() {
        let other = MockMember::start(|_, _| (404, Vec::new()));
        let (_dir, running) = other.start_real_follower().await;
        let mut single = SingleMember::start(Config::default());
        let server = single.handle(&running);
        let cluster_version_set = Some(ClusterVersionSetRequest { ver: "3.7.0".to_owned() });
        single
            .propose(InternalRaftRequest { cluster_version_set, ..<_>::default() })
            .expect("the version is valid");
        single.propose(attributes_request(&server.shared)).expect("the member exists");
        server.shared.snapshots.installed.store(1, Ordering::Release);
        server.shared.life.ready.send_replace(false);
        // No read is confirmed, because nothing runs the simulated member.
        server.shared.raft.has_local_reads.store(false, Ordering::Release);
        let publish = run(server.clone(), None, None);
        timeout(Duration::from_millis(100), publish).await.expect_err("it waits");
        assert!(!*server.shared.life.ready.borrow());
        running.stop().await;
    }

    #[tokio::test]
    async fn a_member_serves_no_client_before_a_due_raise() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let config = Config { data_dir: dir.path().to_owned(), ..Config::default() };
        let server = Server::start(config).await.expect("the disk works");
        assert!(server.ready().await);
        server.shared.life.ready.send_replace(false);
        server.shared.due_raise.hold_clients();

        // `has_data` also returns once the member is ready.
        let publish = tokio::spawn(run(server.clone(), None, None));
        timeout(Duration::from_millis(300), server.has_data()).await.expect_err("it waits");

        server.shared.due_raise.release_clients();
        assert!(server.has_data().await);
        publish.await.expect("the task does not panic");
        server.stop().await;
    }

    #[tokio::test]
    async fn a_restarted_member_publishes_its_new_client_urls() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        for port in ["1", "2"] {
            let advertise_client_urls = vec![format!("http://h:{port}")];
            let data_dir = dir.path().to_owned();
            let config = Config { data_dir, advertise_client_urls, ..Config::default() };
            let server = Server::start(config.clone()).await.expect("the disk works");
            assert!(server.ready().await);
            let cluster = server.cluster();
            let own = cluster.member(server.id()).expect("the cluster contains this member");
            assert_eq!(own.client_urls, config.advertise_client_urls);
            server.stop().await;
        }
    }

    #[tokio::test]
    async fn publish_again_retries_after_an_error() {
        let other = MockMember::start(|_, _| (404, Vec::new()));
        let (_dir, running) = other.start_real_follower().await;
        // The request with this URL is too large, so each attempt fails.
        let advertise_client_urls = vec![format!("http://{}:1", "h".repeat(100))];
        let config = Config {
            advertise_client_urls,
            requests: RequestConfig { max_request_bytes: 60, ..<_>::default() },
            ..Config::default()
        };
        let mut single = SingleMember::start(config);
        let cluster_version_set = Some(ClusterVersionSetRequest { ver: "3.7.0".to_owned() });
        let request = InternalRaftRequest { cluster_version_set, ..<_>::default() };
        single.propose(request).expect("the version is valid");
        // `server` is a `Server` with the state of the simulated member. It borrows the transport of `running`.
        let server = single.handle(&running);
        let op = Op::of(&attributes_request(&server.shared));
        // This counts the failed attempts: like etcd, the metrics record a request that is too large as successful.
        let request_count = || server.metrics().requests.of(op).good.read().count;
        let before = request_count();
        tokio::time::pause();
        let two_attempts = UPGRADE_CHECK_PERIOD.get() * 5 / 2;
        timeout(two_attempts, publish_again(&server)).await.expect_err("all attempts fail");
        assert_eq!(request_count(), before + 2);
        tokio::time::resume();
        running.stop().await;
    }
}
