//! Tests of DNS lookups, with name servers on this machine.

use super::*;
use hickory_resolver::config::NameServerConfig;
use hickory_resolver::proto::op::{Message, ResponseCode};
use hickory_resolver::proto::rr::Record;
use hickory_resolver::proto::rr::rdata::{A, NS, PTR, SRV};
use std::net::SocketAddr;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, UdpSocket};

/// Returns the records of a name, or `None` if the name server fails.
type Zone = fn(&str) -> Option<Vec<RData>>;

/// Returns the reply to a query. Over UDP, it is truncated if it is larger than the query permits.
fn reply(query: &[u8], zone: Zone, is_udp: bool) -> Vec<u8> {
    let query = Message::from_vec(query).unwrap();
    let size_max = usize::from(query.max_payload());
    let name = query.queries[0].name().clone();
    let mut reply = query.into_response();
    let records = zone(&host_name(&name));
    if records.is_none() {
        reply.metadata.response_code = ResponseCode::ServFail;
    }
    for data in records.unwrap_or_default() {
        let record = Record::from_rdata(name.clone(), 60, data);
        match record.record_type() {
            RecordType::NS => reply.add_authority(record),
            _ => reply.add_answer(record),
        };
    }
    let bytes = reply.to_vec().unwrap();
    if is_udp && bytes.len() > size_max { reply.truncate().to_vec().unwrap() } else { bytes }
}

/// Starts a name server that uses only UDP.
async fn serve(zone: Zone) -> SocketAddr {
    serve_at(UdpSocket::bind("127.0.0.1:0").await.unwrap(), zone)
}

fn serve_at(socket: UdpSocket, zone: Zone) -> SocketAddr {
    let address = socket.local_addr().unwrap();
    tokio::spawn(async move {
        let mut query = [0; 512];
        loop {
            let (length, from) = socket.recv_from(&mut query).await.unwrap();
            socket.send_to(&reply(&query[..length], zone, true), from).await.unwrap();
        }
    });
    address
}

fn conf_for(servers: &[SocketAddr]) -> ResolvConf {
    let file = b"search ns.test svc.test\noptions attempts:1 timeout:1";
    let mut conf = ResolvConf::parse(file).unwrap();
    let servers = servers.iter().map(|address| {
        let mut server = NameServerConfig::udp_and_tcp(address.ip());
        server.connections.iter_mut().for_each(|connection| connection.port = address.port());
        server
    });
    conf.config.name_servers = servers.collect();
    conf
}

async fn serve_records(zone: Zone) -> ResolvConf {
    conf_for(&[serve(zone).await])
}

fn srv(target: &str, priority: u16, weight: u16) -> RData {
    RData::SRV(SRV::new(priority, weight, 1, Name::from_ascii(target).unwrap()))
}

fn ptr(name: &str) -> RData {
    RData::PTR(PTR(Name::from_ascii(name).unwrap()))
}

/// Returns SRV records of about 85 bytes each.
fn long_records(count: usize) -> Vec<RData> {
    (0..count).map(|number| srv(&format!("{number:060}.test"), 0, 0)).collect()
}

#[test]
fn a_file_without_a_name_server_selects_the_local_one() {
    let conf = ResolvConf::parse(b"# Z\xfcrich\noptions timeout:0").unwrap();
    let servers: Vec<_> = conf.config.name_servers.iter().map(|server| server.ip).collect();
    assert_eq!(servers, [IpAddr::from([127, 0, 0, 1])]);
    assert_eq!(conf.options.timeout, Duration::from_secs(1));
}

#[tokio::test]
async fn name_servers_are_queried_in_order_until_one_replies() {
    let silent = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let conf = conf_for(&[
        silent.local_addr().unwrap(),
        serve(|_| None).await,
        serve(|_| Some(vec![srv("third.test", 0, 0)])).await,
        serve(|_| Some(vec![srv("fourth.test", 0, 0)])).await,
    ]);
    assert_eq!(services_from(&conf, "etcd", "test.").await.unwrap()[0].host, "third.test");
}

#[test]
fn short_names_are_completed_in_the_order_of_go() {
    for (file, name, expected) in [
        ("search a b", "x.y", "x.y. x.y.a. x.y.b."),
        ("search a b\noptions ndots:2", "x.y", "x.y.a. x.y.b. x.y."),
        ("search a b", "x.y.", "x.y."),
        ("domain a\nsearch b", "x", "x.b. x."),
        ("search a\ndomain b", "x", "x.b. x."),
        ("search . a", "x", "x.a. x."),
        ("", "x", "x.own. x."),
        ("search .", "x", "x.own. x."),
    ] {
        let file = format!("nameserver 127.0.0.1\n{file}");
        let (mut config, options) = system_conf::parse_resolv_conf(&file).unwrap();
        config.domain = Some(Name::from_ascii("own").unwrap());
        let names = ResolvConf::new((config, options)).candidates(&Name::from_ascii(name).unwrap());
        assert_eq!(Vec::from_iter(names.iter().map(Name::to_ascii)).join(" "), expected, "{file}");
    }
}

#[tokio::test]
async fn all_name_servers_are_queried_before_the_next_domain() {
    let failing: Zone =
        |name| name.ends_with(".svc.test").then(|| vec![srv("other-cluster.test", 0, 0)]);
    let referring: Zone = |_| Some(vec![RData::NS(NS(Name::from_ascii("a.test.").unwrap()))]);
    let working: Zone = |name| {
        Some(Vec::from_iter(name.ends_with(".ns.test").then(|| srv("own-cluster.test", 0, 0))))
    };
    let conf = conf_for(&[serve(failing).await, serve(referring).await, serve(working).await]);
    assert_eq!(services_from(&conf, "etcd", "a").await.unwrap()[0].host, "own-cluster.test");
}

#[tokio::test]
async fn a_reply_above_512_bytes_needs_no_tcp() {
    let conf = serve_records(|_| Some(long_records(10))).await;
    assert_eq!(services_from(&conf, "etcd", "test.").await.unwrap().len(), 10);
}

#[tokio::test]
async fn a_reply_that_fits_in_no_datagram_arrives_over_tcp() {
    let zone: Zone = |_| Some(long_records(60));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = serve_at(UdpSocket::bind(listener.local_addr().unwrap()).await.unwrap(), zone);
    tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        let mut query = vec![0; stream.read_u16().await.unwrap().into()];
        stream.read_exact(&mut query).await.unwrap();
        let reply = reply(&query, zone, false);
        stream.write_u16(u16::try_from(reply.len()).unwrap()).await.unwrap();
        stream.write_all(&reply).await.unwrap();
    });
    assert_eq!(services_from(&conf_for(&[address]), "etcd", "test.").await.unwrap().len(), 60);
}

#[tokio::test]
async fn the_servers_of_a_service_are_sorted_by_priority_and_weight() {
    // The lookup tries `_etcd._tcp.a`, for which the server fails, and then appends each search domain. The name in
    // `ns.test` has no records. The reply for `svc.test` also has records of other types, which must be ignored.
    let conf = serve_records(|name| match name {
        "_etcd._tcp.a.ns.test" => Some(Vec::new()),
        "_etcd._tcp.a.svc.test" => Some(vec![
            RData::A(A::new(10, 0, 0, 7)),
            ptr("other.test"),
            srv("third.test", 2, 9),
            srv("second.test", 1, 0),
            srv("first.test", 1, 5),
        ]),
        _ => None,
    });
    let conf = conf.await;
    let found = services_from(&conf, "etcd", "a").await.expect("the service has SRV records");
    let hosts: Vec<String> = found.iter().map(Service::authority).collect();
    assert_eq!(hosts, ["first.test:1", "second.test:1", "third.test:1"]);
    let error = services_from(&conf, "etcd", "b").await.expect_err("the server fails");
    assert_eq!(error.to_string(), "lookup _etcd._tcp.b: DNS error: error response: Server Failure");
}

#[tokio::test]
async fn endpoints_without_tls_are_returned_only_with_allow_insecure() {
    let conf = serve_records(|name| match name {
        "_etcd-client-ssl-one._tcp.test" => Some(vec![srv("a.test", 0, 0)]),
        "_etcd-client-one._tcp.test" => Some(vec![srv("b.test", 0, 0)]),
        _ => Some(Vec::new()),
    });
    let conf = conf.await;
    for (allow_insecure, expected) in
        [(true, &["https a.test:1", "http b.test:1"][..]), (false, &["https a.test:1"])]
    {
        let found =
            Service::look_up_client_endpoints_with(&conf, "test", "one", allow_insecure).await;
        let found = found.expect("the service has SRV records");
        let urls = found.iter().map(|(scheme, server)| format!("{scheme} {}", server.authority()));
        assert_eq!(urls.collect::<Vec<_>>(), expected);
    }
    let error = Service::look_up_client_endpoints_with(&conf, "test", "", true)
        .await
        .expect_err("the service has no SRV records");
    let expected = "dns lookup errors: lookup _etcd-client-ssl._tcp.test: no such host and \
                    lookup _etcd-client._tcp.test: no such host";
    assert_eq!(error.to_string(), expected);
}

#[tokio::test]
async fn names_that_are_not_in_the_hosts_file_come_from_the_name_servers() {
    let conf = serve_records(|name| {
        (name == "7.0.0.10.in-addr.arpa")
            .then(|| vec![ptr("one.test"), srv("a.test", 0, 0), ptr("two.test")])
    });
    let conf = conf.await;
    let names = async |hosts: &[u8], address: [u8; 4]| {
        let mut names = names_from(hosts, &conf, address.into()).await?;
        names.sort();
        io::Result::Ok(names)
    };
    let hosts = b"# Z\xfcrich\nnonsense\n10.0.0.7 four.test three.test # five.test";
    assert_eq!(names(hosts, [10, 0, 0, 7]).await.unwrap(), ["four.test", "three.test"]);
    assert_eq!(names(b"", [10, 0, 0, 7]).await.unwrap(), ["one.test", "two.test"]);
    assert_eq!(
        names(b"", [10, 0, 0, 8]).await.unwrap_err().to_string(),
        "looking up the names of 10.0.0.8: DNS error: error response: Server Failure"
    );
}
