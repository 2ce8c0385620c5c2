//! Valid and invalid values of each flag.

use super::*;
use crate::discovery::{Service, Srv};
use crate::{Action, parse};
use server::AutoCompaction;
use testkit::Logs;
use tracing::Level;

fn raw(line: &str) -> RawSettings {
    match parse(line.split_whitespace().map(str::to_owned), []).expect("all flags are known") {
        Action::Run(raw) => raw,
        other => panic!("{line}: {other:?}"),
    }
}

fn checked(line: &str) -> Result<ServerSettings, ConfigError> {
    check(&raw(line))
}

fn config(line: &str) -> Config {
    checked(line).unwrap_or_else(|error| panic!("{line}: {error}")).config
}

#[test]
fn defaults_configure_a_single_member() {
    let checked = checked("").expect("defaults work");
    assert_eq!(checked.config, Config::default());
    assert_eq!(checked.client_urls[0].address.authority(), "127.0.0.1:2379");
    assert!(!checked.lock_memory);
    assert_eq!((checked.http_urls.len(), checked.metrics_urls.len()), (0, 0));
    assert_eq!(checked.access, Access::default());
    assert!(check(&raw("--memory-mlock")).expect("the flags are valid").lock_memory);
}

#[test]
fn stream_limits_and_keepalive_times_are_applied_with_their_defaults() {
    // Returns the limit of streams, and the keepalive minimum time, interval and timeout in milliseconds.
    let limits_of = |line: &str| {
        let limits = checked(line).unwrap_or_else(|error| panic!("{line}: {error}")).http2;
        let times =
            [limits.keepalive_min_time, limits.keepalive_interval, limits.keepalive_timeout];
        (limits.max_concurrent_streams, times.map(|time| time.as_millis()))
    };
    assert_eq!(limits_of(""), (u32::MAX, [5_000, 7_200_000, 20_000]));
    let line = "--max-concurrent-streams=7 --grpc-keepalive-min-time=1ms \
                --grpc-keepalive-interval=3s --grpc-keepalive-timeout=4ms";
    assert_eq!(limits_of(line), (7, [1, 3_000, 4]));
    // 0 streams means no limit. A time that is not positive selects grpc-go's default. The interval and the timeout
    // are replaced together, so the interval of 3 s is ignored.
    let not_positive = "--max-concurrent-streams=0 --grpc-keepalive-min-time=0 \
                        --grpc-keepalive-interval=3s --grpc-keepalive-timeout=-1s";
    assert_eq!(limits_of(not_positive), (u32::MAX, [300_000, 7_200_000, 20_000]));
    // The interval is at least one second.
    assert_eq!(limits_of("--grpc-keepalive-interval=1ms").1[1], 1_000);
}

#[test]
fn http_urls_access_lists_and_warning_durations_are_applied() {
    let line = "--listen-client-http-urls=http://127.0.0.1:1 --metrics=extensive \
                --listen-metrics-urls=http://127.0.0.1:2,http://localhost:3 \
                --host-whitelist=a.example,b.example --cors=http://a.example:80 \
                --warning-apply-duration=1s --warning-unary-request-duration=1us";
    let checked = checked(line).expect("the flags are valid");
    let addresses = |urls: &[Url]| -> Vec<_> {
        urls.iter().map(|url| url.address.authority().to_owned()).collect()
    };
    assert_eq!(addresses(&checked.http_urls), ["127.0.0.1:1"]);
    assert_eq!(addresses(&checked.metrics_urls), ["127.0.0.1:2", "127.0.0.1:3"]);
    assert!(checked.extensive_metrics);
    assert_eq!(checked.access.hosts, set_of("a.example,b.example"));
    assert_eq!(checked.access.origins, set_of("http://a.example:80"));
    assert_eq!(checked.config.requests.warning_apply, Duration::from_secs(1));
    assert_eq!(checked.config.requests.warning_request, Duration::from_micros(1));
}

#[test]
fn the_console_is_off_by_default_and_configured_by_its_flags() {
    assert_eq!(checked("").expect("the flags are valid").console, ConsoleSettings::default());
    let line = "--listen-console-urls=http://127.0.0.1:4,http://[::1]:4 \
                --console-hosts=Console.example,b.example --console-allow-without-auth";
    let console = checked(line).expect("the flags are valid").console;
    assert_eq!((console.urls.len(), console.allows_without_auth), (2, true));
    assert_eq!(console.hosts, set_of("b.example,console.example"));
}

#[test]
fn the_audit_log_is_off_by_default_and_configured_by_its_flags() {
    assert_eq!(checked("").expect("the flags are valid").audit, None);
    let line = "--audit-log=a.log --audit-log-on-error=reject \
                --log-rotation-config-json={\"maxsize\":2}";
    let audit =
        checked(line).expect("the flags are valid").audit.expect("the audit log is enabled");
    assert_eq!((audit.path, audit.rejects_on_error), ("a.log".into(), true));
    assert_eq!(audit.rotation.max_bytes, 2 << 20);
}

#[test]
fn audit_log_on_error_is_checked_in_a_configuration_file() {
    let rejects_on_error = |value: &str| {
        let text = format!("audit-log: a.log\naudit-log-on-error: {value}\n");
        let settings = crate::file::parse(&text, "a.yaml").expect("valid YAML");
        let settings = check(&settings).map_err(|error| error.flag);
        settings.map(|settings| settings.audit.expect("the audit log is enabled").rejects_on_error)
    };
    assert_eq!(rejects_on_error("continue"), Ok(false));
    assert_eq!(rejects_on_error("Reject"), Ok(true));
    assert_eq!(rejects_on_error("refuse"), Err(Flag::AuditLogOnError));
}

#[test]
fn timeouts_between_members_are_never_below_the_default() {
    let config = checked("--raft-read-timeout=-1s --raft-write-timeout=7s")
        .expect("both timeouts are accepted")
        .config;
    assert_eq!(config.peers.read_timeout, Duration::from_secs(5));
    assert_eq!(config.peers.write_timeout, Duration::from_secs(7));
}

/// Each row has a command line, and the flag that the error must name.
#[test]
fn invalid_values_are_rejected() {
    let rejects = |line: &str, want: &str| {
        assert_eq!(checked(line).map_err(|error| error.flag.name()), Err(want), "{line}");
    };
    // The election timeout must be between five heartbeat intervals (500 ms by default) and 50,000 ms.
    rejects("--election-timeout=400", "election-timeout");
    rejects("--election-timeout=50001", "election-timeout");
    rejects("--heartbeat-interval=0", "heartbeat-interval");
    rejects("--listen-client-urls=http://127.0.0.1:1", "advertise-client-urls");
    // The host of a URL to listen on must be an IP address or `localhost`.
    rejects("--listen-peer-urls=https://example.com:1", "listen-peer-urls");
    rejects("--listen-peer-urls=http://example.com:1", "listen-peer-urls");
    rejects("--initial-cluster=a=b", "initial-cluster");
    rejects("--initial-advertise-peer-urls=http://:1", "initial-advertise-peer-urls");
    rejects("--advertise-client-urls=http://:1", "advertise-client-urls");
    rejects("--compaction-sleep-interval=-1s", "compaction-sleep-interval");
    rejects("--compaction-batch-limit=-1", "compaction-batch-limit");
    rejects("--max-learners=-1", "max-learners");
    rejects("--auto-compaction-mode=x", "auto-compaction-mode");
    rejects("--auto-compaction-retention=x", "auto-compaction-retention");
    rejects("--auto-compaction-retention=-1h", "auto-compaction-retention");
    // This gate requires the gate `LeaseCheckpoint`.
    rejects("--feature-gates=LeaseCheckpointPersist=true", "feature-gates");
    rejects("--corrupt-check-time=-1s", "corrupt-check-time");
    rejects("--compact-hash-check-time=0", "compact-hash-check-time");
    rejects("--metrics=some", "metrics");
    rejects("--listen-metrics-urls=http://example.com:1", "listen-metrics-urls");
    // The default of `--listen-client-urls` has the same address.
    rejects("--listen-client-http-urls=http://localhost:2379", "listen-client-http-urls");
    rejects("--listen-console-urls=http://example.com:1", "listen-console-urls");
    rejects("--console-hosts=https://a.example", "console-hosts");
    // `--audit-log` is missing.
    rejects("--audit-log-on-error=reject", "audit-log-on-error");
    rejects("--audit-log=a --log-rotation-config-json=x", "log-rotation-config-json");
    rejects("--cors=a.example", "cors");
    rejects("--initial-cluster=a", "initial-cluster");
    rejects("--listen-peer-urls=http://127.0.0.1:1?a", "listen-peer-urls");
    // The number does not fit into 32 bits.
    rejects("--self-signed-cert-validity=4294967296", "self-signed-cert-validity");
    rejects("--discovery-srv=a.example --initial-cluster=a=http://a:1", "discovery-srv");
    rejects("--discovery-token=t", "discovery-token");
    rejects(
        "--discovery-endpoints=http://a:1,,http://b:1 --discovery-token=t",
        "discovery-endpoints",
    );
    let error = checked("--auto-compaction-retention=5x").expect_err("x is not a unit of time");
    let reason = r#"time: unknown unit "x" in duration "5x""#;
    assert_eq!(error.text, format!("error parsing CompactionRetention: {reason}"));
}

/// Each row has a command line, and the change that it makes to the default configuration. `|_| {}` means that the
/// flags are accepted and change nothing. Flags for settings outside of `Config` have tests of their own.
#[test]
fn all_flags_are_applied() {
    let default = Config::default();
    let sets = |line: &str, change: &dyn Fn(&mut Config)| {
        let mut want = default.clone();
        change(&mut want);
        assert_eq!(config(line), want, "{line}");
    };
    let millis = Duration::from_millis;
    sets("--data-dir=d", &|c| c.data_dir = "d".into());
    sets("--wal-dir=w", &|c| c.wal_dir = Some("w".into()));
    sets("--snapshot-count=7", &|c| c.raft.snapshot_count = 7);
    sets("--snapshot-catchup-entries=7", &|c| c.raft.snapshot_catch_up_entries = 7);
    // `election_ticks` is the election timeout (default: 1000 ms) divided by the heartbeat interval (default: 100 ms).
    sets("--heartbeat-interval=50", &|c| {
        (c.raft.heartbeat_interval, c.raft.election_ticks) = (millis(50), 20);
    });
    sets("--election-timeout=500", &|c| c.raft.election_ticks = 5);
    sets("--election-timeout=50000", &|c| c.raft.election_ticks = 500);
    sets("--initial-election-tick-advance=false", &|c| {
        c.raft.initial_election_tick_advance = false;
    });
    sets("--max-snapshots=0", &|c| c.raft.max_snapshots = usize::MAX);
    sets("--revision-floor=false", &|c| c.bootstrap.has_revision_floor = false);
    sets("--max-wals=3", &|c| c.raft.max_wals = 3);
    sets("--quota-backend-bytes=5", &|c| c.store.quota_bytes = Some(5));
    sets("--quota-backend-bytes=-1", &|c| c.store.quota_bytes = None);
    sets("--backend-batch-interval=1s", &|c| c.store.sync_period = millis(1000));
    sets("--backend-batch-limit=5", &|c| c.store.sync_records = 5);
    sets("--max-txn-ops=5", &|c| c.requests.max_txn_ops = 5);
    sets("--max-request-bytes=5", &|c| c.requests.max_request_bytes = 5);
    sets("--initial-cluster-state=existing", &|c| c.bootstrap.new_cluster = false);
    sets("--initial-cluster-state=auto", &|c| c.bootstrap.auto_join = true);
    sets("--repair=keep-id", &|c| c.repair = server::RepairMode::KeepId);
    sets("--memory-budget=1GiB", &|c| {
        (c.requests.memory_budget, c.requests.watch_bytes_min) = (1 << 30, 0)
    });
    sets("--compact-near-quota", &|c| c.store.compact_near_quota = true);
    sets("--compact-near-quota=false", &|c| c.store.compact_near_quota_with_tenants = false);
    sets("--repair=off", &|c| c.repair = server::RepairMode::Off);
    sets("--force-new-cluster", &|c| c.bootstrap.force_new_cluster = true);
    sets("--initial-cluster-token=t", &|c| c.bootstrap.initial_cluster_token = "t".into());
    sets("--advertise-client-urls=http://a:1", &|c| {
        c.advertise_client_urls = vec!["http://a:1".into()];
    });
    sets("--strict-reconfig-check=false", &|c| c.raft.strict_reconfig_check = false);
    sets("--snapshot-count=0 --snapshot-catchup-entries=0", &|_| {});
    sets("--pre-vote=false", &|c| c.raft.pre_vote = false);
    sets("--max-learners=2", &|c| c.raft.max_learners = 2);
    sets("--compaction-batch-limit=5", &|c| c.store.compaction_batch = 5);
    sets("--compaction-sleep-interval=5ms", &|c| c.store.compaction_pause = millis(5));
    sets("--watch-progress-notify-interval=1s", &|c| {
        c.requests.watch_progress_interval = millis(1000)
    });
    // The interval is at least 100 ms.
    sets("--watch-progress-notify-interval=1ms", &|c| {
        c.requests.watch_progress_interval = millis(100)
    });
    // This is only a threshold for a log line. The member never defragments at the start.
    sets("--bootstrap-defrag-threshold-megabytes=2", &|c| {
        c.store.defragment_at_start = Some(2 << 20);
    });
    sets("--unsafe-no-fsync", &|c| c.raft.unsafe_no_fsync = true);
    sets("--auth-recheck-watches=false", &|c| c.auth.recheck_watches = false);
    sets("--auto-compaction-mode=revision --auto-compaction-retention=9", &|c| {
        c.store.auto_compaction = Some(AutoCompaction::Revision(9));
    });
    sets("--auto-compaction-retention=2", &|c| {
        c.store.auto_compaction = Some(AutoCompaction::Periodic(millis(7_200_000)));
    });
    sets("--auto-compaction-retention=5m", &|c| {
        c.store.auto_compaction = Some(AutoCompaction::Periodic(millis(300_000)));
    });
    sets("--corrupt-check-time=5s", &|c| c.corruption.check_period = Some(millis(5000)));
    sets("--compact-hash-check-time=5s", &|c| c.corruption.compaction_check_period = millis(5000));
    sets("--feature-gates=CompactHashCheck=true", &|c| c.corruption.check_compactions = true);
    sets("--feature-gates=InitialCorruptCheck=true", &|c| c.corruption.check_at_start = true);
    sets("--v2-deprecation=gone", &|c| c.migration.drops_v2_keys = true);
    sets("--logger=zap --feature-gates=AllAlpha=false", &|_| {});
    sets("--bcrypt-cost=12 --auth-token-ttl=600", &|c| {
        (c.auth.bcrypt_cost, c.auth.token_ttl) = (12, millis(600_000));
    });
    // An unsupported cost and a lifetime of 0 select the defaults.
    sets("--bcrypt-cost=3 --auth-token-ttl=0", &|_| {});
    sets("--root-password-file=a", &|c| c.auth.root_password_file = Some("a".into()));
    sets("--client-cert-auth", &|c| c.auth.client_cert_auth = true);
    sets("--downgrade-check-time=10s", &|_| {});
    sets("--auto-compaction-retention=", &|_| {});
    // The peer URLs are sorted. The local address is their first IP address that is not a loopback address.
    let peer_urls =
        "--initial-advertise-peer-urls=http://localhost:1,http://127.0.0.1:1,http://10.0.0.1:1";
    sets(&format!("--feature-gates=SetMemberLocalAddr=true {peer_urls}"), &|c| {
        c.advertise_peer_urls = ["http://10.0.0.1:1", "http://127.0.0.1:1", "http://localhost:1"]
            .map(str::to_owned)
            .into();
        c.peers.local_address = Some([10, 0, 0, 1].into());
    });
    let peer_urls = "--initial-advertise-peer-urls=http://127.0.0.1:1,http://192.168.0.1:1";
    sets(&format!("--feature-gates=SetMemberLocalAddr=true {peer_urls}"), &|c| {
        c.advertise_peer_urls =
            ["http://127.0.0.1:1", "http://192.168.0.1:1"].map(str::to_owned).into();
        c.peers.local_address = Some([192, 168, 0, 1].into());
    });
    sets("--feature-gates=SetMemberLocalAddr=true", &|_| {});
}

/// The retention counts time or revisions, depending on the mode. A value that seems to be meant for the other mode is
/// accepted with a warning.
#[test]
fn probable_mistakes_in_the_retention_are_logged() {
    let logs = Logs::record("quorate_config");
    // In the default mode, a number without a unit counts hours. 4392 hours (183 days) is the highest value without a
    // warning.
    config("--auto-compaction-retention=4392");
    assert_eq!(logs.take(Level::WARN), [""; 0], "half a year is plausible");
    let hours = config("--auto-compaction-retention=5000").store.auto_compaction;
    assert_eq!(hours, Some(AutoCompaction::Periodic(Duration::from_secs(5000 * 3600))));
    let lines = logs.take(Level::WARN);
    assert!(lines[0].contains("set --auto-compaction-mode=revision"), "{lines:?}");
    let line = "--auto-compaction-mode=revision --auto-compaction-retention=0s";
    assert_eq!(config(line).store.auto_compaction, None);
    assert_eq!(logs.take(Level::WARN), [""; 0], "a retention of zero causes no warning");
    // In revision mode, the nanoseconds of a duration are used as the number of revisions.
    let line = "--auto-compaction-mode=revision --auto-compaction-retention=1us";
    assert_eq!(config(line).store.auto_compaction, Some(AutoCompaction::Revision(1000)));
    let lines = logs.take(Level::WARN);
    assert!(lines[0].ends_with("auto_compaction_retention=\"1us\" revisions=1000"), "{lines:?}");
}

#[test]
fn an_unsupported_cost_of_password_hashes_is_replaced_and_logged() {
    let logs = Logs::record("quorate_config");
    for (given, used) in [(3, 10), (4, 4), (31, 31), (32, 10), (u64::MAX, 10)] {
        assert_eq!(config(&format!("--bcrypt-cost={given}")).auth.bcrypt_cost, used, "{given}");
        let warning = format!(
            "use default bcrypt cost instead of the invalid given cost min_cost=4 max_cost=31 \
             default_cost=10 given_cost={given}"
        );
        let expected = if u64::from(used) == given { vec![] } else { vec![warning] };
        assert_eq!(logs.take(Level::WARN), expected);
    }
}

#[test]
fn empty_lists_of_hosts_and_origins_are_parsed_as_empty_sets() {
    let access = checked("--cors= --host-whitelist=").expect("empty lists are valid").access;
    assert_eq!(access, Access { hosts: BTreeSet::new(), origins: BTreeSet::new() });
}

#[test]
fn a_certificate_validity_of_zero_in_a_configuration_file_means_one_year() {
    let raw = crate::file::parse("self-signed-cert-validity: 0", "c.yml").expect("a valid file");
    assert_eq!(check(&raw).expect("valid settings").tls.self_signed_years, 1);
}

/// On the command line, `--listen-client-urls` without `--advertise-client-urls` is an error. In a configuration file,
/// the same settings are accepted, and the member advertises the default URL.
#[test]
fn only_flags_require_advertised_client_urls() {
    let raw = crate::file::parse("listen-client-urls: http://127.0.0.1:1", "c.yml");
    let checked = check(&raw.expect("a valid file")).expect("valid settings");
    assert_eq!(checked.client_urls[0].address.authority(), "127.0.0.1:1");
    assert_eq!(checked.config.advertise_client_urls, ["http://localhost:2379"]);
}

#[test]
fn tracing_flags_are_checked_and_applied_only_if_tracing_is_enabled() {
    let tracing = |line: &str| checked(line).expect("the flags are valid").tracing;
    assert_eq!(tracing("--distributed-tracing-sampling-rate=-1"), None);
    let line = "--enable-distributed-tracing --distributed-tracing-instance-id=m1 \
                --distributed-tracing-sampling-rate=1000000";
    let tracing = tracing(line).expect("tracing is enabled");
    assert_eq!((&*tracing.address, &*tracing.service), ("localhost:4317", "etcd"));
    assert_eq!((&*tracing.instance, tracing.per_million), ("m1", 1_000_000));
    for rate in ["-1", "1000001"] {
        let line =
            format!("--enable-distributed-tracing --distributed-tracing-sampling-rate={rate}");
        let wrong = checked(&line).expect_err(rate);
        assert!(wrong.to_string().contains("from 0 to 1000000"), "{wrong}");
    }
}

#[test]
fn spaces_after_commas_in_lists_are_ignored() {
    let args = [
        "--name=m",
        "--initial-cluster=x=http://a:1, m=HTTP://b:1,",
        "--host-whitelist=a, b",
        "--cipher-suites=TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256, \
         TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",
        "--listen-metrics-urls=http://127.0.0.1:1, http://127.0.0.1:2",
    ];
    let raw = match parse(args, []) {
        Ok(Action::Run(raw)) => raw,
        other => panic!("{other:?}"),
    };
    let checked = check(&raw).expect("the flags are valid");
    assert!(checked.config.bootstrap.initial_cluster.urls.keys().eq(["m", "x"]));
    assert_eq!(checked.access.hosts, set_of("a,b"));
    assert_eq!(checked.tls.client.cipher_suites.len(), 2);
    assert_eq!(checked.metrics_urls.len(), 2);
}

#[test]
fn the_default_initial_cluster_is_derived_from_a_custom_name_and_the_peer_urls() {
    let urls = |line: &str| config(line).bootstrap.initial_cluster.urls;
    let one_member = |name: &str, url: &str| [(name.to_owned(), vec![url.to_owned()])].into();
    assert_eq!(urls(""), one_member("default", "http://localhost:2380"));
    let line = "--name=m --initial-advertise-peer-urls=http://a:1";
    assert_eq!(urls(line), one_member("m", "http://a:1"));
    // Compat: as in etcd, a member with the default name keeps the default `--initial-cluster`, even if it advertises
    // another peer URL.
    let line = "--initial-advertise-peer-urls=http://a:1";
    assert_eq!(urls(line), one_member("default", "http://localhost:2380"));
    assert_eq!(urls("--name=m --initial-cluster=x=http://b:2"), one_member("x", "http://b:2"));
}

#[test]
fn discovery_flags_configure_the_discovery_service_or_the_srv_lookup() {
    let line = "--discovery-endpoints=http://a.example:1,http://b.example:2 --discovery-token=t \
                --discovery-dial-timeout=1s --discovery-request-timeout=2s \
                --discovery-keepalive-time=3s --discovery-keepalive-timeout=4s \
                --discovery-cert=cert --discovery-key=key --discovery-cacert=ca \
                --discovery-insecure-transport=false --discovery-insecure-skip-tls-verify \
                --discovery-user=name --discovery-password=secret";
    let service = Service {
        endpoints: ["http://a.example:1", "http://b.example:2"].map(str::to_owned).into(),
        token: "t".into(),
        dial_timeout: Duration::from_secs(1),
        request_timeout: Duration::from_secs(2),
        keepalive: (Duration::from_secs(3), Duration::from_secs(4)),
        tls_files: ["cert", "key", "ca"].map(str::to_owned),
        insecure_transport: false,
        insecure_skip_verify: true,
        user: ("name".into(), "secret".into()),
    };
    let discovery = checked(line).expect("the flags are valid").discovery;
    assert_eq!(discovery, Some(Discovery::Service(Box::new(service))));
    let line = "--discovery-srv=example.com --discovery-srv-name=one";
    let srv = Srv {
        domain: "example.com".into(),
        suffix: "one".into(),
        includes_unresolved_hosts: false,
    };
    assert_eq!(checked(line).expect("the flags are valid").discovery, Some(Discovery::Srv(srv)));
}

#[test]
fn an_origin_needs_no_port() {
    let origins =
        "https://a.example,http://b.example/,http://[::1],moz-extension://1-a,http://c:81,*";
    let settings = checked(&format!("--cors={origins}")).expect("the origins are valid");
    assert_eq!(settings.access.origins, set_of(origins));
    for invalid in ["null", "https://", "https://*.example", "https://a.example/app", "://a"] {
        let error = checked(&format!("--cors={invalid}")).expect_err(invalid);
        assert!(error.to_string().contains("cors"), "{error}");
    }
}
