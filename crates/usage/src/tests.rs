//! Tests of `Usage` as a whole.
//!
//! The *load* of a row is the estimated cost of its requests. A put of a small value has the load 1.

use crate::clients::CLOSED_CLIENTS_MAX;
use crate::tables::{SHARDS, USERS_PER_SHARD_MAX};
use crate::{Client, Sender, Usage};
use api::quoratepb::Activity;
use api::quoratepb::activity_request::Group;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use testkit::Rng;

fn address(host: u8, port: u16) -> Option<SocketAddr> {
    Some(SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 0, 0, host)), port))
}

fn sender(client: &Client) -> Sender<'_> {
    Sender { client: Some(client), user: "" }
}

/// Returns each row as (client, prefix, user, reads, writes). `only_recent` limits them to the requests since the last
/// call of `start_period`.
fn rows(usage: &Usage, group: Group, only_recent: bool) -> Vec<(String, String, String, i64, i64)> {
    let text = |prefix: &[u8]| String::from_utf8_lossy(prefix).into_owned();
    let row = |row: Activity| (row.client, text(&row.prefix), row.user, row.reads, row.writes);
    usage.activity(group, only_recent, 100).rows.into_iter().map(row).collect()
}

fn row(
    client: &str,
    prefix: &str,
    user: &str,
    reads: i64,
    writes: i64,
) -> (String, String, String, i64, i64) {
    (client.to_owned(), prefix.to_owned(), user.to_owned(), reads, writes)
}

#[test]
fn each_row_names_the_client_prefix_and_user_of_most_of_its_requests() {
    let usage = Usage::default();
    let clients = [address(1, 7), address(1, 8), address(2, 9), None];
    let [a, b, c, local] = clients.map(|address| usage.connect(address));
    let as_ann = |client| Sender { client: Some(client), user: "ann" };
    (0..9).for_each(|_| usage.write(as_ann(&a), b"/a/", 10));
    (0..5).for_each(|_| usage.write(sender(&b), b"/b/", 10));
    usage.write(as_ann(&c), b"/b/", 10);
    usage.read(sender(&local), b"", 1, 100);
    usage.read(Sender::default(), b"/a/", 1, 100);
    assert_eq!(
        rows(&usage, Group::Client, false),
        [
            row("10.0.0.1:7", "/a/", "ann", 0, 9),
            row("10.0.0.1:8", "/b/", "", 0, 5),
            row("10.0.0.2:9", "/b/", "ann", 0, 1),
            row("", "/a/", "", 1, 0),
            row("local", "", "", 1, 0),
        ]
    );
    assert_eq!(
        rows(&usage, Group::Prefix, false),
        [
            row("10.0.0.1", "/a/", "ann", 1, 9),
            row("10.0.0.1", "/b/", "", 0, 6),
            row("local", "", "", 1, 0),
        ]
    );
    assert_eq!(rows(&usage, Group::User, false), [row("10.0.0.1", "/a/", "ann", 0, 10)]);
}

#[test]
fn a_period_has_only_its_own_requests() {
    let usage = Usage::default();
    let [first, second] = [address(1, 1), address(1, 2)].map(|address| usage.connect(address));
    (0..3).for_each(|_| usage.write(sender(&first), b"/a/", 1));
    usage.write(sender(&second), b"/a/", 1);
    usage.start_period();
    assert!(rows(&usage, Group::Client, true).is_empty());
    usage.write(sender(&first), b"/b/", 1);
    // The counters of closed connections are added up by IP address.
    drop(first);
    drop(second);
    assert_eq!(rows(&usage, Group::Client, true), [row("10.0.0.1", "/b/", "", 0, 1)]);
    assert_eq!(rows(&usage, Group::Client, false), [row("10.0.0.1", "/a/", "", 0, 5)]);
    assert_eq!(rows(&usage, Group::Prefix, true), [row("10.0.0.1", "/b/", "", 0, 1)]);
    assert_eq!(rows(&usage, Group::Prefix, false)[0], row("10.0.0.1", "/a/", "", 0, 4));
}

#[test]
fn the_total_includes_the_rows_that_the_limit_omits() {
    let usage = Usage::default();
    for number in 0..1000_u64 {
        usage.write(Sender::default(), format!("/{number}/").as_bytes(), number);
    }
    let response = usage.activity(Group::Prefix, false, 3);
    let bytes: Vec<_> = response.rows.iter().map(|row| row.written_bytes).collect();
    assert_eq!(bytes, [999, 998, 997]);
    let total = response.total.unwrap();
    assert_eq!((total.writes, total.written_bytes), (1000, 499_500));
}

#[test]
fn a_full_table_merges_users_and_closed_clients() {
    let _limits = (USERS_PER_SHARD_MAX.set(2), CLOSED_CLIENTS_MAX.set(2));
    let usage = Usage::default();
    for host in 0..100 {
        let client = usage.connect(address(host, 1));
        let user = format!("team/{host}");
        usage.write(Sender { client: Some(&client), user: &user }, b"/a/", 1);
    }
    for (group, limit) in [(Group::Client, 2), (Group::User, 2 * SHARDS)] {
        let response = usage.activity(group, false, 100);
        assert!(response.rows.len() <= limit, "{group:?}: {:?}", response.rows);
        assert_eq!(response.total.unwrap().writes, 100, "{group:?}");
    }
}

#[test]
fn closed_clients_are_merged_above_the_limit() {
    let _limit = CLOSED_CLIENTS_MAX.set(3);
    let usage = Usage::default();
    let are_merged = [1, 2, 3, 4].map(|host| {
        usage.write(sender(&usage.connect(address(host, 1))), b"/a/", 1);
        // The reported load of a row can be too low by at most `error`, which is 0 until rows are merged.
        usage.activity(Group::Client, false, 9).error > 0.0
    });
    assert_eq!(are_merged, [false, false, false, true]);
}

/// Returns the total load of all names that start with `prefix`.
fn sum_below(counts: &BTreeMap<Vec<u8>, f64>, prefix: &[u8]) -> f64 {
    let below = counts.range(prefix.to_vec()..).take_while(|(name, _)| name.starts_with(prefix));
    below.map(|(_, load)| load).sum()
}

/// A full table merges the prefixes with the least load into their parents. The reported load of a prefix is then too
/// low by at most the reported error. The same holds for the sum of the rows below a parent, because the parent's own row
/// can be merged while it is new. The sum of all rows is exact. Each request is a write of 0 bytes, which has the load 1.
#[test]
fn the_counters_differ_from_an_exact_count_by_at_most_the_reported_error() {
    const CLIENTS: usize = 10_000;
    const PREFIXES: usize = 100_000;
    const REQUESTS: usize = 1_000_000;
    let usage = Usage::default();
    let mut rng = Rng::new(7);
    let clients: Vec<Client> = (0..CLIENTS)
        .map(|number| usage.connect(address(1, u16::try_from(number).expect("a port"))))
        .collect();
    let prefixes: Vec<Vec<u8>> = (0..PREFIXES)
        .map(|number| format!("/registry/{}/namespace-{number:06}/", number % 40).into_bytes())
        .collect();
    // The exact counts by prefix: of all requests, and of those since `start_period`.
    let mut counts = [BTreeMap::new(), BTreeMap::new()];
    let mut client_counts = vec![0; CLIENTS];
    for request in 0..REQUESTS {
        // Half of all requests have one of 1000 prefixes.
        let number = if rng.one_in(2) { rng.below(PREFIXES / 100) } else { rng.below(PREFIXES) };
        let client = rng.below(CLIENTS);
        if request == REQUESTS / 2 {
            usage.start_period();
        }
        usage.write(sender(&clients[client]), &prefixes[number], 0);
        client_counts[client] += 1;
        for (only_recent, counts) in [false, true].into_iter().zip(&mut counts) {
            if !only_recent || request >= REQUESTS / 2 {
                *counts.entry(prefixes[number].clone()).or_default() += 1.0;
            }
        }
    }
    let memory = usage.clients.memory_bytes();
    testkit::figures::note("memory of the usage figures, bytes", memory);
    assert!(memory <= 16 << 20, "{memory} bytes");

    for (only_recent, counts) in [false, true].into_iter().zip(&counts) {
        let response = usage.activity(Group::Prefix, only_recent, usize::MAX);
        let total: f64 = counts.values().sum();
        assert_eq!(response.total.map(|total| total.load), Some(total));
        let rows: BTreeMap<Vec<u8>, f64> =
            response.rows.iter().map(|row| (row.prefix.to_vec(), row.load)).collect();
        for (prefix, count) in counts {
            let load = rows.get(prefix).copied().unwrap_or_default();
            assert!(load <= *count && load + response.error >= *count, "{load} of {count}");
        }
        assert_eq!(sum_below(&rows, b""), total);
        for parent in [&b"/registry/"[..], b"/registry/7/"] {
            let missing = sum_below(counts, parent) - sum_below(&rows, parent);
            assert!((0.0..=response.error).contains(&missing), "{missing}");
        }
        // The error is small compared with the load of one of the 1000 frequent prefixes, about `total / 2000`.
        assert!(response.error < 0.3 * total / 2000.0, "{}", response.error);
    }
    let response = usage.activity(Group::Client, false, usize::MAX);
    for row in response.rows {
        let port = row.client.parse::<SocketAddr>().expect("an address").port();
        assert_eq!(row.writes, client_counts[usize::from(port)]);
    }
}

/// Returns the clients of leases as "lease address user". Connections store only a hash of the user's name, so
/// `Usage::lease_clients` needs the names of all users.
fn lease_clients(usage: &Usage, leases: &[i64], limit: usize) -> Vec<String> {
    let rows = usage.lease_clients(leases, ["ann", "bob"], limit).into_iter();
    rows.map(|row| format!("{} {} {}", row.lease, row.client, row.user)).collect()
}

#[test]
fn a_lease_has_the_open_connections_that_use_it() {
    let usage = Usage::default();
    let [first, second] = [1, 2].map(|host| usage.connect(address(host, 7)));
    // The connection of a proxy has several users.
    first.record_lease(1, "ann");
    first.record_lease(2, "bob");
    second.record_lease(1, "");
    assert_eq!(lease_clients(&usage, &[1], 9), ["1 10.0.0.1:7 ann", "1 10.0.0.2:7 "]);
    assert_eq!(lease_clients(&usage, &[1], 1), ["1 10.0.0.1:7 ann"]);
    assert_eq!(lease_clients(&usage, &[0, 2, 3], 9), ["2 10.0.0.1:7 bob"]);
    drop(first);
    second.record_lease(1, "bob");
    assert_eq!(lease_clients(&usage, &[1, 2], 9), ["1 10.0.0.2:7 bob"]);
}

#[test]
fn a_connection_remembers_four_leases() {
    let usage = Usage::default();
    let client = usage.connect(None);
    let known_after = |leases: &[i64]| {
        leases.iter().for_each(|lease| client.record_lease(*lease, ""));
        let rows = usage.lease_clients(&[1, 2, 3, 4, 5], [], 9);
        rows.iter().map(|row| row.lease).collect::<Vec<_>>()
    };
    // A repeated id is a renewal, which keeps the slot of the lease.
    assert_eq!(known_after(&[1, 2, 2, 2, 2, 3, 4]), [1, 2, 3, 4], "renewals need no slot");
    // The leases are listed in the order of their slots. A new lease takes the slot of the lease that was added first,
    // regardless of renewals.
    assert_eq!(known_after(&[5]), [5, 2, 3, 4]);
    assert_eq!(known_after(&[1]), [5, 1, 3, 4], "a renewal adds a forgotten lease again");
}

#[test]
fn the_written_bytes_include_those_of_merged_rows() {
    let usage = Usage::default();
    for number in 0..40_000 {
        usage.write(Sender::default(), format!("/new/{number}/").as_bytes(), 10);
    }
    assert_eq!(usage.written_bytes(), 400_000);
}

#[test]
fn renewals_count_and_a_certificate_names_a_client_without_a_user() {
    let usage = Usage::default();
    let client = usage.connect_with_certificate(address(1, 7), "api-server");
    (0..3).for_each(|_| client.count_renewal(""));
    client.count_renewal("ann");
    let renewals = |user, reads| row("10.0.0.1", "(LeaseKeepAlive)", user, reads, 0);
    assert_eq!(rows(&usage, Group::User, false), [renewals("api-server", 3), renewals("ann", 1)]);
    client.record_lease(5, "");
    assert_eq!(usage.lease_clients(&[5], [], 1)[0].user, "api-server");
    client.count_renewal("");
    drop(client);
    assert_eq!(rows(&usage, Group::Client, false), [renewals("api-server", 5)]);
}
