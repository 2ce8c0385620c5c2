//! Discovery of a cluster's members with DNS, for `--discovery-srv` of this program and of the gRPC proxy.

use crate::Exit;
use net::Service;

/// Returns the client URLs of the members in the SRV records of `domain`. If the domain has several clusters, `suffix`
/// selects one: the service is then named `etcd-client-ssl-<suffix>` or `etcd-client-<suffix>`. Otherwise, `suffix` is
/// empty. URLs without TLS are omitted unless `takes_plain` is true.
///
/// # Errors
/// If the lookup fails, or returns no member.
pub async fn discover(domain: &str, suffix: &str, takes_plain: bool) -> Result<Vec<String>, Exit> {
    let found = Service::of_clients(domain, suffix, takes_plain).await;
    let found = found.map_err(|error| Exit::error(error.to_string()))?;
    let url = |(scheme, service): &(_, Service)| format!("{scheme}://{}", service.authority());
    Ok(found.iter().map(url).collect())
}
