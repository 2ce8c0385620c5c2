//! Tests how `top` merges, groups and sorts the rows of several members.
//!
//! Each reply covers two seconds, and `top` shows rates per second. So the expected loads are half of the inputs.

use super::*;
use api::etcdserverpb::ResponseHeader;
use api::quoratepb::Activity;

/// Returns a row of a member's response.
fn activity(client: &str, prefix: &'static str, load: f64) -> Activity {
    Activity { client: client.into(), prefix: prefix.into(), load, ..Activity::default() }
}

/// Returns the reply of a member. `total` is its whole load, including that of rows that the response omits.
fn reply(member_id: u64, rows: Vec<Activity>, total: f64) -> Reply {
    let header = Some(ResponseHeader { member_id, ..ResponseHeader::default() });
    let total = Some(Activity { load: total, ..Activity::default() });
    // `period` is in milliseconds. `error` is the maximum load that a row can lack.
    let response = ActivityResponse { header, period: 2000, rows, total, error: 0.0 };
    Reply { effects: Vec::new(), endpoint: format!("m{member_id}"), result: Ok(response) }
}

/// Returns the client, prefix and load of each row.
fn shown(group: Group, sort: &str, replies: &[Reply]) -> Vec<(String, String, f64)> {
    let sort = SortColumn::parse(sort).expect("a column");
    let rows = Snapshot::new(group, sort, replies).rows.into_iter();
    let prefix = |row: &Row| String::from_utf8_lossy(&row.prefix).into_owned();
    rows.map(|row| (row.client.clone(), prefix(&row), row.rates[LOAD])).collect()
}

fn owned(want: &[(&str, &str, f64)]) -> Vec<(String, String, f64)> {
    want.iter().map(|(client, prefix, load)| ((*client).into(), (*prefix).into(), *load)).collect()
}

#[test]
fn connections_of_a_client_to_several_members_are_added_up() {
    let replies = [
        reply(
            1,
            vec![activity("10.0.0.7:4001", "/a/", 20.0), activity("10.0.0.8:1", "/a/", 30.0)],
            50.0,
        ),
        reply(
            2,
            vec![activity("10.0.0.7:4002", "/a/", 20.0), activity("[::1]:7", "/b/", 2.0)],
            42.0,
        ),
    ];
    let want = [
        // The port is omitted only if a row merges several connections.
        ("10.0.0.7", "/a/", 20.0),
        ("10.0.0.8:1", "/a/", 15.0),
        // The load of the rows that the second member has omitted from its response: (42 - 22) / 2.
        ("", "", 10.0),
        ("[::1]:7", "/b/", 1.0),
    ];
    assert_eq!(shown(Group::Client, "load", &replies), owned(&want));
}

#[test]
fn a_member_with_several_endpoints_counts_once() {
    let member = reply(1, vec![activity("a", "/a/", 2.0)], 2.0);
    let failed = Reply {
        effects: Vec::new(),
        endpoint: "m2".to_owned(),
        result: Err("no reply".to_owned()),
    };
    let snapshot =
        Snapshot::new(Group::Client, SortColumn(LOAD), &[member.clone(), failed, member]);
    assert_eq!((snapshot.members, snapshot.total[LOAD]), (1, 1.0));
    assert_eq!(snapshot.missing, [("m2".to_owned(), "no reply".to_owned())]);
}

#[test]
fn a_prefix_is_shown_with_the_client_that_causes_most_of_its_load() {
    let load = vec![
        activity("10.0.0.7:4001", "/a/1/", 1.0),
        activity("10.0.0.8:4001", "/a/2/", 3.0),
        activity("10.0.0.7:4001", "/b/", 96.0),
    ];
    // A prefix needs 2 % of the load for its own row; otherwise its load is added to its parent. `/a/2/` has 3 %.
    // `/a/1/` has 1 %, which is also too little for `/a/` and `/`, so this load ends up at the empty prefix.
    let want = [
        ("10.0.0.7:4001", "/b/", 48.0),
        ("10.0.0.8:4001", "/a/2/", 1.5),
        ("10.0.0.7:4001", "", 0.5),
    ];
    assert_eq!(shown(Group::Prefix, "load", &[reply(1, load, 100.0)]), owned(&want));
}

#[test]
fn a_user_is_shown_with_its_main_prefix() {
    let with_user = |user: &str, prefix, load| {
        let client = "10.0.0.7:1";
        Activity { user: user.to_owned(), ..activity(client, prefix, load) }
    };
    let load = vec![with_user("ann", "/a/", 1.0), with_user("ann", "/b/", 3.0)];
    let rows = Snapshot::new(Group::User, SortColumn(LOAD), &[reply(1, load, 4.0)]).rows;
    assert_eq!((rows.len(), &*rows[0].user, &rows[0].prefix[..]), (1, "ann", &b"/b/"[..]));
}

#[test]
fn rows_are_sorted_by_any_column() {
    let mut load =
        vec![activity("b", "/1/", 10.0), activity("a", "/3/", 20.0), activity("c", "/2/", 30.0)];
    load[0].reads = 100;
    let replies = [reply(1, load, 60.0)];
    // All users are empty, so the column `user` checks that equal rows are sorted by their load.
    for (column, want) in
        [("load", "cab"), ("reads", "bca"), ("client", "abc"), ("user", "cab"), ("prefix", "bca")]
    {
        let clients: String =
            shown(Group::Client, column, &replies).into_iter().map(|row| row.0).collect();
        assert_eq!(clients, want, "{column}");
    }
}
