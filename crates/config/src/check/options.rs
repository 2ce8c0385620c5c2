//! The settings that `server::Config` lacks.

use crate::error::{ConfigError, value_error};
use crate::note::Note;
use crate::raw_settings::RawSettings;
use crate::table::Flag;
use crate::values::{convert, duration, number, urls};
use net::{Address, Endpoint};
use server::Options;
use std::net::IpAddr;

/// The URLs that must have TLS with a cluster key.
const URL_FLAGS: [Flag; 6] = [
    Flag::ListenPeerUrls,
    Flag::InitialAdvertisePeerUrls,
    Flag::ListenClientUrls,
    Flag::AdvertiseClientUrls,
    Flag::ListenClientHttpUrls,
    Flag::ListenConsoleUrls,
];

/// Returns the further settings of a member.
///
/// # Errors
/// [`ConfigError`], which [`check`](crate::check) also reports.
pub fn options(raw: &RawSettings) -> Result<Options, ConfigError> {
    let mut options = Options::default();
    options.keeps_leadership = !raw.is_on(Flag::LeaderPlacement);
    options.keeps_connections = !raw.is_on(Flag::CloseWhenCutOff);
    options.leader_priority = convert(Flag::LeaderPriority, number(raw, Flag::LeaderPriority)?)?;
    options.holds_cluster_version = raw.is_on(Flag::HoldClusterVersion);
    options.enables_v2 = raw.enables_v2;
    options.drops_v2_keys = ["write-only-drop-data", "gone"]
        .iter()
        .any(|stage| raw.get(Flag::V2Deprecation).eq_ignore_ascii_case(stage));
    options.ignores_backup = !raw.is_on(Flag::WaitForRestore);
    options.rejoins_after_removal = !raw.is_on(Flag::StayRemoved);
    options.has_random_peer_port = [Flag::ListenPeerUrls, Flag::InitialAdvertisePeerUrls]
        .into_iter()
        .any(|flag| urls(raw, flag).is_ok_and(|urls| urls.iter().all(|url| url.ends_with(":0"))));
    options.requires_client_certificates = requires_client_certificates(raw);
    options.promotion_delay = duration(raw, Flag::PromotionDelay)?;
    raw.get(Flag::DiscardedRecovery).clone_into(&mut options.discarded_recovery);
    options.initial_snapshot = match raw.get(Flag::InitialSnapshot) {
        "" => None,
        path if raw.get(Flag::InitialClusterState).eq_ignore_ascii_case("auto") => {
            Some(path.into())
        }
        _ => {
            return Err(value_error(
                Flag::InitialSnapshot,
                "requires --initial-cluster-state=auto",
            ));
        }
    };
    options.listen_urls = [Flag::ListenPeerUrls, Flag::ListenClientUrls]
        .map(|flag| urls(raw, flag).unwrap_or_default())
        .concat();
    options.config_file = raw.file().map(str::to_owned);
    options.unknown_keys = raw
        .notes()
        .iter()
        .filter(|note| note.message == Note::UNKNOWN_KEY)
        .map(|note| format!("{} ({})", note.setting, note.reason))
        .collect();
    options.cluster_key = match raw.get(Flag::ClusterKeyFile) {
        "" if raw.list(Flag::TlsExtraNames).is_empty() => None,
        "" => return Err(value_error(Flag::TlsExtraNames, "requires --cluster-key-file")),
        path => Some((path.into(), certificate_hosts(raw)?)),
    };
    Ok(options)
}

/// Returns true if the ports with TLS verify their clients, and other machines reach no port without TLS.
fn requires_client_certificates(raw: &RawSettings) -> bool {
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Action, parse};

    fn of(line: &str) -> Result<Options, String> {
        let Ok(Action::Run(raw)) = parse(line.split(' ').map(str::to_owned), []) else {
            panic!("{line}")
        };
        options(&raw).map_err(|error| error.to_string())
    }

    #[test]
    fn the_flags_for_leaders_and_versions_take_effect() {
        let options =
            of("--leader-priority=7 --leader-placement=false --hold-cluster-version").unwrap();
        assert_eq!(
            (options.leader_priority, options.keeps_leadership, options.holds_cluster_version),
            (7, true, true)
        );
    }

    #[test]
    fn a_cluster_key_covers_all_hosts_and_permits_no_open_port() {
        let secure = "--cluster-key-file=k --listen-peer-urls=https://0.0.0.0:1 --initial-advertise-peer-urls=https://peer:1 \
            --listen-client-urls=https://[fd00::1]:2 --advertise-client-urls=https://client:2 --listen-metrics-urls=http://0.0.0.0:3";
        assert_eq!(
            of(&format!("{secure} --tls-extra-names=lb,10.0.0.9")).unwrap().cluster_key.unwrap().1,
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
        assert_eq!(of("--discarded-recovery=r").unwrap().discarded_recovery, "r");
        let options = of("--initial-snapshot=a.db --initial-cluster-state=auto").unwrap();
        assert!(options.initial_snapshot.is_some());
    }

    #[test]
    fn only_flags_let_a_member_ignore_its_backup_or_its_removal() {
        let unsafe_choices = |line| {
            let options = of(line).unwrap();
            (options.ignores_backup, options.rejoins_after_removal)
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
            let options = of(&format!("{flags} --listen-client-urls={urls}")).unwrap();
            assert_eq!(options.requires_client_certificates, is_required, "{flags} {urls}");
        }
    }

    #[test]
    fn only_the_port_0_of_a_peer_url_is_random() {
        for (flag, is_random) in [
            ("--listen-peer-urls=http://127.0.0.1:0", true),
            ("--initial-advertise-peer-urls=http://127.0.0.1:0", true),
            ("--listen-peer-urls=http://127.0.0.1:0,http://127.0.0.1:2380", false),
            ("--listen-client-urls=http://127.0.0.1:0", false),
        ] {
            assert_eq!(of(flag).unwrap().has_random_peer_port, is_random, "{flag}");
        }
    }
}
