//! Runs the writers of a continuous backup in the members of a world, on a target that fails. Afterwards, the backup must
//! contain the newest state, and each state in it must equal the model.

use super::coverage::Coverage;
use super::plan::{FAULT_PHASE, Plan};
use super::world::World;
use crate::plan::Millis;
use crate::rng::Rng;
use crate::seeds::Simulated;
use crate::world::Outcome;
use backup::{Catalog, Error, Feed, Folder, Goal, Job, Request, Step, Target, Writer};
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use vfs::MemFs;

const STEP: Millis = 40;
const CATCH_UP_MAX: Millis = 30_000;

struct FlakyTarget {
    folder: Folder,
    /// `None` once the faults have stopped.
    rng: Mutex<Option<Rng>>,
    /// Uploads that have timed out, and still arrive.
    delayed: Mutex<Vec<(String, Bytes)>>,
}

impl FlakyTarget {
    fn reach(&self) -> backup::Result<&Folder> {
        let fails = self.rng.lock().as_mut().is_some_and(|rng| rng.per_mille(15));
        if fails { Err(Error::Other("timeout".to_owned())) } else { Ok(&self.folder) }
    }
}

impl Target for FlakyTarget {
    fn list(&self) -> backup::Result<Vec<(String, u64)>> {
        self.reach()?.list()
    }

    fn get(&self, name: &str) -> backup::Result<Bytes> {
        self.reach()?.get(name)
    }

    fn put(&self, name: &str, content: Bytes) -> backup::Result<()> {
        assert!(
            name.ends_with("expired")
                || self.folder.get(name).ok().is_none_or(|old| old == content),
            "{name} is overwritten"
        );
        self.reach()?;
        self.reach()
            .inspect_err(|_| self.delayed.lock().push((name.to_owned(), content.clone())))?
            .put(name, content)
    }

    fn delete(&self, name: &str) -> backup::Result<()> {
        self.reach()?.delete(name)
    }
}

type Process = (Arc<Feed>, Writer, Option<Job>);

pub(crate) struct WithBackup {
    world: World,
    target: Arc<FlakyTarget>,
    /// By the number and the incarnation of the member.
    writers: BTreeMap<(u64, u64), Process>,
    /// The commit index, by time.
    committed: BTreeMap<i64, u64>,
}

impl WithBackup {
    fn step(&mut self) {
        let Self { world, writers, target, committed } = self;
        let end = world.now + STEP;
        while world.now < end && world.step() {
            // The files of a stopped process must be closed before its next start.
            writers.retain(|(n, incarnation), _| world.is_current(*n, *incarnation));
            committed.insert(world.now.cast_signed(), world.history.last());
        }
        if let Some((name, content)) = target.delayed.lock().pop_if(|_| world.rng.per_mille(50)) {
            target.folder.put(&name, content).expect("the disk has no faults");
        }
        for (&n, host) in world.hosts.iter().filter(|(_, host)| host.paused_until <= world.now) {
            let Some(member) = &host.process else { continue };
            let others = writers.iter().filter(|((other, _), _)| *other != n);
            let reports = others
                .map(|((other, _), (feed, ..))| {
                    world.network.connects(n, *other).then(|| feed.report())
                })
                .collect();
            let (feed, writer, job) = writers.entry((n, host.incarnation)).or_insert_with(|| {
                let (feed, writer) = member
                    .backup_writer(target.clone(), world.rng.below(u64::MAX))
                    .expect("all members have a backup");
                (feed, writer, None)
            });
            if world.rng.per_mille(300) {
                feed.polled(
                    Duration::from_millis(world.now),
                    reports,
                    member.applied() == world.history.last(),
                );
            }
            job.take_if(|_| world.rng.per_mille(200)).into_iter().for_each(Job::run);
            match writer.step() {
                Step::NeedsImage => member.with_machine(|machine| feed.supply_image(machine)),
                Step::Start(new) => *job = Some(*new),
                Step::Wait(_) | Step::NeedsPoll => {}
            }
        }
    }

    fn check_states(&mut self, last: u64) -> Result<(), Box<dyn std::error::Error>> {
        let (history, rng, target) =
            (&self.world.history, &mut self.world.rng, &self.target.folder);
        let mut newest = 0;
        for timeline in Catalog::read(target)?.timelines() {
            for span in timeline.spans() {
                let mut between =
                    |start: i64, end: i64| start + rng.below(end.abs_diff(start) + 1).cast_signed();
                let (revision, time) = (
                    between(span.start.revision, span.end.revision),
                    between(span.start.time, span.end.time),
                );
                let by_time =
                    span.time_gaps().all(|gap| !gap.contains(&time)).then_some(Goal::Time(time));
                for goal in [Goal::Index(span.end.index), Goal::Revision(revision)]
                    .into_iter()
                    .chain(by_time)
                {
                    let request = Request {
                        target,
                        goal,
                        timeline: Some(timeline.id),
                        cluster: None,
                        keys: &[],
                    };
                    let state = backup::replay(
                        &request,
                        &(Arc::new(MemFs::new()) as _),
                        "/store".as_ref(),
                        &mut |_, _| {},
                    )?;
                    history.compare_data(state.position.index, &state.store.machine)?;
                    let is_goal = match goal {
                        Goal::Revision(_) => state.position.revision == revision,
                        Goal::Time(_) => self
                            .committed
                            .range(..=time)
                            .any(|(_, index)| *index >= state.position.index),
                        _ => state.position.index == span.end.index,
                    };
                    is_goal
                        .then_some(())
                        .ok_or_else(|| format!("{goal:?} has selected {:?}", state.position))?;
                    newest = newest.max(state.position.index);
                }
            }
        }
        if newest < last {
            Err(format!("the backup ends at {newest} of {last}: {:#?}", target.list()?).into())
        } else {
            Ok(())
        }
    }
}

impl Simulated for WithBackup {
    type Coverage = Coverage;
    const TEST: &'static str = "servers";

    fn new(seed: u64, traced: bool) -> Self {
        let mut rng = Rng::new(seed);
        let (interval, retention) = (
            Duration::from_millis(rng.pick(&[1, 3, 200])),
            Duration::from_secs(rng.pick(&[1, 3, 1000])),
        );
        let backup = Some(backup::Settings {
            location: String::new(),
            interval,
            retention,
            keys: Vec::new(),
        });
        let plan = Plan { backup, ..Plan::random(&mut rng) };
        let folder = Folder { fs: Arc::new(MemFs::new()), dir: "/backup".into() };
        let target = Arc::new(FlakyTarget {
            folder,
            rng: Mutex::new(Some(Rng::new(!seed))),
            delayed: Mutex::default(),
        });
        Self {
            world: World::with_plan(plan, rng, traced),
            target,
            writers: BTreeMap::new(),
            committed: BTreeMap::new(),
        }
    }

    fn run(&mut self) {
        (0..FAULT_PHASE / STEP).for_each(|_| self.step());
        *self.target.rng.lock() = None;
        let recovery_start = self.world.now.cast_signed();
        self.world.recover();
        let last = self.world.history.last();
        self.committed.insert(recovery_start, last);
        for _ in 0..CATCH_UP_MAX / STEP {
            if self.writers.values().all(|(feed, ..)| feed.status().saved_index < last) {
                self.step();
            }
        }
        let result = self.check_states(last).map_err(|error| error.to_string());
        self.world.check("the backup has the states of the model", result);
    }

    fn violated(&mut self, property: &'static str, text: String) {
        self.world.violated(property, text);
    }

    fn end(self) -> Outcome<Coverage> {
        self.world.end()
    }
}
