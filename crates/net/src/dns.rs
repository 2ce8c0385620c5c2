//! DNS lookups that the system's functions do not offer: all names of an address, and the servers of a service (RFC
//! 2782).
//!
//! `hickory-resolver` parses `/etc/resolv.conf` and `/etc/hosts`, and sends the queries. The files are read for each
//! lookup, and no reply is cached here.
//!
//! Invariant: the library receives only absolute names. Its own search has another order than Go's, so a short name could
//! lead to another cluster than with etcd.

use crate::text::decode_text_lossy;
use hickory_resolver::config::{ResolveHosts, ResolverConfig, ResolverOpts};
use hickory_resolver::lookup::Lookup;
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::net::{DnsError, NetError, NoRecords};
use hickory_resolver::proto::op::{Query, ResponseCode};
use hickory_resolver::proto::rr::{Name, RData, RecordType};
use hickory_resolver::{Hosts, Resolver, system_conf};
use std::io;
use std::net::IpAddr;
use std::time::Duration;

/// The limits of resolv.conf(5) for the number of name servers, and for the option `ndots`.
const NAME_SERVERS_MAX: usize = 3;
const NDOTS_MAX: usize = 15;

/// An SRV record. It describes a single server; a service, such as `etcd-client`, has one record for each server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Service {
    /// The host name.
    pub host: String,
    /// The port.
    pub port: u16,
    /// Servers with the lowest number are used first.
    pub priority: u16,
    /// The relative share of requests among servers with the same priority. Lookups return higher weights first.
    pub weight: u16,
}

impl Service {
    /// Looks up the client endpoints of the members in the SRV records of `domain`, and returns each with its URL
    /// scheme. Unless `suffix` is empty, it is appended to the service name to select one of several clusters, as in
    /// `etcd-client-ssl-<suffix>`. Endpoints without TLS are omitted unless `allow_insecure` is set.
    ///
    /// # Errors
    /// If no endpoint is found.
    pub async fn look_up_client_endpoints(
        domain: &str,
        suffix: &str,
        allow_insecure: bool,
    ) -> io::Result<Vec<(&'static str, Service)>> {
        Self::look_up_client_endpoints_with(&ResolvConf::read()?, domain, suffix, allow_insecure)
            .await
    }

    /// Same as [`Service::look_up_client_endpoints`], but uses `conf` instead of the DNS settings of this machine.
    async fn look_up_client_endpoints_with(
        conf: &ResolvConf,
        domain: &str,
        suffix: &str,
        allow_insecure: bool,
    ) -> io::Result<Vec<(&'static str, Service)>> {
        let (mut found, mut errors) = (Vec::new(), Vec::new());
        let secure_and_insecure = [("https", "etcd-client-ssl"), ("http", "etcd-client")];
        for (scheme, service) in &secure_and_insecure[..if allow_insecure { 2 } else { 1 }] {
            let dash = if suffix.is_empty() { "" } else { "-" };
            match services_from(conf, &format!("{service}{dash}{suffix}"), domain).await {
                Ok(services) => {
                    found.extend(services.into_iter().map(|service| (*scheme, service)))
                }
                Err(error) => errors.push(error.to_string()),
            }
        }
        if found.is_empty() {
            let text = format!("dns lookup errors: {}", errors.join(" and "));
            return Err(io::Error::new(io::ErrorKind::NotFound, text));
        }
        Ok(found)
    }

    /// Returns the server as `host:port`.
    #[must_use]
    pub fn authority(&self) -> String {
        format!("{}:{}", self.host.trim_end_matches('.'), self.port)
    }
}

/// Returns the servers in the SRV records of `_<service>._tcp.<domain>`, by ascending priority and then by descending
/// weight. Unless `domain` ends with a dot, it is also tried with each of this machine's search domains appended, so
/// that a short domain works in a Kubernetes pod.
///
/// # Errors
/// If no name server replies, or there is no such service.
pub async fn services(service: &str, domain: &str) -> io::Result<Vec<Service>> {
    services_from(&ResolvConf::read()?, service, domain).await
}

/// Same as [`services`], but uses `conf` instead of the DNS settings of this machine.
async fn services_from(conf: &ResolvConf, service: &str, domain: &str) -> io::Result<Vec<Service>> {
    let name = format!("_{service}._tcp.{domain}");
    let failed = |error: io::Error| io::Error::new(error.kind(), format!("lookup {name}: {error}"));
    let records = match Name::from_str_relaxed(&name) {
        Ok(name) => conf.search(&name, RecordType::SRV).await.map_err(failed)?,
        // As in Go, an invalid name does not exist.
        Err(_) => Vec::new(),
    };
    let services = records.into_iter().filter_map(|record| match record {
        RData::SRV(server) => Some(Service {
            host: host_name(&server.target),
            port: server.port,
            priority: server.priority,
            weight: server.weight,
        }),
        _ => None,
    });
    let mut services: Vec<Service> = services.collect();
    if services.is_empty() {
        return Err(failed(io::Error::new(io::ErrorKind::NotFound, "no such host")));
    }
    services.sort_by_key(|service| (service.priority, u16::MAX - service.weight));
    Ok(services)
}

/// Returns the names of an address: those in the hosts file, or those from the name servers if that file has none. An
/// IPv4 address must not be mapped to IPv6.
pub(crate) async fn names_of(address: IpAddr) -> io::Result<Vec<String>> {
    let hosts_file = std::fs::read("/etc/hosts").unwrap_or_default();
    names_from(&hosts_file, &ResolvConf::read()?, address).await
}

/// Same as [`names_of`], but uses `hosts_file` and `conf` instead of the settings of this machine.
async fn names_from(
    hosts_file: &[u8],
    conf: &ResolvConf,
    address: IpAddr,
) -> io::Result<Vec<String>> {
    let mut hosts = Hosts::default();
    // The library would discard the whole file for a comment in Latin-1.
    hosts.read_hosts_conf(decode_text_lossy(hosts_file).as_bytes())?;
    let name = Name::from(address);
    let records = match hosts.lookup_static_host(&Query::query(name.clone(), RecordType::PTR)) {
        Some(found) => records_of(&found),
        None => conf.look_up(name, RecordType::PTR).await.map_err(|error| {
            io::Error::new(error.kind(), format!("looking up the names of {address}: {error}"))
        })?,
    };
    let names = records.iter().filter_map(|record| match record {
        RData::PTR(name) => Some(host_name(name)),
        _ => None,
    });
    Ok(names.collect())
}

/// The DNS settings of a machine.
struct ResolvConf {
    config: ResolverConfig,
    options: ResolverOpts,
}

impl ResolvConf {
    /// Reads this machine's file. A file that is missing or unreadable is the same as an empty one.
    #[cfg(not(target_vendor = "apple"))]
    fn read() -> io::Result<Self> {
        Self::parse(&std::fs::read("/etc/resolv.conf").unwrap_or_default())
    }

    /// macOS keeps these settings in a database, and the library has no parser of the file there.
    #[cfg(target_vendor = "apple")]
    fn read() -> io::Result<Self> {
        system_conf::read_system_conf().map(Self::new).map_err(io::Error::other)
    }

    #[cfg(not(target_vendor = "apple"))]
    fn parse(file: &[u8]) -> io::Result<Self> {
        // The library rejects a file without a name server. resolv.conf(5) then prescribes the local one.
        system_conf::parse_resolv_conf(file)
            .or_else(|_| system_conf::parse_resolv_conf([file, b"\nnameserver 127.0.0.1"].concat()))
            .map(Self::new)
            .map_err(io::Error::other)
    }

    fn new((mut config, mut options): (ResolverConfig, ResolverOpts)) -> Self {
        // As in Go, the domain of the machine's name counts only without a search list.
        let own_domain = config.domain.take();
        config.search.retain(|domain| !domain.is_root());
        if config.search.is_empty() {
            config.search.extend(own_domain);
        }
        config.name_servers.truncate(NAME_SERVERS_MAX);

        options.ndots = options.ndots.min(NDOTS_MAX);
        // As in Go, queries always permit a reply above 512 bytes (RFC 6891), since a firewall may block DNS over TCP.
        options.edns0 = true;
        options.timeout = options.timeout.max(Duration::from_secs(1));
        options.use_hosts_file = ResolveHosts::Never;
        Self { config, options }
    }

    /// Returns the absolute names for which `name` can stand, in Go's order.
    fn candidates(&self, name: &Name) -> Vec<Name> {
        if name.is_fqdn() {
            return vec![name.clone()];
        }
        // A name that becomes too long is omitted.
        let completed = self.config.search.iter().map(|domain| name.clone().append_domain(domain));
        let mut names = Vec::from_iter(completed.flatten());

        let mut absolute = name.clone();
        absolute.set_fqdn(true);
        let has_enough_dots = name.iter().count() > self.options.ndots;
        names.insert(if has_enough_dots { 0 } else { names.len() }, absolute);
        names
    }

    /// Returns the records of the first candidate for `name` that has some, or else the result of the last one.
    ///
    /// As in Go, a candidate gets all name servers and attempts before the next one is tried, also after an error.
    async fn search(&self, name: &Name, record_type: RecordType) -> io::Result<Vec<RData>> {
        let mut result = Ok(Vec::new());
        for candidate in self.candidates(name) {
            result = self.look_up(candidate, record_type).await;
            if result.iter().flatten().any(|record| record.record_type() == record_type) {
                break;
            }
        }
        result
    }

    /// Returns the records of an absolute name from the first name server that replies without an error, or an empty list
    /// if the name does not exist.
    ///
    /// Each name server gets a resolver of its own. A resolver for all of them either accepts the fastest reply, which
    /// can be that of a public server without the internal names, or spends its whole timeout on the first server.
    async fn look_up(&self, name: Name, record_type: RecordType) -> io::Result<Vec<RData>> {
        assert!(name.is_fqdn(), "{name} is not absolute");
        let mut last_error = NetError::NoConnections;
        for _ in 0..self.options.attempts.max(1) {
            for server in &self.config.name_servers {
                let mut config = self.config.clone();
                config.name_servers = vec![server.clone()];
                let mut builder =
                    Resolver::builder_with_config(config, TokioRuntimeProvider::default())
                        .with_options(self.options.clone());
                // The library counts only the repetitions of a query.
                builder.options_mut().attempts = 0;
                let resolver = builder.build().map_err(io::Error::other)?;
                match resolver.lookup(name.clone(), record_type).await {
                    Ok(found) => return Ok(records_of(&found)),
                    Err(NetError::Dns(DnsError::NoRecordsFound(reply))) if !is_referral(&reply) => {
                        return Ok(Vec::new());
                    }
                    Err(error) => last_error = error,
                }
            }
        }
        Err(io::Error::other(last_error.to_string()))
    }
}

/// Returns true if a name server has only named other servers, and so does not know whether the name exists (RFC 2308).
fn is_referral(reply: &NoRecords) -> bool {
    reply.response_code == ResponseCode::NoError && reply.soa.is_none() && reply.ns.is_some()
}

fn records_of(found: &Lookup) -> Vec<RData> {
    found.answers().iter().map(|record| record.data.clone()).collect()
}

/// Returns a name as URLs and certificates contain it: in ASCII, and without the final dot.
fn host_name(name: &Name) -> String {
    name.to_ascii().trim_end_matches('.').to_owned()
}

#[cfg(test)]
mod tests;
