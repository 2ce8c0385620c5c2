//! `lease-storm`: many leases that expire in the same second.
//!
//! The time to live (TTL) of the grants decreases by one each second, so that all leases expire in the same second.
//! Each lease has a key, and a watcher receives the deletion of the key.
//!
//! - The latency of an expiry is `deletion event - (grant response + TTL)`. It starts at the response, so that the
//!   duration of the grant does not count as a delay of the expiry.
//! - If `deletion event < grant request + TTL`, the lease has expired too early, which is an error.

use crate::args::LeaseStorm;
use crate::bench::Bench;
use crate::engine::{Call, Load, RequestContext, Step};
use crate::loads::put::check_revision;
use crate::loads::watchers::{self, WatcherLayout, events_of, is_delete, key_and_value};
use crate::recorder::Recorder;
use crate::scan;
use crate::wire::{EventKind, Events, Failure, Method};
use anyhow::{Context as _, Result, ensure};
use api::Code;
use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::{LeaseGrantRequest, PutRequest, RequestOp, TxnRequest, WatchCreateRequest};
use bytes::Bytes;
use prost::Message as _;
use std::time::{Duration, Instant};

/// Runs the sub-command.
pub(crate) fn run(mut bench: Bench, flags: &LeaseStorm) -> Result<()> {
    ensure!(flags.leases > 0, "--leases must be above 0");
    let clients = bench.common.clients;
    let expire_at = Instant::now() + flags.after;
    let mut grants =
        Grants { expire_at, requested_at: Vec::new(), leases: Vec::new(), is_too_late: false };
    let granted = bench.prepare(&mut grants, clients, flags.leases);
    // Check this first: a late grant can also fail `granted`, because the server raises a short time to live.
    ensure!(!grants.is_too_late, "granting the leases takes longer than --after");
    granted.context("granting")?;
    let Grants { leases, .. } = grants;
    let batches = (leases.len() as u64).div_ceil(BATCH as u64);
    let mut keys = Keys { leases: &leases };
    bench.prepare(&mut keys, clients, batches).context("putting a key for each lease")?;
    let request = |_| WatchCreateRequest {
        key: PREFIX.into(),
        range_end: crate::keys::prefix_end(PREFIX.as_bytes()),
        ..WatchCreateRequest::default()
    };
    let mut created = bench.recorder("watch-make");
    let layout = WatcherLayout { streams: 1, per_stream: 1 };
    let early_events = watchers::create(&mut bench, layout, request, &mut created)?;
    let ready = Instant::now();
    ensure!(
        early_events == 0 && ready < expire_at,
        "leases expire before the watcher exists: increase --after"
    );

    let mut recorders = [bench.recorder("lease-storm")];
    wait_until(&mut bench, expire_at)?;
    let meter_before = bench.meter.read()?;
    let last_expiry = record_expiries(&mut bench, &leases, flags.timeout, &mut recorders[0])?;
    let meter_after = bench.meter.read()?;
    let cost = bench.meter.cost(meter_before, meter_after, flags.leases)?;
    let seconds = last_expiry.saturating_duration_since(expire_at).as_secs_f64();
    bench.show(&recorders[0], seconds)?;
    let worst = recorders[0].figures(seconds).latency_us.max / 1e3;
    println!("\nLongest time from expiry to event:\t{worst:.1} ms");
    bench.show_cost(&crate::engine::Outcome {
        seconds,
        cost,
        succeeded_in_window: recorders[0].count(),
        connection_error: None,
    })?;
    bench.finish()
}

/// Waits until a time. During the wait, it responds to the server's pings.
fn wait_until(bench: &mut Bench, time: Instant) -> Result<()> {
    let mut events = Events::default();
    loop {
        let left = time.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Ok(());
        }
        let ready = bench.pool.wait(Some(left))?;
        if Instant::now() >= time {
            // An expiry is no longer too early. The data stays in the socket for `record_expiries`.
            return Ok(());
        }
        for nth in 0..ready {
            bench.pool.receive(nth, &mut events);
            if let Some(event) = events.list().first() {
                return Err(early_event_error(&event.kind));
            }
        }
        bench.pool.flush();
    }
}

/// Returns the error for an event of the watch call before the first lease may expire.
fn early_event_error(kind: &EventKind) -> anyhow::Error {
    match kind {
        EventKind::Message(..) | EventKind::Counted(_) => {
            anyhow::anyhow!("a lease has expired too early")
        }
        EventKind::Ended(result) => anyhow::anyhow!("the watch ended: {result:?}"),
    }
}

/// Receives events until every lease has expired, and returns the time of the last event. If no data arrives for
/// `timeout`, records the remaining leases as failures and stops.
fn record_expiries(
    bench: &mut Bench,
    leases: &[Lease],
    timeout: Duration,
    recorder: &mut Recorder,
) -> Result<Instant> {
    let mut is_expired = vec![false; leases.len()];
    let (mut left, mut last) = (leases.len(), Instant::now());
    let mut events = Events::default();
    while left > 0 {
        let ready = bench.pool.wait(Some(timeout))?;
        if ready == 0 {
            let error = Failure::new(Code::DeadlineExceeded, "a lease has not expired");
            recorder.record_errors(&error, left as u64);
            break;
        }
        for nth in 0..ready {
            bench.pool.receive(nth, &mut events);
            for event in events.list() {
                let (from, to) = match &event.kind {
                    EventKind::Message(from, to) => (*from, *to),
                    EventKind::Counted(_) => continue,
                    EventKind::Ended(result) => anyhow::bail!("the watch ended: {result:?}"),
                };
                for deleted in events_of(events.message(from, to)).filter(|event| is_delete(event))
                {
                    let (key, _) = key_and_value(deleted);
                    let number = key.strip_prefix(PREFIX.as_bytes());
                    let number = number.and_then(|number| std::str::from_utf8(number).ok());
                    let number = number.and_then(|number| number.parse::<usize>().ok());
                    let number =
                        number.context("the server has sent an event of an unknown key")?;
                    let lease = leases
                        .get(number)
                        .context("the server has sent an event of an unknown key")?;
                    if std::mem::replace(&mut is_expired[number], true) {
                        continue;
                    }
                    left -= 1;
                    last = event.at;
                    if event.at < lease.requested_at + lease.ttl {
                        recorder
                            .failed(&Failure::new(Code::Internal, "a lease has expired too early"));
                    } else {
                        recorder.succeeded(lease.responded_at + lease.ttl, event.at);
                    }
                }
            }
        }
        bench.pool.flush();
    }
    Ok(last)
}

/// The prefix of the keys.
const PREFIX: &str = "/storm/";

/// Keys per transaction. etcd accepts up to 128.
const BATCH: usize = 100;

/// The shortest time to live that this load accepts, in seconds. It must not be below the server's minimum, because the
/// server would raise it, and the lease would expire late. That minimum depends on the election timeout, and is 2
/// seconds by default.
const TTL_SECONDS_MIN: u64 = 3;

#[derive(Clone, Copy, Debug)]
struct Lease {
    id: i64,
    ttl: Duration,
    requested_at: Instant,
    responded_at: Instant,
}

struct Grants {
    /// The start of the second in which all leases expire.
    expire_at: Instant,
    /// The request time and the time to live in seconds of the grant in flight, by slot.
    requested_at: Vec<(Instant, u64)>,
    leases: Vec<Lease>,
    /// Whether a grant needed a time to live below [`TTL_SECONDS_MIN`].
    is_too_late: bool,
}

impl Load for Grants {
    fn request(&mut self, context: RequestContext, message: &mut Vec<u8>) -> Call {
        let now = Instant::now();
        let left = self.expire_at.saturating_duration_since(now);
        // Rounded up, so that the lease expires within one second after `expire_at`.
        let seconds = left.as_secs() + 1;
        self.is_too_late |= seconds < TTL_SECONDS_MIN;
        if self.requested_at.len() <= context.slot {
            self.requested_at.resize(context.slot + 1, (now, 0));
        }
        self.requested_at[context.slot] = (now, seconds);
        let grant = LeaseGrantRequest { ttl: seconds.cast_signed(), id: 0 };
        grant.encode(message).expect("writing to a vector succeeds");
        Call::new(Method::LeaseGrant, 0)
    }

    fn response(&mut self, slot: usize, response: &[u8], _: &mut Vec<u8>) -> Step {
        let (requested_at, seconds) = self.requested_at[slot];
        if scan::number(response, TTL).unsigned_abs() != seconds {
            return Step::Failed("the time to live of a lease differs from the requested time");
        }
        let (id, ttl) = (scan::number(response, ID), Duration::from_secs(seconds));
        self.leases.push(Lease { id, ttl, requested_at, responded_at: Instant::now() });
        Step::Done
    }
}

/// Field numbers of the response to a grant.
const ID: u64 = 2;
const TTL: u64 = 3;

/// Puts a key for each lease, with [`BATCH`] keys per transaction.
struct Keys<'a> {
    leases: &'a [Lease],
}

impl Load for Keys<'_> {
    fn request(&mut self, context: RequestContext, message: &mut Vec<u8>) -> Call {
        let first = usize::try_from(context.number).unwrap_or_default() * BATCH;
        let leases = self.leases.iter().enumerate().skip(first).take(BATCH);
        let success = leases.map(|(number, lease)| {
            let key = Bytes::from(format!("{PREFIX}{number}"));
            let put = PutRequest { key, lease: lease.id, ..PutRequest::default() };
            RequestOp { request: Some(Request::RequestPut(put)) }
        });
        let txn = TxnRequest { success: success.collect(), ..TxnRequest::default() };
        txn.encode(message).expect("writing to a vector succeeds");
        Call::new(Method::Txn, 0)
    }

    fn response(&mut self, _: usize, response: &[u8], _: &mut Vec<u8>) -> Step {
        check_revision(response)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_connection_is_not_reported_as_an_early_expiry() {
        let lost = EventKind::Ended(Err(Failure::new(Code::Unavailable, "connection lost")));
        let error = early_event_error(&lost).to_string();
        assert!(
            error.starts_with("the watch ended") && error.contains("connection lost"),
            "{error}"
        );
        let error = early_event_error(&EventKind::Message(0, 1)).to_string();
        assert_eq!(error, "a lease has expired too early");
    }
}
