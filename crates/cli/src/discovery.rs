//! Discovery of a cluster's members with DNS, for `--discovery-srv` of this program and of the gRPC proxy.

use crate::Exit;
use net::Service;

/// Looks up the SRV records of `domain`, and returns the client URLs of the members. If the domain has several
/// clusters, `suffix` selects one: the service is then named `etcd-client-ssl-<suffix>` or `etcd-client-<suffix>`. Pass
/// an empty `suffix` for the names without a suffix. URLs without TLS are omitted unless `allow_insecure` is true.
///
/// # Errors
/// If the lookup fails, or returns no member.
pub async fn discover(
    domain: &str,
    suffix: &str,
    allow_insecure: bool,
) -> Result<Vec<String>, Exit> {
    let lookup = Service::look_up_client_endpoints(domain, suffix, allow_insecure).await;
    let found = lookup.map_err(|error| Exit::error(error.to_string()))?;
    let url = |(scheme, service): &(_, Service)| format!("{scheme}://{}", service.authority());
    Ok(found.iter().map(url).collect())
}
