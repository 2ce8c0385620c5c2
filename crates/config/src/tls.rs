//! Checks the TLS flags of the client ports and the peer ports.
//!
//! Error messages are etcd's (`embed/config.go: Validate`, `embed/etcd.go`, `client/pkg/transport`).
//!
//! etcd detects an error in one of two phases: while it verifies its flags (`verification_error`), or while it starts
//! the server (`start_error`). The phase determines the exit code and the output, so each error here has the same phase
//! as in etcd.
//!
//! This module does not read the certificate and key files.

use super::error::{ConfigError, start_error, verification_error};
use super::protection::check_authorities;
use super::raw_settings::RawSettings;
use super::table::Flag;
use super::values::{Url, convert, number};
use net::{SocketOptions, TlsOptions, Version};
use std::path::PathBuf;

/// The settings of the client ports and the peer ports: TLS, and also the options of their sockets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tls {
    /// The TLS settings of the client ports.
    pub client: TlsOptions,
    /// The TLS settings of the peer ports, and of connections to other members.
    pub peer: TlsOptions,
    /// Whether the server generates its own certificate for the client ports, if none is configured.
    pub client_auto: bool,
    /// Whether the server generates its own certificate for the peer ports, if none is configured.
    pub peer_auto: bool,
    /// The validity of generated certificates, in years.
    pub self_signed_years: u32,
    /// The socket options of all ports.
    pub sockets: SocketOptions,
}

/// Returns the TLS settings from the flags.
pub(super) fn tls(
    raw: &RawSettings,
    client_urls: &[Url],
    peer_urls: &[Url],
) -> Result<Tls, ConfigError> {
    let common = common_options(raw)?;
    let path = |name| Some(raw.get(name)).filter(|path| !path.is_empty()).map(PathBuf::from);
    let on = |name| raw.get(name) == "true";
    // `client` is for the client ports, and `peer` for the peer ports. In both, `client_cert_file` is the certificate
    // that this server presents when it opens a connection itself, as a TLS client.
    let client = TlsOptions {
        cert_file: path(Flag::CertFile),
        key_file: path(Flag::KeyFile),
        client_cert_file: path(Flag::ClientCertFile),
        client_key_file: path(Flag::ClientKeyFile),
        trusted_ca_file: path(Flag::TrustedCaFile),
        client_cert_auth: on(Flag::ClientCertAuth),
        crl_file: path(Flag::ClientCrlFile),
        allowed_cns: raw.client_allowed_cns(),
        allowed_hostnames: raw.allowed_names(Flag::ClientCertAllowedHostname),
        ..common.clone()
    };
    let peer = TlsOptions {
        cert_file: path(Flag::PeerCertFile),
        key_file: path(Flag::PeerKeyFile),
        client_cert_file: path(Flag::PeerClientCertFile),
        client_key_file: path(Flag::PeerClientKeyFile),
        trusted_ca_file: path(Flag::PeerTrustedCaFile),
        client_cert_auth: on(Flag::PeerClientCertAuth),
        crl_file: path(Flag::PeerCrlFile),
        allowed_cns: raw.allowed_names(Flag::PeerCertAllowedCn),
        allowed_hostnames: raw.allowed_names(Flag::PeerCertAllowedHostname),
        skip_client_san_verify: on(Flag::PeerSkipClientSanVerification),
        ..common
    };
    let (client_auto, peer_auto) = (on(Flag::AutoTls), on(Flag::PeerAutoTls));
    let has_cluster_key = path(Flag::ClusterKeyFile).is_some();
    for url in client_urls.iter().filter(|url| url.address.secure) {
        if client.lacks_cert_and_key() && !client_auto && !has_cluster_key {
            let reason = format!(
                "TLS key/cert (--cert-file, --key-file) must be provided for client url {} with HTTPS scheme",
                url.text
            );
            return Err(start_error(Flag::ListenClientUrls, &reason));
        }
        // Compat: this check is in the loop, so that it is skipped if no client URL has TLS.
        client.check().map_err(|error| start_error(Flag::CertFile, &error.to_string()))?;
    }
    for url in peer_urls.iter().filter(|url| url.address.secure) {
        if peer.lacks_cert_and_key() && !peer_auto && !has_cluster_key {
            let reason = format!(
                "cannot listen on TLS for {}: KeyFile and CertFile are not presented",
                url.address.authority()
            );
            return Err(start_error(Flag::ListenPeerUrls, &reason));
        }
    }
    // Connections to other members also use these settings, so they are checked even if no URL has TLS.
    peer.check().map_err(|error| start_error(Flag::PeerCertFile, &error.to_string()))?;
    let tls = Tls {
        client,
        peer,
        client_auto,
        peer_auto,
        self_signed_years: self_signed_years(raw)?,
        // `--socket-reuse-address` has no effect, because listeners always set `SO_REUSEADDR`.
        sockets: SocketOptions { reuse_port: on(Flag::SocketReusePort) },
    };
    check_authorities(raw, &tls.client, &tls.peer, client_urls, peer_urls)?;
    Ok(tls)
}

/// Returns the options that all ports share.
fn common_options(raw: &RawSettings) -> Result<TlsOptions, ConfigError> {
    let (min_version, max_version) = versions(raw)?;
    let cipher_suites = raw.list(Flag::CipherSuites);
    if min_version == Version::Tls13 && !cipher_suites.is_empty() {
        let reason = "cipher suites cannot be configured when only TLS1.3 is enabled";
        return Err(verification_error(Flag::CipherSuites, reason));
    }
    let options = TlsOptions { cipher_suites, min_version, max_version, ..TlsOptions::default() };
    options.check().map_err(|error| start_error(Flag::CipherSuites, &error.to_string()))?;
    Ok(options)
}

fn self_signed_years(raw: &RawSettings) -> Result<u32, ConfigError> {
    let flag = Flag::SelfSignedCertValidity;
    let years: u32 = convert(flag, number(raw, flag)?)?;
    match (years, raw.file()) {
        // Compat: in a configuration file, 0 means 1.
        (0, Some(_)) => Ok(1),
        (years, _) => Ok(years),
    }
}

fn versions(raw: &RawSettings) -> Result<(Version, Option<Version>), ConfigError> {
    let version = |name| {
        let parsed = Version::parse(&raw.get(name).to_ascii_uppercase());
        // An invalid value is parsed again, only so that the error shows it as it was typed, and not in upper case.
        parsed
            .or_else(|_| Version::parse(raw.get(name)))
            .map_err(|reason| verification_error(name, &reason))
    };
    let (min, max) = (version(Flag::TlsMinVersion)?, version(Flag::TlsMaxVersion)?);
    let min = min.unwrap_or_default();
    if max.is_some_and(|max| min > max) {
        let reason = format!(
            "min version ({}) is greater than max version ({})",
            raw.get(Flag::TlsMinVersion),
            raw.get(Flag::TlsMaxVersion)
        );
        return Err(verification_error(Flag::TlsMinVersion, &reason));
    }
    Ok((min, max))
}

#[cfg(test)]
mod tests {
    use crate::{Action, ConfigError, ServerSettings, check, parse};
    use net::Version;

    const SECURE: &str = "--listen-client-urls=https://127.0.0.1:1 --advertise-client-urls=https://127.0.0.1:1 --listen-peer-urls=https://127.0.0.1:2";

    fn checked(line: &str) -> Result<ServerSettings, ConfigError> {
        let args = line.split_whitespace().map(str::to_owned);
        match parse(args, []).expect("all flags are known") {
            Action::Run(raw) => check(&raw),
            other => panic!("{line}: {other:?}"),
        }
    }

    #[test]
    fn a_flag_with_only_commas_does_not_allow_all_certificates() {
        for (value, expected) in [(",", &["", ""][..]), ("a,", &["a"]), ("", &[])] {
            let settings = checked(&format!("--peer-cert-allowed-cn={value}"));
            let peer = settings.expect("the settings are valid").tls.peer;
            assert_eq!(peer.allowed_cns, expected, "{value}");
        }
    }

    #[test]
    fn valid_tls_and_socket_flags_are_applied() {
        let files = "--cert-file=c --key-file k --peer-cert-file pc --peer-key-file pk \
                     --peer-client-cert-file=ic --peer-client-key-file=ik --trusted-ca-file=a \
                     --peer-trusted-ca-file=b --client-cert-auth --peer-client-cert-auth \
                     --client-crl-file=r --peer-crl-file=s --peer-cert-allowed-cn=x,y \
                     --peer-skip-client-san-verification --socket-reuse-port \
                     --socket-reuse-address --client-cert-allowed-hostname=h \
                     --cipher-suites=TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256 \
                     --tls-max-version=TLS1.3 --self-signed-cert-validity=3";
        let tls = checked(&format!("{SECURE} {files}")).expect("the TLS flags are valid").tls;
        assert_eq!(tls.client.cert_file, Some("c".into()));
        assert_eq!(tls.client.allowed_hostnames, ["h"]);
        assert_eq!(tls.client.crl_file, Some("r".into()));
        assert_eq!(tls.peer.client_key_file, Some("ik".into()));
        assert_eq!(tls.peer.allowed_cns, ["x", "y"]);
        assert_eq!(tls.peer.max_version, Some(Version::Tls13));
        assert!(tls.client.client_cert_auth && tls.peer.client_cert_auth);
        assert!(tls.peer.skip_client_san_verify && tls.sockets.reuse_port);
        assert_eq!(tls.self_signed_years, 3);
        let auto = checked(&format!("{SECURE} --auto-tls --peer-auto-tls"))
            .expect("automatic TLS needs no files");
        assert!(auto.tls.client_auto && auto.tls.peer_auto);
        // Compat: if no client URL has TLS, the certificate flags of the client ports are not checked.
        checked("--key-file=k").expect("a key without a certificate is accepted without TLS");
    }

    #[test]
    fn invalid_values_have_etcds_errors() {
        let check = |line: &str, want: &str| {
            let error = checked(line).expect_err(line).to_string();
            assert!(error.contains(want), "{line}: {error}");
        };
        check(
            SECURE,
            "(--cert-file, --key-file) must be provided for client url https://127.0.0.1:1",
        );
        check(
            "--listen-client-http-urls=https://127.0.0.1:1",
            "(--cert-file, --key-file) must be provided for client url https://127.0.0.1:1",
        );
        check(
            &format!("{SECURE} --auto-tls"),
            "cannot listen on TLS for 127.0.0.1:2: KeyFile and CertFile are not presented",
        );
        check(
            &format!("{SECURE} --peer-auto-tls --key-file=k"),
            "KeyFile and CertFile must both be present[key: k, cert: ]",
        );
        check("--peer-key-file=k", "KeyFile and CertFile must both be present");
        check(
            "--peer-cert-file=c --peer-key-file=k --peer-cert-allowed-cn=a --peer-cert-allowed-hostname=b",
            "AllowedCNs and AllowedHostnames are mutually exclusive",
        );
        check("--cipher-suites=NONE", "unexpected TLS cipher suite \"NONE\"");
        check("--tls-min-version=TLS1.0", "unexpected TLS version \"TLS1.0\"");
        check("--tls-max-version=3", "unexpected TLS version \"3\"");
        check(
            "--tls-min-version=TLS1.3 --tls-max-version=TLS1.2",
            "min version (TLS1.3) is greater than max version (TLS1.2)",
        );
        check(
            "--tls-min-version=TLS1.3 --cipher-suites=TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
            "cipher suites cannot be configured when only TLS1.3 is enabled",
        );
    }
}
