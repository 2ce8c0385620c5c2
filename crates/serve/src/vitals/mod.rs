//! What a member knows about its own health, for the service `Doctor`. `crates/doctor` judges it.

mod series;

use crate::audit::AuditLog;
use crate::limits::ConnectionPermits;
use crate::methods::Method;
use crate::metrics::RequestMetrics;
use crate::metrics::certificates::Certificates;
use crate::metrics::process::Memory;
use crate::ports::Ports;
use crate::responses::member_message;
use api::quoratepb::rejection::Cause;
use api::quoratepb::{
    EqualKeys, FactsRequest, FactsResponse, FailedConnection, Handover, Link, MemberList,
    Rejection, Sample, SeriesResponse,
};
use config::{ServerSettings, Url, log};
use mvcc::{Read as _, SizeQuery};
use net::{Endpoint, TlsOptions};
use parking_lot::Mutex;
use series::Series;
use server::metrics::HistogramSnapshot;
use server::{AutoCompaction, Config, Server};
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant, UNIX_EPOCH};
use tokio::time::{sleep, timeout};

pub(crate) const OBSERVATION: Duration = Duration::from_secs(1);
const PROBE_TIMEOUT: Duration = Duration::from_millis(1500);

/// The facts that do not change while the member runs.
#[derive(Debug, Default)]
pub(crate) struct Setup {
    pub flags: String,
    /// The certificates from the cluster key.
    member_key: Option<Arc<net::MemberKey>>,
    setting_hashes: Vec<String>,
    pub certificates: Certificates,
    /// URLs that other machines can use without a certificate.
    open_client_urls: Vec<String>,
    open_peer_urls: Vec<String>,
    /// Whether the peer port accepts the certificates of clients.
    shares_authority: bool,
}

impl Setup {
    pub(crate) fn new(
        settings: &ServerSettings,
        member_key: Option<Arc<net::MemberKey>>,
        ports: &Ports,
    ) -> Self {
        let file = settings.config.file.path.as_ref().filter(|_| member_key.is_some());
        let (client, peer) = (&ports.client_tls, &ports.peer_tls);
        let authorities = client.trusted_ca_file.as_ref().zip(peer.trusted_ca_file.as_ref());
        let is_remote = |url: &&Url| matches!(&url.address.endpoint, Endpoint::Tcp(address) if !address.parse().is_ok_and(|address: SocketAddr| address.ip().is_loopback()));
        let open = |urls: &[Url], tls: &TlsOptions| {
            urls.iter()
                .filter(is_remote)
                .filter(|url| !url.address.secure || !tls.requests_client_certificates())
                .map(|url| url.text.clone())
                .collect()
        };
        let consoles =
            if settings.console.allows_without_auth { &settings.console.urls[..] } else { &[] };
        // No peer verifies a generated certificate, so its expiry has no effect.
        let is_generated = settings.tls.peer_auto && settings.tls.peer.lacks_cert_and_key();
        Self {
            flags: String::new(),
            member_key,
            setting_hashes: file
                .map(|file| doctor::folder::hashes_of_member(file.as_ref()))
                .unwrap_or_default(),
            certificates: Certificates {
                paths: std::iter::once(client)
                    .chain((!is_generated).then_some(peer))
                    .flat_map(|tls| [&tls.cert_file, &tls.client_cert_file, &tls.trusted_ca_file])
                    .flatten()
                    .cloned()
                    .collect(),
                client_acceptor: ports.clients.iter().find_map(|port| port.listener.acceptor()),
            },
            open_client_urls: open(
                &[&settings.client_urls, &settings.http_urls, consoles].concat(),
                client,
            ),
            open_peer_urls: open(&settings.peer_urls, peer),
            shares_authority: peer.allowed_cns.is_empty()
                && peer.allowed_hostnames.is_empty()
                && authorities.is_some_and(|(client, peer)| net::share_an_authority(client, peer)),
        }
    }
}

pub(crate) struct Vitals {
    server: Server,
    requests: Arc<RequestMetrics>,
    setup: Setup,
    audit: Option<Arc<AuditLog>>,
    pub client_permits: OnceLock<ConnectionPermits>,
    started: (Instant, i64),
    series: Mutex<Series>,
    /// The term of the first leader of this process.
    /// The term of the first reading with a leader, and the transfers of the leadership until then.
    first_term: OnceLock<(u64, u64)>,
    /// The number of requests for snapshots, and the time at which it has last changed.
    snapshots: Mutex<(u64, i64)>,
}

fn unix_millis() -> i64 {
    failpoint::now()
        .duration_since(UNIX_EPOCH)
        .ok()
        .and_then(|time| i64::try_from(time.as_millis()).ok())
        .unwrap_or(0)
}

impl Vitals {
    pub(crate) fn new(
        server: Server,
        requests: Arc<RequestMetrics>,
        setup: Setup,
        audit: Option<Arc<AuditLog>>,
    ) -> Self {
        let series = Mutex::new(Series::new(Sample::default()));
        let vitals = Self {
            server,
            requests,
            setup,
            audit,
            client_permits: OnceLock::new(),
            started: (Instant::now(), unix_millis()),
            series,
            first_term: OnceLock::new(),
            snapshots: Mutex::default(),
        };
        *vitals.series.lock() = Series::new(vitals.totals());
        vitals
    }

    /// Takes samples until the member stops.
    pub(crate) async fn record(self: Arc<Self>) {
        let mut earlier_writes = Vec::new();
        loop {
            log::name_members(
                self.server.cluster().members().map(|member| (member.id, member.name.clone())),
            );
            let is_new = self.started.0.elapsed() < series::PERIOD;
            if timeout(
                if is_new { series::PERIOD / 10 } else { series::PERIOD },
                self.server.stopping(),
            )
            .await
            .is_ok()
            {
                return;
            }
            let (writes, memory_bytes) =
                (self.write_times().buckets, Memory::read().resident_private as f64);
            let write_p99_seconds = series::percentile(0.99, &earlier_writes, &writes);
            earlier_writes = writes;
            let mut series = self.series.lock();
            series.push(Sample { write_p99_seconds, memory_bytes, ..self.totals() });
        }
    }

    fn totals(&self) -> Sample {
        let (metrics, status, time) = (self.server.metrics(), self.server.status(), unix_millis());
        let writes = self.write_times();
        let (syncs, calls, mut snapshots) =
            (metrics.log.syncs.read(), self.requests.started_calls(), self.snapshots.lock());
        if calls[Method::Snapshot.index()] > snapshots.0 {
            *snapshots = (calls[Method::Snapshot.index()], time);
        }
        let (elections, transfers) = self.elections_and_transfers(status.term);
        Sample {
            time,
            seconds: self.started.0.elapsed().as_secs_f64(),
            requests: calls.iter().sum::<u64>() as f64,
            writes: writes.count as f64,
            write_seconds: writes.sum,
            syncs: syncs.count as f64,
            sync_seconds: syncs.sum,
            elections: elections as f64,
            transfers: transfers as f64,
            repairs: self.server.repairs().status().repaired.values().sum::<u64>() as f64,
            size_bytes: status.size_bytes as f64,
            apply_lag: status.committed.saturating_sub(status.applied) as f64,
            backup_lag_seconds: self.server.backup_status().unwrap_or_default().lag.as_secs_f64(),
            ..Sample::default()
        }
    }

    /// Returns the number of new leaders after the first one, and how many of them a leader has requested. The metric
    /// also counts each return to the same leader.
    fn elections_and_transfers(&self, term: u64) -> (u64, u64) {
        let metrics = self.server.metrics();
        let Some(changes) = metrics.leader_changes.get().checked_sub(1) else { return (0, 0) };
        let transfers = metrics.leader_transfers.get();
        let (first_term, earlier_transfers) = *self.first_term.get_or_init(|| (term, transfers));
        (changes.min(term.saturating_sub(first_term)), transfers.saturating_sub(earlier_transfers))
    }

    /// Returns the times of all requests that were added to the log.
    fn write_times(&self) -> HistogramSnapshot {
        let requests = apply::Op::ALL
            .iter()
            .filter(|op| **op != apply::Op::Range)
            .map(|op| self.server.metrics().requests.of(*op));
        let histograms = requests.flat_map(|outcomes| [outcomes.good.read(), outcomes.bad.read()]);
        let sum = histograms.reduce(|mut sum, other| {
            sum.buckets.iter_mut().zip(other.buckets).for_each(|(sum, (_, count))| sum.1 += count);
            HistogramSnapshot { count: sum.count + other.count, sum: sum.sum + other.sum, ..sum }
        });
        sum.expect("there are writes among the requests")
    }

    pub(crate) fn series(&self, after: i64) -> SeriesResponse {
        let series = self.series.lock();
        let samples = series.samples.iter().filter(|sample| sample.time > after).copied().collect();
        SeriesResponse {
            start_time: self.started.1,
            samples,
            current: Some(series.current(self.totals())),
        }
    }

    pub(crate) async fn facts(&self, request: FactsRequest) -> FactsResponse {
        let (server, start) = (&self.server, self.totals());
        let (certificates, disk) = (self.setup.certificates.clone(), server.clone());
        let files = tokio::task::spawn_blocking(move || {
            (certificates.files(), disk.free_disk_bytes(), disk.saved_v2_keys(), disk.old_copies())
        });
        let (links, failed_connections, write, read, history_share, files, member_lists) = tokio::join!(
            server.round_trips(PROBE_TIMEOUT),
            server.failed_connections(PROBE_TIMEOUT),
            server.probe_write(PROBE_TIMEOUT),
            timeout(PROBE_TIMEOUT, server.linearizable()),
            self.history_share(),
            timeout(OBSERVATION, files),
            self.observe_members()
        );
        let (certificates, free_bytes, v2_keys, old_copies) =
            files.ok().and_then(Result::ok).unwrap_or_default();
        let (v2_keys, v2_keys_file) = v2_keys.unwrap_or_default();

        let series = self.series.lock();
        let (end, view, config) = (self.totals(), server.view(), server.config());
        let (syncs, sync_seconds) =
            self.latest_syncs(series::between(&start, end), series.recent(end, 5));
        let (growth_bytes_per_second, growth_seconds) = series.growth(end);
        let open_client_urls =
            self.setup.open_client_urls.iter().filter(|_| !server.is_auth_enabled());
        let has_root_password = config.auth.root_password_file.is_some();
        FactsResponse {
            is_prepared: config.file.path.is_some()
                && config.auth.cluster_key.is_some()
                && has_root_password
                && config.bootstrap.auto_join,
            has_root_password,
            config_file: config.file.path.clone().unwrap_or_default(),
            damage: crate::damage::describe(&server.repairs().status(), config.repair).join("; "),
            is_repair_off: config.repair == server::RepairMode::Off,
            unknown_keys: config.file.unknown_keys.clone(),
            newest_key_generation: self
                .setup
                .member_key
                .as_ref()
                .and_then(|key| key.newest_generation())
                .unwrap_or_default(),
            first_expiring_client: self.setup.certificates.first_expiring_client(),
            shares_authority: self.setup.shares_authority,
            handover: server
                .gave_way()
                .map(|(ago, reason)| Handover { seconds_ago: ago.as_secs_f64(), reason }),
            equal_keys: server
                .equal_keys()
                .into_iter()
                .map(|(member, revision)| EqualKeys { member, revision })
                .collect(),
            release: api::version::QUORATE_VERSION.to_owned(),
            start_time: start.time,
            end_time: end.time,
            links: links
                .into_iter()
                .map(|(member, time)| Link { member, round_trip_seconds: time.as_secs_f64() })
                .collect(),
            syncs,
            sync_seconds,
            elections: series
                .recent(end, 15)
                .map(|sample| sample.elections - sample.transfers)
                .sum::<f64>()
                .max(0.0),
            quota_bytes: config.store.quota_bytes.unwrap_or(0) as f64,
            free_disk_bytes: free_bytes.map_or(-1.0, |bytes| bytes as f64),
            growth_bytes_per_second,
            growth_seconds,
            compacts_automatically: config.store.auto_compaction.is_some()
                || server.compacts_near_quota(),
            seconds_since_compaction: end
                .seconds
                .min((end.time / 1000 - server.metrics().compactions.last.get()) as f64),
            old_revisions: (view.gaps().distance(view.compact_revision().max(1), view.revision())
                - view.count(mvcc::KeyRange::ALL))
            .max(0) as f64,
            certificates,
            open_urls: open_client_urls.chain(&self.setup.open_peer_urls).cloned().collect(),
            repairs: server.repairs().status().unverified_repairs(),
            differs_from_peers: server.differing_members() > 0,
            snapshot_time: self.snapshots.lock().1,
            flags: if request.details { self.setup.flags.clone() } else { String::new() },
            warnings: if request.details {
                log::recent_warnings(request.key_names)
            } else {
                Vec::new()
            },
            is_serving: matches!(read, Ok(Ok(()))),
            member_lists,
            v2_keys: v2_keys as u64,
            v2_keys_file: v2_keys_file.display().to_string(),
            old_copies: old_copies.iter().map(|path| path.display().to_string()).collect(),
            write_error: write.err().unwrap_or_default().to_owned(),
            failed_connections: failed_connections
                .into_iter()
                .map(|(member, error)| FailedConnection { member, error })
                .collect(),
            rejections: self.rejections(),
            foreign_peers: server.foreign_peers(),
            ignored_members: server.ignored_members(),
            unraised_revision: server.unraised_revision().unwrap_or_default(),
            rejected_clock: server.rejected_clock(),
            joins_automatically: config.bootstrap.auto_join,
            has_authentication: server.is_auth_enabled(),
            history_share: history_share.unwrap_or_default(),
            ..self.backup_facts()
        }
    }

    /// Takes at least [`OBSERVATION`]. Returns no list if the members have changed in that time, or if this one lags behind.
    async fn observe_members(&self) -> Vec<MemberList> {
        let own = self.server.cluster();
        let current_lists = async {
            let lists = self.server.differing_lists(&own, OBSERVATION).await;
            self.server.linearizable().await.map(|()| lists)
        };
        let (lists, ()) = tokio::join!(timeout(PROBE_TIMEOUT, current_lists), sleep(OBSERVATION));
        let mut lists = match lists {
            Ok(Ok(lists)) if own == self.server.cluster() => lists,
            _ => return Vec::new(),
        };
        lists.push((self.server.id(), own.members().cloned().collect()));
        let lists = lists.into_iter().map(|(owner, members)| MemberList {
            owner,
            members: members.iter().map(member_message).collect(),
        });
        lists.collect()
    }

    pub(crate) fn backup_facts(&self) -> FactsResponse {
        let (config, backup) =
            (self.server.config(), self.server.backup_status().unwrap_or_default());
        let key = self.setup.member_key.as_ref();
        let (key_generations, key_error) = key.map(|key| key.status()).unwrap_or_default();
        FactsResponse {
            key_generations,
            key_error: key_error.unwrap_or_default(),
            setting_hashes: self.setup.setting_hashes.clone(),
            backup_rival: backup.rival.unwrap_or_default(),
            shared_settings: shared_settings(config),
            is_serving: self.server.has_leader(),
            has_continuous_backup: config.backup.is_some(),
            backup_lag_seconds: backup.lag.as_secs_f64(),
            backup_error: backup.last_error,
            backup_lost_writes: backup.lost_writes.unwrap_or_default(),
            backup_missing_folder: backup.missing_folder.unwrap_or_default(),
            backup_conflict: backup.conflict.unwrap_or_default(),
            ..FactsResponse::default()
        }
    }

    fn rejections(&self) -> Vec<Rejection> {
        let audit = self.audit.as_ref().and_then(|log| log.rejection());
        let is_full = self.client_permits.get().is_some_and(ConnectionPermits::is_blocked);
        let connections =
            is_full.then(|| "it has reached its limit of client connections".to_owned());
        let causes = [(Cause::AuditLog, audit), (Cause::Connections, connections)];
        causes
            .into_iter()
            .filter_map(|(cause, error)| Some(Rejection { cause: cause.into(), error: error? }))
            .collect()
    }

    /// Visits all keys, so it does that only if more than half of the quota is used, and only for a limited time.
    async fn history_share(&self) -> Option<f64> {
        self.server
            .config()
            .store
            .quota_bytes
            .filter(|quota| self.server.status().size_bytes > quota / 2)?;
        let (view, deadline) = (self.server.view(), Instant::now() + OBSERVATION);
        let query = SizeQuery { prefix: <_>::default(), depth: 1, rows: 1 };
        let scan = tokio::task::spawn_blocking(move || {
            view.key_sizes(&query, || Instant::now() > deadline)
        });
        let (_, total) = scan.await.ok()??;
        Some(total.old_bytes as f64 / (total.bytes + total.old_bytes).max(1) as f64)
    }

    /// Returns the number and the total time of the newest syncs that are enough to judge the disk.
    fn latest_syncs(&self, observed: Sample, recent: impl Iterator<Item = Sample>) -> (f64, f64) {
        let is_enough = |(count, seconds): (f64, f64)| {
            count >= 5.0 || seconds >= OBSERVATION.as_secs_f64() / 2.0
        };
        match self.server.metrics().running_sync() {
            Some(time) if time > OBSERVATION => (1.0, time.as_secs_f64()),
            _ if is_enough((observed.syncs, observed.sync_seconds)) => {
                (observed.syncs, observed.sync_seconds)
            }
            _ => recent.fold((0.0, 0.0), |sum, sample| {
                if is_enough(sum) {
                    sum
                } else {
                    (sum.0 + sample.syncs, sum.1 + sample.sync_seconds)
                }
            }),
        }
    }
}

fn shared_settings(config: &Config) -> Vec<String> {
    let retention = match config.store.auto_compaction {
        Some(AutoCompaction::Periodic(period)) => go::format_duration(period),
        Some(AutoCompaction::Revision(count)) => count.to_string(),
        None => "none".to_owned(),
    };
    let mut settings = vec![
        format!("--auto-compaction-retention={retention}"),
        format!("--backup-to={}", config.backup.as_ref().map_or("none", |backup| &backup.location)),
        format!("--client-cert-auth={}", config.auth.client_cert_auth),
        format!("--election-timeout={}", config.election_timeout().as_millis()),
        format!("--heartbeat-interval={}", config.raft.heartbeat_interval.as_millis()),
        format!("--max-learners={}", config.raft.max_learners),
        format!("--max-request-bytes={}", config.requests.max_request_bytes),
        format!("--max-txn-ops={}", config.requests.max_txn_ops),
        format!("--pre-vote={}", config.raft.pre_vote),
    ];
    if let Some(backup) = &config.backup {
        let keys = if backup.keys.is_empty() {
            "none".to_owned()
        } else {
            backup::fingerprint(&backup.keys)
        };
        settings.push(format!("--backup-interval={}", go::format_duration(backup.interval)));
        settings.push(format!("--backup-public-key-file={keys}"));
        settings.push(format!("--backup-retention={}", go::format_duration(backup.retention)));
    }
    settings
}
