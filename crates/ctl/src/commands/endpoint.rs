//! `endpoint` and `defrag`: requests that are sent to each member separately.
//!
//! A `Call` is one invocation of a command, with its flags and its output. `client.at(endpoint)` creates a client that
//! contacts only that endpoint.

use super::no_arguments;
use crate::command::Call;
use crate::exit::{Exit, error_text};
use crate::output::{Format, HashList, Health, HealthList, StatusList};
use api::etcdserverpb::AlarmType;
use client::{Client, EtcdError};
use go::format_duration;
use net::boxed;
use std::time::Instant;
use tokio::task::JoinSet;

/// Returns the endpoints from the flags, or those of all members if the boolean flag `--cluster` is set.
pub(super) async fn endpoints(call: &Call, client: &Client) -> Result<Vec<String>, Exit> {
    // `switch` returns the value of a boolean flag.
    if !call.switch("cluster") {
        return call.endpoints();
    }
    let members = client.members().await.map_err(|error| {
        let add_context = |cause: &str| {
            format!("failed to fetch endpoints from etcd cluster member list: {cause}")
        };
        Exit::from(error).map_text(add_context)
    })?;
    Ok(members.members.into_iter().flat_map(|member| member.client_urls).collect())
}

/// Returns a client that also reaches members that have not caught up since their start. A recovery compares them.
async fn connect_to_examine(call: &mut Call) -> Result<Client, Exit> {
    let config = call.prepare_config()?.allow_old();
    call.connect_prepared(config).await
}

pub(crate) async fn health(call: &mut Call) -> Result<(), Exit> {
    no_arguments(
        call,
        "endpoint health command accepts no arguments: use --endpoints to select members",
    )?;
    // Unlike `call.connect()`, this does not log in, so that `check_health` reports a failed login for each endpoint.
    let client = call.prepare_config()?.connect()?;
    let mut checks = JoinSet::new();
    for endpoint in endpoints(call, &client).await? {
        let client = client.at(&endpoint)?;
        checks.spawn(boxed(async move {
            let start = Instant::now();
            let error = check_health(&client).await.err().unwrap_or_default();
            Health { endpoint, took: format_duration(start.elapsed()), error }
        }));
    }
    // The results are in the order of their arrival. `error` is empty for a healthy endpoint.
    let responses = HealthList(checks.join_all().await);
    let unhealthy: Vec<Health> =
        responses.0.iter().filter(|each| !each.error.is_empty()).cloned().collect();
    if call.is_format(Format::Simple) {
        for Health { endpoint, error, .. } in &unhealthy {
            let line = format!("{endpoint} is unhealthy: failed to commit proposal: {error}");
            call.io.print_error(&line);
        }
    }
    call.show(&responses)?;
    if unhealthy.is_empty() { Ok(()) } else { Err(Exit::error("unhealthy cluster")) }
}

/// Returns an error if the member cannot serve a linearizable read, or the cluster has an alarm.
async fn check_health(client: &Client) -> Result<(), String> {
    match client.get("health").await {
        // The user need not have access to the key `health`: the error `PermissionDenied` also proves that a quorum
        // has responded.
        Ok(_) | Err(client::Error::Refused(EtcdError::PermissionDenied)) => {}
        Err(error) => return Err(error_text(&error)),
    }
    let alarms = client.alarms().await;
    let alarms = alarms.map_err(|_| "Unable to fetch the alarm list".to_owned())?.alarms;
    if alarms.is_empty() {
        return Ok(());
    }
    let names = alarms.iter().map(|alarm| match alarm.alarm() {
        AlarmType::Nospace => "NOSPACE ",
        AlarmType::Corrupt => "CORRUPT ",
        AlarmType::None => "UNKNOWN ",
    });
    Err(format!("Active Alarm(s): {}", names.collect::<String>()))
}

pub(crate) async fn status(call: &mut Call) -> Result<(), Exit> {
    no_arguments(
        call,
        "endpoint status command accepts no arguments: use --endpoints to select members",
    )?;
    let client = connect_to_examine(call).await?;
    let mut responses = StatusList(Vec::new());
    let mut has_failed = false;
    for endpoint in endpoints(call, &client).await? {
        match client.at(&endpoint)?.status().await {
            Ok(status) => responses.0.push((endpoint, status)),
            Err(error) => {
                has_failed = true;
                let cause = error_text(&error);
                let line = format!("Failed to get the status of endpoint {endpoint} ({cause})");
                call.io.print_error(&line);
                // A member that waits for a repair rejects connections, and sends its damage as the reason.
                if let client::Error::TimedOut { cause: Some(cause), .. } = &error {
                    call.io.print_error(&format!("Note: {cause}"));
                }
            }
        }
    }
    call.show(&responses)?;
    if has_failed { Err(Exit::silent(1)) } else { Ok(()) }
}

pub(crate) async fn hash_kv(call: &mut Call) -> Result<(), Exit> {
    no_arguments(
        call,
        "endpoint hashkv command accepts no arguments: use --endpoints to select members",
    )?;
    let client = connect_to_examine(call).await?;
    let mut responses = HashList(Vec::new());
    let mut last_error = None;
    for endpoint in endpoints(call, &client).await? {
        match client.at(&endpoint)?.hash_kv(call.number("rev")).await {
            Ok(hash) => responses.0.push((endpoint, hash)),
            Err(error) => {
                let cause = error_text(&error);
                let line = format!("Failed to get the hash of endpoint {endpoint} ({cause})");
                call.io.print_error(&line);
                last_error = Some(error);
            }
        }
    }
    call.show(&responses)?;
    last_error.map_or(Ok(()), |error| Err(error.into()))
}

pub(crate) async fn defrag(call: &mut Call) -> Result<(), Exit> {
    no_arguments(call, "defrag command accepts no arguments: use --endpoints to select members")?;
    let client = call.connect().await?;
    let mut has_failed = false;
    for endpoint in endpoints(call, &client).await? {
        let start = Instant::now();
        let result = client.at(&endpoint)?.defragment_with_progress().await;
        let took = format_duration(start.elapsed());
        match result {
            Ok(progress) => {
                let line = format!("Finished defragmenting etcd member[{endpoint}]. took {took}\n");
                call.io.print(line)?;
                if progress.continues {
                    call.io.print_error(&format!(
                        "Note: {endpoint} continues in the background, so compacted values are still on its disk. To wait for \
                         the end, repeat the command with a longer --command-timeout."
                    ));
                }
            }
            Err(error) => {
                has_failed = true;
                let cause = error_text(&error);
                let line =
                    format!("Failed to defragment etcd member[{endpoint}]. took {took}. ({cause})");
                call.io.print_error(&line);
            }
        }
    }
    if has_failed { Err(Exit::silent(1)) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use crate::testing::TestServer;
    use api::etcdserverpb::{
        AlarmMember, AlarmResponse, AlarmType, DefragmentResponse, HashKvResponse, StatusRequest,
        StatusResponse,
    };
    use client::EtcdError;
    use fake_server::Outcome;

    #[test]
    fn a_member_with_an_alarm_is_unhealthy() {
        let test_server = TestServer::start();
        let server = &test_server.server;
        // The surplus argument `true` is intentional, and unrelated to alarms. It tests that `no_arguments` ignores
        // this word, because scripts for etcdctl contain `--cluster true`.
        let health = || test_server.run(&["endpoint", "health", "--cluster=false", "true"], "");
        let unhealthy = |cause: &str| {
            let endpoint = test_server.address;
            let line = format!("{endpoint} is unhealthy: failed to commit proposal: {cause}");
            (1, line + "\nError: unhealthy cluster\n")
        };
        let alarms = [AlarmType::Nospace, AlarmType::Corrupt, AlarmType::None]
            .map(|alarm| AlarmMember { member_id: 1, alarm: alarm.into() });
        let response = |alarms: &[AlarmMember]| {
            Outcome::message(&AlarmResponse { alarms: alarms.to_vec(), ..Default::default() })
        };
        server.queue_outcome("Alarm", response(&alarms));
        let result = health();
        let want = unhealthy("Active Alarm(s): NOSPACE CORRUPT UNKNOWN ");
        assert_eq!((result.code, result.errors), want);
        server.queue_outcome("Alarm", Outcome::Fail(EtcdError::PermissionDenied));
        let result = health();
        assert_eq!((result.code, result.errors), unhealthy("Unable to fetch the alarm list"));
        // A member that denies access to the key `health` is healthy.
        server.queue_outcome("Range", Outcome::Fail(EtcdError::PermissionDenied));
        server.queue_outcome("Alarm", response(&[]));
        let result = health();
        assert!(result.output.contains(" is healthy: "), "{result:?}");
    }

    #[test]
    fn a_failed_member_list_request_is_reported() {
        let test_server = TestServer::start();
        test_server.server.queue_outcome("MemberList", Outcome::Fail(EtcdError::PermissionDenied));
        let result = test_server.run(&["endpoint", "health", "--cluster"], "");
        let error = "Error: failed to fetch endpoints from etcd cluster member list: \
                     etcdserver: permission denied\n";
        assert_eq!((result.code, &*result.errors), (1, error));
    }

    #[test]
    fn the_remaining_endpoints_are_contacted_after_a_failure() {
        let test_server = TestServer::start();
        let endpoint = test_server.address;
        // The same server is listed twice. It rejects the first request, and responds to the second one.
        let endpoints = format!("{endpoint},{endpoint}");
        let hash = HashKvResponse { hash: 7, ..HashKvResponse::default() };
        for (words, method, response, output) in [
            (
                &["endpoint", "status"][..],
                "Status",
                Outcome::message(&StatusResponse::default()),
                format!("{endpoint}, 0, "),
            ),
            (
                &["endpoint", "hashkv"],
                "HashKV",
                Outcome::message(&hash),
                format!("{endpoint}, 7, 0\n"),
            ),
            (
                &["defrag"],
                "Defragment",
                Outcome::message(&DefragmentResponse::default()),
                format!("Finished defragmenting etcd member[{endpoint}]. took "),
            ),
        ] {
            let failure = Outcome::Fail(EtcdError::PermissionDenied);
            test_server.server.queue_outcome(method, failure);
            test_server.server.queue_outcome(method, response);
            let result = test_server.run(&[words, &["--endpoints", &endpoints]].concat(), "");
            assert_eq!(result.code, 1, "{words:?}");
            assert!(result.output.starts_with(&output), "{result:?}");
            assert!(result.errors.contains("etcdserver: permission denied"), "{result:?}");
        }
    }

    #[test]
    fn all_client_urls_of_the_members_are_contacted() {
        let test_server = TestServer::start();
        let url = format!("http://{}", test_server.address);
        test_server.server.advertise(&[&url, &url]);
        for _ in 0..2 {
            let status = Outcome::message(&StatusResponse::default());
            test_server.server.queue_outcome("Status", status);
        }
        let output = test_server.succeed(&["endpoint", "status", "--cluster"], "");
        assert_eq!(output.matches(&url).count(), 2, "{output}");
        assert_eq!(test_server.server.requests::<StatusRequest>("Status").len(), 2);
    }

    #[test]
    fn a_defragmentation_that_continues_succeeds_with_a_note() {
        let test_server = TestServer::start();
        for continues in [false, true] {
            let response = Outcome::message(&api::DefragmentProgress { continues });
            test_server.server.queue_outcome("Defragment", response);
            let result = test_server.run(&["defrag"], "");
            assert!(result.code == 0 && result.output.starts_with("Finished"), "{result:?}");
            assert_eq!(result.errors.contains("--command-timeout"), continues, "{result:?}");
        }
    }
}
