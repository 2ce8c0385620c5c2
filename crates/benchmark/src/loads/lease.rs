//! `lease-keepalive` and `lease-survival`: renew leases.

use crate::args::{LeaseKeepalive, LeaseSurvival};
use crate::bench::Bench;
use crate::engine::{Call, CallKind, FIRST_STREAM_TOKEN, Load, RequestContext, Step};
use crate::scan;
use crate::wire::{Events, Method, StreamRef};
use anyhow::{Context as _, Result};
use api::etcdserverpb::{LeaseGrantRequest, LeaseKeepAliveRequest};
use prost::Message as _;
use std::collections::HashSet;
use std::time::{Duration, Instant};

/// The index of the only recorder of latencies.
const RECORDER: usize = 0;

/// Runs `lease-keepalive`.
pub(crate) fn run(mut bench: Bench, flags: &LeaseKeepalive) -> Result<()> {
    let mut grants = Grants { ttl: flags.ttl, ids: Vec::new() };
    let clients = bench.common.clients;
    let lease_count = flags.leases.unwrap_or(clients as u64);
    bench.prepare(&mut grants, clients, lease_count).context("granting leases")?;
    // Without `--stream`, each renewal opens its own stream.
    let kind = if flags.stream { CallKind::Stream } else { CallKind::Once };
    let mut load = KeepAlives { ttl: flags.ttl, ids: grants.ids, next: 0, kind };
    let mut recorders = [bench.recorder("lease-keepalive")];
    let group = bench.group(&mut load, flags.total, flags.rate);
    let run_length = bench.run_length();
    let outcome = bench.run(&mut [group], run_length, &mut recorders)?;
    bench.show(&recorders[0], outcome.seconds)?;
    bench.show_cost(&outcome)?;
    bench.finish()
}

/// Runs `lease-survival`. Like a client library, it sends its renewals without waiting for their responses.
pub(crate) fn run_survival(mut bench: Bench, flags: &LeaseSurvival) -> Result<()> {
    let mut grants = Grants { ttl: flags.ttl.into(), ids: Vec::new() };
    // With few clients, the first leases would expire before the last ones are granted.
    let clients = bench.common.clients.max(1000);
    bench.prepare(&mut grants, clients, flags.leases).context("granting leases")?;
    let ttl = Duration::from_secs(flags.ttl.into());
    let time = bench.common.seconds.unwrap_or(2 * ttl);
    println!("Renewing {} leases for {time:?}", flags.leases);
    let end = Instant::now() + time;
    let (pool, mut events, mut stream) = (&mut bench.pool, Events::default(), None::<StreamRef>);
    while Instant::now() < end {
        let round_end = end.min(Instant::now() + ttl / 3);
        for id in grants.ids.iter().copied() {
            let renewal = LeaseKeepAliveRequest { id }.encode_to_vec();
            match stream {
                Some(stream) => pool.send(stream, &renewal),
                None => stream = pool.open(0, FIRST_STREAM_TOKEN, Method::LeaseKeepAlive, &renewal),
            }
        }
        while let Some(left) = round_end.checked_duration_since(Instant::now()) {
            pool.flush();
            for nth in 0..pool.wait(Some(left))? {
                pool.receive(nth, &mut events);
            }
        }
    }
    // The first connection can be busy with renewals.
    let listed = pool.call(pool.len() - 1, Method::LeaseLeases, &[])?;
    let listed: HashSet<i64> =
        scan::all_bytes(&listed, LEASES_FIELD).map(|lease| scan::number(lease, 1)).collect();
    let survivors = grants.ids.iter().filter(|id| listed.contains(id)).count();
    println!("{survivors} of {} leases have survived", flags.leases);
    bench.json.insert("survivors".into(), survivors.into());
    bench.finish()
}

/// Grants leases, and collects their ids.
struct Grants {
    ttl: i64,
    ids: Vec<i64>,
}

impl Load for Grants {
    fn request(&mut self, _: RequestContext, message: &mut Vec<u8>) -> Call {
        let grant = LeaseGrantRequest { ttl: self.ttl, id: 0 };
        grant.encode(message).expect("writing to a vector succeeds");
        Call::new(Method::LeaseGrant, RECORDER)
    }

    fn response(&mut self, _slot: usize, response: &[u8], _message: &mut Vec<u8>) -> Step {
        self.ids.push(scan::number(response, ID_FIELD));
        Step::Done
    }
}

/// Renews the leases in turn.
struct KeepAlives {
    /// The time to live that the grants have requested, in seconds.
    ttl: i64,
    ids: Vec<i64>,
    /// The index of the lease that is renewed next.
    next: usize,
    kind: CallKind,
}

/// The protobuf field number of `id` in `LeaseGrantResponse`.
const ID_FIELD: u64 = 2;
/// The protobuf field number of `leases` in `LeaseLeasesResponse`.
const LEASES_FIELD: u64 = 2;
/// The protobuf field number of `ttl` in `LeaseKeepAliveResponse`.
const TTL_FIELD: u64 = 3;

impl Load for KeepAlives {
    fn request(&mut self, _: RequestContext, message: &mut Vec<u8>) -> Call {
        let renewal = LeaseKeepAliveRequest { id: self.ids[self.next] };
        self.next = (self.next + 1) % self.ids.len();
        renewal.encode(message).expect("writing to a vector succeeds");
        Call { method: Method::LeaseKeepAlive, recorder: RECORDER, kind: self.kind }
    }

    fn response(&mut self, _slot: usize, response: &[u8], _message: &mut Vec<u8>) -> Step {
        // For an unknown lease, the response has a time to live of 0. This fails the check, because `args.rs` requires
        // a `--ttl` of at least 1. The time to live of a renewed lease can exceed `self.ttl`, because the server raises
        // a short one to its minimum.
        let is_renewed = scan::number(response, TTL_FIELD) >= self.ttl;
        if is_renewed { Step::Done } else { Step::Failed("a lease was not renewed") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::etcdserverpb::LeaseKeepAliveResponse;

    #[test]
    fn a_renewal_succeeds_with_a_raised_ttl_and_fails_with_ttl_zero() {
        let mut load = KeepAlives { ttl: 1, ids: vec![7], next: 0, kind: CallKind::Once };
        let mut renew = |ttl| {
            let response = LeaseKeepAliveResponse { header: None, id: 7, ttl }.encode_to_vec();
            load.response(0, &response, &mut Vec::new())
        };
        assert!(matches!(renew(2), Step::Done));
        assert!(matches!(renew(0), Step::Failed(_)));
    }
}
