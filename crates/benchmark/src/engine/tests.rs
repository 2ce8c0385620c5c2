//! Tests of the load generator against `empty_server`, which responds to requests without storing anything.

use super::{
    Call, CallKind, Group, IDLE_TIMEOUT, Length, Load, RequestContext, Run, RunLength, Step, run,
};
use crate::empty_server;
use crate::loads::put::check_revision;
use crate::meter::Meter;
use crate::recorder::{Recorder, Style};
use crate::wire::{Events, Method, Pool};
use api::etcdserverpb::PutRequest;
use prost::Message as _;
use std::time::{Duration, Instant};

/// A load of empty puts, which are recorded by recorder 0.
struct Puts;

impl Load for Puts {
    fn request(&mut self, _: RequestContext, message: &mut Vec<u8>) -> Call {
        PutRequest::default().encode(message).unwrap();
        Call::new(Method::Put, 0)
    }

    fn response(&mut self, _: usize, response: &[u8], _: &mut Vec<u8>) -> Step {
        check_revision(response)
    }
}

/// Sends puts during the warmup, and then `total` more. Returns the number of recorded puts. `rate` is in puts per
/// second. Without a rate, each of two clients sends its next put as soon as it receives a response.
fn run_puts(total: u64, rate: Option<f64>, warmup: Duration) -> u64 {
    let mut pool =
        Pool::connect(&[empty_server::start()], &<_>::default(), 2, Duration::from_secs(10))
            .unwrap();
    let mut recorders = [Recorder::new("put", Style::default())];
    let group =
        Group { load: &mut Puts, clients: 2, rate, total: Some(total), starts_after_warmup: false };
    // With `Length::Totals`, the run lasts until the group has completed its `total` puts.
    let run_length = RunLength { warmup, length: Length::Totals };
    let mut meter = Meter::new(&[]).unwrap();
    let count = |recorders: &[Recorder]| recorders[0].count();
    run(&mut pool, &mut [group], run_length, &mut recorders, &mut meter, count).unwrap();
    recorders[0].count()
}

#[test]
fn the_total_does_not_include_the_warmup() {
    let warmup = Duration::from_millis(20);
    assert_eq!(run_puts(5, None, warmup), 5);
    assert_eq!(run_puts(5, Some(1000.0), warmup), 5);
}

/// A load of empty renewals on streams that stay open.
struct Renewals;

impl Load for Renewals {
    fn request(&mut self, _: RequestContext, _: &mut Vec<u8>) -> Call {
        Call { method: Method::LeaseKeepAlive, recorder: 0, kind: CallKind::Stream }
    }
}

/// At a low rate, one stream could carry all requests, and only one member would be measured.
#[test]
fn open_streams_take_the_connections_in_turn() {
    let timeout = Duration::from_secs(60);
    let mut pool = Pool::connect(&[empty_server::start()], &<_>::default(), 3, timeout).unwrap();
    let mut recorders = [Recorder::new("renewal", Style::default())];
    let mut groups = [Group {
        load: &mut Renewals,
        clients: 1,
        rate: Some(1.0),
        total: None,
        starts_after_warmup: false,
    }];
    let run_length = RunLength { warmup: Duration::ZERO, length: Length::Totals };
    let start = Instant::now();
    let mut run = Run::new(&mut pool, &mut groups, run_length, &mut recorders, start);
    let (mut connections, mut events) = (Vec::new(), Events::default());
    for second in 0..6 {
        run.send_due(start + Duration::from_secs(second));
        connections.extend(run.slots.iter().filter(|slot| slot.busy).map(|slot| slot.conn));
        while run.in_flight > 0 {
            assert!(start.elapsed() < timeout, "the server does not respond");
            run.pool.flush();
            for nth in 0..run.pool.wait(Some(timeout)).unwrap() {
                run.pool.receive(nth, &mut events);
                run.handle_events(&events);
            }
        }
    }
    assert_eq!(connections, [0, 1, 2, 0, 1, 2]);
    assert_eq!(run.slots.len(), 3, "the streams are used again");
}

/// `IDLE_TIMEOUT` ends a run if the server does not respond. It must not end a run whose rate is so low that the pause
/// between two requests (here 1.5 s) is longer than the timeout.
#[test]
fn the_idle_timeout_ignores_pauses_between_rate_limited_requests() {
    let _timeout = IDLE_TIMEOUT.set(Duration::from_secs(1));
    // On a busy machine, a response may need more than a second, so one success in 10 attempts is enough.
    assert!((0..10).any(|_| run_puts(2, Some(1.0 / 1.5), Duration::ZERO) == 2));
}

#[test]
fn a_run_stops_when_the_idle_timeout_expires() {
    let run_put = || run_puts(1, None, Duration::ZERO);
    {
        let _timeout = IDLE_TIMEOUT.set(Duration::ZERO);
        assert_eq!(run_put(), 0, "a zero timeout expires before the first request");
    }
    let _timeout = IDLE_TIMEOUT.set(Duration::from_millis(1));
    // On a busy machine, some responses need more than a millisecond, so one success in 100 attempts is enough.
    assert!((0..100).any(|_| run_put() == 1), "a put can complete within a timeout of 1 ms");
}
