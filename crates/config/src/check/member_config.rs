//! Checks the settings of the member, and converts them to a [`Config`].

use crate::auth_token::auth_token;
use crate::error::{ConfigError, start_error, value_error, verification_error};
use crate::gates::Gates;
use crate::normalize;
use crate::raw_settings::RawSettings;
use crate::table::Flag;
use crate::values::{convert, duration, nanos, number, urls};
use member::InitialCluster;
use net::{Address, TlsOptions};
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
        initial_cluster: initial_cluster(raw, &advertise_peer_urls)?,
        initial_cluster_token: raw.get(Flag::InitialClusterToken).to_owned(),
        new_cluster,
        auto_join,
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
        compact_near_quota: raw.is_on(Flag::CompactNearQuota),
        memory_budget: crate::memory::budget(raw.get(Flag::MemoryBudget))
            .map_err(|text| verification_error(Flag::MemoryBudget, &text))?,
        force_new_cluster: raw.is_on(Flag::ForceNewCluster),
        advertise_peer_urls,
        local_address,
        lease_checkpoints: gates.is_on("LeaseCheckpoint"),
        // `crates/serve` sets `peer_tls` after it has opened the ports, because it may have to
        // generate a certificate first.
        peer_tls: TlsOptions::default(),
        raft_read_timeout: peer_timeout(raw, Flag::RaftReadTimeout),
        raft_write_timeout: peer_timeout(raw, Flag::RaftWriteTimeout),
        advertise_client_urls,
        heartbeat_interval,
        election_ticks,
        initial_election_tick_advance: raw.is_on(Flag::InitialElectionTickAdvance),
        pre_vote: raw.is_on(Flag::PreVote),
        snapshot_count: entry_count(raw, Flag::SnapshotCount, 10_000)?,
        snapshot_catch_up_entries: entry_count(raw, Flag::SnapshotCatchupEntries, 5_000)?,
        max_snapshots: files_to_keep(raw, Flag::MaxSnapshots)?,
        max_wals: files_to_keep(raw, Flag::MaxWals)?,
        quota_bytes: quota(raw),
        max_request_bytes: convert(
            Flag::MaxRequestBytes,
            number(raw, Flag::MaxRequestBytes)?.min(REQUEST_BYTES_MAX),
        )?,
        max_txn_ops: convert(Flag::MaxTxnOps, number(raw, Flag::MaxTxnOps)?)?,
        max_learners: convert(Flag::MaxLearners, number(raw, Flag::MaxLearners)?)?,
        strict_reconfig_check: raw.is_on(Flag::StrictReconfigCheck),
        unsafe_no_fsync: raw.is_on(Flag::UnsafeNoFsync),
        recheck_watches: raw.is_on(Flag::AuthRecheckWatches),
        compaction_batch: convert(
            Flag::CompactionBatchLimit,
            number_or(raw, Flag::CompactionBatchLimit, 1000)?,
        )?,
        compaction_pause: or_default_millis(duration(raw, Flag::CompactionSleepInterval)?, 10),
        auto_compaction,
        check_at_start: gates.is_on("InitialCorruptCheck"),
        corrupt_check_period: Some(duration(raw, Flag::CorruptCheckTime)?)
            .filter(|period| !period.is_zero()),
        check_compactions: gates.is_on("CompactHashCheck"),
        compaction_check_period,
        store_sync_period: or_default_millis(duration(raw, Flag::BackendBatchInterval)?, 100),
        store_sync_records: number_or(raw, Flag::BackendBatchLimit, 10_000)?,
        // This is only a threshold for a log line. The member never defragments at the start.
        defragment_at_start: defragment_threshold_bytes(raw)?,
        audit_leases: !raw.get(Flag::AuditLog).is_empty(),
        client_cert_auth: raw.get(Flag::ClientCertAuth) == "true"
            || !raw.get(Flag::ClusterKeyFile).is_empty(),
        auth_token,
        root_password_file: Some(raw.get(Flag::RootPasswordFile))
            .filter(|path| !path.is_empty())
            .map(Into::into),
        bcrypt_cost: bcrypt_cost(raw)?,
        // Compat: a lifetime of 0 selects the default (etcd `server/auth/simple_token.go`).
        auth_token_ttl: Duration::from_secs(
            number_or(raw, Flag::AuthTokenTtl, DEFAULT_AUTH_TOKEN_TTL)?.min(AUTH_TOKEN_TTL_MAX),
        ),
        watch_progress_interval: progress_interval(raw)?,
        warning_apply: duration(raw, Flag::WarningApplyDuration)?,
        warning_request: duration(raw, Flag::WarningUnaryRequestDuration)?,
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
/// (`peer::TIMEOUT_MIN`) is increased to the default, with a line in the log.
fn peer_timeout(raw: &RawSettings, flag: Flag) -> Duration {
    let timeout = Duration::from_nanos(u64::try_from(nanos(raw, flag)).unwrap_or(0));
    if timeout < peer::TIMEOUT_MIN {
        tracing::info!("{flag} increased to minimum value: {:?}", peer::TIMEOUT_MIN);
    }
    timeout.max(peer::TIMEOUT_MIN)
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
        assert_eq!(config.max_request_bytes as u64, REQUEST_BYTES_MAX);
        assert_eq!(config.auth_token_ttl.as_secs(), AUTH_TOKEN_TTL_MAX);
    }
}
