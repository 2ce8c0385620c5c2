//! Tests `top` with members that a test server simulates.

use super::members::ACTIVITY_DELAY_MAX;
use super::top;
use crate::testing::{TestServer, call, millis};
use api::etcdserverpb::ResponseHeader;
use api::quoratepb::activity_request::Group;
use api::quoratepb::{
    Activity, ActivityRequest, ActivityResponse, LeaseClient, LeaseClientsRequest,
    LeaseClientsResponse,
};
use api::{Code, Error};
use fake_server::{FakeServer, Outcome};

/// Returns the activity of a member during one second: the host 10.0.0.7 has a load of 30, and 10.0.0.8 a load of 10.
/// Each has 5 writes.
fn response(member_id: u64) -> Outcome {
    let header = Some(ResponseHeader { member_id, ..ResponseHeader::default() });
    let row = |client: &str, load| Activity {
        client: client.to_owned(),
        prefix: "/app/".into(),
        load,
        writes: 5,
        ..Activity::default()
    };
    let client = format!("10.0.0.7:{member_id}");
    let rows = vec![row(&client, 30.0), row("10.0.0.8:1", 10.0)];
    Outcome::message(&ActivityResponse { header, period: 1000, rows, total: None, error: 0.0 })
}

#[test]
fn the_load_of_all_members_is_added_up() {
    let test_server = TestServer::start();
    let url = format!("http://{}", test_server.address);
    // The member list has two URLs, which both lead to the test server.
    test_server.server.advertise(&[&url, &url]);
    for member in [1, 2] {
        test_server.server.queue_outcome("Activity", response(member));
    }
    let words = ["top", "--once", "--cluster", "--interval", "500ms", "--limit", "1"];
    let output = test_server.succeed(&words, "");
    let want = "   LOAD  WRITES  CLIENT    PREFIX\n60  75%      10  10.0.0.7  /app/\n";
    assert_eq!(output, want);
    let sent: Vec<ActivityRequest> = test_server.server.requests("Activity");
    // `--limit` applies only to the output. `top` requests up to `MEMBER_ROWS_MAX` rows from each member.
    let want = ActivityRequest { group: Group::Client.into(), period: 500, limit: 10_000 };
    assert_eq!(sent, [want, want]);
}

#[test]
fn members_without_usage_statistics_are_reported() {
    let test_server = TestServer::start();
    let endpoints = [test_server.address.to_string(), test_server.address.to_string()].join(",");
    let words = ["top", "--once", "--endpoints", &endpoints];
    let not_implemented = Outcome::FailWith(Code::Unimplemented, "unknown service");
    test_server.server.queue_outcome("Activity", not_implemented);
    test_server.server.queue_outcome("Activity", response(1));
    let result = test_server.run(&words, "");
    // The output has the headings, and the two rows of the other member.
    assert_eq!((result.code, result.output.lines().count()), (0, 3), "{result:?}");
    let note = format!("Note: {}: this member has no usage statistics", test_server.address);
    assert!(result.errors.starts_with(&note), "{result:?}");

    for _ in 0..2 {
        let failure = Outcome::Fail(Error::PermissionDenied);
        test_server.server.queue_outcome("Activity", failure);
    }
    let result = test_server.run(&words, "");
    assert_eq!((result.code, &*result.output), (1, ""));
    assert!(result.errors.contains("only root may see usage statistics"), "{result:?}");
    assert!(result.errors.ends_with("Error: no member returned usage statistics\n"));
}

#[test]
fn json_includes_zero_rates_and_the_number_of_members() {
    let test_server = TestServer::start();
    test_server.server.queue_outcome("Activity", response(1));
    let output = test_server.succeed(&["top", "--once", "-w", "json", "--by", "prefix"], "");
    // The prefix is `/app/` in base64. The fake response ignores `--by`, so its rows still have a client.
    let start = r#"{"rows":[{"client":"10.0.0.7","user":"","prefix":"L2FwcC8=","load":40,"reads":0,"writes":10,"#;
    assert!(output.starts_with(start), "{output}");
    assert!(output.ends_with("\"members\":1,\"missing\":[]}\n"), "{output}");
}

#[test]
fn the_clients_of_a_lease_are_listed() {
    let test_server = TestServer::start();
    let address = test_server.address;
    let run = |outcome, format| {
        test_server.server.queue_outcome("LeaseClients", outcome);
        test_server.run(&["top", "--lease", "1f", "-w", format], "")
    };
    let response = |rows| Outcome::message(&LeaseClientsResponse { header: None, rows });
    let rows = || vec![LeaseClient { lease: 31, client: "10.0.0.7:1".into(), user: "ann".into() }];
    let want = format!("CLIENT      USER  ENDPOINT\n10.0.0.7:1  ann   {address}\n");
    assert_eq!(run(response(rows()), "simple").output, want);
    let sent: Vec<LeaseClientsRequest> = test_server.server.requests("LeaseClients");
    assert_eq!(sent, [LeaseClientsRequest { leases: vec![31] }]);
    let want =
        format!(r#"{{"rows":[{{"client":"10.0.0.7:1","user":"ann","endpoint":"{address}"}}]}}"#);
    assert_eq!(run(response(rows()), "json").output.trim_end(), want);
    assert!(run(response(rows()), "table").output.contains("10.0.0.7:1 \u{2502}"));

    assert_eq!(run(response(Vec::new()), "json").output, "{\"rows\":[]}\n");
    let result = run(response(Vec::new()), "simple");
    assert_eq!((result.code, &*result.output), (0, ""));
    assert!(result.errors.starts_with("Note: no client is known"), "{result:?}");
    let result = run(Outcome::Fail(Error::PermissionDenied), "simple");
    assert!(result.code == 1 && result.errors.contains("only root may see"), "{result:?}");
}

#[test]
fn invalid_flags_are_rejected() {
    let test_server = TestServer::start();
    for (words, text) in [
        (&["top", "--by", "host"][..], "invalid --by value \"host\""),
        (&["top", "--sort", "size"], "unknown --sort column \"size\""),
        (&["top", "--lease", "x"], "--lease must be a hexadecimal ID"),
        (&["top", "--limit", "0"], "--limit must be at least 1"),
        (&["top", "--once", "--interval", "1ms"], "--interval must be at least 100ms"),
        (&["top", "--once", "--interval", "11m"], "--interval must be at most 10m"),
    ] {
        // The exit code is 4 for an invalid value of a flag.
        let result = test_server.run(words, "");
        assert!(result.code == 4 && result.errors.contains(text), "{result:?}");
    }
    // The exit code is 128 for a surplus argument.
    assert_eq!(test_server.run(&["top", "x"], "").code, 128);
}

#[tokio::test(start_paused = true)]
async fn a_silent_member_times_out_after_the_interval_plus_the_delay_limit() {
    let server = FakeServer::default();
    let address = server.listen().await;
    server.queue_outcome("Activity", Outcome::Ignore);
    let (mut call, _) = call(&format!("top --once --interval 100ms --endpoints {address}"));
    let start = tokio::time::Instant::now();
    assert!(top(&mut call).await.is_err());
    assert_eq!(start.elapsed(), millis(100) + ACTIVITY_DELAY_MAX);
}
