//! The scenarios for statements of the manual. Their names look like `Cut-Leader`.

use crate::scenario::{Balancer, Fault, Kind, Neighbour, Role, Scenario};

fn three_members(faults: Vec<Fault>) -> Scenario {
    Scenario { voters: 3, timeouts: [5; 3], lease_ttl: 10, faults, ..Scenario::default() }
}

pub fn scenarios() -> Vec<(String, Scenario)> {
    let mut days = [
        bad_machine(Role::Leader),
        bad_machine(Role::Follower),
        balancers(),
        restarts(),
        lost_leaders(),
    ]
    .concat();
    for (seed, (_, scenario)) in (0..).zip(&mut days) {
        scenario.seed = seed;
    }
    days
}

fn bad_machine(role: Role) -> Vec<(String, Scenario)> {
    use Kind::{Cut, CutOneLink, CutOutbound, HangingLog, Kill, LargePackets, SlowLinks};
    let lasting = |kind| (format!("{kind:?}"), vec![Fault::new(kind, role, 3, 30)]);
    let mut rows = Vec::from(
        [Kill, Cut, CutOutbound, CutOneLink, SlowLinks, LargePackets, HangingLog].map(lasting),
    );
    let disk = [(HangingLog, role), (Kind::HangingStore, Role::Same)];
    rows.push((
        "HangingDisk".into(),
        disk.map(|(kind, role)| Fault::new(kind, role, 3, 30)).into(),
    ));
    let flaps = [(role, 3), (Role::Same, 13), (Role::Same, 23)];
    rows.push((
        "Flapping".into(),
        flaps.map(|(role, start)| Fault::new(Cut, role, start, 5)).into(),
    ));
    Vec::from_iter(rows.into_iter().map(|(name, faults)| {
        let scenario = Scenario {
            hides_fault: name != "Flapping",
            extra_calls: testkit::scale::size(20, 20, 200),
            ..three_members(faults)
        };
        (format!("{name}-{role:?}"), scenario)
    }))
}

/// An isolated member, a total partition and a lost majority. The leases outlast the faults.
fn balancers() -> Vec<(String, Scenario)> {
    let faults =
        [(Kind::Cut, Role::Follower), (Kind::Cut, Role::Everyone), (Kind::Kill, Role::Majority)];
    Vec::from_iter(faults.into_iter().flat_map(|(kind, role)| {
        [Balancer::WithBackups, Balancer::Checked].map(|balancer| {
            let faults = vec![Fault::new(kind, role, 3, 33)];
            let scenario = Scenario { balancer, lease_ttl: 60, ..three_members(faults) };
            (format!("{kind:?}-{role:?}-{balancer:?}"), scenario)
        })
    }))
}

/// A member that restarts, and reaches no peer.
fn restarts() -> Vec<(String, Scenario)> {
    let faults =
        [Fault::new(Kind::Cut, Role::Follower, 3, 40), Fault::new(Kind::Kill, Role::Same, 4, 2)];
    let days = [("Restart-Cut", false), ("Restart-Cut-Users", true)].map(|(name, is_secure)| {
        (name.to_owned(), Scenario { is_secure, ..three_members(faults.to_vec()) })
    });
    days.into()
}

/// Mixed clusters whose members repeat many writes. An operator moves the leadership, because the fast election would
/// rarely choose etcd.
fn lost_leaders() -> Vec<(String, Scenario)> {
    let faults = Vec::from_iter((0..testkit::scale::size(3, 12, 30)).flat_map(|round: u64| {
        [
            Fault::new(Kind::MoveLeader, Role::Follower, 5 * round + 1, 1),
            Fault::new(Kind::Pause, Role::Leader, 5 * round + 2, 3),
        ]
    }));
    Vec::from_iter([Neighbour::OldEtcd, Neighbour::Etcd, Neighbour::EarlierRelease].map(|other| {
        let neighbours = Some((other, 1));
        let scenario = Scenario { neighbours, extra_calls: 200, ..three_members(faults.clone()) };
        (format!("LostLeaders-{other:?}"), scenario)
    }))
}
