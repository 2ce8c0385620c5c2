//! Enumerates pairs of faults by their effects and roles. The seed draws the rest.
//!
//! The numbers of first effects, second effects and pairs of roles have no common divisor. So any 210 consecutive seeds
//! have each combination of all three, and any 42 have each combination of two.

use crate::scenario::Role::{Everyone, Follower, Leader, Majority, Minority, Same};
use crate::scenario::{Balancer, Fault, Kind, Load, Neighbour, Role, Scenario};
use quorate_process::Rng;

const DOWN: &[Kind] = &[Kind::Kill, Kind::Kill, Kind::Stop, Kind::Stop, Kind::Restart];
const ISOLATED: &[Kind] = &[Kind::Cut, Kind::Cut, Kind::CutOutbound, Kind::CutInbound];
const STALLED: &[Kind] =
    &[Kind::Pause, Kind::SlowLog, Kind::HangingLog, Kind::SlowStore, Kind::HangingStore];
const BAD_LINKS: &[Kind] =
    &[Kind::CutOneLink, Kind::SlowLinks, Kind::LostPackets, Kind::LargePackets];

/// Kinds with similar effects. An operator's action is never the first fault.
const EFFECTS: [&[Kind]; 6] =
    [DOWN, ISOLATED, STALLED, BAD_LINKS, &[Kind::Absence], &Kind::OF_OPERATORS];

const ROLES: [[Role; 2]; 7] = [
    [Leader, Same],
    [Follower, Same],
    [Leader, Follower],
    [Follower, Leader],
    [Minority, Follower],
    [Majority, Same],
    [Everyone, Follower],
];

/// The number of seconds in which each client passes its deadline, and then tries each action.
const LENGTH: u64 = 21;
/// A time without a majority is up to this much longer, because the pauses of clients grow with it.
const OUTAGE_SPREAD: u64 = 30;

fn in_turn<T: Copy>(seed: u64, values: &[T]) -> T {
    values[usize::try_from(seed % values.len() as u64).expect("it is an index")]
}

pub fn scenario(seed: u64) -> Scenario {
    let rng = &mut Rng::new(seed);
    let faults = faults(seed, rng);
    let has = |kinds: &[Kind]| faults.iter().any(|fault| kinds.contains(&fault.kind));
    let needs_peers = [ISOLATED, BAD_LINKS, &[Kind::Absence, Kind::RemoveMember, Kind::MoveLeader]];
    let voters = match faults[0].role {
        Everyone if !needs_peers.into_iter().any(has) => rng.pick(&[1, 1, 3]),
        Minority => rng.pick(&[3, 5, 5]),
        _ => rng.pick(&[3, 3, 3, 3, 3, 5]),
    };
    // A slow store matters only with much data, and an absence only with a slow transfer.
    let (load, transfer) = match rng.pick(&[Load::Idle, Load::Bursts, Load::Steady, Load::Steady]) {
        load if has(&[Kind::Absence]) => (load, rng.pick(&[8, 35]) / (voters as u64 / 2)),
        _ if has(&Kind::OF_STORES) && rng.one_in(2) => (Load::LargeValues, 0),
        load => (load, rng.pick(&[0, 0, 0, 2])),
    };
    let is_light = load != Load::LargeValues;
    let short = if is_light && !has(&[Kind::SlowLog]) { 2 } else { 5 };
    let neighbour = rng.pick(&[
        Neighbour::OldEtcd,
        Neighbour::Etcd,
        Neighbour::Etcd,
        Neighbour::EarlierRelease,
    ]);
    let checked = rng.pick(&[Balancer::Checked, Balancer::WithBackups]);
    Scenario {
        seed,
        voters,
        has_learner: has(&[Kind::PromoteMember]) || (!has(&[Kind::AddMember]) && rng.one_in(8)),
        is_secure: rng.one_in(3),
        neighbours: (voters > 1 && rng.one_in(5)).then(|| (neighbour, rng.pick(&[1, voters - 1]))),
        neighbour_leads: rng.one_in(3),
        round_trip_millis: rng.pick(&[0, 0, 0, 30, 30, 100]),
        sync_millis: rng.pick(&[0, 0, 0, 10, 40]),
        has_log_directory: rng.one_in(3),
        has_small_quota: is_light && rng.one_in(12),
        transfer,
        load,
        balancer: if rng.one_in(10) { Balancer::Unchecked } else { checked },
        timeouts: [rng.pick(&[short, 5]), rng.pick(&[short, 5, 60]), rng.pick(&[short, 5, 60])],
        lease_ttl: rng.pick(&[10, 60]),
        faults: with_long_outage(faults, rng),
        ..Scenario::default()
    }
}

fn faults(seed: u64, rng: &mut Rng) -> Vec<Fault> {
    let [first_role, role] = in_turn(seed, &ROLES);
    let is_total = matches!(first_role, Majority | Everyone);
    let length = LENGTH + if is_total { rng.below(OUTAGE_SPREAD) } else { 0 };
    let first = Fault::new(rng.pick(in_turn(seed, &EFFECTS[..5])), first_role, 3, length);
    let end = first.time.end;
    let kind = rng.pick(in_turn(seed, &EFFECTS));
    let ends_process = |kind| DOWN.contains(&kind) || kind == Kind::Absence;
    let second = match kind {
        Kind::MoveLeader => Fault::new(kind, Follower, 16, 1),
        Kind::RemoveMember if is_total => Fault::new(kind, Follower, end + 12, 1),
        _ if Kind::OF_OPERATORS.contains(&kind) => Fault::new(kind, role, 16, 1),
        // A member without a process has no other faults. So it must start while the other fault lasts.
        _ if role == Same && ends_process(first.kind) => Fault::new(kind, role, end - 1, LENGTH),
        _ if role == Same && ends_process(kind) => Fault::new(kind, role, 4, 2),
        // The second fault meets the first one, or the recovery from it.
        _ => Fault::new(kind, role, rng.pick(&[4, 6, end - 1, end + 1]), LENGTH),
    };
    let mut faults = vec![first, second];
    if rng.one_in(6) {
        let effect = rng.pick(&EFFECTS[..4]);
        let role = rng.pick(&[Leader, Follower, Same]);
        faults.push(Fault::new(rng.pick(effect), role, 4 + rng.below(end), 5));
    }
    faults
}

/// Lengthens two faults that leave no majority only together, like a single fault that leaves none.
fn with_long_outage(mut faults: Vec<Fault>, rng: &mut Rng) -> Vec<Fault> {
    let pair = &mut faults[..2];
    let removes_minority = |fault: &Fault| {
        matches!(fault.role, Leader | Follower | Minority)
            && [DOWN, ISOLATED, &[Kind::Absence]].concat().contains(&fault.kind)
            && fault.time.contains(&(LENGTH / 2))
    };
    if pair.iter().all(removes_minority) {
        let more = rng.below(OUTAGE_SPREAD);
        pair.iter_mut().for_each(|fault| fault.time.end += more);
    }
    faults
}

#[test]
fn a_hundred_generated_days_have_each_kind_and_balancer() {
    let days = Vec::from_iter((0..100).map(scenario));
    for kind in EFFECTS.concat() {
        assert!(days.iter().any(|day| day.has(&[kind])), "{kind:?}");
    }
    for balancer in [Balancer::Unchecked, Balancer::Checked, Balancer::WithBackups] {
        assert!(days.iter().any(|day| day.balancer == balancer), "{balancer:?}");
    }
    assert!(days.iter().any(|day| day.load == Load::LargeValues));
}
