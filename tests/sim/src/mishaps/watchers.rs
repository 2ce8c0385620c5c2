//! Raises of the revision, and clients that resume a watch at the revision that they have last seen.

use super::checks::writes_up_to;
use super::coverage::Point;
use super::host::Writes;
use super::world::World;
use crate::rng::Rng;
use crate::seeds::Simulated as _;
use crate::servers::watchers::{Items, Outbox};
use api::etcdserverpb::{InternalRaftRequest, RevisionRaise};
use raftpb::Message;
use server::simulated::Stage;
use server::{WatchItem, WatchOptions};
use std::collections::BTreeSet;

const NO_LOST_WRITES: &str = "no watcher continues across lost writes";
const NO_FALSE_GAP: &str = "a watcher of the common past notices nothing";
const NO_STEP_BACK: &str = "a restored cluster serves above all revisions that clients have seen";
const ONLY_LISTED: &str = "only the members that a raise lists receive it";

/// Far below the amount of a forced start, which promises nothing about a larger raise that its member has missed.
const RAISE_AMOUNT: i64 = 1000;

pub(super) struct Watchers {
    /// These draws do not change the mishaps of a seed.
    rng: Rng,
    has_raises: bool,
    positions: Vec<Position>,
    /// Whether a mishap other than a forced start or a restore has happened. Clients are not protected from an unnoticed rollback.
    pub has_other_mishap: bool,
}

/// The state that a client has seen.
#[derive(Clone)]
struct Position {
    revision: i64,
    writes: Writes,
    forks: BTreeSet<usize>,
    /// The number of earlier restores.
    restores: u64,
}

enum Resumed {
    Canceled,
    Continues,
}

impl Watchers {
    pub(super) fn new(seed: u64) -> Self {
        let mut rng = Rng::new(!seed);
        Self { has_raises: rng.coin(), rng, positions: Vec::new(), has_other_mishap: false }
    }
}

impl World {
    pub(super) fn raise_and_watch(&mut self) {
        let n = usize::try_from(self.watchers.rng.below(self.size as u64)).expect("it is a usize");
        if self.watchers.has_raises && self.watchers.rng.per_mille(40) {
            self.raise(n);
        }
        let host = &self.hosts[n];
        let Some(process) = host.process.as_ref().filter(|process| process.is_published) else {
            return;
        };
        let (revision, writes) = (process.revision, process.writes.clone());
        let forks = host.volume.forks.clone();
        let seen = Position { revision, writes, forks, restores: self.recoveries.restores };
        let Watchers { rng, positions, has_other_mishap: false, .. } = &mut self.watchers else {
            return;
        };
        positions.push(seen);
        let index = usize::try_from(rng.below(positions.len() as u64)).expect("it is a usize");
        let position = positions[index].clone();
        if !self.has_reliable_floors() {
            return;
        }
        if self.recoveries.restores == 0 {
            self.resume_after_forks(n, &position);
        } else if position.restores < self.hosts[n].volume.restore {
            self.resume_after_restore(n, &position);
        }
    }

    fn raise(&mut self, n: usize) {
        // The operator is a client too.
        let leader = self.leader_of(n).filter(|leader| !self.holds_clients(*leader));
        let Some(member) = leader.and_then(|leader| self.member(leader)) else { return };
        let members = member.cluster().members().map(|member| member.id).collect();
        let raise = RevisionRaise { amount: RAISE_AMOUNT, members, ..RevisionRaise::default() };
        let request = InternalRaftRequest { revision_raise: Some(raise), ..<_>::default() };
        member.submit_as_leader(request, Box::new(drop));
        self.coverage.hit(Point::Raises);
        self.note(format_args!("the leader of {n} raises the revision"));
    }

    fn resume_after_forks(&mut self, n: usize, seen: &Position) {
        let host = &self.hosts[n];
        // The promise does not cover a member that was left behind, nor two forced starts of different copies.
        let (true, Some(process)) = (seen.forks.is_subset(&host.volume.forks), &host.process)
        else {
            return;
        };
        let is_same_history = seen.forks == host.volume.forks;
        if is_same_history && process.revision < seen.revision {
            return;
        }

        match self.resume_watch(n, seen) {
            Resumed::Canceled if is_same_history => {
                self.violated(NO_FALSE_GAP, format!("{n} cancels a watch at {}", seen.revision))
            }
            Resumed::Canceled => self.coverage.hit(Point::WatchesCanceled),
            Resumed::Continues => {
                self.coverage.add(Point::WatchesAcrossForce, u64::from(!is_same_history))
            }
        }
    }

    /// `seen` is from before the restore, but can be from any history.
    fn resume_after_restore(&mut self, n: usize, seen: &Position) {
        let revision = self.hosts[n].process.as_ref().map_or(0, |process| process.revision);
        if revision <= seen.revision {
            self.violated(
                NO_STEP_BACK,
                format!("{n} is at {revision}, a client at {}", seen.revision),
            );
        }
        self.resume_watch(n, seen);
        self.coverage.hit(Point::WatchesAfterRestore);
    }

    /// Starts a watch after `seen`, and checks that it continues only if the member has the same writes up to there.
    fn resume_watch(&mut self, n: usize, seen: &Position) -> Resumed {
        let member = &mut self.process(n).expect("the member serves").member;
        let items = Items::default();
        let stream =
            member.open_watch_stream(Box::new(Outbox { items: items.clone(), capacity: 4 }));
        let (key, range_end, start_revision) = ("0".into(), "a".into(), seen.revision + 1);
        stream.commands().create(WatchOptions { key, range_end, start_revision, ..<_>::default() });
        while member.has_work(Stage::Watch) {
            member.run(Stage::Watch).expect("this stage does not fail");
        }
        member.run(Stage::CatchUp).expect("this stage does not fail");
        if items.lock().iter().any(|item| matches!(item, WatchItem::Canceled { .. })) {
            return Resumed::Canceled;
        }

        let stored = writes_up_to(&member.view(), seen.revision).expect("the store is readable");
        if stored != seen.writes {
            let text =
                format!("{n} has {stored:?} at {}, the client {:?}", seen.revision, seen.writes);
            self.violated(NO_LOST_WRITES, text);
        }
        Resumed::Continues
    }

    pub(super) fn check_raises_in(&mut self, message: &Message) {
        let mut raises = message.entries.iter().filter_map(|entry| apply::raise_in(entry.data()));
        // Each simulated member shows that it can apply a raise, so the missing ones may receive it.
        let is_listed = |raise: &RevisionRaise| {
            raise.members.contains(&message.to()) || raise.missing.contains(&message.to())
        };
        if let Some(raise) = raises.find(|raise| !is_listed(raise)) {
            self.violated(ONLY_LISTED, format!("{:x} receives {raise:x?}", message.to()));
        }
    }
}
