//! Checks the settings of the member, and converts them to a [`Config`].

use super::certificates::{cluster_key, requires_client_certificates};
use crate::auth_token::auth_token;
use crate::error::{ConfigError, start_error, value_error, verification_error};
use crate::gates::Gates;
use crate::normalize;
use crate::note::Note;
use crate::raw_settings::RawSettings;
use crate::table::Flag;
use crate::values::{convert, duration, nanos, number, urls};
use member::InitialCluster;
use net::{Address, TlsOptions};
use server::config::{
    AuthConfig, BootstrapConfig, CorruptionConfig, FileConfig, MigrationConfig, PeerConfig,
    RaftConfig, RequestConfig, StoreConfig,
};
use server::{AutoCompaction, Config, RepairMode};
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::time::Duration;

/// The default quota (etcd `storage/quota.go`).
const DEFAULT_QUOTA_BYTES: u64 = 2 << 30;

/// The longest election timeout, in milliseconds (etcd `maxElectionMs`). A longer timeout would delay elections too
/// much.
const ELECTION_MILLIS_MAX: u64 = 50_000;

/// The shortest time between two progress notifications (etcd `minWatchProgressInterval`).
const PROGRESS_MIN: Duration = Duration::from_millis(100);

/// The costs that bcrypt supports.
const BCRYPT_COSTS: RangeInclusive<u32> = 4..=31;

/// The default cost of password hashes, and the default lifetime of a login in seconds.
const DEFAULT_BCRYPT_COST: u32 = 10;
const DEFAULT_AUTH_TOKEN_TTL: u64 = 300;

/// The highest effective values of `--max-request-bytes` (1 TiB) and `--auth-token-ttl` (100 years). Higher values have
/// the same effect in practice, but sums and products with them could overflow.
const REQUEST_BYTES_MAX: u64 = 1 << 40;
const AUTH_TOKEN_TTL_MAX: u64 = 100 * 365 * 24 * 60 * 60;

/// Maximum plausible `--auto-compaction-retention` in hours: half a year. A higher value is accepted with a warning,
/// because the user probably meant a number of revisions.
const RETENTION_HOURS_MAX: i64 = 183 * 24;

/// etcd's default for `--initial-cluster`: a cluster of this member alone. If the member's name is not `default`,
/// `initial_cluster` replaces the name and the URL with the member's own.
const DEFAULT_INITIAL_CLUSTER: &str = "default=http://localhost:2380";

/// Returns the settings of the member, and the feature gates.
pub(super) fn member_config(raw: &RawSettings) -> Result<(Config, Gates), ConfigError> {
    let (advertise_peer_urls, advertise_client_urls) = advertised_urls(raw)?;
    let (new_cluster, auto_join) = initial_cluster_state(raw)?;
    let (heartbeat_interval, election_ticks) = raft_intervals(raw)?;
    check_client_urls(raw)?;
    let auto_compaction = auto_compaction(raw)?;
    let gates = gates(raw)?;
    let sets_local_address = gates.is_on("SetMemberLocalAddr");
    let local_address =
        sets_local_address.then(|| find_local_address(&advertise_peer_urls)).flatten();
    let auth_token = auth_token(raw)?;
    let compaction_check_period = compaction_check_period(raw)?;
    let config = Config {
        name: raw.get(Flag::Name).to_owned(),
        data_dir: data_dir(raw).into(),
        wal_dir: Some(raw.get(Flag::WalDir)).filter(|dir| !dir.is_empty()).map(Into::into),
        listen_urls: [Flag::ListenPeerUrls, Flag::ListenClientUrls]
            .map(|flag| urls(raw, flag).unwrap_or_default())
            .concat(),
        repair: match raw.get(Flag::Repair) {
            "all" => RepairMode::All,
            "keep-id" => RepairMode::KeepId,
            "off" => RepairMode::Off,
            other => {
                let text = format!("--repair: {} is not all, keep-id or off", go::quote(other));
                return Err(verification_error(Flag::Repair, &text));
            }
        },
        backup: super::backup::settings(raw)?,
        advertise_peer_urls: advertise_peer_urls.clone(),
        advertise_client_urls,
        bootstrap: BootstrapConfig {
            initial_cluster: initial_cluster(raw, &advertise_peer_urls)?,
            initial_cluster_token: raw.get(Flag::InitialClusterToken).to_owned(),
            new_cluster,
            auto_join,
            initial_snapshot: match raw.get(Flag::InitialSnapshot) {
                "" => None,
                path if auto_join => Some(path.into()),
                _ => {
                    return Err(value_error(
                        Flag::InitialSnapshot,
                        "requires --initial-cluster-state=auto",
                    ));
                }
            },
            waits_for_restore: raw.is_on(Flag::WaitForRestore),
            has_revision_floor: raw.is_on(Flag::RevisionFloor),
            stays_removed: raw.is_on(Flag::StayRemoved),
            has_random_peer_port: [Flag::ListenPeerUrls, Flag::InitialAdvertisePeerUrls]
                .into_iter()
                .any(|flag| {
                    urls(raw, flag).is_ok_and(|urls| urls.iter().all(|url| url.ends_with(":0")))
                }),
            names_default_peer_url: raw.has(Flag::InitialAdvertisePeerUrls)
                && advertise_peer_urls == Config::default().advertise_peer_urls,
            promotion_delay: duration(raw, Flag::PromotionDelay)?,
            discarded_recovery: raw.get(Flag::DiscardedRecovery).to_owned(),
            force_new_cluster: raw.is_on(Flag::ForceNewCluster),
        },
        migration: MigrationConfig {
            holds_cluster_version: raw.is_on(Flag::HoldClusterVersion),
            enables_v2: raw.enables_v2,
            drops_v2_keys: ["write-only-drop-data", "gone"]
                .iter()
                .any(|stage| raw.get(Flag::V2Deprecation).eq_ignore_ascii_case(stage)),
        },
        raft: RaftConfig {
            places_leader: raw.is_on(Flag::LeaderPlacement),
            leader_priority: convert(Flag::LeaderPriority, number(raw, Flag::LeaderPriority)?)?,
            heartbeat_interval,
            election_ticks,
            initial_election_tick_advance: raw.is_on(Flag::InitialElectionTickAdvance),
            pre_vote: raw.is_on(Flag::PreVote),
            snapshot_count: entry_count(raw, Flag::SnapshotCount, 10_000)?,
            snapshot_catch_up_entries: entry_count(raw, Flag::SnapshotCatchupEntries, 5_000)?,
            max_snapshots: files_to_keep(raw, Flag::MaxSnapshots)?,
            max_wals: files_to_keep(raw, Flag::MaxWals)?,
            max_learners: convert(Flag::MaxLearners, number(raw, Flag::MaxLearners)?)?,
            strict_reconfig_check: raw.is_on(Flag::StrictReconfigCheck),
            unsafe_no_fsync: raw.is_on(Flag::UnsafeNoFsync),
        },
        requests: RequestConfig {
            closes_when_cut_off: raw.is_on(Flag::CloseWhenCutOff),
            memory_budget: crate::memory::budget(raw.get(Flag::MemoryBudget))
                .map_err(|text| verification_error(Flag::MemoryBudget, &text))?,
            watch_bytes_min: crate::memory::watch_bytes_min(raw.get(Flag::MemoryBudget)),
            lease_checkpoints: gates.is_on("LeaseCheckpoint"),
            max_request_bytes: convert(
                Flag::MaxRequestBytes,
                number(raw, Flag::MaxRequestBytes)?.min(REQUEST_BYTES_MAX),
            )?,
            max_txn_ops: convert(Flag::MaxTxnOps, number(raw, Flag::MaxTxnOps)?)?,
            audit_leases: !raw.get(Flag::AuditLog).is_empty(),
            watch_progress_interval: progress_interval(raw)?,
            warning_apply: duration(raw, Flag::WarningApplyDuration)?,
            warning_request: duration(raw, Flag::WarningUnaryRequestDuration)?,
        },
        auth: AuthConfig {
            requires_client_certificates: requires_client_certificates(raw),
            cluster_key: cluster_key(raw)?,
            recheck_watches: raw.is_on(Flag::AuthRecheckWatches),
            client_cert_auth: raw.get(Flag::ClientCertAuth) == "true"
                || !raw.get(Flag::ClusterKeyFile).is_empty(),
            token: auth_token,
            root_password_file: Some(raw.get(Flag::RootPasswordFile))
                .filter(|path| !path.is_empty())
                .map(Into::into),
            bcrypt_cost: bcrypt_cost(raw)?, // Compat: a lifetime of 0 selects the default (etcd `server/auth/simple_token.go`).
            token_ttl: Duration::from_secs(
                number_or(raw, Flag::AuthTokenTtl, DEFAULT_AUTH_TOKEN_TTL)?.min(AUTH_TOKEN_TTL_MAX),
            ),
        },
        file: FileConfig {
            path: raw.file().map(str::to_owned),
            unknown_keys: raw
                .notes()
                .iter()
                .filter(|note| note.message == Note::UNKNOWN_KEY)
                .map(|note| format!("{} ({})", note.setting, note.reason))
                .collect(),
        },
        store: StoreConfig {
            compact_near_quota: raw.is_on(Flag::CompactNearQuota),
            compact_near_quota_with_tenants: raw.is_on(Flag::CompactNearQuota)
                || !raw.has(Flag::CompactNearQuota),
            quota_bytes: quota(raw),
            compaction_batch: convert(
                Flag::CompactionBatchLimit,
                number_or(raw, Flag::CompactionBatchLimit, 1000)?,
            )?,
            compaction_pause: or_default_millis(duration(raw, Flag::CompactionSleepInterval)?, 10),
            auto_compaction,
            sync_period: or_default_millis(duration(raw, Flag::BackendBatchInterval)?, 100),
            sync_records: number_or(raw, Flag::BackendBatchLimit, 10_000)?, // This is only a threshold for a log line. The member never defragments at the start.
            defragment_at_start: defragment_threshold_bytes(raw)?,
        },
        peers: PeerConfig {
            local_address, // `crates/serve` sets the TLS options after it has opened the ports, because it may have to
            // generate a certificate first.
            tls: TlsOptions::default(),
            client_tls: None,
            read_timeout: peer_timeout(raw, Flag::RaftReadTimeout),
            write_timeout: peer_timeout(raw, Flag::RaftWriteTimeout),
        },
        corruption: CorruptionConfig {
            check_at_start: gates.is_on("InitialCorruptCheck"),
            check_period: Some(duration(raw, Flag::CorruptCheckTime)?)
                .filter(|period| !period.is_zero()),
            check_compactions: gates.is_on("CompactHashCheck"),
            compaction_check_period,
        },
    };
    Ok((config, gates))
}

/// Returns the advertised peer URLs and the advertised client URLs.
fn advertised_urls(raw: &RawSettings) -> Result<(Vec<String>, Vec<String>), ConfigError> {
    let peer_urls = urls(raw, Flag::InitialAdvertisePeerUrls)?;
    let client_urls = urls(raw, Flag::AdvertiseClientUrls)?;
    check_hosts(Flag::InitialAdvertisePeerUrls, &peer_urls, "\"host:port\"")?;
    let forms =
        "in the format \"host:port\", \"unix:/path/to/socket\" or \"unixs:/path/to/socket\"";
    check_hosts(Flag::AdvertiseClientUrls, &client_urls, forms)?;
    Ok((peer_urls, client_urls))
}

/// Returns `(new_cluster, auto_join)`. With `new_cluster`, the member may create a cluster. With `auto_join`, it first
/// checks whether the cluster exists. If so, it joins that cluster instead of creating one.
fn initial_cluster_state(raw: &RawSettings) -> Result<(bool, bool), ConfigError> {
    match &*raw.get(Flag::InitialClusterState).to_ascii_lowercase() {
        "new" | "" => Ok((true, false)),
        "existing" => Ok((false, false)),
        "auto" => Ok((true, true)),
        _ => {
            let other = raw.get(Flag::InitialClusterState);
            let text = format!("unexpected clusterState {}", go::quote(other));
            Err(verification_error(Flag::InitialClusterState, &text))
        }
    }
}

/// Returns an error if `--listen-client-urls` is set without `--advertise-client-urls`. Compat: with a configuration
/// file, this is not checked.
fn check_client_urls(raw: &RawSettings) -> Result<(), ConfigError> {
    let is_advertised = raw.has(Flag::AdvertiseClientUrls) || raw.file().is_some();
    if raw.has(Flag::ListenClientUrls) && !is_advertised {
        let text =
            "--advertise-client-urls is required when --listen-client-urls is set explicitly";
        return Err(verification_error(Flag::AdvertiseClientUrls, text));
    }
    Ok(())
}

/// Parses the feature gates, and checks the dependencies between them.
fn gates(raw: &RawSettings) -> Result<Gates, ConfigError> {
    let gates = Gates::parse(raw.get(Flag::FeatureGates)).and_then(|gates| {
        gates.check()?;
        Ok(gates)
    });
    gates.map_err(|text| verification_error(Flag::FeatureGates, &text))
}

/// Returns the first IP address in `urls` that is neither a loopback address nor unspecified (etcd `InferLocalAddr`).
/// Other machines cannot reach those two kinds of addresses. URLs with host names are skipped.
fn find_local_address(urls: &[String]) -> Option<IpAddr> {
    let address = |url: &String| {
        let host = Address::parse(url).ok()?.host().to_owned();
        let address: IpAddr = host.trim_matches(['[', ']']).parse().ok()?;
        (!address.is_loopback() && !address.is_unspecified()).then_some(address)
    };
    let found = urls.iter().find_map(address);
    match found {
        Some(address) => tracing::info!(local_address = %address, "setting member local address"),
        // Manual (settings): `SetMemberLocalAddr` has no effect, because no URL in `--initial-advertise-peer-urls` contains an
        // address that other machines can reach.
        // Remedy: Use such an address.
        None => tracing::warn!(
            advertise_peer_urls = ?urls,
            "unable to set a member local address due to lack of suitable local addresses"
        ),
    }
    found
}

fn data_dir(raw: &RawSettings) -> String {
    match raw.get(Flag::DataDir) {
        "" => format!("{}.etcd", raw.get(Flag::Name)),
        dir => dir.to_owned(),
    }
}

/// Returns the heartbeat interval, and the election timeout in heartbeats.
fn raft_intervals(raw: &RawSettings) -> Result<(Duration, u32), ConfigError> {
    let heartbeat = number(raw, Flag::HeartbeatInterval)?;
    let election = number(raw, Flag::ElectionTimeout)?;
    for (flag, millis) in [(Flag::HeartbeatInterval, heartbeat), (Flag::ElectionTimeout, election)]
    {
        if millis == 0 {
            return Err(verification_error(flag, &format!("--{flag} must be >0 (set to 0ms)")));
        }
    }
    if election < heartbeat.saturating_mul(5) {
        let text = format!(
            "--election-timeout[{election}ms] should be at least as 5 times as \
             --heartbeat-interval[{heartbeat}ms]"
        );
        return Err(verification_error(Flag::ElectionTimeout, &text));
    }
    if election > ELECTION_MILLIS_MAX {
        let text = format!(
            "--election-timeout[{election}ms] is too long, and should be set less than \
             {ELECTION_MILLIS_MAX}ms"
        );
        return Err(verification_error(Flag::ElectionTimeout, &text));
    }
    Ok((Duration::from_millis(heartbeat), convert(Flag::ElectionTimeout, election / heartbeat)?))
}

/// Returns the members with which the cluster starts. `advertised` are the peer URLs of this member.
fn initial_cluster(
    raw: &RawSettings,
    advertised: &[String],
) -> Result<InitialCluster, ConfigError> {
    let name = raw.get(Flag::Name);
    let text = match raw.get(Flag::InitialCluster) {
        "" => DEFAULT_INITIAL_CLUSTER,
        text => text,
    };
    // Compat: the URL in etcd's default list only applies to a member with the name `default`. With
    // any other name, the list consists of the member's own URLs.
    if name != "default" && text == DEFAULT_INITIAL_CLUSTER {
        return Ok(InitialCluster { urls: [(name.to_owned(), advertised.to_vec())].into() });
    }
    let normalize_item = |item: &str| match item.split_once('=') {
        Some((name, url)) => format!("{}={}", name.trim(), normalize::url(url.trim())),
        None => item.to_owned(),
    };
    let text = normalize::items(text).map(normalize_item).collect::<Vec<_>>().join(",");
    InitialCluster::parse(&text).map_err(|wrong| {
        start_error(Flag::InitialCluster, &format!("error setting up initial cluster: {wrong}"))
    })
}

fn auto_compaction(raw: &RawSettings) -> Result<Option<AutoCompaction>, ConfigError> {
    let (mode_flag, retention_flag) = (Flag::AutoCompactionMode, Flag::AutoCompactionRetention);
    let by_revision = match &*raw.get(mode_flag).to_ascii_lowercase() {
        "periodic" => false,
        "revision" => true,
        "" => return Err(verification_error(mode_flag, "undefined auto-compaction-mode")),
        _ => {
            let text = format!("unknown auto-compaction-mode {}", go::quote(raw.get(mode_flag)));
            return Err(verification_error(mode_flag, &text));
        }
    };
    let text = raw.get(retention_flag);
    let text = if text.is_empty() { "0" } else { text };
    // A number without a unit is a number of hours or of revisions, depending on the mode. The result is in revisions
    // if `by_revision` is true, and in nanoseconds otherwise. 0 turns automatic compaction off.
    let revisions_or_nanos = match text.parse::<i64>() {
        Ok(number) if number >= 0 && by_revision => number,
        Ok(number) if number >= 0 => {
            if number > RETENTION_HOURS_MAX {
                // Manual (settings): The number does not match `--auto-compaction-mode`: the store keeps too much history.
                // Remedy: Correct one of the two.
                tracing::warn!(
                    auto_compaction_retention = text,
                    "--auto-compaction-retention is a number of hours; for a number of revisions, set \
                     --auto-compaction-mode=revision"
                );
            }
            // Convert hours to nanoseconds.
            number.saturating_mul(3_600_000_000_000)
        }
        _ => {
            let nanos = go::parse_duration_with_days(text).map_err(|error| {
                start_error(retention_flag, &format!("error parsing CompactionRetention: {error}"))
            })?;
            // Compat: in revision mode, a duration is converted to nanoseconds, and that number is used as a number of
            // revisions.
            if by_revision && nanos > 0 {
                // Manual: like "--auto-compaction-retention is a number of hours".
                tracing::warn!(
                    auto_compaction_retention = text,
                    revisions = nanos,
                    "--auto-compaction-retention is a duration, but --auto-compaction-mode=revision counts \
                     revisions: set the mode to periodic, or the retention to a number"
                );
            }
            nanos
        }
    };
    match u64::try_from(revisions_or_nanos) {
        Ok(0) => Ok(None),
        Ok(_) if by_revision => Ok(Some(AutoCompaction::Revision(revisions_or_nanos))),
        Ok(nanos) => Ok(Some(AutoCompaction::Periodic(Duration::from_nanos(nanos)))),
        Err(_) => Err(value_error(retention_flag, "must not be negative")),
    }
}

/// Returns the interval at which the members' hashes of compactions are compared. Compat: an invalid value is rejected
/// even if the feature gate `CompactHashCheck` is off.
fn compaction_check_period(raw: &RawSettings) -> Result<Duration, ConfigError> {
    let flag = Flag::CompactHashCheckTime;
    match u64::try_from(nanos(raw, flag)) {
        Ok(nanos) if nanos > 0 => Ok(Duration::from_nanos(nanos)),
        _ => Err(verification_error(
            flag,
            &format!("--{flag} must be >0 (set to {})", raw.get(flag)),
        )),
    }
}

/// Rejects `http` and `https` URLs without a host. `forms` describes the valid URLs in the error.
fn check_hosts(flag: Flag, urls: &[String], forms: &str) -> Result<(), ConfigError> {
    let lacks_host = |url: &&String| {
        let rest = url.strip_prefix("http://").or_else(|| url.strip_prefix("https://"));
        rest.is_some_and(|rest| rest.starts_with(':'))
    };
    match urls.iter().find(lacks_host) {
        None => Ok(()),
        Some(url) => {
            let all = urls.join(",");
            let text = format!("--{flag} {all:?} must be {forms} (unexpected empty host ({url}))");
            Err(verification_error(flag, &text))
        }
    }
}

/// Returns the value of a flag that counts raft entries. The value 0 selects `default`, with a line in the log.
fn entry_count(raw: &RawSettings, flag: Flag, default: u64) -> Result<u64, ConfigError> {
    match number(raw, flag)? {
        0 => {
            tracing::info!(given = 0, updated = default, "updating {flag} to default");
            Ok(default)
        }
        entries => Ok(entries),
    }
}

/// Returns the number of files to keep. A flag with the value 0 keeps all files, and results in `usize::MAX`.
fn files_to_keep(raw: &RawSettings, flag: Flag) -> Result<usize, ConfigError> {
    let files: usize = convert(flag, number(raw, flag)?)?;
    Ok(if files == 0 { usize::MAX } else { files })
}

/// Returns the quota in bytes. A flag with the value 0 selects the default; a negative value means no quota (`None`).
fn quota(raw: &RawSettings) -> Option<u64> {
    let bytes: i64 =
        raw.get(Flag::QuotaBackendBytes).parse().expect("the flag accepts only integers");
    match u64::try_from(bytes) {
        Ok(0) => Some(DEFAULT_QUOTA_BYTES),
        Ok(bytes) => Some(bytes),
        Err(_) => None,
    }
}

/// Returns the time between two progress notifications of a watch. The value 0 selects the default of 10 minutes.
fn progress_interval(raw: &RawSettings) -> Result<Duration, ConfigError> {
    let interval = duration(raw, Flag::WatchProgressNotifyInterval)?;
    if interval.is_zero() || interval >= PROGRESS_MIN {
        return Ok(or_default_millis(interval, 600_000));
    }
    // Compat: a value that is too small is increased with a warning, and not rejected.
    // Manual: like "use default bcrypt cost instead of the invalid given cost".
    tracing::warn!(
        min_watch_progress_notify_interval = "100ms",
        "adjusting watch progress notify interval to minimum period"
    );
    Ok(PROGRESS_MIN)
}

/// Returns `duration`, or `millis` milliseconds if `duration` is zero.
fn or_default_millis(duration: Duration, millis: u64) -> Duration {
    if duration.is_zero() { Duration::from_millis(millis) } else { duration }
}

/// Returns the read or write timeout for connections between members. Compat: a value below the default
/// (`peer::internal::TIMEOUT_MIN`) is increased to the default, with a line in the log.
fn peer_timeout(raw: &RawSettings, flag: Flag) -> Duration {
    let timeout = Duration::from_nanos(u64::try_from(nanos(raw, flag)).unwrap_or(0));
    if timeout < peer::internal::TIMEOUT_MIN {
        tracing::info!("{flag} increased to minimum value: {:?}", peer::internal::TIMEOUT_MIN);
    }
    timeout.max(peer::internal::TIMEOUT_MIN)
}

/// Returns `--bootstrap-defrag-threshold-megabytes` in bytes, or `None` if it is 0. Quorate never defragments at the
/// start: with a threshold, it only logs that it skips the defragmentation. etcd defragments at the start if that frees
/// at least this many bytes (etcd `maybeDefragBackend`).
fn defragment_threshold_bytes(raw: &RawSettings) -> Result<Option<u64>, ConfigError> {
    let megabytes = number(raw, Flag::BootstrapDefragThresholdMegabytes)?;
    Ok(Some(megabytes.saturating_mul(1 << 20)).filter(|bytes| *bytes > 0))
}

/// Returns the cost of password hashes. Compat: a cost that bcrypt does not support selects the default, with a line in
/// the log.
fn bcrypt_cost(raw: &RawSettings) -> Result<u32, ConfigError> {
    let given = number(raw, Flag::BcryptCost)?;
    let cost = u32::try_from(given).ok().filter(|cost| BCRYPT_COSTS.contains(cost));
    Ok(cost.unwrap_or_else(|| {
        // Manual (settings): The value is not permitted, and the server uses the nearest one or the default.
        // Remedy: Correct it.
        tracing::warn!(
            min_cost = BCRYPT_COSTS.start(),
            max_cost = BCRYPT_COSTS.end(),
            default_cost = DEFAULT_BCRYPT_COST,
            given_cost = given,
            "use default bcrypt cost instead of the invalid given cost"
        );
        DEFAULT_BCRYPT_COST
    }))
}

/// Returns the value of the flag, or `default` if the value is 0.
fn number_or(raw: &RawSettings, flag: Flag, default: u64) -> Result<u64, ConfigError> {
    let number = number(raw, flag)?;
    Ok(if number == 0 { default } else { number })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Action, parse};

    #[test]
    fn values_that_could_overflow_are_clamped() {
        let args =
            ["max-request-bytes", "auth-token-ttl"].map(|flag| format!("--{flag}={}", u64::MAX));
        let Ok(Action::Run(raw)) = parse(args, []) else { panic!("the flags are valid") };
        let (config, _) = member_config(&raw).expect("the values are valid");
        assert_eq!(config.requests.max_request_bytes as u64, REQUEST_BYTES_MAX);
        assert_eq!(config.auth.token_ttl.as_secs(), AUTH_TOKEN_TTL_MAX);
    }

    fn of(line: &str) -> Result<Config, String> {
        let Ok(Action::Run(raw)) = parse(line.split(' ').map(str::to_owned), []) else {
            panic!("{line}")
        };
        member_config(&raw).map(|(config, _)| config).map_err(|error| error.to_string())
    }

    #[test]
    fn the_flags_for_leaders_and_versions_take_effect() {
        let config =
            of("--leader-priority=7 --leader-placement=false --hold-cluster-version").unwrap();
        assert_eq!(
            (
                config.raft.leader_priority,
                config.raft.places_leader,
                config.migration.holds_cluster_version
            ),
            (7, false, true)
        );
    }

    #[test]
    fn a_cluster_key_covers_all_hosts_and_permits_no_open_port() {
        let secure = "--cluster-key-file=k --listen-peer-urls=https://0.0.0.0:1 --initial-advertise-peer-urls=https://peer:1 \
            --listen-client-urls=https://[fd00::1]:2 --advertise-client-urls=https://client:2 --listen-metrics-urls=http://0.0.0.0:3";
        assert_eq!(
            of(&format!("{secure} --tls-extra-names=lb,10.0.0.9"))
                .unwrap()
                .auth
                .cluster_key
                .unwrap()
                .1,
            ["lb", "10.0.0.9", "peer", "fd00::1", "client"]
        );
        for (flag, remedy) in [
            ("--listen-client-urls=http://127.0.0.1:2", "use https"),
            ("--listen-console-urls=http://127.0.0.1:4", "use https"),
            ("--peer-auto-tls", "remove it"),
            ("--tls-extra-names=lb:2379", "without a scheme or a port"),
        ] {
            let error = of(&format!("{secure} {flag}")).unwrap_err();
            assert!(error.contains(remedy), "{error}");
        }
        assert!(of("--cluster-key-file=k").is_err() && of("--tls-extra-names=lb").is_err());
    }

    #[test]
    fn an_initial_snapshot_needs_members_that_look_for_their_cluster() {
        assert!(of("--initial-snapshot=a.db").is_err());
        assert_eq!(of("--discarded-recovery=r").unwrap().bootstrap.discarded_recovery, "r");
        let config = of("--initial-snapshot=a.db --initial-cluster-state=auto").unwrap();
        assert!(config.bootstrap.initial_snapshot.is_some());
    }

    #[test]
    fn only_flags_let_a_member_ignore_its_backup_or_its_removal() {
        let unsafe_choices = |line| {
            let config = of(line).unwrap();
            (!config.bootstrap.waits_for_restore, !config.bootstrap.stays_removed)
        };
        assert_eq!(unsafe_choices("--name=a"), (false, false));
        assert_eq!(unsafe_choices("--wait-for-restore=false"), (true, false));
        assert_eq!(unsafe_choices("--stay-removed=false"), (false, true));
    }

    #[test]
    fn client_certificates_are_required_unless_other_machines_reach_an_open_port() {
        for (flags, urls, is_required) in [
            ("--trusted-ca-file=ca", "https://10.0.0.1:1", true),
            ("--client-cert-auth", "https://10.0.0.1:1,http://127.0.0.1:2", true),
            ("--trusted-ca-file=ca", "https://10.0.0.1:1,http://10.0.0.1:2", false),
            ("--trusted-ca-file=ca", "http://127.0.0.1:2", false),
            ("--auto-tls", "https://10.0.0.1:1", false),
        ] {
            let config =
                of(&format!("{flags} --listen-client-urls={urls} --advertise-client-urls={urls}"))
                    .unwrap();
            assert_eq!(config.auth.requires_client_certificates, is_required, "{flags} {urls}");
        }
    }

    #[test]
    fn only_the_port_0_of_a_peer_url_is_random() {
        for (flag, is_random) in [
            ("--listen-peer-urls=http://127.0.0.1:0", true),
            ("--initial-advertise-peer-urls=http://127.0.0.1:0", true),
            ("--listen-peer-urls=http://127.0.0.1:0,http://127.0.0.1:2380", false),
            ("--listen-metrics-urls=http://127.0.0.1:0", false),
        ] {
            assert_eq!(of(flag).unwrap().bootstrap.has_random_peer_port, is_random, "{flag}");
        }
    }
}
