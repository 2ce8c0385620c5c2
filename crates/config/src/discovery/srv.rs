//! `--discovery-srv`: finds the first members of a cluster in the SRV records of a domain.
//!
//! ```text
//! _etcd-server._tcp.example.com.  SRV  0 0 2380 one.example.com.
//! ```
//! Source: etcd `client/pkg/srv/srv.go`, `server/embed/config.go`.

use member::InitialCluster;
use net::Service;
use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use tokio::net::lookup_host;

/// The settings for the lookup of SRV records.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Srv {
    /// The domain with the records (`--discovery-srv`).
    pub domain: String,
    /// A suffix of the service name, which distinguishes clusters in one domain (`--discovery-srv-name`). Empty for
    /// none.
    pub suffix: String,
    /// Whether records whose host name cannot be resolved are kept instead of ignored. It is set with
    /// `--initial-cluster-state=auto`, because such a member may have the data of an existing cluster.
    pub includes_unresolved_hosts: bool,
}

/// The URL schemes of peers, with the service names in the records.
const SERVICES: [(&str, &str); 2] = [("https", "etcd-server-ssl"), ("http", "etcd-server")];

impl Srv {
    /// Returns the members in the records. `lookup` returns the records of a service.
    ///
    /// Records contain no member names. A record belongs to this member if it resolves to the same address and port as
    /// one of `advertised`, this member's peer URLs. This member gets the name `name`, and the other members get the
    /// names `0`, `1` and so on.
    ///
    /// # Errors
    /// If there are no records, or none for this member.
    pub(super) async fn cluster<F: Future<Output = io::Result<Vec<Service>>>>(
        &self,
        lookup: impl Fn(String) -> F,
        name: &str,
        advertised: &[String],
    ) -> Result<InitialCluster, String> {
        let mut services_by_scheme = Vec::new();
        let mut failed = Vec::new();
        for (scheme, service) in SERVICES {
            let service = match &*self.suffix {
                "" => service.to_owned(),
                suffix => format!("{service}-{suffix}"),
            };
            match lookup(service.clone()).await {
                Ok(services) => {
                    tracing::info!(
                        service,
                        domain = self.domain,
                        members = services.len(),
                        "got SRV records"
                    );
                    services_by_scheme.push((scheme, services));
                }
                Err(error) => failed.push(format!("_{service}: {error}")),
            }
        }
        if services_by_scheme.is_empty() {
            return Err(format!("error querying DNS SRV records for {}", failed.join("; ")));
        }
        members(&services_by_scheme, name, advertised, self.includes_unresolved_hosts).await
    }
}

/// Returns the addresses of `host:port`, or none if the name cannot be resolved.
async fn addresses(host: &str) -> BTreeSet<SocketAddr> {
    lookup_host(host).await.map_or_else(|_| BTreeSet::new(), Iterator::collect)
}

async fn members(
    services_by_scheme: &[(&str, Vec<Service>)],
    name: &str,
    advertised: &[String],
    includes_unresolved_hosts: bool,
) -> Result<InitialCluster, String> {
    let mut local = BTreeSet::new();
    for url in advertised {
        let host = url.split_once("://").map_or(&**url, |(_, host)| host);
        local.extend(addresses(host).await);
    }
    let mut cluster = InitialCluster::default();
    for (scheme, services) in services_by_scheme {
        // Compat: the members of each service are numbered from 0.
        let mut number = 0;
        for Service { host, port, .. } in services {
            let host = host.trim_end_matches('.');
            let found = addresses(&format!("{host}:{port}")).await;
            if found.is_empty() && !includes_unresolved_hosts {
                tracing::warn!(host, port, "ignored an SRV record: its host has no address");
                continue;
            }
            let is_own = !local.is_disjoint(&found);
            let url = format!("{scheme}://{host}:{port}");
            if is_own && !advertised.iter().any(|url| url.starts_with(&format!("{scheme}://"))) {
                tracing::warn!(
                    url,
                    "ignored an SRV record of this member: none of its peer URLs has this scheme"
                );
                continue;
            }
            let member = if is_own { name.to_owned() } else { number.to_string() };
            number += usize::from(!is_own);
            cluster.urls.entry(member).or_default().push(url);
        }
    }
    if !cluster.urls.contains_key(name) {
        return Err(format!("cannot find local etcd member {} in SRV records", go::quote(name)));
    }
    Ok(cluster)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_local_member_is_found_by_its_address() {
        let service =
            |host: &str, port| Service { host: host.to_owned(), port, priority: 0, weight: 0 };
        let services_by_scheme =
            [("http", vec![service("127.0.0.1", 1), service("127.0.0.2.", 2)])];
        let local = ["http://127.0.0.2:2".to_owned()];
        let cluster = members(&services_by_scheme, "m", &local, false)
            .await
            .expect("the records contain the local member");
        assert_eq!(
            cluster,
            InitialCluster::parse("0=http://127.0.0.1:1,m=http://127.0.0.2:2").unwrap()
        );
        // Two records are ignored: `a\0`, which cannot be resolved, and this member's record for https, because it
        // advertises only http.
        let missing = vec![service("a\0", 1), service("127.0.0.3", 3)];
        let services_by_scheme = [
            ("https", vec![service("127.0.0.2", 2)]),
            ("http", vec![service("127.0.0.2", 2)]),
            ("http", missing),
        ];
        let cluster = members(&services_by_scheme, "m", &local, false)
            .await
            .expect("the records contain the local member");
        assert_eq!(
            cluster,
            InitialCluster::parse("m=http://127.0.0.2:2,0=http://127.0.0.3:3").unwrap()
        );
        let all = members(&services_by_scheme, "m", &local, true)
            .await
            .expect("the records contain the local member");
        assert_eq!(all.urls["0"], ["http://a\0:1"]);
        let strange =
            members(&services_by_scheme, "m", &["http://127.0.0.9:2".to_owned()], false).await;
        assert_eq!(strange, Err("cannot find local etcd member \"m\" in SRV records".to_owned()));
    }

    #[tokio::test]
    async fn records_of_one_scheme_are_enough() {
        let local = ["http://127.0.0.2:2".to_owned()];
        for (suffix, expected) in [("", "etcd-server"), ("two", "etcd-server-two")] {
            let srv = Srv {
                domain: "test".to_owned(),
                suffix: suffix.to_owned(),
                includes_unresolved_hosts: false,
            };
            let lookup = |service: String| async move {
                let found = service == expected;
                let service =
                    Service { host: "127.0.0.2".to_owned(), port: 2, priority: 0, weight: 0 };
                if found { Ok(vec![service]) } else { Err(io::ErrorKind::NotFound.into()) }
            };
            let cluster = srv
                .cluster(lookup, "m", &local)
                .await
                .expect("the records contain the local member");
            assert_eq!(cluster, InitialCluster::parse("m=http://127.0.0.2:2").unwrap());
        }
    }

    #[tokio::test]
    async fn a_member_has_the_same_generated_name_for_http_and_https() {
        let service =
            |last: u8| Service { host: format!("127.0.0.{last}"), port: 1, priority: 0, weight: 0 };
        let services_by_scheme =
            ["https", "http"].map(|scheme| (scheme, [1, 2, 3].map(service).into()));
        let local = ["https://127.0.0.2:1".to_owned(), "http://127.0.0.2:1".to_owned()];
        let cluster = members(&services_by_scheme, "m", &local, false)
            .await
            .expect("the records contain the local member");
        let urls =
            |last: u8| ["https", "http"].map(|scheme| format!("{scheme}://127.0.0.{last}:1"));
        let expected = [("0", urls(1)), ("1", urls(3)), ("m", urls(2))];
        let expected = expected.map(|(name, urls)| (name.to_owned(), urls.to_vec()));
        assert_eq!(cluster.urls, expected.into());
    }
}
