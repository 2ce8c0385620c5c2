//! Tests of the task that revokes expired leases.

use super::*;
use crate::config::{Config, RequestConfig};
use crate::queues::driver::Input;
use crate::queues::inputs::Priority;
use crate::simulated::Stage;
use crate::simulated::testing::{SingleMember, enable_auth, put};
use api::etcdserverpb::LeaseGrantRequest;
use testkit::Logs;
use tracing::Level;

/// Starts a leader with leases of these times to live.
fn with_leases<const N: usize>(ttls: [i64; N], config: Config) -> SingleMember {
    let mut single = SingleMember::start(config);
    for (id, ttl) in (1..).zip(ttls) {
        let lease_grant = Some(LeaseGrantRequest { id, ttl });
        let request = InternalRaftRequest { lease_grant, ..InternalRaftRequest::default() };
        single.propose(request).expect("the lease is new");
    }
    single
}

#[test]
fn expired_leases_are_revoked_in_batches() {
    let _limit = LEASE_REVOKE_BATCH.set(2);
    let mut single = with_leases([10, 30, 10, 20, 500, 10], Config::default());
    single.advance_clock(Duration::from_secs(100));
    let remaining = [(); 4].map(|()| {
        single.advance_clock(REVOKE_PAUSE);
        single.expire_leases()
    });
    assert_eq!(remaining, [vec![6, 4, 2, 5], vec![2, 5], vec![5], vec![5]]);
    // After a full batch, the next one follows soon.
    let pauses = [0, 1, 2].map(|due| expiry_pause(due).as_millis());
    assert_eq!(pauses, [500, 500, 31]);
}

#[test]
fn no_lease_is_revoked_before_a_due_raise() {
    let mut single = with_leases([10], Config::default());
    single.member.shared().due_raise.hold_clients();
    single.advance_clock(Duration::from_secs(100));
    assert_eq!(single.expire_leases(), [1]);

    single.member.shared().due_raise.release_clients();
    single.advance_clock(Duration::from_secs(1));
    assert_eq!(single.expire_leases(), [0; 0]);
}

/// Lets the checkpoint interval (300 s) pass. Returns the number of checkpoints in each of the next three entries.
fn record_remaining_times(single: &mut SingleMember) -> [usize; 3] {
    single.advance_clock(Duration::from_secs(301));
    [(); 3].map(|()| {
        let recorded = submit_checkpoints(single.member.shared(), Box::new(drop)).len();
        single.settle();
        recorded
    })
}

#[test]
fn remaining_times_of_leases_are_recorded_in_batches() {
    let _limit = LEASE_CHECKPOINT_BATCH.set(2);
    let config = Config {
        requests: RequestConfig { lease_checkpoints: true, ..<_>::default() },
        ..Config::default()
    };
    let mut single = with_leases([1000, 2000, 60, 3000], config);
    assert_eq!(record_remaining_times(&mut single), [2, 1, 0]);
}

#[test]
fn remaining_times_of_leases_fit_into_a_request() {
    let config = Config {
        requests: RequestConfig {
            lease_checkpoints: true,
            max_request_bytes: 120,
            ..<_>::default()
        },
        ..Config::default()
    };
    let mut single = with_leases([1000, 2000, 3000], config);
    // 120 bytes have space for the header (64) and two checkpoints (24 each).
    assert_eq!(record_remaining_times(&mut single), [2, 1, 0]);
}

#[tokio::test]
async fn remaining_times_that_cannot_be_recorded_are_logged() {
    let single = with_leases(
        [1000],
        Config {
            requests: RequestConfig { lease_checkpoints: true, ..<_>::default() },
            ..Config::default()
        },
    );
    single.advance_clock(Duration::from_secs(301));
    while single.member.shared().queues.driver.try_request(Input::Tick, Priority::Upkeep).is_ok() {}
    let logs = Logs::record("quorate_server");
    checkpoint(single.member.shared()).await;
    let error = api::Error::TooManyRequests.text();
    let line = format!("failed to checkpoint the remaining TTL of leases error=\"{error}\"");
    assert_eq!(logs.take(Level::WARN), [line]);
}

#[test]
fn remaining_times_that_did_not_enter_the_log_are_recorded_later() {
    use crate::config::RequestConfig;
    use api::Error::{NotLeader, RequestTooLarge, Timeout, TooManyRequests};
    let repeated = [NotLeader, RequestTooLarge, TooManyRequests, Timeout].map(|error| {
        let config = Config {
            requests: RequestConfig { lease_checkpoints: true, ..<_>::default() },
            ..Config::default()
        };
        let single = with_leases([1000], config);
        single.advance_clock(Duration::from_secs(301));
        let leases = submit_checkpoints(single.member.shared(), Box::new(drop));
        assert_eq!(leases, [1]);
        checkpoints_failed(single.member.shared(), leases, &error.into());
        single.advance_clock(Duration::from_secs(301));
        submit_checkpoints(single.member.shared(), Box::new(drop)).len()
    });
    // After a timeout, they may be in the log.
    assert_eq!(repeated, [1, 1, 1, 0]);
}

#[test]
fn leases_expire_while_authentication_is_enabled() {
    let mut single = with_leases([10], Config::default());
    let mut leased = put("key", "value");
    leased.put.get_or_insert_default().lease = 1;
    single.propose(leased).expect("the lease exists");
    for request in enable_auth() {
        single.propose(request).expect("authentication is disabled");
    }
    let keys = |single: &SingleMember| {
        let query = mvcc::RangeQuery { key: "key".into(), ..<_>::default() };
        mvcc::Read::range(&single.member.view(), &query).expect("the current revision exists").count
    };
    assert_eq!(keys(&single), 1);
    single.advance_clock(Duration::from_secs(100));
    assert_eq!(single.expire_leases(), [0; 0]);
    assert_eq!(keys(&single), 0);
}

#[test]
fn a_renewal_that_waited_during_a_pause_keeps_its_lease() {
    for is_check_first in [false, true] {
        let mut single = with_leases([5, 5], Config::default());
        single.pause(Duration::from_secs(9));
        if is_check_first {
            assert_eq!(single.expire_leases(), [1, 2]);
        }
        let renewed = single.member.renew(1);
        single.settle();
        assert_eq!(renewed.try_recv(), Ok(Some(5)));
    }
}

#[test]
fn a_lease_without_a_client_expires_after_a_pause() {
    let mut single = with_leases([5], Config::default());
    single.pause(Duration::from_secs(9));
    let checks = std::iter::repeat_with(|| {
        single.pause(Duration::from_millis(100));
        single.expire_leases()
    });
    let tenths = checks.take(100).take_while(|leases| !leases.is_empty()).count();
    assert!((50..=55).contains(&tenths), "{tenths}");
}

#[test]
fn a_slow_log_is_not_a_pause() {
    let mut single = with_leases([2, 5], Config::default());
    // The driver does not run, so the first proposal gets no result.
    for _ in 0..60 {
        single.pause(Duration::from_millis(100));
        single.run(Stage::Leases);
    }
    let (expiry, now) = single.member.shared().expiry_now();
    assert!(expiry.is_expired(2, now));
}

#[test]
fn only_the_leader_checks_leases_and_only_when_one_can_be_due() {
    let single = SingleMember::start(Config::default());
    let (shared, millis) = (single.member.shared(), Duration::from_millis);
    // A lease of two seconds can be granted during the sleep, and its first checkpoint is due after one.
    assert_eq!(time_to_next_lease(shared), millis(1000));
    for (id, ttl, next) in [(1, 60, 1000), (2, 1, 500)] {
        shared.expiry().grant(lease::Lease { id, ttl, remaining_ttl: 0 }, shared.now());
        assert_eq!(time_to_next_lease(shared), millis(next));
    }
    assert_eq!(schedule_check(shared, millis(5)), Some(shared.now() + millis(5)));
    shared.expiry().demote();
    assert_eq!(schedule_check(shared, millis(5)), None);
}

#[test]
fn a_revocation_does_not_wait_for_a_checkpoint() {
    let mut single = with_leases([4], Config::default());
    let mut pending = vec![0];
    // The driver does not run, so no proposal ends.
    for _ in 0..60 {
        single.advance_clock(Duration::from_millis(100));
        single.member.tick();
        single.run(Stage::Leases);
        pending.push(single.member.shared().waiters.pending());
    }
    pending.dedup();
    assert_eq!(pending, [0, 1, 2]);
}
