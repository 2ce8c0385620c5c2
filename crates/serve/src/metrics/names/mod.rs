//! Writes the metrics of a member, with etcd's names. This file has the metrics of the member's identity, of raft and
//! of requests. The submodules have the other groups.
//!
//! Compat: the types, labels and help texts are also etcd's, even where they look like mistakes: for example the label
//! `Reason`, gauges whose names end in `_total`, and "v2 apply".

mod backup;
mod clients;
mod constant;
mod peers;
pub(super) mod repairs;
mod store;
pub(super) mod usage;

use super::RUNTIME;
use super::text::{Family, Page};
use api::etcdserverpb::AlarmType;
use api::version::VERSION;
use apply::Op;
use server::metrics::{Counter, Histogram, Metrics, OutcomeHistograms, OutcomesByRequest};
use server::{Config, Server};

/// Returns each of etcd's feature gates with its name, its maturity (the label `stage`), and whether it is enabled.
/// Gates without a field in `Config` have etcd's default.
fn features(config: &Config) -> [(&'static str, &'static str, bool); 11] {
    [
        ("AllAlpha", "ALPHA", false),
        ("AllBeta", "BETA", false),
        ("CompactHashCheck", "ALPHA", config.corruption.check_compactions),
        ("FastLeaseKeepAlive", "BETA", true),
        ("InitialCorruptCheck", "ALPHA", config.corruption.check_at_start),
        ("LeaseCheckpoint", "ALPHA", config.requests.lease_checkpoints),
        ("LeaseCheckpointPersist", "ALPHA", false),
        ("PriorityRequest", "ALPHA", false),
        ("SetMemberLocalAddr", "ALPHA", config.peers.local_address.is_some()),
        ("StopGRPCServiceOnDefrag", "ALPHA", false),
        ("TxnModeWriteWithSharedBuffer", "BETA", true),
    ]
}

pub(super) fn render(page: &mut Page, server: &Server) {
    let metrics = server.metrics();
    identity(page, server);
    learners_auth_and_alarms(page, server, metrics);
    raft(page, server, metrics);
    requests(page, metrics);
    store::disk(page, metrics);
    store::snapshots(page, metrics);
    store::operations(page, metrics);
    store::sizes(page, server, metrics);
    store::compactions(page, metrics);
    clients::watches(page, metrics);
    clients::leases(page, metrics);
    peers::peers(page, server, metrics);
    repairs::render(page, &server.repairs().status());
    backup::render(page, &server.backup_status().unwrap_or_default());
    constant::constant_metrics(page);
}

/// Writes the versions, the id and the features of the member.
fn identity(page: &mut Page, server: &Server) {
    let cluster = server.cluster();
    page.family(
        "etcd_cluster_version",
        "gauge",
        "Which version is running. 1 for 'cluster_version' label with current cluster version",
        |family| {
            if let Some(version) = cluster.version() {
                let text = version.to_string();
                // The metric contains only the major and the minor version.
                let short = text.rsplit_once('.').map_or(&*text, |(short, _)| short);
                family.sample(&[("cluster_version", short)], 1.0);
            }
        },
    );
    page.family(
        "etcd_server_version",
        "gauge",
        "Which version is running. 1 for 'server_version' label with current version.",
        |family| family.sample(&[("server_version", VERSION)], 1.0),
    );
    page.family(
        "quorate_server_version",
        "gauge",
        "Which release of Quorate is running. 1 for 'version' label with current release.",
        |family| family.sample(&[("version", api::version::QUORATE_VERSION)], 1.0),
    );
    // Compat: the metric exists as in etcd, but its label has a placeholder instead of a Go version.
    page.family(
        "etcd_server_go_version",
        "gauge",
        "Which Go version server is running with. 1 for 'server_go_version' label with current version.",
        |family| family.sample(&[("server_go_version", RUNTIME)], 1.0),
    );
    page.family(
        "etcd_server_id",
        "gauge",
        "Server or member ID in hexadecimal format. 1 for 'server_id' label with current ID.",
        |family| family.sample(&[("server_id", &member::format_id(server.id()))], 1.0),
    );
    page.family(
        "etcd_server_feature_enabled",
        "gauge",
        "Whether or not a feature is enabled. 1 is enabled, 0 is not.",
        |family| {
            for (name, stage, is_on) in features(server.config()) {
                family.sample(&[("name", name), ("stage", stage)], bool_value(is_on));
            }
        },
    );
}

fn learners_auth_and_alarms(page: &mut Page, server: &Server, metrics: &Metrics) {
    let status = server.status();
    page.gauge(
        "etcd_server_is_learner",
        "Whether or not this member is a learner. 1 if is, 0 otherwise.",
        bool_value(status.is_learner),
    );
    page.counter(
        "etcd_server_learner_promote_successes",
        "The total number of successful learner promotions while this member is leader.",
        metrics.promotions.get(),
    );
    page.family(
        "etcd_server_learner_promote_failures",
        "counter",
        "The total number of failed learner promotions (likely learner not ready) while this member is leader.",
        |family| {
            for (reason, count) in metrics.promotion_failures() {
                family.sample(&[("Reason", &reason)], float(count));
            }
        },
    );
    page.gauge(
        "etcd_debugging_auth_revision",
        "The current revision of auth store.",
        float(server.auth().revision()),
    );
    page.family(
        "etcd_debugging_server_alarms",
        "gauge",
        "Alarms for every member in cluster. 1 for 'server_id' label with current ID. 2 for 'alarm_type' label with type of this alarm",
        |family| {
            let active = server.alarms();
            // `metrics.alarms()` has every alarm that was active at any time since the start. Compat: as in etcd, a
            // deactivated alarm remains on the page, with the value 0.
            for (member, kind) in metrics.alarms() {
                let is_active =
                    active.iter().any(|alarm| (alarm.member_id, alarm.alarm) == (member, kind));
                let name = AlarmType::try_from(kind).map(|kind| kind.as_str_name());
                let (name, id) = (name.unwrap_or("UNKNOWN"), member::format_id(member));
                family.sample(&[("alarm_type", name), ("server_id", &id)], bool_value(is_active));
            }
        },
    );
}

fn raft(page: &mut Page, server: &Server, metrics: &Metrics) {
    let status = server.status();
    page.gauge(
        "etcd_server_has_leader",
        "Whether or not a leader exists. 1 is existence, 0 is not.",
        bool_value(status.lead != 0),
    );
    page.gauge(
        "etcd_server_is_leader",
        "Whether or not this member is a leader. 1 if is, 0 otherwise.",
        bool_value(server.leads()),
    );
    let counters: [(_, _, &Counter); 6] = [
        (
            "etcd_server_leader_changes_seen_total",
            "The number of leader changes seen.",
            &metrics.leader_changes,
        ),
        (
            "etcd_server_heartbeat_send_failures_total",
            "The total number of leader heartbeat send failures (likely overloaded from slow disk).",
            &metrics.late_heartbeats,
        ),
        (
            "etcd_server_proposals_failed_total",
            "The total number of failed proposals seen.",
            &metrics.proposals_failed,
        ),
        (
            "etcd_server_slow_apply_total",
            "The total number of slow apply requests (likely overloaded from slow disk).",
            &metrics.slow_applies,
        ),
        (
            "etcd_server_slow_read_indexes_total",
            "The total number of pending read indexes not in sync with leader's or timed out read index requests.",
            &metrics.reads_slow,
        ),
        (
            "etcd_server_read_indexes_failed_total",
            "The total number of failed read indexes seen.",
            &metrics.reads_failed,
        ),
    ];
    for (name, help, counter) in counters {
        page.counter(name, help, counter.get());
    }
    page.gauge(
        "etcd_server_proposals_committed_total",
        "The total number of consensus proposals committed.",
        float(status.committed),
    );
    page.gauge(
        "etcd_server_proposals_applied_total",
        "The total number of consensus proposals applied.",
        float(status.applied),
    );
    page.gauge(
        "etcd_server_proposals_pending",
        "The current number of pending proposals to commit.",
        float(server.pending() as u64),
    );
    page.gauge(
        "etcd_server_snapshot_apply_in_progress_total",
        "1 if the server is applying the incoming snapshot. 0 if none.",
        signed(metrics.snapshot_applying.get()),
    );
}

/// Writes the durations of requests.
fn requests(page: &mut Page, metrics: &Metrics) {
    page.family(
        "etcd_server_apply_duration_seconds",
        "histogram",
        "The latency distributions of v2 apply called by backend.",
        |family| by_op(family, "op", &metrics.applies, Some("v3")),
    );
    page.family(
        "etcd_server_range_duration_seconds",
        "histogram",
        "The latency distributions of txn.Range",
        |family| {
            for_each_outcome(&metrics.ranges, |success, histogram| {
                family.histogram(&[("success", success)], histogram);
            });
        },
    );
    page.family(
        "etcd_server_request_duration_seconds",
        "histogram",
        "Response latency distribution in seconds for each type.",
        |family| {
            by_op(family, "type", &metrics.requests, None);
            for_each_outcome(&metrics.read_only_txns, |success, histogram| {
                family.histogram(&[("success", success), ("type", "ReadonlyTxn")], histogram);
            });
        },
    );
}

/// Writes a histogram for each kind of request and each outcome, except for histograms without observations. `label` is
/// the name of the label that contains the kind. `version` is the value of the label `version`; `None` omits it.
fn by_op(family: &mut Family, label: &str, all: &OutcomesByRequest, version: Option<&str>) {
    for op in Op::ALL {
        for_each_outcome(all.of(*op), |success, histogram| {
            let mut labels = vec![(label, op.name()), ("success", success)];
            labels.extend(version.map(|version| ("version", version)));
            labels.sort_unstable();
            family.histogram(&labels, histogram);
        });
    }
}

/// Calls `write` for each histogram that has observations, with the value of the label `success`. `good` has
/// the requests that succeeded, and `bad` those that failed.
fn for_each_outcome(outcomes: &OutcomeHistograms, mut write: impl FnMut(&str, &Histogram)) {
    for (success, histogram) in [("true", &outcomes.good), ("false", &outcomes.bad)] {
        if histogram.read().count > 0 {
            write(success, histogram);
        }
    }
}

fn bool_value(on: bool) -> f64 {
    if on { 1.0 } else { 0.0 }
}

#[allow(clippy::cast_precision_loss, reason = "samples are floats")]
fn float(number: u64) -> f64 {
    number as f64
}

/// Like [`float`], for a signed number.
#[allow(clippy::cast_precision_loss, reason = "samples are floats")]
fn signed(number: i64) -> f64 {
    number as f64
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::call::caller::Caller;
    use crate::methods::Method;
    use crate::services::auth;
    use crate::testing;
    use api::etcdserverpb::AuthRoleAddRequest;
    use server::config::{BootstrapConfig, PeerConfig, RequestConfig};

    #[tokio::test]
    async fn the_auth_revision_increases_with_each_role() {
        let (member, caller) = (testing::Member::start().await, Caller::default());
        let revision = || {
            let mut page = Page::default();
            render(&mut page, &member.server);
            let text = page.finish();
            let line = text.lines().find(|line| line.starts_with("etcd_debugging_auth_revision "));
            line.map(str::to_owned)
        };
        assert_eq!(revision().as_deref(), Some("etcd_debugging_auth_revision 1"));
        let call = member.call(&caller, Method::RoleAdd).await;
        let role = AuthRoleAddRequest { name: "a".into() };
        auth::role_add(call, role).await.expect("a new role");
        assert_eq!(revision().as_deref(), Some("etcd_debugging_auth_revision 2"));
        member.server.stop().await;
    }

    #[tokio::test]
    async fn failed_promotions_are_counted_by_their_reason() {
        let member = testing::Member::start().await;
        for _ in 0..2 {
            member.server.promote_member(7).await.map(drop).expect_err("there is no such member");
        }
        let mut page = Page::default();
        render(&mut page, &member.server);
        let line =
            "etcd_server_learner_promote_failures{Reason=\"etcdserver: member not found\"} 2";
        assert!(page.finish().lines().any(|found| found == line));
        member.server.stop().await;
    }

    /// The leader decides the cluster version. The second member of this cluster never responds, so there is no leader.
    #[tokio::test]
    async fn the_cluster_version_is_missing_until_it_is_decided() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
        let other = listener.local_addr().expect("a bound socket");
        let members = format!("default=http://localhost:2380,other=http://{other}");
        let initial_cluster = member::InitialCluster::parse(&members).expect("two members");
        let folder = tempfile::tempdir().expect("a temporary folder");
        let data_dir = folder.path().join("data");
        let config = Config {
            data_dir,
            bootstrap: BootstrapConfig { initial_cluster, ..<_>::default() },
            ..Config::default()
        };
        let server = Server::start(config).await.expect("the member starts");
        let mut page = Page::default();
        render(&mut page, &server);
        let text = page.finish();
        assert!(!text.contains("etcd_cluster_version{"), "{text}");
        assert!(text.contains("\netcd_server_has_leader 0\n"), "{text}");
        server.stop().await;
    }

    #[test]
    fn features_that_are_in_effect_are_reported_as_enabled() {
        let local_address = Some([127, 0, 0, 1].into());
        let config = Config {
            requests: RequestConfig { lease_checkpoints: true, ..<_>::default() },
            peers: PeerConfig { local_address, ..<_>::default() },
            ..Config::default()
        };
        for name in ["LeaseCheckpoint", "SetMemberLocalAddr"] {
            assert!(features(&config).contains(&(name, "ALPHA", true)), "{name}");
            assert!(features(&Config::default()).contains(&(name, "ALPHA", false)), "{name}");
        }
    }
}
