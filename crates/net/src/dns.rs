//! DNS lookups that the system's functions do not offer: all names of an address, and the servers of a service (RFC
//! 2782).
//!
//! A resolver crate would add about forty dependencies. These two lookups need only the DNS messages, which
//! `simple-dns` parses.

mod resolv_conf;

pub(crate) use resolv_conf::ResolvConf;

use rustls::crypto::CryptoProvider;
use rustls::crypto::aws_lc_rs::default_provider;
use simple_dns::rdata::RData;
use simple_dns::{CLASS, Name, Packet, PacketFlag, QCLASS, QTYPE, Question, RCODE, TYPE};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::timeout;

/// A DNS question: a name and a record type.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Query<'a> {
    pub name: &'a str,
    pub kind: TYPE,
}

/// A record in a reply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Record {
    /// A host name (PTR).
    Name(String),
    /// A server of a service (SRV).
    Service(Service),
}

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
        Self::look_up_client_endpoints_with(&ResolvConf::read(), domain, suffix, allow_insecure)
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
    services_from(&ResolvConf::read(), service, domain).await
}

/// Same as [`services`], but uses `conf` instead of the DNS settings of this machine.
async fn services_from(conf: &ResolvConf, service: &str, domain: &str) -> io::Result<Vec<Service>> {
    let name = format!("_{service}._tcp.{domain}");
    let mut last_error = no_such_host();
    for full_name in conf.full_names(&name) {
        let query = Query { name: &full_name, kind: TYPE::SRV };
        let found = match query_servers(conf, query, &default_provider()).await {
            Ok(found) => found,
            Err(error) => {
                last_error = error;
                continue;
            }
        };
        let services = found.into_iter().filter_map(|record| match record {
            Record::Service(service) => Some(service),
            Record::Name(_) => None,
        });
        let mut services: Vec<Service> = services.collect();
        if !services.is_empty() {
            services.sort_by_key(|service| (service.priority, u16::MAX - service.weight));
            return Ok(services);
        }
        last_error = no_such_host();
    }
    Err(io::Error::new(last_error.kind(), format!("lookup {name}: {last_error}")))
}

fn no_such_host() -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, "no such host")
}

/// Returns the records of a fully qualified name, or an empty list if the name does not exist. `crypto` generates the
/// random IDs of the queries.
pub(crate) async fn records_of(
    conf: ResolvConf,
    query: Query<'_>,
    crypto: &CryptoProvider,
) -> io::Result<Vec<Record>> {
    let found = query_servers(&conf, query, crypto).await;
    found.map_err(|error| {
        io::Error::new(error.kind(), format!("looking up {}: {error}", query.name))
    })
}

/// Queries the name servers in order, in up to `conf.attempts` rounds, until one replies without an error. A reply that
/// the name does not exist is not an error, and results in an empty list.
async fn query_servers(
    conf: &ResolvConf,
    query: Query<'_>,
    crypto: &CryptoProvider,
) -> io::Result<Vec<Record>> {
    let mut last_error = io::Error::other("no name server");
    for _ in 0..conf.attempts {
        for server in &conf.servers {
            let mut id = [0; 2];
            let filled = crypto.secure_random.fill(&mut id);
            filled.map_err(|_| io::Error::other("cannot generate a query id"))?;
            let reply =
                timeout(conf.timeout, query_server(*server, query, u16::from_ne_bytes(id))).await;
            match reply.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
                Ok(records) => return Ok(records),
                Err(error) => last_error = error,
            }
        }
    }
    Err(last_error)
}

/// Queries one name server. If the reply is too long for a datagram, repeats the query over TCP.
pub(crate) async fn query_server(
    server: SocketAddr,
    query: Query<'_>,
    id: u16,
) -> io::Result<Vec<Record>> {
    let question = encode_query(query, id).map_err(io::Error::other)?;
    let local_address: IpAddr = match server {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => std::net::Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((local_address, 0)).await?;
    socket.connect(server).await?;
    socket.send(&question).await?;
    let mut datagram = [0; 4096];
    loop {
        let length = socket.recv(&mut datagram).await?;
        match parse_reply(&datagram[..length], query, id)? {
            Some(Reply::Records(records)) => return Ok(records),
            Some(Reply::Truncated) => break,
            // The datagram is malformed, or belongs to another query.
            None => {}
        }
    }
    let mut stream = TcpStream::connect(server).await?;
    let length = u16::try_from(question.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), &question[..]].concat()).await?;
    let mut reply = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut reply).await?;
    match parse_reply(&reply, query, id)? {
        Some(Reply::Records(records)) => Ok(records),
        _ => Err(io::Error::other("the name server responded to another query")),
    }
}

fn encode_query(query: Query<'_>, id: u16) -> simple_dns::Result<Vec<u8>> {
    let mut packet = Packet::new_query(id);
    packet.set_flags(PacketFlag::RECURSION_DESIRED);
    let (record_type, class) = (QTYPE::TYPE(query.kind), QCLASS::CLASS(CLASS::IN));
    packet.questions.push(Question::new(Name::new(query.name)?, record_type, class, false));
    packet.build_bytes_vec()
}

#[derive(Debug, PartialEq, Eq)]
enum Reply {
    Records(Vec<Record>),
    Truncated,
}

/// Parses a reply. Returns `None` if the bytes are malformed, or are not a reply to this query.
fn parse_reply(bytes: &[u8], query: Query<'_>, id: u16) -> io::Result<Option<Reply>> {
    let Ok(packet) = Packet::parse(bytes) else { return Ok(None) };
    let is_question =
        |question: &Question<'_>| question.qname.to_string().eq_ignore_ascii_case(query.name);
    if packet.id() != id
        || !packet.has_flags(PacketFlag::RESPONSE)
        || !packet.questions.iter().any(is_question)
    {
        return Ok(None);
    }
    if packet.has_flags(PacketFlag::TRUNCATION) {
        return Ok(Some(Reply::Truncated));
    }
    match packet.rcode() {
        RCODE::NoError | RCODE::NameError => {}
        code => {
            return Err(io::Error::other(format!(
                "the name server responded with the error {code:?}"
            )));
        }
    }
    let records = packet.answers.iter().filter_map(|record| match &record.rdata {
        RData::PTR(name) => Some(Record::Name(name.to_string())),
        RData::SRV(service) => Some(Record::Service(Service {
            host: service.target.to_string(),
            port: service.port,
            priority: service.priority,
            weight: service.weight,
        })),
        _ => None,
    });
    Ok(Some(Reply::Records(records.collect())))
}

#[cfg(test)]
mod tests;
