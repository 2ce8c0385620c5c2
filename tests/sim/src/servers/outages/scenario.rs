//! The faults of a run. Consecutive seeds enumerate all pairs of faults by role, in each order of events.

use crate::plan::Millis;
use crate::rng::Rng;
use crate::servers::faults::CrashKind;
use crate::servers::world::World;

/// The time for each packet from or to a distant machine.
const DISTANCE: Millis = 50;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    Killed,
    /// The machine does not even reject connections.
    PowerCut,
    Isolated,
    CannotSend,
    CannotReceive,
    StoreHangs,
    DiskHangs,
    /// The member stays healthy, and the deadlines include its round trips.
    Distant,
}

const FAULTS: [Fault; 8] = [
    Fault::Killed,
    Fault::StoreHangs,
    Fault::Isolated,
    Fault::DiskHangs,
    Fault::PowerCut,
    Fault::Distant,
    Fault::CannotSend,
    Fault::CannotReceive,
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Leader,
    Follower,
}

const ROLES: [Role; 2] = [Role::Leader, Role::Follower];

/// The relation of a fault to the earlier ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Order {
    /// They continue, even if no majority remains.
    Adds,
    /// They end at the same time.
    Replaces,
    /// They have ended, and their members may still be catching up.
    Follows,
}

const ORDERS: [Order; 3] = [Order::Adds, Order::Replaces, Order::Follows];

#[derive(Debug, Clone, Copy)]
pub(super) struct Change {
    pub(super) fault: Fault,
    pub(super) role: Role,
    pub(super) order: Order,
}

/// Returns the pair of a seed, and sometimes a third fault. The pairs repeat after 768 seeds.
pub(super) fn changes(seed: u64, rng: &mut Rng) -> Vec<Change> {
    // A factor without a common divisor permutes the pairs, so that a few seeds already differ in all parts.
    let mut digits = seed.wrapping_mul(281);
    let mut changes = Vec::from([&ORDERS[..1], &ORDERS[..]].map(|orders| Change {
        fault: take_digit(&mut digits, &FAULTS),
        role: take_digit(&mut digits, &ROLES),
        order: take_digit(&mut digits, orders),
    }));
    if rng.per_mille(250) {
        changes.push(Change {
            fault: rng.pick(&FAULTS),
            role: rng.pick(&ROLES),
            order: rng.pick(&ORDERS),
        });
    }
    changes
}

fn take_digit<T: Copy>(digits: &mut u64, choices: &[T]) -> T {
    let base = choices.len() as u64;
    let digit = usize::try_from(*digits % base).expect("the digit is below the length");
    *digits /= base;
    choices[digit]
}

impl Fault {
    /// Returns true if the member still counts towards a quorum.
    pub(super) fn keeps_log(self) -> bool {
        matches!(self, Self::StoreHangs | Self::Distant)
    }

    pub(super) fn start(self, n: u64, world: &mut World) {
        world.trace.note(world.now, format_args!("fault at {n}: {self:?}"));
        let is_silent = matches!(self, Self::PowerCut | Self::Isolated);
        for other in (1..=world.plan.members).filter(|other| *other != n) {
            if is_silent || self == Self::CannotSend {
                world.network.cut_link((n, other));
            }
            if is_silent || self == Self::CannotReceive {
                world.network.cut_link((other, n));
            }
        }
        let host = world.hosts.get_mut(&n).expect("the members do not change");
        host.stays_down = matches!(self, Self::Killed | Self::PowerCut);
        match self {
            Self::Killed => world.crash(n, CrashKind::Kill),
            Self::PowerCut => world.crash(n, CrashKind::PowerCut),
            Self::StoreHangs => host.store_hangs_until = Millis::MAX,
            Self::DiskHangs => host.stalled_until = Millis::MAX,
            Self::Distant => world.uplinks().machine(n).distance = DISTANCE,
            Self::Isolated | Self::CannotSend | Self::CannotReceive => {}
        }
    }
}

/// Repairs all links and disks, and allows all members to start.
pub(super) fn repair(world: &mut World) {
    world.trace.note(world.now, format_args!("all faults end"));
    world.network.reconnect();
    world.uplinks().machines.values_mut().for_each(|uplink| uplink.distance = 0);
    for host in world.hosts.values_mut() {
        host.stays_down = false;
        host.store_hangs_until = 0;
        host.stalled_until = 0;
    }
}
