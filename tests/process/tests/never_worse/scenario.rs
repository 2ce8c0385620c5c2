//! Draws a bad day from a seed. All times are seconds.

use quorate_process::Rng;
use std::ops::Range;

/// The time without a fault at the end.
const CALM: u64 = 30;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Kill,
    Stop,
    Pause,
    /// A stop with an immediate start.
    Restart,
    /// A kill after which the others compact their logs.
    Absence,
    Cut,
    CutOutbound,
    CutInbound,
    CutOneLink,
    SlowLinks,
    LostPackets,
    LargePackets,
    SlowLog,
    HangingLog,
    SlowStore,
    HangingStore,
    AddMember,
    PromoteMember,
    RemoveMember,
    MoveLeader,
    Compact,
    TakeSnapshot,
}

/// The members that a fault affects. They are chosen when it begins; followers without a fault come first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    Leader,
    Follower,
    /// Those of the previous fault.
    Same,
    /// As many followers as the cluster can lose.
    Minority,
    /// One more.
    Majority,
    Everyone,
}

/// A fault, or an operator's action.
#[derive(Debug, Clone)]
pub struct Fault {
    pub kind: Kind,
    pub role: Role,
    pub time: Range<u64>,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub enum Load {
    Idle,
    Bursts,
    #[default]
    Steady,
    LargeValues,
}

/// A program that runs in both twins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Neighbour {
    OldEtcd,
    Etcd,
    EarlierRelease,
}

#[derive(Debug, Default, Clone)]
pub struct Scenario {
    pub voters: usize,
    pub has_learner: bool,
    /// TLS and users.
    pub is_secure: bool,
    /// The program of the last members, and their number.
    pub neighbours: Option<(Neighbour, usize)>,
    pub neighbour_leads: bool,
    pub round_trip_millis: u64,
    pub sync_millis: u64,
    pub has_log_directory: bool,
    pub has_small_quota: bool,
    /// The time in which a link transfers the store. If it is 0, links have no limit.
    pub transfer: u64,
    pub load: Load,
    /// Those of the clients with all endpoints, with one, and behind a balancer.
    pub deadlines: [u64; 3],
    pub faults: Vec<Fault>,
}

impl Scenario {
    /// Returns the rows of `long bad-machine`, with names such as `Cut-Leader`.
    pub fn named() -> impl Iterator<Item = (String, Self)> {
        use Kind::{Cut, CutOneLink, CutOutbound, HangingLog, Kill, LargePackets, SlowLinks};
        [Role::Leader, Role::Follower].into_iter().flat_map(|role| {
            let lasting = [Kill, Cut, CutOutbound, CutOneLink, SlowLinks, LargePackets, HangingLog]
                .map(|kind| (format!("{kind:?}"), vec![Fault { kind, role, time: 3..33 }]));
            let flaps = [(role, 3..8), (Role::Same, 13..18), (Role::Same, 23..28)]
                .map(|(role, time)| Fault { kind: Cut, role, time });
            lasting.into_iter().chain([("Flapping".to_owned(), flaps.to_vec())]).map(
                move |(name, faults)| {
                    (
                        format!("{name}-{role:?}"),
                        Self { voters: 3, deadlines: [5; 3], faults, ..Self::default() },
                    )
                },
            )
        })
    }

    pub fn draw(seed: u64) -> Self {
        let rng = &mut Rng::new(seed);
        let voters = rng.pick(&[1, 3, 3, 3, 3, 3, 3, 5, 5, 5, 5]);
        let faults = draw_faults(rng, voters);
        let has = |kinds: &[Kind]| faults.iter().any(|fault| kinds.contains(&fault.kind));
        // A slow store matters only with much data, and an absence only with a slow transfer.
        let load =
            match rng.one_in(if has(&[Kind::SlowStore, Kind::HangingStore]) { 2 } else { 40 }) {
                true => Load::LargeValues,
                false => rng.pick(&[Load::Idle, Load::Bursts, Load::Steady, Load::Steady]),
            };
        let is_light = load != Load::LargeValues;
        let has_thin_links = is_light && (has(&[Kind::Absence]) || rng.one_in(4));
        let neighbour = rng.pick(&[
            Neighbour::OldEtcd,
            Neighbour::Etcd,
            Neighbour::Etcd,
            Neighbour::EarlierRelease,
        ]);
        Self {
            voters,
            has_learner: has(&[Kind::PromoteMember]) || (!has(&[Kind::AddMember]) && rng.one_in(8)),
            is_secure: rng.one_in(3),
            neighbours: (voters > 1 && rng.one_in(3))
                .then(|| (neighbour, rng.pick(&[1, voters - 1]))),
            neighbour_leads: rng.one_in(3),
            round_trip_millis: rng.pick(&[0, 0, 0, 30, 30, 100]),
            sync_millis: rng.pick(&[0, 0, 0, 10, 40]),
            has_log_directory: rng.one_in(3),
            has_small_quota: is_light && rng.one_in(12),
            transfer: if has_thin_links { rng.pick(&[2, 8, 15]) } else { 0 },
            load,
            deadlines: [rng.pick(&[1, 5]), rng.pick(&[1, 5, 60]), rng.pick(&[1, 5, 60])],
            faults: with_complication(faults, rng, voters),
        }
    }

    pub fn end(&self) -> u64 {
        self.faults.iter().map(|fault| fault.time.end).fold(CALM, u64::max) + CALM
    }

    pub fn has(&self, kinds: &[Kind]) -> bool {
        self.faults.iter().any(|fault| kinds.contains(&fault.kind))
    }

    /// Names each value that was drawn, and each pair of faults.
    pub fn features(&self) -> Vec<String> {
        let mut features = vec![
            format!("voters {}", self.voters),
            format!("learner {}", self.has_learner),
            format!("TLS and users {}", self.is_secure),
            format!("neighbours {:?}", self.neighbours.map(|(program, _)| program)),
            format!("round trip {} ms", self.round_trip_millis),
            format!("sync {} ms", self.sync_millis),
            format!("log directory {}", self.has_log_directory),
            format!("small quota {}", self.has_small_quota),
            format!("transfer {} s", self.transfer),
            format!("load {:?}", self.load),
        ];
        features.extend(self.deadlines.map(|deadline| format!("deadline {deadline} s")));
        for (number, Fault { kind, role, .. }) in self.faults.iter().enumerate() {
            features.extend([format!("fault {kind:?}"), format!("role {role:?}")]);
            let pair = |other: &Fault| {
                format!("pair {:?}+{:?}", other.kind.min(*kind), other.kind.max(*kind))
            };
            features.extend(self.faults[..number].iter().map(pair));
        }
        features
    }
}

fn draw_faults(rng: &mut Rng, voters: usize) -> Vec<Fault> {
    use Role::{Everyone, Follower, Leader, Majority, Minority, Same};
    let processes = [
        Kind::Kill,
        Kind::Kill,
        Kind::Stop,
        Kind::Pause,
        Kind::Restart,
        Kind::Restart,
        Kind::Absence,
        Kind::Absence,
    ];
    let disks = [Kind::SlowLog, Kind::HangingLog, Kind::SlowStore, Kind::HangingStore];
    let links = [
        Kind::Cut,
        Kind::Cut,
        Kind::Cut,
        Kind::CutOutbound,
        Kind::CutInbound,
        Kind::CutOneLink,
        Kind::SlowLinks,
        Kind::LostPackets,
        Kind::LargePackets,
    ];
    let areas: &[&[Kind]] =
        &[&processes[..], &disks, &processes, &links, &links][..if voters == 1 { 2 } else { 5 }];
    let mut faults: Vec<Fault> = Vec::new();
    for _ in 0..rng.pick(&[1, 2, 2, 3, 3]) {
        let area = rng.pick(areas);
        let kind = rng.pick(area);
        let role = match kind {
            Kind::Absence => rng.pick(&[Follower, Minority, Minority]),
            _ if !faults.is_empty() && rng.one_in(3) => Same,
            _ => rng.pick(&[
                Leader, Leader, Leader, Leader, Follower, Follower, Follower, Minority, Majority,
                Everyone,
            ]),
        };
        // A later fault meets the start of the previous one, or the recovery from it.
        let start = faults.last().map_or(3, |last| {
            rng.pick(&[last.time.start + 3, last.time.end - 1]) + rng.below(3_u64)
        });
        let length = if kind == Kind::Restart { 1 } else { rng.pick(&[5, 12, 25, 25, 40, 60]) };
        faults.push(Fault { kind, role, time: start..(start + length).min((start + 5).max(65)) });
    }
    if rng.one_in(3) {
        let actions = [
            Kind::Compact,
            Kind::TakeSnapshot,
            Kind::AddMember,
            Kind::PromoteMember,
            Kind::RemoveMember,
            Kind::MoveLeader,
        ];
        let kind = rng.pick(&actions[..if voters == 1 { 4 } else { 6 }]);
        let role =
            if kind == Kind::RemoveMember { rng.pick(&[Leader, Follower]) } else { Follower };
        let start = rng.below(faults[0].time.end);
        faults.push(Fault { kind, role, time: start..start + 1 });
    }
    faults
}

/// Independent faults rarely leave just a quorum, or meet a start. So most days with few faults get one that does.
fn with_complication(mut faults: Vec<Fault>, rng: &mut Rng, voters: usize) -> Vec<Fault> {
    let Range { start, end } = faults[0].time;
    if voters > 1 && faults.len() < 3 {
        let complication = rng.pick(&[
            None,
            Some((Kind::Restart, Role::Same, start + 2, start + 3)),
            Some((Kind::Kill, Role::Follower, start - 2, end)),
            Some((Kind::Kill, Role::Follower, end - 1, end + CALM)),
        ]);
        faults.extend(complication.map(|(kind, role, start, end)| Fault {
            kind,
            role,
            time: start..end,
        }));
    }
    faults
}
