//! Log lines about the start and the stop, with etcd's texts and fields, because users, dashboards and tests search for
//! them.
//!
//! Source: etcd `server/etcdmain/etcd.go`, `server/embed/etcd.go`, `pkg/osutil`.

use serde_json::{Value, json};
use serve::config::{Flag, Note, RawSettings, ServerSettings, Url};
use serve::log::{self, Severity};
use server::{Layout, Server};
use std::path::Path;
use tokio::signal::unix::SignalKind;

/// The text that is shown instead of a version of Go. Compat: the log and `--version` keep etcd's field for it.
pub const GO_VERSION: &str = "none, this is Rust";

/// Returns the text that is shown where etcd shows its git commit: the release of Quorate, and its commit if known.
///
/// Only the build of the packages sets the variable, so a commit alone does not change any other build.
pub fn git_sha() -> String {
    let release = api::version::QUORATE_VERSION;
    match option_env!("QUORATE_COMMIT") {
        None | Some("") => format!("quorate {release}"),
        Some(commit) => format!("quorate {release} ({commit})"),
    }
}

/// Converts Rust's name of an operating system to Go's.
pub fn go_os(name: &str) -> &str {
    if name == "macos" { "darwin" } else { name }
}

/// Returns Go's name for the processor architecture.
pub fn go_arch() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        "powerpc64" => "ppc64le",
        other => other,
    }
}

/// Logs the command line, and warnings about questionable or deprecated settings. The caller must redact the secrets
/// in `args`.
///
/// Warnings about default settings have the target `log::DEFAULT_SETTINGS_TARGET`. A terminal shows them only if the
/// user has set a log level.
pub fn log_settings(raw: &RawSettings, args: &[String]) {
    if raw.get(Flag::ListenClientHttpUrls).is_empty() {
        // Manual (settings): HTTP and gRPC share a port, which is the default.
        // Remedy: None.
        tracing::warn!(
            target: log::DEFAULT_SETTINGS_TARGET,
            "Running http and grpc server on single port. This is not recommended for production."
        );
    }
    if raw.get(Flag::Name) == "default" {
        // Manual (settings): The member uses default values.
        // Remedy: On a server, set `--name` and `--data-dir`.
        tracing::warn!(
            target: log::DEFAULT_SETTINGS_TARGET,
            name = "default",
            "it isn't recommended to use default name, please set a value for --name. Note that \
             etcd might run into issue when multiple members have the same default name"
        );
    }
    if let Some(path) = raw.file() {
        tracing::info!(
            path,
            "loaded server configuration, other configuration command line flags and environment \
             variables will be ignored if provided"
        );
    }
    if raw.has(Flag::MaxSnapshots) {
        // Manual (settings): A later version of etcd removes the flag.
        // Remedy: None.
        tracing::warn!("--max-snapshots is deprecated in 3.6 and will be decommissioned in 3.8.");
    }
    if raw.has(Flag::V2Deprecation) {
        // Compat: etcd's tests expect this line for every value.
        let hint = (raw.get(Flag::V2Deprecation) == "write-only-drop-data")
            .then_some("this value still permits a move without the keys of the v2 API");
        // Manual: like "--max-snapshots is deprecated in 3.6 and will be decommissioned in 3.8.".
        tracing::warn!(
            hint,
            "--v2-deprecation is deprecated and scheduled for removal in v3.8. The default value \
             is enforced, ignoring user input."
        );
    }
    for Note { message, setting, reason } in raw.notes() {
        tracing::warn!(setting, reason, "{message}");
    }
    tracing::info!(?args, "Running: ");
}

/// Logs an error in the flags, with a suggestion if there is one. The caller must redact the secrets in `args`.
pub fn log_invalid_flags(args: &[String], error: &str, hint: Option<String>) {
    tracing::info!(?args, "Running: ");
    // Manual (start): A flag, a variable or the configuration file has an invalid value.
    // Remedy: Correct it. `quorate --help` lists the flags.
    tracing::warn!(error, hint, "failed to verify flags");
}

/// Prints that the member waits for a majority, if `--initial-cluster` lists several members. The text appears only if
/// the log goes to a terminal.
pub fn print_waiting(config: &server::Config, is_initialized: bool) {
    // With `auto`, a member without data can need all others, and logs which ones are missing.
    if (is_initialized || !config.bootstrap.auto_join)
        && config.bootstrap.initial_cluster.urls.len() > 1
    {
        let names: Vec<&str> =
            config.bootstrap.initial_cluster.urls.keys().map(String::as_str).collect();
        log::notice(&format!(
            "waiting for a majority of the members to start: {}",
            names.join(", ")
        ));
    }
}

/// Prints how to reach the server, and a command to try. The text appears only if the log goes to a terminal.
pub fn print_ready(client_urls: &[Url], data_dir: &Path) {
    let urls: Vec<String> = client_urls.iter().map(local_url).collect();
    // A leading `./` shows that the path is relative to the current directory. Unlike the absolute path, it is short
    // enough for a line of 80 columns.
    let data_dir = match data_dir.is_relative() {
        true => Path::new(".").join(data_dir),
        false => data_dir.to_owned(),
    };
    let (urls_text, data_dir) = (urls.join(", "), data_dir.display());
    log::notice(&format!("ready to serve client requests on {urls_text}, data in {data_dir}"));
    // Clients of a TLS port need certificate files, whose paths are not known here.
    if let Some(url) = urls.iter().find(|url| url.starts_with("http:")) {
        log::notice(&format!("Try it in another terminal: {}", command_to_try(url)));
    }
}

/// Returns the URL with which clients on this machine reach a listener, which may listen on all addresses.
fn local_url(url: &Url) -> String {
    let address = url.address.to_string();
    address.replace("//0.0.0.0:", "//127.0.0.1:").replace("//[::]:", "//[::1]:")
}

/// Returns a sample command for the server at `url`. It uses `quoratectl` or `etcdctl` if one is in `PATH`, and
/// otherwise `curl`.
fn command_to_try(url: &str) -> String {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let is_in_path =
        |name: &str| std::env::split_paths(&path).any(|folder| folder.join(name).is_file());
    let endpoints = match url {
        "http://127.0.0.1:2379" => String::new(),
        url => format!(" --endpoints {}", go::shell_word(url)),
    };
    match ["quoratectl", "etcdctl"].into_iter().find(|name| is_in_path(name)) {
        Some(name) => format!("{name}{endpoints} put greeting hello"),
        None => format!("curl {}", go::shell_word(&format!("{url}/health"))),
    }
}

/// Logs whether the data directory already contains a member, and warns about any other files in it.
pub fn log_data_directory(raw: &RawSettings, settings: &ServerSettings) {
    let folder = &settings.config.data_dir;
    let data_dir = folder.display().to_string();
    if raw.get(Flag::DataDir).is_empty() {
        // Manual: like "it isn't recommended to use default name,".
        tracing::warn!(target: log::DEFAULT_SETTINGS_TARGET, data_dir, "'data-dir' was empty; using default");
    }
    let mut has_member = false;
    // If the directory does not exist, it is created later.
    for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
        let filename = entry.file_name().to_string_lossy().into_owned();
        if entry.path() == Layout::new(folder, None).member {
            has_member = true;
        } else if !filename.starts_with("member.removed") && filename != "member.joining" {
            // Manual (settings): The file does not belong to the member.
            // Remedy: Move it away.
            tracing::warn!(filename, data_dir, "found invalid file under data directory");
        }
    }
    if has_member {
        tracing::info!(data_dir, dir_type = "member", "server has already been initialized");
    } else {
        tracing::info!(data_dir, dir_type = "empty", "Initialize and start etcd server");
    }
}

/// The log line with the settings of the server, which etcd writes at each start.
pub struct SettingsLine {
    fields: Vec<(&'static str, Value)>,
}

impl SettingsLine {
    /// Collects the fields now, because the server takes ownership of `settings` before the line is written.
    /// `is_initialized` is true if the member already has data.
    pub fn new(raw: &RawSettings, settings: &ServerSettings, is_initialized: bool) -> Self {
        let config = &settings.config;
        let text = |flag: Flag| json!(raw.redacted(flag));
        let is_on = |flag: Flag| json!(raw.is_on(flag));
        let number = |flag: Flag| json!(raw.get(flag).parse::<i64>().unwrap_or_default());
        let cpus = std::thread::available_parallelism().map_or(1, usize::from);
        let data_dir = config.data_dir.display().to_string();
        let local_address = config.peers.local_address.map(|address| address.to_string());
        let duration = |duration| json!(server::go_duration(duration));
        let retained = retention(config.store.auto_compaction);
        // Compat: the initial cluster and its token are logged only for a new member, because they have no effect on an
        // existing one.
        let (initial_cluster, token) = match is_initialized {
            true => (String::new(), String::new()),
            false => {
                let token = raw.redacted(Flag::InitialClusterToken).into_owned();
                (config.bootstrap.initial_cluster.to_string(), token)
            }
        };
        let cluster_state = match (config.bootstrap.new_cluster, config.bootstrap.auto_join) {
            (false, _) => "existing",
            (true, false) => "new",
            (true, true) => "auto",
        };
        let quota = match number(Flag::QuotaBackendBytes) {
            // 0 selects the default of 2 GiB.
            bytes if bytes == 0 => json!(2_i64 << 30),
            bytes => bytes,
        };
        let fields = vec![
            ("etcd-version", json!(api::version::VERSION)),
            ("git-sha", json!(git_sha())),
            ("go-version", json!(GO_VERSION)),
            ("go-os", json!(go_os(std::env::consts::OS))),
            ("go-arch", json!(go_arch())),
            ("max-cpu-set", json!(cpus)),
            ("max-cpu-available", json!(cpus)),
            ("member-initialized", json!(is_initialized)),
            ("name", json!(config.name)),
            ("data-dir", json!(data_dir)),
            ("wal-dir", text(Flag::WalDir)),
            ("wal-dir-dedicated", text(Flag::WalDir)),
            ("member-dir", json!(Layout::of(config).member.display().to_string())),
            ("force-new-cluster", is_on(Flag::ForceNewCluster)),
            ("heartbeat-interval", duration(config.raft.heartbeat_interval)),
            ("election-timeout", duration(config.election_timeout())),
            ("initial-election-tick-advance", is_on(Flag::InitialElectionTickAdvance)),
            ("snapshot-count", number(Flag::SnapshotCount)),
            ("max-wals", number(Flag::MaxWals)),
            ("max-snapshots", number(Flag::MaxSnapshots)),
            ("snapshot-catchup-entries", number(Flag::SnapshotCatchupEntries)),
            ("initial-advertise-peer-urls", json!(config.advertise_peer_urls)),
            ("listen-peer-urls", url_list(&settings.peer_urls)),
            ("advertise-client-urls", json!(config.advertise_client_urls)),
            ("listen-client-urls", url_list(&settings.client_urls)),
            ("listen-metrics-urls", flag_list(raw, Flag::ListenMetricsUrls)),
            ("local-address", json!(local_address.unwrap_or_default())),
            ("cors", flag_list(raw, Flag::Cors)),
            ("host-whitelist", flag_list(raw, Flag::HostWhitelist)),
            ("initial-cluster", json!(initial_cluster)),
            ("initial-cluster-state", json!(cluster_state)),
            ("initial-cluster-token", json!(token)),
            ("quota-backend-bytes", quota),
            ("max-request-bytes", json!(config.requests.max_request_bytes)),
            ("max-concurrent-streams", number(Flag::MaxConcurrentStreams)),
            ("pre-vote", json!(config.raft.pre_vote)),
            ("feature-gates", json!(settings.gates.to_string())),
            // Compat: in etcd, this field is always false, even if the feature gate of this name is
            // on.
            ("initial-corrupt-check", json!(false)),
            ("corrupt-check-time-interval", text(Flag::CorruptCheckTime)),
            ("compact-check-time-interval", text(Flag::CompactHashCheckTime)),
            ("auto-compaction-mode", text(Flag::AutoCompactionMode)),
            ("auto-compaction-retention", duration(retained)),
            ("auto-compaction-interval", duration(retained)),
            ("discovery-token", text(Flag::DiscoveryToken)),
            ("discovery-endpoints", text(Flag::DiscoveryEndpoints)),
            ("discovery-dial-timeout", text(Flag::DiscoveryDialTimeout)),
            ("discovery-request-timeout", text(Flag::DiscoveryRequestTimeout)),
            ("discovery-keepalive-time", text(Flag::DiscoveryKeepaliveTime)),
            ("discovery-keepalive-timeout", text(Flag::DiscoveryKeepaliveTimeout)),
            ("discovery-insecure-transport", is_on(Flag::DiscoveryInsecureTransport)),
            ("discovery-insecure-skip-tls-verify", is_on(Flag::DiscoveryInsecureSkipTlsVerify)),
            ("discovery-cert", text(Flag::DiscoveryCert)),
            ("discovery-key", text(Flag::DiscoveryKey)),
            ("discovery-cacert", text(Flag::DiscoveryCacert)),
            ("discovery-user", text(Flag::DiscoveryUser)),
            ("downgrade-check-interval", text(Flag::DowngradeCheckTime)),
            ("max-learners", json!(config.raft.max_learners)),
            ("v2-deprecation", json!("write-only")),
        ];
        Self { fields }
    }

    /// Writes the line.
    pub fn log(self) {
        log::write(Severity::Info, "starting an etcd server", self.fields);
    }
}

/// Returns how much history the automatic compaction keeps; zero if it is off. Compat: etcd logs this field as a
/// duration in both modes, so a number of revisions appears as that many nanoseconds.
fn retention(compaction: Option<server::AutoCompaction>) -> std::time::Duration {
    match compaction {
        None => std::time::Duration::ZERO,
        Some(server::AutoCompaction::Periodic(period)) => period,
        Some(server::AutoCompaction::Revision(kept)) => {
            std::time::Duration::from_nanos(kept.unsigned_abs())
        }
    }
}

/// Logs that the member has started, with its URLs.
pub fn log_started(raw: &RawSettings, server: &Server, peer_urls: &[Url], client_urls: &[Url]) {
    let config = server.config();
    let id = json!(id_text(server.id()));
    let mut fields = vec![
        ("local-member-id", id.clone()),
        ("local-server-version", json!(api::version::VERSION)),
    ];
    match server.cluster().version() {
        Some(version) => {
            let version = format!("{}.{}", version.major, version.minor);
            fields.push(("cluster-id", json!(id_text(server.cluster_id()))));
            fields.push(("cluster-version", json!(version)));
        }
        None => fields.push(("cluster-version", json!("to_be_decided"))),
    }
    log::write(Severity::Info, "starting etcd server", fields);
    let fields = [
        ("local-member-id", id),
        ("initial-advertise-peer-urls", json!(config.advertise_peer_urls)),
        ("listen-peer-urls", url_list(peer_urls)),
        ("advertise-client-urls", json!(config.advertise_client_urls)),
        ("listen-client-urls", url_list(client_urls)),
        ("listen-metrics-urls", flag_list(raw, Flag::ListenMetricsUrls)),
    ];
    log::write(Severity::Info, "now serving peer/client/metrics", fields);
}

fn flag_list(raw: &RawSettings, flag: Flag) -> Value {
    match raw.get(flag) {
        "" => json!([]),
        list => json!(list.split(',').collect::<Vec<_>>()),
    }
}

fn url_list(urls: &[Url]) -> Value {
    json!(urls.iter().map(|url| &url.text).collect::<Vec<_>>())
}

/// Logs that the server is stopping, with the signal that caused the stop, if any. If the member will not transfer its
/// leadership, also logs the reason.
pub fn log_stopping(server: &Server, signal: Option<SignalKind>) {
    if let Some(signal) = signal {
        let name = if signal == SignalKind::interrupt() { "interrupt" } else { "terminated" };
        tracing::info!(signal = name, "received signal; shutting down");
        log::notice("stopping");
    }
    log::write(Severity::Info, "closing etcd server", identity_fields(server));
    let (id, lead) = (server.id(), server.status().lead);
    let is_alone = server.cluster().voters().count() <= 1;
    let message = if id != lead {
        "skipped leadership transfer; local server is not leader"
    } else if is_alone {
        "skipped leadership transfer for single voting member cluster"
    } else {
        return;
    };
    let fields = [
        ("local-member-id", json!(id_text(id))),
        ("current-leader-member-id", json!(id_text(lead))),
    ];
    log::write(Severity::Info, message, fields);
}

/// Logs that the server has stopped.
pub fn log_stopped(server: &Server, peer_addresses: &[String]) {
    for address in peer_addresses {
        tracing::info!(address, "stopped serving peer traffic");
    }
    log::write(Severity::Info, "closed etcd server", identity_fields(server));
    log::notice("stopped");
}

fn identity_fields(server: &Server) -> Vec<(&'static str, Value)> {
    let config = server.config();
    vec![
        ("name", json!(config.name)),
        ("data-dir", json!(config.data_dir.display().to_string())),
        ("advertise-peer-urls", json!(config.advertise_peer_urls)),
        ("advertise-client-urls", json!(config.advertise_client_urls)),
    ]
}

fn id_text(id: u64) -> String {
    format!("{id:x}")
}

/// Returns the flags that are set, without secrets. The rules of the audit log are left out, because they name keys.
pub fn flags_for_support(raw: &RawSettings) -> String {
    let flags =
        serve::config::FLAGS.iter().filter(|flag| raw.has(**flag) && **flag != Flag::AuditLogRules);
    flags.map(|flag| format!("--{}={}\n", flag.name(), raw.redacted(*flag))).collect()
}

#[cfg(test)]
mod tests {
    use super::{SettingsLine, command_to_try, local_url};
    use serve::config::{Action, check, parse};

    #[test]
    fn a_listener_on_all_addresses_is_shown_with_a_local_url() {
        let urls = "--listen-client-urls=http://0.0.0.0:1,http://[::]:2,http://10.0.0.1:3";
        let flags = [urls, "--advertise-client-urls=http://h:1"].map(str::to_owned);
        let Ok(Action::Run(raw)) = parse(flags.to_vec(), []) else { panic!("the flags are valid") };
        let settings = check(&raw).expect("the flags are valid");
        let urls: Vec<String> = settings.client_urls.iter().map(local_url).collect();
        // The parser sorts the URLs.
        assert_eq!(urls, ["http://127.0.0.1:1", "http://10.0.0.1:3", "http://[::1]:2"]);
    }

    #[test]
    fn the_suggested_command_has_endpoints_only_for_a_non_default_url() {
        assert!(!command_to_try("http://127.0.0.1:2379").contains("--endpoints"));
        let url = "http://127.0.0.1:1";
        assert!(command_to_try(url).contains(url));
    }

    #[test]
    fn the_settings_line_has_the_local_address() {
        let flags = vec!["--name=a".to_owned()];
        let Ok(Action::Run(raw)) = parse(flags, []) else { panic!("the flags are valid") };
        let mut settings = check(&raw).expect("the flags are valid");
        for (address, text) in [(None, ""), (Some([10_u8, 0, 0, 1].into()), "10.0.0.1")] {
            settings.config.peers.local_address = address;
            let line = SettingsLine::new(&raw, &settings, false);
            assert!(line.fields.contains(&("local-address", serde_json::json!(text))), "{text}");
        }
    }

    #[test]
    fn systems_have_the_names_of_go() {
        assert_eq!(["linux", "macos"].map(super::go_os), ["linux", "darwin"]);
    }
}
