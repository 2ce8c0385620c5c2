//! `lease`: grants, revokes, renews and lists leases.

use super::{ignore_arguments, one_argument};
use crate::command::{Call, Word, is_etcd_program};
use crate::exit::Exit;
use crate::output::{Confirmation, Format, GrantedLease, LeaseList, RenewedLease, TimeToLive};
use client::{Client, Error, EtcdError};
use go::{parse_duration, parse_int};
use std::time::Duration;
use tokio::time::{Instant, sleep};

fn parse_lease_id(word: &Word) -> Result<i64, Exit> {
    let bad = |why| Exit::bad_args(format!("bad lease ID arg ({why}), expecting ID in Hex"));
    parse_int(word, 16).map_err(bad)
}

pub(crate) async fn grant(call: &mut Call) -> Result<(), Exit> {
    let ttl = one_argument(call, "lease grant command needs TTL argument")?;
    let seconds = parse_int(ttl, 10).or_else(|why| {
        // The TTL can also be a duration such as `5m`. Compat: etcdctl accepts seconds only, so a duration is rejected
        // if this program runs as `etcdctl`.
        let text = str::from_utf8(ttl).ok().filter(|_| !is_etcd_program(call.program));
        let nanos = text.and_then(|text| parse_duration(text).ok()).filter(|nanos| *nanos > 0);
        // Round up to whole seconds, so that the lease is not too short.
        let seconds = nanos.map(|nanos| nanos.unsigned_abs().div_ceil(1_000_000_000));
        seconds.and_then(|seconds| i64::try_from(seconds).ok()).ok_or(why)
    });
    let seconds = seconds.map_err(|why| Exit::bad_args(format!("bad TTL ({why})")))?;
    let granted = call.connect().await?.grant(seconds).await;
    let granted = granted.map_err(|error| {
        Exit::from(error).map_text(|why| format!("failed to grant lease ({why})"))
    })?;
    call.show(&GrantedLease(granted))
}

pub(crate) async fn revoke(call: &mut Call) -> Result<(), Exit> {
    let id = parse_lease_id(one_argument(call, "lease revoke command needs 1 argument")?)?;
    let revoked = call.connect().await?.revoke(id).await;
    let response = revoked.map_err(|error| {
        Exit::from(error).map_text(|why| format!("failed to revoke lease ({why})"))
    })?;
    let header = response.header;
    call.show(&Confirmation { text: format!("lease {id:016x} revoked"), response, header })
}

pub(crate) async fn time_to_live(call: &mut Call) -> Result<(), Exit> {
    let id = one_argument(call, "lease timetolive command needs lease ID as argument")?.clone();
    let keys = call.switch("keys");
    let client = call.connect().await?;
    let response = client.time_to_live(parse_lease_id(&id)?, keys).await;
    // Compat: exit code 2 is etcdctl's code for a failed connection, but `timetolive`, `list` and `keep-alive` use it
    // for any failed request.
    let response = response.map_err(|error| Exit::from(error).with_code(2))?;
    call.show(&TimeToLive { response, keys })
}

pub(crate) async fn list(call: &mut Call) -> Result<(), Exit> {
    ignore_arguments(call);
    let leases = call.connect().await?.leases().await;
    call.show(&LeaseList(leases.map_err(|error| Exit::from(error).with_code(2))?))
}

pub(crate) async fn keep_alive(call: &mut Call) -> Result<(), Exit> {
    let id =
        parse_lease_id(one_argument(call, "lease keep-alive command needs lease ID as argument")?)?;
    let client = call.connect().await?;
    if call.switch("once") {
        let renewed = client.keep_alive_once(id).await;
        let renewed = renewed.map_err(|error| Exit::from(error).with_code(2))?;
        return call.show(&RenewedLease(renewed));
    }
    renew_until_expired(call, &client, id).await
}

/// The pause after a failed renewal.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Renews a lease until the server no longer finds it.
///
/// A renewal with an unknown outcome, such as a timeout, is retried until the TTL of the last successful renewal has
/// passed. Then its error is returned. Other errors are returned at once. The first renewal is never retried, because
/// no TTL is known yet.
async fn renew_until_expired(call: &mut Call, client: &Client, id: i64) -> Result<(), Exit> {
    let mut expires_at = Instant::now();
    loop {
        let sent_at = Instant::now();
        match client.keep_alive_once(id).await {
            Ok(renewed) => {
                let seconds = u64::try_from(renewed.ttl).unwrap_or_default();
                let time_to_live = Duration::from_secs(seconds);
                expires_at = sent_at + time_to_live;
                call.show(&RenewedLease(renewed))?;
                // Renewing after a third of the TTL leaves the other two thirds for retries.
                sleep(time_to_live / 3).await;
            }
            Err(Error::Refused(EtcdError::LeaseNotFound)) => {
                if call.is_format(Format::Simple) {
                    call.io.print(format!("lease {id:016x} expired or revoked.\n"))?;
                }
                return Ok(());
            }
            Err(error) if error.is_uncertain() && Instant::now() < expires_at => {
                sleep(RETRY_DELAY).await;
            }
            Err(error) => return Err(Exit::from(error).with_code(2)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{TestServer, connect};
    use api::etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse};
    use fake_server::{FakeServer, Outcome};
    use tokio::time::timeout;

    const MINUTE: Duration = Duration::from_secs(60);

    #[tokio::test(start_paused = true)]
    async fn a_lease_is_renewed_again_after_a_timeout() {
        let server = FakeServer::default();
        let renewed =
            |ttl| Outcome::message(&LeaseKeepAliveResponse { id: 7, ttl, ..Default::default() });
        // `Ignore` causes the timeout. A TTL of 0 means that the lease no longer exists.
        for outcome in [renewed(60), Outcome::Ignore, renewed(60), renewed(0)] {
            server.queue_outcome("LeaseKeepAlive", outcome);
        }
        let (mut call, output) = crate::testing::call("lease keep-alive 7");
        assert_eq!(renew_until_expired(&mut call, &connect(&server), 7).await, Ok(()));
        let line = "lease 0000000000000007 keepalived with TTL(60)\n";
        assert_eq!(
            output.text(),
            format!("{line}{line}lease 0000000000000007 expired or revoked.\n")
        );
    }

    #[test]
    fn rejected_lease_reads_exit_with_the_code_of_a_connection_error() {
        let test_server = TestServer::start();
        for (words, method) in [
            (&["lease", "list"][..], "LeaseLeases"),
            (&["lease", "timetolive", "7"], "LeaseTimeToLive"),
        ] {
            let failure = Outcome::Fail(EtcdError::PermissionDenied);
            test_server.server.queue_outcome(method, failure);
            let output = test_server.run(words, "");
            let error = "Error: etcdserver: permission denied\n";
            assert_eq!((output.code, &*output.errors), (2, error), "{words:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_lease_is_renewed_after_a_third_of_its_ttl() {
        let server = FakeServer::default();
        let client = connect(&server);
        let lease = client.grant(60).await.expect("the server responds").id;
        let (mut call, _) = crate::testing::call("lease keep-alive 1");
        let renewing = timeout(MINUTE + MINUTE / 6, renew_until_expired(&mut call, &client, lease));
        renewing.await.expect_err("renewals continue until the lease is revoked");
        let times = server.times("LeaseKeepAlive");
        let seconds = times.iter().map(|time| (*time - times[0]).as_secs());
        assert_eq!(seconds.collect::<Vec<_>>(), [0, 20, 40, 60]);
    }

    #[tokio::test(start_paused = true)]
    async fn renewals_stop_when_the_lease_must_have_expired_or_the_server_rejects_them() {
        let renewed =
            Outcome::message(&LeaseKeepAliveResponse { id: 7, ttl: 20, ..Default::default() });
        // The second renewal is sent after a third of the TTL of 20 seconds. If the server ignores it, the client's
        // default timeout ends it 15 seconds later, after the TTL has passed. So neither case has a third renewal.
        for outcome in [Outcome::Ignore, Outcome::Fail(EtcdError::PermissionDenied)] {
            let server = FakeServer::default();
            server.queue_outcome("LeaseKeepAlive", renewed.clone());
            // Any retries would get the same outcome.
            for _ in 0..9 {
                server.queue_outcome("LeaseKeepAlive", outcome.clone());
            }
            let (mut call, _) = crate::testing::call("lease keep-alive 7");
            let client = connect(&server);
            let result = timeout(2 * MINUTE, renew_until_expired(&mut call, &client, 7)).await;
            let error = result.expect("the renewals stop").expect_err("the lease is lost");
            assert_eq!(error.code, 2, "{error:?}");
            let sent: Vec<LeaseKeepAliveRequest> = server.requests("LeaseKeepAlive");
            assert_eq!(sent.len(), 2, "{outcome:?}");
        }
    }
}
