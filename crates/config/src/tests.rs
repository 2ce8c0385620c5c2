//! Tests of the effect of each flag of etcd 3.4 to 3.7, including the old flags that Kubernetes distributions set.
//!
//! Each flag must be in exactly one of the four lists below. A *note* is a line that the member logs about a setting.

use super::*;
use kind::Kind;
use old_flags::{OLD_FLAGS, Successor};
use table::Effect;

/// Flags with `Effect::Applied`. All but three take effect: `--socket-reuse-address`, `--discovery-fallback` and
/// `--v2-deprecation` change nothing. These three are not in `IGNORED`, because only their obsolete values, such as
/// `--discovery-fallback=proxy`, cause a note.
const APPLIED: &str = "\
    cluster-key-file tls-extra-names hold-cluster-version initial-snapshot wait-for-restore revision-floor stay-removed discarded-recovery \
    promotion-delay name data-dir wal-dir snapshot-count heartbeat-interval election-timeout \
    initial-election-tick-advance listen-peer-urls listen-client-urls listen-client-http-urls \
    max-snapshots max-wals memory-mlock quota-backend-bytes backend-batch-interval \
    backend-batch-limit max-txn-ops max-request-bytes max-concurrent-streams \
    grpc-keepalive-min-time grpc-keepalive-interval grpc-keepalive-timeout socket-reuse-port \
    socket-reuse-address raft-read-timeout raft-write-timeout feature-gates \
    initial-advertise-peer-urls initial-cluster initial-cluster-state initial-cluster-token \
    advertise-client-urls discovery-fallback strict-reconfig-check pre-vote \
    auto-compaction-retention auto-compaction-mode v2-deprecation cert-file key-file \
    client-cert-auth client-cert-file client-key-file client-crl-file \
    client-cert-allowed-hostname trusted-ca-file auto-tls peer-cert-file peer-key-file \
    peer-client-cert-auth peer-client-cert-file peer-client-key-file peer-trusted-ca-file \
    peer-cert-allowed-cn peer-cert-allowed-hostname peer-auto-tls self-signed-cert-validity \
    peer-crl-file cipher-suites cors host-whitelist tls-min-version tls-max-version metrics \
    audit-log audit-log-rules audit-log-on-error listen-metrics-urls logger log-outputs log-level log-format enable-log-rotation \
    log-rotation-config-json warning-unary-request-duration corrupt-check-time \
    compact-hash-check-time compaction-batch-limit peer-skip-client-san-verification \
    watch-progress-notify-interval warning-apply-duration bootstrap-defrag-threshold-megabytes \
    max-learners compaction-sleep-interval snapshot-catchup-entries unsafe-no-fsync config-file \
    enable-pprof enable-distributed-tracing distributed-tracing-address \
    distributed-tracing-service-name distributed-tracing-instance-id distributed-tracing-sampling-rate \
    force-new-cluster enable-grpc-gateway discovery-srv discovery-srv-name \
    discovery-endpoints discovery-token discovery-dial-timeout discovery-request-timeout discovery-keepalive-time discovery-keepalive-timeout \
    discovery-insecure-transport discovery-insecure-skip-tls-verify discovery-cert discovery-key \
    discovery-cacert discovery-user discovery-password bcrypt-cost auth-token auth-token-ttl auth-recheck-watches root-password-file repair \
    compact-near-quota leader-priority leader-placement close-when-cut-off memory-budget backup-to backup-interval backup-retention backup-public-key-file \
    listen-console-urls console-hosts console-allow-without-auth version";

/// Flags that are accepted, but have no effect. A note reports the reason.
const IGNORED: &str = "\
    backend-bbolt-freelist-type \
    downgrade-check-time \
    debug discovery-proxy enable-v2 experimental-enable-v2v3 log-package-levels next-cluster-version-compatible proxy-dial-timeout \
    proxy-failure-wait proxy-read-timeout proxy-refresh-interval proxy-write-timeout";

/// Flags of removed features. Any value other than the default is rejected.
const REJECTED: &str = "\
    discovery proxy";

/// Old flags that are read as the flag or feature gate that replaces them. A note names the replacement.
const RENAMED: &str = "\
    experimental-backend-bbolt-freelist-type experimental-bootstrap-defrag-threshold-megabytes \
    experimental-compact-hash-check-enabled experimental-compact-hash-check-time \
    experimental-compaction-batch-limit experimental-compaction-sleep-interval \
    experimental-corrupt-check-time experimental-distributed-tracing-address \
    experimental-distributed-tracing-instance-id experimental-distributed-tracing-sampling-rate \
    experimental-distributed-tracing-service-name experimental-downgrade-check-time \
    experimental-enable-distributed-tracing experimental-enable-lease-checkpoint \
    experimental-enable-lease-checkpoint-persist experimental-initial-corrupt-check \
    experimental-max-learners experimental-memory-mlock \
    experimental-peer-skip-client-san-verification experimental-snapshot-catch-up-entries \
    experimental-snapshot-catchup-entries experimental-stop-grpc-service-on-defrag \
    experimental-txn-mode-write-with-shared-buffer experimental-warning-apply-duration \
    experimental-warning-unary-request-duration experimental-watch-progress-notify-interval \
    log-output";

fn names(list: &str) -> Vec<&str> {
    let mut names: Vec<&str> = list.split_whitespace().collect();
    names.sort_unstable();
    names
}

/// Parses a command line that starts a member, without environment variables.
fn run(args: &[&str]) -> Result<RawSettings, FlagError> {
    let none: [(&str, &str); 0] = [];
    match parse(args.iter().copied(), none)? {
        Action::Run(raw) => Ok(raw),
        other => panic!("{args:?}: {other:?}"),
    }
}

#[test]
fn each_flag_has_the_expected_effect() {
    let present = FLAGS.iter().map(|flag| match flag.row().effect {
        Effect::Applied => (flag.name(), APPLIED),
        Effect::Ignored(..) => (flag.name(), IGNORED),
    });
    let earlier = OLD_FLAGS.iter().map(|(name, successor)| match successor {
        Successor::Renamed(_) | Successor::Gate(_) => (*name, RENAMED),
        Successor::Ignored(..) => (*name, IGNORED),
        Successor::Rejected(..) => (*name, REJECTED),
    });
    let all: Vec<_> = present.chain(earlier).collect();
    for list in [APPLIED, IGNORED, REJECTED, RENAMED] {
        let mut found: Vec<&str> =
            all.iter().filter(|(_, its_list)| *its_list == list).map(|(name, _)| *name).collect();
        found.sort_unstable();
        assert_eq!(found, names(list));
    }
}

/// Returns a value that is not the default.
fn other_value(kind: Kind, default: &str) -> &'static str {
    match kind {
        Kind::Switch if default == "true" => "false",
        Kind::Switch => "true",
        Kind::Duration => "7m",
        Kind::Uint | Kind::Uint64 | Kind::Uint32 | Kind::Int | Kind::Int64 => "7",
        _ => "x",
    }
}

#[test]
fn settings_without_effect_are_logged() {
    for name in names(IGNORED) {
        let (kind, default) = raw_settings::AnyFlag::find(name).expect("the flag exists").kind();
        let parse_value =
            |value: &str| run(&[&format!("--{name}={value}")]).expect("the value is accepted");
        let notes = parse_value(other_value(kind, default)).notes().to_vec();
        assert_eq!(notes.len(), 1, "{name}");
        assert_eq!(notes[0].message, "setting has no effect");
        assert_eq!(notes[0].setting, format!("--{name}"));
    }
    // These values were defaults in earlier versions of etcd. They are accepted, each with a note.
    let earlier = ["--discovery-fallback=proxy", "--logger=capnslog", "--v2-deprecation=not-yet"];
    let notes = run(&earlier).expect("earlier defaults are accepted").notes().to_vec();
    assert!(notes.iter().map(|note| &*note.setting).eq(earlier), "{notes:?}");
    // An ignored flag needs no note if its value describes what the server does anyway. For example, the leader always
    // checks the status of a downgrade every 5 s.
    assert_eq!(run(&["--downgrade-check-time=5s"]).expect("the flags are accepted").notes(), []);
    // These two gates have no effect, and their values here are not the defaults.
    let gates = "--feature-gates=StopGRPCServiceOnDefrag=true,FastLeaseKeepAlive=false";
    let raw = run(&[gates]).expect("the flags are accepted");
    let settings: Vec<_> = raw.notes().iter().map(|note| &*note.setting).collect();
    assert_eq!(
        settings,
        [
            "--feature-gates=FastLeaseKeepAlive=false",
            "--feature-gates=StopGRPCServiceOnDefrag=true"
        ]
    );
}

#[test]
fn removed_features_are_rejected() {
    for name in names(REJECTED) {
        let (kind, default) = raw_settings::AnyFlag::find(name).expect("the flag exists").kind();
        let parse_value = |value: &str| run(&[&format!("--{name}={value}")]);
        assert_eq!(parse_value(default).expect("the default is accepted").notes(), [], "{name}");
        let value = other_value(kind, default);
        let refused = parse_value(value).expect_err("the value is rejected").to_string();
        assert!(refused.starts_with(&format!("--{name}={value} is not supported: ")), "{refused}");
    }
}

#[test]
fn flags_of_earlier_versions_are_read_as_their_successors() {
    // The flags that kubeadm, k3s, Talos and OpenShift set for etcd 3.5.
    let raw = run(&[
        "--experimental-initial-corrupt-check=true",
        "--experimental-watch-progress-notify-interval=5s",
        "--experimental-max-learners=2",
        "--experimental-memory-mlock",
        "--experimental-compact-hash-check-enabled",
        "--feature-gates=CompactHashCheck=false",
        "--max-learners=3",
    ]);
    let raw = raw.expect("all flags are known");
    assert_eq!(raw.get(Flag::WatchProgressNotifyInterval), "5s");
    assert_eq!(raw.get(Flag::MaxLearners), "3", "the current flag takes precedence");
    assert!(raw.is_on(Flag::MemoryMlock));
    let gates = check(&raw).expect("the settings are valid").gates;
    assert!(gates.is_on("InitialCorruptCheck") && !gates.is_on("CompactHashCheck"));
    // One note for each `--experimental-` flag.
    assert_eq!(raw.notes().len(), 5);
    assert_eq!(raw.notes()[0].reason, "use --feature-gates=CompactHashCheck=true");
    let error = run(&["--experimental-watch-progress-notify-interval=5"])
        .expect_err("the duration has no unit");
    assert!(
        error.to_string().ends_with("-experimental-watch-progress-notify-interval: parse error")
    );
    // The environment variable of a renamed flag is read too. The variable of an ignored flag (`--enable-v2`) is
    // accepted.
    let env = [("ETCD_EXPERIMENTAL_MAX_LEARNERS", "4"), ("ETCD_ENABLE_V2", "true")];
    match parse([""; 0], env) {
        Ok(Action::Run(raw)) => assert_eq!(raw.get(Flag::MaxLearners), "4"),
        other => panic!("{other:?}"),
    }
    for (_, successor) in OLD_FLAGS {
        let Successor::Gate(gate) = successor else { continue };
        assert!(Gates::parse(&format!("{gate}=true")).is_ok(), "{gate}");
    }
}
