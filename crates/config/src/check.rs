//! Converts the text of the settings to typed values, except for the logging settings (`logging.rs`). The checks run in
//! the same order as in etcd. If etcd has the same error, the message is etcd's too.
//!
//! Source: etcd `server/embed/config.go` (`Validate`).

mod backup;
mod certificates;
mod discovery;
mod member_config;

use self::discovery::discovery;
use self::member_config::member_config;
use super::error::{ConfigError, value_error};
use super::gates::Gates;
use super::raw_settings::RawSettings;
use super::table::Flag;
use super::tls::{Tls, tls};
use super::values::{Url, convert, listen_urls, nanos, number, optional_listen_urls, set_of};
use crate::client_api::{Access, AuditSettings, ConsoleSettings, Tracing};
use crate::discovery::Discovery;
use crate::log::Rotation;
use member::parse_urls;
use server::Config;
use std::collections::BTreeSet;
use std::time::Duration;

/// All settings of the server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerSettings {
    /// The settings of the member.
    pub config: Config,
    /// The URLs to listen on for clients.
    pub client_urls: Vec<Url>,
    /// The URLs to listen on for clients that use HTTP instead of gRPC. If there are any, `client_urls` only serve
    /// gRPC.
    pub http_urls: Vec<Url>,
    /// Additional URLs to listen on for metrics and health checks.
    pub metrics_urls: Vec<Url>,
    /// The settings of the console, the user interface for browsers.
    pub console: ConsoleSettings,
    /// Whether the duration of every gRPC request is measured.
    pub extensive_metrics: bool,
    /// The source of a new cluster's members, if it is not `config.initial_cluster`.
    pub discovery: Option<Discovery>,
    /// Whether the JSON gateway is served.
    pub gateway: bool,
    /// Whether profiling data is served.
    pub profiles: bool,
    /// The settings of distributed tracing, if it is on.
    pub tracing: Option<Tracing>,
    /// The settings of the audit log, if there is one.
    pub audit: Option<AuditSettings>,
    /// The permitted hosts and origins of HTTP requests.
    pub access: Access,
    /// The URLs to listen on for other members.
    pub peer_urls: Vec<Url>,
    /// The TLS settings of the client and peer ports.
    pub tls: Tls,
    /// The feature gates.
    pub gates: Gates,
    /// The limits of connections to the client ports.
    pub http2: Http2Limits,
    /// Whether the memory of the process is locked in RAM.
    pub lock_memory: bool,
}

/// The limits of a client's connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Http2Limits {
    /// The number of concurrent requests; `u32::MAX` for no limit.
    pub max_concurrent_streams: u32,
    /// The shortest permitted time between two pings of the client.
    pub keepalive_min_time: Duration,
    /// The time without received data after which the server sends a ping.
    pub keepalive_interval: Duration,
    /// The time that the client has to respond to the ping.
    pub keepalive_timeout: Duration,
}

/// grpc-go's default for the idle time after which the server sends a ping (`internal/transport/defaults.go`).
const GRPC_KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2 * 60 * 60);
/// grpc-go's default for the time that a client has to respond to a ping (`internal/transport/defaults.go`).
const GRPC_KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(20);
/// The shortest idle time before a ping that grpc-go permits (`internal/internal.go`).
const KEEPALIVE_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// grpc-go's default for the shortest time between two pings of a client (`internal/transport/defaults.go`).
const GRPC_KEEPALIVE_MIN_TIME: Duration = Duration::from_secs(5 * 60);

/// Converts the settings to typed values.
///
/// # Errors
/// [`ConfigError`].
pub fn check(raw: &RawSettings) -> Result<ServerSettings, ConfigError> {
    crate::protection::check_ignored(raw)?;
    let peer_urls = listen_urls(raw, Flag::ListenPeerUrls)?;
    let client_urls = listen_urls(raw, Flag::ListenClientUrls)?;
    let (config, gates) = member_config(raw)?;
    crate::new_paths::check(raw, &config)?;
    let http_urls = optional_listen_urls(raw, Flag::ListenClientHttpUrls)?;
    let is_client_url = |url: &&Url| client_urls.iter().any(|client| client.address == url.address);
    if let Some(url) = http_urls.iter().find(is_client_url) {
        // Compat: etcd's text.
        let reason = format!(
            "cannot bind both --listen-client-urls and --listen-client-http-urls on the same url {}",
            url.text
        );
        return Err(value_error(Flag::ListenClientHttpUrls, &reason));
    }
    let console = console(raw)?;
    Ok(ServerSettings {
        config,
        tls: tls(raw, &[&client_urls[..], &http_urls, &console.urls].concat(), &peer_urls)?,
        console,
        client_urls,
        http_urls,
        metrics_urls: optional_listen_urls(raw, Flag::ListenMetricsUrls)?,
        extensive_metrics: match &*raw.get(Flag::Metrics).to_ascii_lowercase() {
            "basic" => false,
            "extensive" => true,
            _ => return Err(value_error(Flag::Metrics, "must be basic or extensive")),
        },
        discovery: discovery(raw)?,
        gateway: raw.is_on(Flag::EnableGrpcGateway),
        profiles: profiles(raw)?,
        tracing: tracing(raw)?,
        audit: audit(raw)?,
        access: Access { hosts: set_of(raw.get(Flag::HostWhitelist)), origins: origins(raw)? },
        peer_urls,
        gates,
        http2: http2_limits(raw)?,
        lock_memory: raw.is_on(Flag::MemoryMlock),
    })
}

/// Returns the settings of the console.
fn console(raw: &RawSettings) -> Result<ConsoleSettings, ConfigError> {
    let hosts = raw.list(Flag::ConsoleHosts).iter().map(|host| host.to_ascii_lowercase()).collect();
    if let Some(host) = BTreeSet::iter(&hosts).find(|host| host.contains([':', '/', '*'])) {
        let reason = format!("{host:?} must be a host name, without a scheme, port or wildcard");
        return Err(value_error(Flag::ConsoleHosts, &reason));
    }
    Ok(ConsoleSettings {
        urls: optional_listen_urls(raw, Flag::ListenConsoleUrls)?,
        hosts,
        allows_without_auth: raw.is_on(Flag::ConsoleAllowWithoutAuth),
    })
}

/// Returns true if profiling data is served, which needs the Cargo feature `profiles`. Compat: the log level `debug`
/// enables profiling too, like `--enable-pprof`.
fn profiles(raw: &RawSettings) -> Result<bool, ConfigError> {
    let has_feature = cfg!(feature = "profiles");
    if raw.is_on(Flag::EnablePprof) && !has_feature {
        return Err(value_error(
            Flag::EnablePprof,
            "this program was built without the Cargo feature `profiles`",
        ));
    }
    Ok(has_feature && (raw.is_on(Flag::EnablePprof) || raw.get(Flag::LogLevel) == "debug"))
}

/// Returns the settings of the audit log, or `None` without `--audit-log`. The rules are not parsed here:
/// `crates/serve` checks them, because only that crate knows the gRPC methods.
fn audit(raw: &RawSettings) -> Result<Option<AuditSettings>, ConfigError> {
    let path = raw.get(Flag::AuditLog);
    if path.is_empty() {
        for flag in [Flag::AuditLogRules, Flag::AuditLogOnError] {
            if raw.has(flag) {
                return Err(value_error(flag, "has no effect without --audit-log"));
            }
        }
        return Ok(None);
    }
    // An invalid value can only come from a configuration file. The parser has already checked values on the command
    // line and in the environment.
    let rejects_on_error = match &*raw.get(Flag::AuditLogOnError).to_ascii_lowercase() {
        "continue" | "" => false,
        "reject" => true,
        _ => return Err(value_error(Flag::AuditLogOnError, "must be continue or reject")),
    };
    // The audit log is always rotated, even without `--enable-log-rotation`.
    let rotation = Rotation::parse(raw.get(Flag::LogRotationConfigJson));
    Ok(Some(AuditSettings {
        path: path.into(),
        rules: raw.get(Flag::AuditLogRules).to_owned(),
        rejects_on_error,
        rotation: rotation.map_err(|text| value_error(Flag::LogRotationConfigJson, &text))?,
    }))
}

/// Returns the settings of distributed tracing. If it is off, its other flags are not checked.
fn tracing(raw: &RawSettings) -> Result<Option<Tracing>, ConfigError> {
    if !raw.is_on(Flag::EnableDistributedTracing) {
        return Ok(None);
    }
    let rate = Flag::DistributedTracingSamplingRate;
    let per_million = match raw.get(rate).parse::<i64>().map(u32::try_from) {
        Ok(Ok(per_million)) if per_million <= 1_000_000 => per_million,
        _ => return Err(value_error(rate, "must be a whole number from 0 to 1000000")),
    };
    let text = |flag| raw.get(flag).to_owned();
    Ok(Some(Tracing {
        address: text(Flag::DistributedTracingAddress),
        service: text(Flag::DistributedTracingServiceName),
        instance: text(Flag::DistributedTracingInstanceId),
        per_million,
    }))
}

/// Returns the limits of connections.
///
/// Compat: 0 concurrent requests means no limit. A duration that is not positive selects the default of grpc-go, and
/// not the default of the flag. If either the interval or the timeout of the server's pings is not positive, both get
/// grpc-go's defaults.
fn http2_limits(raw: &RawSettings) -> Result<Http2Limits, ConfigError> {
    let streams = Flag::MaxConcurrentStreams;
    let above_zero = |flag| {
        let nanos = u64::try_from(nanos(raw, flag)).ok();
        nanos.filter(|nanos| *nanos > 0).map(Duration::from_nanos)
    };
    let interval = above_zero(Flag::GrpcKeepaliveInterval);
    let timeout = above_zero(Flag::GrpcKeepaliveTimeout);
    let (interval, timeout) =
        interval.zip(timeout).unwrap_or((GRPC_KEEPALIVE_INTERVAL, GRPC_KEEPALIVE_TIMEOUT));
    Ok(Http2Limits {
        max_concurrent_streams: match convert(streams, number(raw, streams)?)? {
            0 => u32::MAX,
            limit => limit,
        },
        keepalive_min_time: above_zero(Flag::GrpcKeepaliveMinTime)
            .unwrap_or(GRPC_KEEPALIVE_MIN_TIME),
        keepalive_interval: interval.max(KEEPALIVE_INTERVAL_MIN),
        keepalive_timeout: timeout,
    })
}

/// Returns the permitted origins of browser requests.
fn origins(raw: &RawSettings) -> Result<BTreeSet<String>, ConfigError> {
    let origins = set_of(raw.get(Flag::Cors));
    for origin in origins.iter().filter(|origin| *origin != "*" && !Access::is_origin(origin)) {
        parse_urls([&**origin]).map_err(|error| value_error(Flag::Cors, &error.to_string()))?;
    }
    Ok(origins)
}

#[cfg(test)]
mod tests;
