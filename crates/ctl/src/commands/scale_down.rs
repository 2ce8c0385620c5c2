//! `member scale-down`: removes the members whose pods no longer exist because the StatefulSet has fewer replicas.
//!
//! Kubernetes stops the pods with the highest numbers. Their members are called surplus members here. Stopping a member
//! does not remove it from the cluster, so it still counts for the quorum.
//!
//! A member that accepts connections is not removed, because its pod may only be slow to stop. A failed connection does
//! not prove that a member has stopped, because this computer may be unable to reach any member, or the pod may
//! restart. So the surplus members are removed only if none of them accepts a connection for some time, while a
//! remaining member of the set does accept one.
//!
//! At the end of a tunnel, the same peer URLs can lead to another cluster. So a member is not removed either if the cluster
//! at the endpoints reports that it runs.
//!
//! A member on a lost node does not respond at all. It is removed after a longer time, although it may still run
//! behind a broken network. This does not endanger the cluster: with `--strict-reconfig-check`, which is the default,
//! the servers reject a removal that would cost the cluster its quorum.

use crate::command::Call;
use crate::commands::utf8_name;
use crate::exit::Exit;
use api::etcdserverpb::Member;
use api::quoratepb::{FactsRequest, FactsResponse};
use client::{Client, Code};
use dns_lookup::{AddrInfoHints, LookupError, LookupErrorKind, SockType, getaddrinfo};
use go::io_error_text;
use std::io::{Error, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

/// The time limit for a connection to a peer port.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause between two checks whether a member has stopped.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// The time limit for the surplus members to stop, if `--command-timeout` is not set. It is longer than Kubernetes
/// waits for a pod to stop (30 s by default).
const STOP_TIMEOUT: Duration = Duration::from_mins(2);

limits::limit! {
    /// Time for which a member must reject connections before `member scale-down` removes it. A pod that restarts
    /// usually accepts connections again sooner.
    const POD_STOPPED_TIME: Duration = Duration::from_secs(10), random_min Duration::from_millis(1);

    /// Time for which a member must not respond at all before `member scale-down` removes it. It is longer than
    /// Kubernetes waits for a pod to stop, so either the pod or its node is gone.
    const POD_LOST_TIME: Duration = Duration::from_secs(45), random_min Duration::from_millis(1);
}

/// The errors of connections to a host that does not respond.
const UNREACHABLE: [ErrorKind; 3] =
    [ErrorKind::TimedOut, ErrorKind::HostUnreachable, ErrorKind::NetworkUnreachable];

pub(crate) async fn run(call: &mut Call) -> Result<(), Exit> {
    let usage = "member scale-down expects two arguments: the name of the StatefulSet and its number of replicas";
    let [set, count] = &call.args[..] else { return Err(Exit::bad_args(usage)) };
    let (set, count) = (utf8_name(set)?, utf8_name(count)?);
    let count: u32 = count.parse().ok().filter(|count| *count > 0).ok_or_else(|| {
        Exit::bad_args("the number of replicas must be at least 1, because one member must remain")
    })?;
    let client = call.connect().await?;
    let has_timeout = call.is_set("command-timeout");
    let stop_timeout = if has_timeout { call.duration("command-timeout") } else { STOP_TIMEOUT };
    let deadline = Instant::now() + stop_timeout;
    if !remove_surplus(call, &client, &set, count, deadline).await? {
        return call.io.print(format!("No member has a name from {set}-{count} on\n"));
    }
    // Further pods can join during the wait, if the set grows before it shrinks.
    while remove_surplus(call, &client, &set, count, deadline).await? {}
    Ok(())
}

/// Removes the surplus members that the cluster lists now, once they have stopped. Returns false if there are none.
async fn remove_surplus(
    call: &mut Call,
    client: &Client,
    set: &str,
    count: u32,
    deadline: Instant,
) -> Result<bool, Exit> {
    let members = client.members().await.map_err(with_remedy)?.members;
    if members.iter().all(|member| member.peer_urls.is_empty()) {
        return Err(Exit::error(
            "the endpoint is a gRPC proxy, which lists itself instead of the members: specify the endpoint of a member",
        ));
    }
    let (mut surplus, mut remaining) = (Vec::new(), Vec::new());
    for member in &members {
        match pod_number(set, pod_name(member)) {
            Some(number) if number >= count => surplus.push(member),
            Some(_) => remaining.push(member),
            None => {}
        }
    }
    if surplus.is_empty() {
        return Ok(false);
    }
    if remaining.is_empty() {
        return Err(Exit::error(format!(
            "no member of {set} has a number below {count}: the number of replicas is wrong"
        )));
    }
    wait_until_stopped(&surplus, &remaining, deadline).await?;
    let running = running_members(client).await;
    if let Some(member) = surplus.iter().find(|member| running.contains(&member.id)) {
        return Err(Exit::error(format!(
            "the cluster still reaches {}, although this computer does not: run this command in a pod of its StatefulSet",
            pod_name(member)
        )));
    }
    for member in surplus {
        client.member_remove(member.id).await?;
        let (id, name) = (member.id, pod_name(member));
        call.io.print(format!("Member {id:x} ({name}) removed\n"))?;
    }
    Ok(true)
}

/// Returns the ids of the members that run according to the cluster. etcd reveals only the responding member and its leader.
async fn running_members(client: &Client) -> Vec<u64> {
    let request = FactsRequest::default();
    let facts = client.call::<_, FactsResponse>("/quoratepb.Doctor/Facts", &request);
    let (status, facts) = tokio::join!(client.status(), facts);
    let (status, links) = (status.unwrap_or_default(), facts.unwrap_or_default().links);
    let known = [status.header.unwrap_or_default().member_id, status.leader];
    links.iter().map(|link| link.member).chain(known).collect()
}

/// Adds advice for the user to an error that can mean that too few pods remain for a quorum.
fn with_remedy(error: client::Error) -> Exit {
    let may_lack_quorum = matches!(error.code(), Code::Unavailable | Code::DeadlineExceeded);
    let exit = Exit::from(error);
    if !may_lack_quorum {
        return exit;
    }
    exit.map_text(|text| {
        format!(
            "{text}: if too few pods remain for a quorum, return to the previous number of replicas, and replace \
             lost pods before you reduce it"
        )
    })
}

/// Returns the name of a member's pod. A member that has never started has no name in the list, but the host of its
/// peer URL begins with the pod's name.
fn pod_name(member: &Member) -> &str {
    let host = || member.peer_urls.first().and_then(|url| url.split("://").nth(1));
    if member.name.is_empty() {
        host().and_then(|host| host.split(['.', ':']).next()).unwrap_or_default()
    } else {
        &member.name
    }
}

/// Returns the number in the pod name `<set>-<number>`, or `None` for any other name. Kubernetes writes no leading
/// zeros, so `db-03` does not belong to the set `db`.
fn pod_number(set: &str, pod: &str) -> Option<u32> {
    let number = pod.strip_prefix(set)?.strip_prefix('-')?;
    number.parse().ok().filter(|parsed: &u32| parsed.to_string() == number)
}

/// Waits until all surplus members have stopped. `remaining` are the members of the set that are not removed.
///
/// A check fails if a surplus member still runs, or if its state cannot be determined. Before `deadline`, this restarts
/// the wait. After `deadline`, it returns an error. While the checks succeed, the wait can continue beyond `deadline`.
async fn wait_until_stopped(
    surplus: &[&Member],
    remaining: &[&Member],
    deadline: Instant,
) -> Result<(), Exit> {
    // `stopped_since`: no port has accepted a connection. `closed_since`: all ports have rejected each connection.
    let (mut stopped_since, mut closed_since) = (None, None);
    loop {
        let start = Instant::now();
        match check_stopped(surplus, remaining).await {
            Ok(are_all_closed) => {
                // A check can take seconds, and probes each port only once. So only the time from the end of the first
                // check to the start of the latest one counts.
                let end = Instant::now();
                let stopped_at = *stopped_since.get_or_insert(end);
                let (since, required_time) = if are_all_closed {
                    (*closed_since.get_or_insert(end), POD_STOPPED_TIME.get())
                } else {
                    closed_since = None;
                    (stopped_at, POD_LOST_TIME.get())
                };
                if start.saturating_duration_since(since) >= required_time {
                    return Ok(());
                }
            }
            Err(problem) if Instant::now() > deadline => return Err(Exit::error(problem)),
            Err(_) => (stopped_since, closed_since) = (None, None),
        }
        sleep(CHECK_INTERVAL).await;
    }
}

/// Checks that no surplus member accepts connections, and that at least one remaining member does. Returns true if
/// all surplus members reject connections, and false if one does not respond. The error is a message for the user.
async fn check_stopped(surplus: &[&Member], remaining: &[&Member]) -> Result<bool, String> {
    let mut are_all_closed = true;
    for member in surplus {
        let (id, name) = (member.id, pod_name(member));
        match probe_peer_port(member).await {
            PeerPort::Closed => {}
            PeerPort::Unreachable => are_all_closed = false,
            PeerPort::Open => {
                return Err(format!(
                    "{name} still runs: first reduce the number of replicas of the StatefulSet"
                ));
            }
            PeerPort::Unknown(reason) => {
                return Err(format!(
                    "cannot check whether {name} has stopped ({reason}): if its pod does not exist, run \
                     `member remove {id:x}`"
                ));
            }
        }
    }
    if is_any_open(remaining).await {
        return Ok(are_all_closed);
    }
    Err("cannot check whether the pods have stopped, because this computer cannot connect to the peer port of any \
         other pod: run this command in a pod of the StatefulSet"
        .to_owned())
}

/// The state of a member's peer port, as seen from this computer.
enum PeerPort {
    Open,
    /// The host name does not exist, or the host rejects connections.
    Closed,
    /// The host does not respond, for example because its node is lost.
    Unreachable,
    /// The connection failed with this error, which a running member can also cause.
    Unknown(String),
}

async fn is_any_open(members: &[&Member]) -> bool {
    for member in members {
        if matches!(probe_peer_port(member).await, PeerPort::Open) {
            return true;
        }
    }
    false
}

/// Tries to connect to each peer URL of a member. The result is `Open` if one port is open, and `Closed` if all are
/// closed. Otherwise, `Unknown` takes precedence over `Unreachable`.
async fn probe_peer_port(member: &Member) -> PeerPort {
    let mut port = PeerPort::Closed;
    for url in &member.peer_urls {
        let address = url.split("://").nth(1).unwrap_or_default();
        let connected = timeout(CONNECT_TIMEOUT, connect(address)).await;
        match connected.unwrap_or_else(|_| Err(ErrorKind::TimedOut.into())) {
            Ok(_) => return PeerPort::Open,
            Err(error)
                if matches!(error.kind(), ErrorKind::ConnectionRefused | ErrorKind::NotFound) => {}
            Err(error) if UNREACHABLE.contains(&error.kind()) => {
                if matches!(port, PeerPort::Closed) {
                    port = PeerPort::Unreachable;
                }
            }
            Err(error) => port = PeerPort::Unknown(format!("{address}: {}", io_error_text(&error))),
        }
    }
    port
}

/// Connects to `host:port`. The error has the kind `NotFound` if the host name does not exist, or has no address. The
/// lookup of the standard library reports that only as a text, which depends on the system.
async fn connect(address: &str) -> Result<TcpStream, Error> {
    let parts = address.rsplit_once(':').filter(|_| address.parse::<SocketAddr>().is_err());
    let Some((host, port)) = parts else { return TcpStream::connect(address).await };
    let port: u16 = port.parse().map_err(|_| Error::other("invalid port value"))?;
    let host = host.trim_matches(['[', ']']).to_owned();
    let lookup = tokio::task::spawn_blocking(move || {
        let look_up = |host: &str| {
            let hints =
                AddrInfoHints { socktype: SockType::Stream.into(), ..AddrInfoHints::default() };
            getaddrinfo(Some(host), Some(&port.to_string()), Some(hints)).map_err(lookup_error)
        };
        // The resolver also tries the name outside of the cluster, where no name server may respond.
        let found = look_up(&host).or_else(|error| {
            let settings = std::fs::read_to_string("/etc/resolv.conf").unwrap_or_default();
            absolute_name(&host, &settings).map_or(Err(error), |name| look_up(&name))
        })?;
        found.map(|info| Ok(info?.sockaddr)).collect::<Result<Vec<SocketAddr>, Error>>()
    });
    let addresses = lookup.await??;
    TcpStream::connect(&addresses[..]).await
}

/// Adds the domain of the Kubernetes cluster to the name of a service. `settings` is the content of a pod's `resolv.conf`.
fn absolute_name(host: &str, settings: &str) -> Option<String> {
    let mut searched =
        settings.lines().find_map(|line| line.strip_prefix("search"))?.split_whitespace();
    let domain = searched.nth(1)?.strip_prefix("svc.")?.trim_end_matches('.');
    host.ends_with(".svc").then(|| format!("{host}.{domain}."))
}

fn lookup_error(error: LookupError) -> Error {
    match error.kind() {
        LookupErrorKind::NoName | LookupErrorKind::NoData => ErrorKind::NotFound.into(),
        _ => Error::other(Error::from(error)),
    }
}

#[cfg(test)]
mod tests;
