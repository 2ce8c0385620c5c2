//! The mishaps, the ordinary faults around them, and the operator who cleans up in the end.

use super::coverage::Point;
use super::host::{Host, Ticks, Volume};
use super::links::database;
use super::world::{FAULT_PHASE, Fork, World};
use server::simulated::Change;
use std::collections::BTreeMap;
use std::path::Path;
use vfs::{Fs as _, OpenMode};

#[derive(Debug, Clone, Copy)]
pub(super) enum Mishap {
    LostDisks,
    OldCopies,
    Clone,
    WrongDirectory,
    EqualBackups,
    DifferentBackups,
    /// The flag stays in place for all later starts.
    Force,
    /// A member with `auto` returns after each removal, and so collects directories that were set aside.
    Removal,
}

impl World {
    /// Returns a few mishaps by their times. A run without any shows that ordinary faults cause no refusal.
    pub(super) fn draw_mishaps(&mut self) -> BTreeMap<Ticks, Mishap> {
        use Mishap::*;
        let kinds = [
            LostDisks,
            LostDisks,
            OldCopies,
            OldCopies,
            OldCopies,
            Clone,
            WrongDirectory,
            EqualBackups,
            DifferentBackups,
            Force,
            Force,
            Removal,
        ];
        let (count, repeated) = (self.rng.pick(&[0, 1, 1, 1, 2, 2, 3]), self.rng.pick(&kinds));
        let draw = |_| {
            let kind = if self.rng.coin() { repeated } else { self.rng.pick(&kinds) };
            (self.rng.between(50, FAULT_PHASE - 20), kind)
        };
        let mut mishaps: BTreeMap<_, _> = (0..count).map(draw).collect();
        if matches!(repeated, Removal) {
            // Only a second removal makes the data of the first one superfluous, and a removal can fail.
            mishaps.extend([40, 90, 140, 190].map(|time| (time, Removal)));
        }
        mishaps
    }

    pub(super) fn inject_faults(&mut self, mishap: Option<Mishap>) {
        let (n, ticks) = (self.random_below(self.size), self.rng.between(1, 40));
        // A mishap is most dangerous together with an ordinary fault.
        match self.rng.below(if mishap.is_some() { 10 } else { 200 }) {
            0..=2 => {
                self.note(format_args!("{n} crashes for {ticks} ticks"));
                self.coverage.hit(Point::Crashes);
                self.crash(n, ticks);
            }
            3 | 4 => {
                self.note(format_args!("{n} is isolated for {ticks} ticks"));
                self.coverage.hit(Point::Partitions);
                self.hosts[n].isolated_until = self.now + ticks;
            }
            5 => {
                self.note(format_args!("the proxies from {n} on fail for {ticks} ticks"));
                self.hosts[n..self.size]
                    .iter_mut()
                    .for_each(|host| host.proxy_fails_until = self.now + ticks);
            }
            6 => {
                self.note(format_args!(
                    "the address of {n} leads to the other cluster for {ticks} ticks"
                ));
                self.hosts[n].misdirected_until = self.now + ticks;
            }
            10..=29 if self.hosts[n].process.is_some() && self.hosts[n].unmounted.is_none() => {
                let copy = self.hosts[n].volume.copy(self.rng.next());
                self.hosts[n].copies.push(copy);
            }
            30..=37 => {
                let backup = self.member(n).and_then(|member| {
                    member.with_machine(|machine| {
                        Some((machine.mvcc().revision(), database(machine.image())?))
                    })
                });
                self.backups.extend(backup);
            }
            _ => {}
        }
        if let Some(mishap) = mishap {
            self.inject(mishap);
        }
    }

    pub(super) fn inject(&mut self, mishap: Mishap) {
        let (n, size) = (self.random_below(self.size), self.size);
        let count = self.rng.pick(&[1, 1, 1, 2, size - 1, size]);
        let several = (0..count).map(|offset| (n + offset) % size);
        self.note(format_args!("{mishap:?}: host {n}, count {count}"));
        self.watchers.has_other_mishap |= !matches!(
            mishap,
            Mishap::Force | Mishap::Removal | Mishap::EqualBackups | Mishap::DifferentBackups
        );
        match mishap {
            Mishap::LostDisks => several.for_each(|n| {
                self.coverage.hit(Point::LostDisks);
                self.mount(n, Volume::default(), Point::LostByEmptyDisk);
            }),
            Mishap::OldCopies => several.for_each(|n| self.roll_back(n)),
            Mishap::Clone => {
                self.coverage.hit(Point::Clones);
                let mut clone =
                    Host::new(self.hosts[n].config.clone(), self.now + self.rng.below(20));
                clone.volume = Volume {
                    loss: Some(Point::LostByRollback),
                    ..self.hosts[n].volume.copy(self.rng.next())
                };
                self.hosts.push(clone);
            }
            Mishap::WrongDirectory => {
                self.coverage.hit(Point::WrongDirectories);
                self.crash(n, 1);
                let other = Volume {
                    loss: Some(Point::LostByRollback),
                    ..self.hosts[(n + 1) % size].volume.copy(self.rng.next())
                };
                let own = std::mem::replace(&mut self.hosts[n].volume, other);
                self.hosts[n].unmounted.get_or_insert(own);
            }
            Mishap::EqualBackups => self.restore(Point::EqualBackups),
            Mishap::DifferentBackups => self.restore(Point::DifferentBackups),
            Mishap::Force => {
                several.for_each(|other| self.crash(other, 30));
                self.crash(n, 1);
                self.hosts[n].config.bootstrap.force_new_cluster = true;
            }
            Mishap::Removal => {
                if let Some(leader) = self.leader_of(size - 1) {
                    self.coverage.hit(Point::Removals);
                    self.change_members(leader, &Change::Remove(self.hosts[size - 1].volume.id));
                }
            }
        }
    }

    /// Replaces the volume of a host. `loss` is the counter for a write that is lost as a result.
    fn mount(&mut self, n: usize, volume: Volume, loss: Point) {
        let pause = self.rng.between(1, 10);
        self.crash(n, pause);
        let host = &mut self.hosts[n];
        self.damaged
            .extend([host.unmounted.take().map_or(host.volume.id, |own| own.id), volume.id]);
        host.volume = Volume { loss: Some(loss), ..volume };
        (host.volume.damage.is_damaged, host.volume.damage.is_old_copy) = (true, true);
    }

    pub(super) fn roll_back(&mut self, n: usize) {
        if !self.hosts[n].copies.is_empty() {
            self.coverage.hit(Point::OldCopies);
            let index = self.random_below(self.hosts[n].copies.len());
            let copy = self.hosts[n].copies.remove(index);
            self.mount(n, copy, Point::LostByRollback);
        }
    }

    /// Restores the members. Sometimes the operator forgets the last one.
    fn restore(&mut self, kind: Point) {
        if self.backups.is_empty() {
            return;
        }
        self.coverage.hit(kind);
        self.coverage.add(Point::RepeatedRestores, u64::from(self.recoveries.restores > 0));
        self.recoveries.restores += 1;
        // etcd's tool adds nothing to the revision.
        let is_own_tool = self.now.is_multiple_of(2);
        let (count, mut index) = (
            self.size - usize::from(self.rng.per_mille(400)),
            self.random_below(self.backups.len()),
        );
        let initial_cluster = self.hosts[self.size - 1].config.bootstrap.initial_cluster.clone();
        let members =
            initial_cluster.members(&self.hosts[0].config.bootstrap.initial_cluster_token);
        let ids: BTreeMap<_, _> = members
            .expect("the URLs are valid")
            .into_iter()
            .map(|member| (member.name, member.id))
            .collect();
        for n in 0..count {
            let (revision, bytes) = &self.backups[index];
            let bump = if is_own_tool { apply::restore_margin(*revision) } else { 0 };
            self.recoveries.has_started_empty |= *revision + bump == 1;
            let restore = self.recoveries.restores;
            let volume =
                Volume { id: ids[&self.hosts[n].config.name], restore, ..Volume::default() };
            let path = Path::new("/backup");
            let file = volume.fs.open(path, OpenMode::CreateNew).expect("the disk works");
            file.write_at(bytes, 0).expect("the disk works");
            self.hosts[n].config.bootstrap.initial_cluster = initial_cluster.clone();
            volume
                .disk()
                .restore(&self.hosts[n].config, path, bump.cast_unsigned())
                .expect("the backup is intact");
            self.mount(n, volume, Point::LostByRestore);
            if kind == Point::DifferentBackups && self.rng.coin() {
                index = self.random_below(self.backups.len());
            }
        }
        // The members that were not restored have another history from now on.
        self.forks.push(Fork { kind: Point::LostByRestore, kept: Vec::new() });
        self.damaged.extend(ids.values());
        if kind == Point::EqualBackups && count == self.size && self.hosts.len() == self.size + 1 {
            // This is the procedure of the manual, so the cluster must work afterwards.
            self.damaged.clear();
        }
    }

    /// Repairs the network, stops the clones, and gives each host its own volume.
    pub(super) fn end_faults(&mut self) {
        self.note(format_args!("no more faults"));
        self.hosts.truncate(self.size + 1);
        for n in 0..self.size {
            if let Some(own) = self.hosts[n].unmounted.take() {
                self.crash(n, 0);
                (self.hosts[n].volume, self.hosts[n].is_refused) = (own, false);
            }
            let host = &mut self.hosts[n];
            (host.isolated_until, host.proxy_fails_until, host.misdirected_until, host.start_at) =
                (0, 0, 0, 0);
        }
        self.close_broken_streams();
    }

    /// Follows the manual for a learner that a forced start has removed before it received its first entry. After a restart,
    /// it knows no member that could report the removal, so it never stops by itself.
    pub(super) fn give_up_forgotten_learners(&mut self) {
        if self.coverage.count(Point::Forced) == 0 {
            return;
        }
        for n in 0..self.size {
            let Some(empty) = self.member(n).filter(|member| member.raft().last_index == 0) else {
                continue;
            };
            let has_removed = |other: &usize| {
                self.member(*other).is_some_and(|other| other.confirms_removal_of(empty.id()))
            };
            if self.serving.iter().any(has_removed) {
                self.crash(n, 2);
                self.hosts[n].is_refused = true;
            }
        }
    }

    /// Follows the advice of the errors: a member that has stopped gets an empty volume, and joins a serving cluster.
    pub(super) fn replace_refused_members(&mut self) {
        if !self.serving.iter().any(|n| self.leader_of(*n).is_some()) {
            return;
        }
        let all = self.hosts[self.size - 1].config.bootstrap.initial_cluster.clone();
        for host in self.hosts.iter_mut().filter(|host| host.is_refused) {
            self.damaged.insert(host.volume.id);
            (host.volume, host.is_refused) = (Volume::default(), false);
            (host.config.bootstrap.auto_join, host.config.bootstrap.initial_cluster) =
                (true, all.clone());
        }
    }
}
