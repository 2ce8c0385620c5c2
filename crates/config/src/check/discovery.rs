//! Checks the settings for finding the members of a new cluster.

use crate::discovery::{Discovery, Service, Srv};
use crate::error::{ConfigError, verification_error};
use crate::raw_settings::RawSettings;
use crate::table::Flag;
use crate::values::duration;

/// Returns the settings for discovery through DNS SRV records or a discovery service. Returns `None` if neither is
/// configured, so that the members come from `--initial-cluster`.
pub(super) fn discovery(raw: &RawSettings) -> Result<Option<Discovery>, ConfigError> {
    let text = |flag| raw.get(flag).to_owned();
    let endpoints = list(raw.get(Flag::DiscoveryEndpoints));
    let (domain, token) = (text(Flag::DiscoverySrv), text(Flag::DiscoveryToken));
    let has_initial_cluster =
        raw.has(Flag::InitialCluster) && !raw.get(Flag::InitialCluster).is_empty();
    let sources = [has_initial_cluster, !domain.is_empty(), !endpoints.is_empty()];
    if sources.into_iter().filter(|is_set| *is_set).count() > 1 {
        let message = "multiple discovery or bootstrap flags are set. Choose one of \"initial-cluster\", \
                       \"discovery-endpoints\" or \"discovery-srv\"";
        return Err(verification_error(Flag::DiscoverySrv, message));
    }
    if token.is_empty() != endpoints.is_empty() {
        let message = "both --discovery-token and --discovery-endpoints must be set";
        return Err(verification_error(Flag::DiscoveryToken, message));
    }
    if endpoints.iter().any(|endpoint| endpoint.trim().is_empty()) {
        let message = "--discovery-endpoints must not contain empty endpoints";
        return Err(verification_error(Flag::DiscoveryEndpoints, message));
    }
    if !domain.is_empty() {
        let state = raw.get(Flag::InitialClusterState);
        return Ok(Some(Discovery::Srv(Srv {
            domain,
            suffix: text(Flag::DiscoverySrvName),
            // With `auto`, a host that cannot be resolved may have the data of an existing cluster. So this member must
            // wait for that host before it creates a new cluster.
            includes_unresolved_hosts: state.eq_ignore_ascii_case("auto"),
        })));
    }
    if endpoints.is_empty() {
        return Ok(None);
    }
    Ok(Some(Discovery::Service(Box::new(Service {
        endpoints,
        token,
        dial_timeout: duration(raw, Flag::DiscoveryDialTimeout)?,
        request_timeout: duration(raw, Flag::DiscoveryRequestTimeout)?,
        keepalive: (
            duration(raw, Flag::DiscoveryKeepaliveTime)?,
            duration(raw, Flag::DiscoveryKeepaliveTimeout)?,
        ),
        tls_files: [Flag::DiscoveryCert, Flag::DiscoveryKey, Flag::DiscoveryCacert].map(text),
        insecure_transport: raw.is_on(Flag::DiscoveryInsecureTransport),
        insecure_skip_verify: raw.is_on(Flag::DiscoveryInsecureSkipTlsVerify),
        // The user's name and password.
        user: (text(Flag::DiscoveryUser), text(Flag::DiscoveryPassword)),
    }))))
}

/// Splits a comma-separated list. Keeps empty items, so that the caller can reject them.
fn list(text: &str) -> Vec<String> {
    if text.is_empty() { Vec::new() } else { text.split(',').map(str::to_owned).collect() }
}
