//! Checks the cluster key, and finds out whether clients need a certificate.

use crate::error::{ConfigError, value_error};
use crate::raw_settings::RawSettings;
use crate::table::Flag;
use crate::values::urls;
use net::{Address, Endpoint};
use std::net::IpAddr;
use std::path::PathBuf;

/// The URLs that must have TLS with a cluster key.
const URL_FLAGS: [Flag; 6] = [
    Flag::ListenPeerUrls,
    Flag::InitialAdvertisePeerUrls,
    Flag::ListenClientUrls,
    Flag::AdvertiseClientUrls,
    Flag::ListenClientHttpUrls,
    Flag::ListenConsoleUrls,
];

/// Returns the file of the cluster key, and the hosts for this member's certificates.
pub(super) fn cluster_key(
    raw: &RawSettings,
) -> Result<Option<(PathBuf, Vec<String>)>, ConfigError> {
    match raw.get(Flag::ClusterKeyFile) {
        "" if raw.list(Flag::TlsExtraNames).is_empty() => Ok(None),
        "" => Err(value_error(Flag::TlsExtraNames, "requires --cluster-key-file")),
        path => Ok(Some((path.into(), certificate_hosts(raw)?))),
    }
}

/// Returns true if the ports with TLS verify their clients, and other machines reach no port without TLS.
pub(super) fn requires_client_certificates(raw: &RawSettings) -> bool {
    let verifies = raw.is_on(Flag::ClientCertAuth)
        || [Flag::TrustedCaFile, Flag::ClusterKeyFile]
            .iter()
            .any(|flag| !raw.get(*flag).is_empty());
    let urls = [Flag::ListenClientUrls, Flag::ListenClientHttpUrls]
        .map(|flag| urls(raw, flag).unwrap_or_default())
        .concat();
    let addresses = Vec::from_iter(urls.iter().filter_map(|url| Address::parse(url).ok()));
    let is_local = |address: &Address| {
        !matches!(address.endpoint, Endpoint::Tcp(_))
            || address.host() == "localhost"
            || address.host().parse::<IpAddr>().is_ok_and(|host| host.is_loopback())
    };
    verifies
        && addresses.iter().any(|address| address.secure)
        && addresses.iter().all(|address| address.secure || is_local(address))
}

fn certificate_hosts(raw: &RawSettings) -> Result<Vec<String>, ConfigError> {
    if let Some(flag) = [Flag::AutoTls, Flag::PeerAutoTls].into_iter().find(|flag| raw.is_on(*flag))
    {
        return Err(value_error(flag, "cannot be combined with --cluster-key-file: remove it"));
    }
    let mut hosts = raw.list(Flag::TlsExtraNames);
    let is_name =
        |host: &str| host.chars().all(|c| c.is_ascii_alphanumeric() || "-_.*".contains(c));
    if let Some(host) = hosts.iter().find(|host| !is_name(host) && host.parse::<IpAddr>().is_err())
    {
        return Err(value_error(
            Flag::TlsExtraNames,
            &format!("{host:?} must be a host name or an address, without a scheme or a port"),
        ));
    }
    for flag in URL_FLAGS
        .into_iter()
        .chain([Flag::ListenMetricsUrls])
        .filter(|flag| !raw.get(*flag).is_empty())
    {
        for url in urls(raw, flag)? {
            let address =
                Address::parse(&url).map_err(|error| value_error(flag, &error.to_string()))?;
            let is_tcp = matches!(address.endpoint, Endpoint::Tcp(_));
            if is_tcp && !address.secure && flag != Flag::ListenMetricsUrls {
                return Err(value_error(
                    flag,
                    &format!("{url} has no TLS, which --cluster-key-file requires: use https"),
                ));
            }
            hosts.extend(
                (is_tcp && !address.endpoint.is_unspecified()).then(|| address.host().to_owned()),
            );
        }
    }
    Ok(hosts)
}
