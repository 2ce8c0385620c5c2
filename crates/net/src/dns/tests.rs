//! Tests of DNS queries.

use super::*;
use crate::reverse::names_from;
use simple_dns::ResourceRecord;
use simple_dns::rdata::{A, PTR, SRV};

/// Returns the reply to a question: two names for a PTR question, and otherwise one SRV record. A `truncated` reply
/// has no records.
fn reply(question: &[u8], truncated: bool) -> Vec<u8> {
    let mut packet = Packet::parse(question).unwrap().into_reply();
    packet.set_flags(PacketFlag::RESPONSE);
    if truncated {
        packet.set_flags(PacketFlag::TRUNCATION);
        return packet.build_bytes_vec().unwrap();
    }
    let name = packet.questions[0].qname.clone();
    let data = if packet.questions[0].qtype == QTYPE::TYPE(TYPE::PTR) {
        ["one.test", "two.test"].map(|name| RData::PTR(PTR(Name::new(name).unwrap()))).to_vec()
    } else {
        let target = Name::new("a.test").unwrap();
        vec![RData::SRV(SRV { priority: 1, weight: 2, port: 2380, target })]
    };
    for data in data {
        packet.answers.push(ResourceRecord::new(name.clone(), CLASS::IN, 60, data));
    }
    packet.build_bytes_vec_compressed().unwrap()
}

/// Starts a name server for one query, which responds with [`reply`]. If `is_truncated[0]` is set, the reply over
/// UDP has the truncation flag and no records. `is_truncated[1]` does the same for the reply over TCP.
async fn serve(is_truncated: [bool; 2]) -> SocketAddr {
    let tcp = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = tcp.local_addr().unwrap();
    let udp = UdpSocket::bind(address).await.unwrap();
    tokio::spawn(async move {
        let mut question = [0; 512];
        let (length, from) = udp.recv_from(&mut question).await.unwrap();
        let question = &question[..length];
        // The client must ignore the first two datagrams: a malformed one, and a reply to another query.
        udp.send_to(b"x", from).await.unwrap();
        udp.send_to(&Packet::new_reply(1).build_bytes_vec().unwrap(), from).await.unwrap();
        udp.send_to(&reply(question, is_truncated[0]), from).await.unwrap();
        let (mut stream, _) = tcp.accept().await.unwrap();
        let mut question = vec![0; stream.read_u16().await.unwrap().into()];
        stream.read_exact(&mut question).await.unwrap();
        let reply = reply(&question, is_truncated[1]);
        stream.write_u16(u16::try_from(reply.len()).unwrap()).await.unwrap();
        stream.write_all(&reply).await.unwrap();
    });
    address
}

#[tokio::test]
async fn the_next_name_server_is_queried_after_a_failure() {
    let failing = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let mut conf = ResolvConf::parse("options attempts:1", "host");
    // The second name server truncates no reply.
    conf.servers = vec![failing.local_addr().unwrap(), serve([false; 2]).await];
    tokio::spawn(async move {
        let mut question = [0; 512];
        let (length, from) = failing.recv_from(&mut question).await.unwrap();
        let mut packet = Packet::parse(&question[..length]).unwrap().into_reply();
        packet.set_flags(PacketFlag::RESPONSE);
        *packet.rcode_mut() = RCODE::ServerFailure;
        failing.send_to(&packet.build_bytes_vec().unwrap(), from).await.unwrap();
    });
    let query = Query { name: "7.0.0.10.in-addr.arpa", kind: TYPE::PTR };
    let names = query_servers(&conf, query, &default_provider())
        .await
        .expect("the second name server replies");
    assert_eq!(names.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_name_server_without_a_response_is_queried_again() {
    for (attempts, is_found) in [(1, false), (2, true)] {
        let server = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let mut conf = ResolvConf::parse(&format!("options attempts:{attempts}"), "host");
        conf.servers = vec![server.local_addr().unwrap()];
        let answering = tokio::spawn(async move {
            let mut question = [0; 512];
            // The first query is lost.
            server.recv_from(&mut question).await.unwrap();
            let (length, from) = server.recv_from(&mut question).await.unwrap();
            server.send_to(&reply(&question[..length], false), from).await.unwrap();
        });
        let query = Query { name: "7.0.0.10.in-addr.arpa", kind: TYPE::PTR };
        let names = query_servers(&conf, query, &default_provider()).await;
        assert_eq!(names.is_ok_and(|names| names.len() == 2), is_found, "{attempts} attempts");
        answering.abort();
    }
}

#[tokio::test]
async fn all_records_are_returned_over_udp_or_after_a_fallback_to_tcp() {
    // If the reply over UDP is truncated, the records arrive over TCP. The query ID 4711 is arbitrary.
    for is_truncated in [false, true] {
        let query = Query { name: "7.0.0.10.in-addr.arpa", kind: TYPE::PTR };
        let names = query_server(serve([is_truncated, false]).await, query, 4711)
            .await
            .expect("the name server replies");
        let want = ["one.test", "two.test"].map(|name| Record::Name(name.to_owned()));
        assert_eq!(names, want, "truncated: {is_truncated}");
        let query = Query { name: "_etcd-server._tcp.test", kind: TYPE::SRV };
        let services = query_server(serve([is_truncated, false]).await, query, 4711)
            .await
            .expect("the name server replies");
        let host = "a.test".to_owned();
        let want = Service { host, port: 2380, priority: 1, weight: 2 };
        assert_eq!(services, [Record::Service(want)], "truncated: {is_truncated}");
    }
}

#[tokio::test]
async fn a_truncated_reply_over_tcp_is_rejected() {
    // The name server truncates both replies: over UDP and over TCP.
    let query = Query { name: "7.0.0.10.in-addr.arpa", kind: TYPE::PTR };
    let error = query_server(serve([true; 2]).await, query, 4711)
        .await
        .expect_err("the reply over TCP is truncated");
    assert_eq!(error.to_string(), "the name server responded to another query");
}

/// Starts a name server, and returns the DNS settings for it. `records_of` returns the records of a name, or `None`
/// if the server fails.
async fn serve_records(records_of: fn(&str) -> Option<Vec<RData<'static>>>) -> ResolvConf {
    let udp = match UdpSocket::bind("[::1]:0").await {
        Ok(udp) => udp,
        // This machine has no IPv6.
        Err(_) => UdpSocket::bind("127.0.0.1:0").await.unwrap(),
    };
    let text = "search ns.test svc.test\noptions attempts:1";
    let mut conf = ResolvConf::parse(text, "host");
    conf.servers = vec![udp.local_addr().unwrap()];
    tokio::spawn(async move {
        let mut question = [0; 512];
        loop {
            let (length, from) = udp.recv_from(&mut question).await.unwrap();
            let mut packet = Packet::parse(&question[..length]).unwrap().into_reply();
            packet.set_flags(PacketFlag::RESPONSE);
            let name = packet.questions[0].qname.clone();
            let records = records_of(&name.to_string());
            if records.is_none() {
                *packet.rcode_mut() = RCODE::ServerFailure;
            }
            for data in records.unwrap_or_default() {
                packet.answers.push(ResourceRecord::new(name.clone(), CLASS::IN, 60, data));
            }
            udp.send_to(&packet.build_bytes_vec_compressed().unwrap(), from).await.unwrap();
        }
    });
    conf
}

fn srv(target: &'static str, priority: u16, weight: u16) -> RData<'static> {
    RData::SRV(SRV { priority, weight, port: 1, target: Name::new(target).unwrap() })
}

fn ptr(name: &'static str) -> RData<'static> {
    RData::PTR(PTR(Name::new(name).unwrap()))
}

#[tokio::test]
async fn the_servers_of_a_service_are_sorted_by_priority_and_weight() {
    // The lookup tries `_etcd._tcp.a`, for which the server fails, and then appends each search domain. The name in
    // `ns.test` has no records. The reply for `svc.test` also has records of other types, which must be ignored.
    let conf = serve_records(|name| match name {
        "_etcd._tcp.a.ns.test" => Some(Vec::new()),
        "_etcd._tcp.a.svc.test" => Some(vec![
            RData::A(A { address: 7 }),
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
    assert_eq!(
        error.to_string(),
        "lookup _etcd._tcp.b: the name server responded with the error ServerFailure"
    );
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
    let (conf, crypto) = (conf.await, default_provider());
    let names = async |hosts: &str, address: [u8; 4]| {
        let names = names_from(hosts, || conf.clone(), address.into(), &crypto).await;
        names.map_err(|error| error.to_string())
    };
    assert_eq!(names("10.0.0.7 three.test", [10, 0, 0, 7]).await.unwrap(), ["three.test"]);
    assert_eq!(names("", [10, 0, 0, 7]).await.unwrap(), ["one.test", "two.test"]);
    let error =
        "looking up 8.0.0.10.in-addr.arpa: the name server responded with the error ServerFailure";
    assert_eq!(names("", [10, 0, 0, 8]).await, Err(error.to_owned()));
}
