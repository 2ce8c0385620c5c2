//! Discovery of a new cluster's members, if no flag lists them: from DNS (`srv.rs`), or from another etcd cluster where
//! all members register (`service.rs`).

mod service;
mod srv;

pub use service::Service;
pub use srv::Srv;

use member::InitialCluster;
use net::{Boxed, boxed, services};
use std::time::Duration;
use tokio::time::sleep;

/// Time between two lookups of SRV records.
const LOOKUP_PAUSE: Duration = Duration::from_secs(1);

/// The source of a new cluster's members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Discovery {
    /// SRV records in DNS.
    Srv(Srv),
    /// A discovery service.
    Service(Box<Service>),
}

impl Discovery {
    /// Returns all members and the cluster's token, which is `None` with SRV records. If the source is a discovery
    /// service, registers this member there first. `name` and `advertised` are the name and the peer URLs of this
    /// member.
    ///
    /// # Errors
    /// If the members cannot be determined, or this member is not one of them.
    pub fn cluster<'a>(
        &'a self,
        name: &'a str,
        advertised: &'a [String],
    ) -> Boxed<'a, Result<(InitialCluster, Option<String>), String>> {
        boxed(self.find(name, advertised))
    }

    /// Like [`Discovery::cluster`], but repeats a lookup of SRV records after any error, until the records contain
    /// this member. DNS can lack the records of this member for some time after the start of a machine or a pod.
    ///
    /// # Errors
    /// Only with a discovery service: if the connection settings, the cluster size or a registered URL are invalid, or
    /// if the cluster is full. Failed requests to the service are repeated.
    pub fn wait_for_cluster<'a>(
        &'a self,
        name: &'a str,
        advertised: &'a [String],
    ) -> Boxed<'a, Result<(InitialCluster, Option<String>), String>> {
        boxed(async move {
            let mut last_error = String::new();
            loop {
                match self.find(name, advertised).await {
                    Err(error) if matches!(self, Discovery::Srv(_)) => {
                        if error != last_error {
                            tracing::info!(error, "waiting for the SRV records of this member");
                            last_error = error;
                        }
                    }
                    found => return found,
                }
                sleep(LOOKUP_PAUSE).await;
            }
        })
    }

    async fn find(
        &self,
        name: &str,
        advertised: &[String],
    ) -> Result<(InitialCluster, Option<String>), String> {
        match self {
            Discovery::Srv(srv) => {
                // `services` looks up the SRV records for a name such as `etcd-server-ssl`.
                let lookup = |label: String| async move { services(&label, &srv.domain).await };
                Ok((srv.cluster(lookup, name, advertised).await?, None))
            }
            Discovery::Service(service) => {
                let cluster = service.join(name, advertised).await?;
                Ok((cluster, Some(service.token.clone())))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The error names both SRV services, for https and for http. The domain is too long for DNS, so the lookups fail
    /// without querying a name server.
    #[tokio::test]
    async fn a_failed_lookup_of_srv_records_is_an_error() {
        let domain = "a.".repeat(130) + "test";
        let discovery = Discovery::Srv(Srv {
            domain,
            suffix: "one".to_owned(),
            includes_unresolved_hosts: false,
        });
        let error = discovery.cluster("m", &[]).await.expect_err("there is no such domain");
        let start = "error querying DNS SRV records for _etcd-server-ssl-one: lookup _etcd-server-ssl-one._tcp.a.";
        assert!(error.starts_with(start), "{error}");
        assert!(error.contains(".test: no such host; _etcd-server-one: lookup"), "{error}");
    }
}
