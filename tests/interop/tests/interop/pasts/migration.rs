//! Migrates a cluster to Quorate and back, and verifies its state after each step.

use super::client::Client;
use super::deployment::Deployment;
use super::member::Member;
use super::plan::{Event, LAST_WITH_V2, Plan, RELEASES, Way};
use super::state::{LOAD_PREFIX, State, Writes};
use super::v2;
use api::etcdserverpb as pb;
use process::{Program, subject};
use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::time::{Duration, Instant, SystemTime};
use testkit::until;
use tonic::Code;

/// The pause between two writes in a busy cluster.
const WRITE_PERIOD: Duration = Duration::from_millis(30);

/// The time within which a new member that is ready must save the v2 keys.
const SAVE_TIMEOUT: Duration = Duration::from_secs(10);

/// The findings of a migration. A fault after which the migration cannot continue is a panic instead.
#[derive(Default)]
pub(super) struct Report {
    pub was_refused: bool,
    pub faults: BTreeSet<String>,
    /// The paths that the members took, where the plan does not determine them.
    pub observed: BTreeSet<&'static str>,
}

pub(super) struct Migration<'a> {
    cluster: &'a mut Deployment,
    plan: &'a Plan,
    /// The state at the end of the past.
    before: State,
    writes: Writes,
    report: &'a mut Report,
}

impl<'a> Migration<'a> {
    pub(super) fn new(
        cluster: &'a mut Deployment,
        plan: &'a Plan,
        before: State,
        report: &'a mut Report,
    ) -> Self {
        Self { cluster, plan, before, writes: Writes::default(), report }
    }

    pub(super) fn run(mut self) {
        self.move_in();
        self.step("each member restarts and leads", |Self { cluster, .. }| {
            cluster.promote();
            for index in 0..cluster.members.len() {
                cluster.rng.pick(&[Member::stop, Member::kill])(&mut cluster.members[index]);
                cluster.start_all();
            }
            for (index, member) in cluster.members.iter().enumerate() {
                cluster.transfer_leadership(index);
                // This request goes through the log.
                member.call::<()>("Maintenance/Alarm", &());
            }
        });
        self.move_back();
    }

    /// Runs `action`, under writes if the plan is busy, and verifies the state.
    fn step(&mut self, name: &str, action: impl FnOnce(&mut Self)) {
        name.clone_into(&mut self.cluster.step);
        let targets = self.cluster.voters().filter(|_| self.plan.is_busy);
        let clients: Vec<_> = targets.map(|member| Client::new(&member.server)).collect();
        let mut writes = std::mem::take(&mut self.writes);
        let (running, stopped) = sync_channel::<()>(0);
        let writer = std::thread::spawn(move || {
            for client in clients.iter().cycle() {
                let key = format!("{LOAD_PREFIX}{}", writes.sent);
                writes.sent += 1;
                let put = pb::PutRequest { key: key.clone().into(), ..Default::default() };
                if client.call::<()>("KV/Put", &put).is_ok() {
                    writes.acknowledged.insert(key);
                }
                if stopped.recv_timeout(WRITE_PERIOD) != Err(RecvTimeoutError::Timeout) {
                    break;
                }
            }
            writes
        });
        action(self);
        drop(running);
        self.writes = writer.join().unwrap();
        self.before.verify(self.cluster, &self.writes);
        self.check_tokens();
    }

    fn expect(&mut self, condition: bool, fault: &str) {
        self.report.faults.extend((!condition).then(|| fault.replace('\n', " ")));
    }

    fn move_in(&mut self) {
        let size = self.cluster.members.len();
        match self.plan.way_in {
            Way::SnapshotFile => self.restore(&subject()),
            Way::InPlaceTogether => {
                self.step("all members are imported", |this| this.import(&Vec::from_iter(0..size)));
                self.examine_first(0);
            }
            Way::InPlace => {
                let first = self.cluster.rng.below(size);
                for index in (first..size).chain(0..first) {
                    self.step("a member is imported", |this| this.import(&[index]));
                    if index == first {
                        self.examine_first(index);
                    }
                }
            }
            Way::NewLearners | Way::NewVoters => {
                for round in 0..size {
                    self.step("Quorate joins", Self::join);
                    if round == 0 {
                        self.examine_first(size);
                    }
                    self.step("etcd is removed", |this| this.cluster.remove(0));
                }
            }
        }
        // A later member has no file if its data came from a snapshot of Quorate.
        for saved in Vec::from_iter(self.cluster.members.iter().filter_map(v2::saved)) {
            self.expect(
                saved == self.cluster.v2_keys,
                &format!("wrong v2 keys are saved: {saved:?}"),
            );
        }
    }

    fn restore(&mut self, program: &Program) {
        let name = format!("{} restores a snapshot file", program.name);
        self.cluster.step.clone_from(&name);
        self.cluster.create(program, self.cluster.voters().count());
        self.step(&name, |_| ());
    }

    /// Runs `quorate check` with the flags of a member. Returns the text if it reports an obstacle.
    fn obstacle(&mut self, index: usize) -> Option<String> {
        self.cluster.configure(index, &subject());
        let start = self.cluster.members[index].server.command();
        let output =
            Command::new(subject().path).arg("check").args(start.get_args()).output().unwrap();
        assert!(matches!(output.status.code(), Some(0 | 1)), "check fails: {output:?}");
        (!output.status.success()).then(|| String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Starts Quorate on the directories of these members of etcd.
    fn import(&mut self, indexes: &[usize]) {
        let obstacles: Vec<_> = indexes.iter().map(|index| self.obstacle(*index)).collect();
        // Compat: etcd 3.5.1 can lose a write if it is killed under load (etcd#13766).
        let kills = self.cluster.rng.one_in(3) && !self.plan.is_busy;
        let mut directories = Vec::new();
        for index in indexes {
            let member = &mut self.cluster.members[*index];
            if kills {
                member.kill()
            } else {
                member.stop()
            }
            member.server.set_program(&subject());
            directories.push(files(&member.server.data_dir()));
        }
        indexes.iter().for_each(|index| self.cluster.spawn(*index));
        let mut is_refused = false;
        for ((index, obstacle), before) in indexes.iter().zip(obstacles).zip(directories) {
            if self.refuses(*index, obstacle.as_deref(), self.uses_v2(true)) {
                is_refused = true;
                let after = files(&self.cluster.members[*index].server.data_dir());
                self.expect(before == after, "a refused import changes the directory");
            } else if let Some(text) = obstacle {
                self.expect(false, &format!("the import succeeds, although check says: {text}"));
            }
        }
        if is_refused {
            self.consent();
        }
    }

    /// Adds a voter of Quorate, directly or by a promotion.
    fn join(&mut self) {
        let is_learner = self.plan.way_in == Way::NewLearners;
        let new = self.cluster.prepare(&subject());
        let checks_first = self.cluster.rng.one_in(2);
        if !checks_first {
            self.cluster.add(new, is_learner);
        }
        let is_etcd = |index: &usize| !self.cluster.members[*index].server.program().is_quorate();
        let checked: Vec<_> = (0..new).filter(is_etcd).chain([new]).collect();
        let obstacles: String =
            checked.into_iter().filter_map(|index| self.obstacle(index)).collect();
        let is_justified = obstacles.is_empty() || !self.cluster.v2_keys.is_empty();
        self.expect(is_justified, &format!("check reports an obstacle: {obstacles}"));
        self.expect(
            !self.cluster.members[new].server.data_dir().exists(),
            "check creates a directory",
        );
        if checks_first {
            self.cluster.add(new, is_learner);
        }
        self.cluster.spawn(new);
        // The leader of a restored cluster always sends a snapshot.
        let is_restored = self.plan.events.iter().any(|event| matches!(event, Event::Restore(_)));
        if self.refuses(new, Some(&obstacles), is_learner && self.uses_v2(!is_restored)) {
            self.consent();
        }
        let by_snapshot = self.cluster.members[new].has_received_snapshot();
        self.report.observed.insert(if by_snapshot {
            "joined by snapshot"
        } else {
            "joined by log"
        });
        self.cluster.promote();
    }

    /// Returns true if a member of Quorate can see that v2 keys are in use.
    fn uses_v2(&self, reads_log: bool) -> bool {
        // With a snapshot count, a snapshot follows the last v2 write before the API is disabled.
        let sees_writes = reads_log && self.cluster.snapshot_count.is_none();
        !self.cluster.v2_keys.is_empty() && (self.cluster.serves_v2 || sees_writes)
    }

    /// Waits for the first start of a member of Quorate. Returns true if it refuses, which only v2 keys justify.
    fn refuses(&mut self, index: usize, obstacle: Option<&str>, uses_v2: bool) -> bool {
        let must_refuse = uses_v2 && !self.report.was_refused;
        let member = &mut self.cluster.members[index];
        if member.server.becomes_ready() {
            self.expect(!must_refuse, "Quorate starts although v2 keys are in use");
            return false;
        }
        if !must_refuse || !member.server.log().contains(v2::CONSENT) {
            member.assert_runs();
            panic!("{} does not become ready", member.label());
        }
        member.server.wait_for_exit();
        member.is_started = false;
        let is_predicted = obstacle.is_some_and(|text| text.contains(v2::CONSENT));
        self.expect(is_predicted, "check does not predict the refusal with its remedy");
        true
    }

    /// Applies the remedy for a refusal.
    fn consent(&mut self) {
        self.report.was_refused = true;
        self.cluster.quorate_flags.push(v2::CONSENT);
        self.cluster.start_all();
    }

    /// Checks that the first member of Quorate has saved the v2 keys, and lets it lead the members of etcd.
    fn examine_first(&mut self, index: usize) {
        let members = &self.cluster.members;
        let deadline = Instant::now() + SAVE_TIMEOUT;
        let is_saved = until("the v2 keys are saved", || {
            let is_saved = v2::saved(&members[index]).unwrap_or_default() == self.cluster.v2_keys;
            (is_saved || Instant::now() > deadline).then_some(is_saved)
        });
        let is_learner = members[index].is_learner;
        let etcd = members.iter().position(|member| !member.server.program().is_quorate());
        self.expect(is_saved, "the v2 keys are not saved");
        let Some(etcd) = etcd.filter(|_| !is_learner) else { return };
        if !self.cluster.v2_keys.is_empty() {
            // The doctor omits the facts of a member that responds slowly.
            let reports = (0..3).any(|_| self.doctor(index).contains("v2"));
            self.expect(reports, "the doctor does not report the v2 keys");
        }
        self.step("Quorate leads etcd", |Self { cluster, report, .. }| {
            cluster.transfer_leadership(index);
            if cluster.voters().count() >= 3 {
                cluster.members[etcd].stop();
                cluster.pass_snapshot();
                cluster.start_all();
                if cluster.members[etcd].has_received_snapshot() {
                    report.observed.insert("etcd received a snapshot");
                }
            }
        });
        if self.cluster.serves_v2 && !is_saved {
            let is_kept = v2::read(&self.cluster.members[etcd]) == self.cluster.v2_keys;
            self.expect(is_kept, "the v2 keys are erased at a member of etcd");
        }
        if self.cluster.rng.one_in(2) && !self.cluster.members[etcd].is_learner {
            self.cluster.transfer_leadership(etcd);
        }
    }

    fn doctor(&self, index: usize) -> String {
        let mut doctor = Command::new(subject().path);
        doctor.arg0("quoratectl").args([
            "doctor",
            "--endpoints",
            &self.cluster.members[index].client_url(),
        ]);
        doctor.args(
            self.cluster.has_auth.then(|| format!("--user=root:{}", process::users::ROOT_PASSWORD)),
        );
        String::from_utf8_lossy(&doctor.output().unwrap().stdout).into_owned()
    }

    /// Checks that each program accepts or rejects a new token of the other one, without a further log entry.
    fn check_tokens(&mut self) {
        let find = |is_quorate| {
            self.cluster.voters().find(|voter| voter.server.program().is_quorate() == is_quorate)
        };
        let (Some(quorate), Some(etcd), true) = (find(true), find(false), self.cluster.has_auth)
        else {
            return;
        };
        let range = pb::RangeRequest { key: "/".into(), serializable: true, ..Default::default() };
        for (issuer, reader) in [(etcd, quorate), (quorate, etcd)] {
            // A single timeout can be caused by the machine.
            let responds = (0..2).any(|_| {
                let token = until("root logs in", || issuer.client.log_in("root"));
                let error = reader.client.call_with::<()>(&token, "KV/Range", &range).err();
                error.is_none_or(|error| error.code() == Code::Unauthenticated)
            });
            if !responds {
                let [issuer, reader] = [issuer, reader].map(|member| &member.server.program().name);
                self.report
                    .faults
                    .insert(format!("reads at {reader} with a token of {issuer} time out"));
            }
        }
    }

    fn move_back(&mut self) {
        let way = self.plan.way_back;
        let returns_to_its_release = match way {
            Way::InPlaceTogether => true,
            // etcd 3.4 does not read the snapshot files of later releases.
            Way::SnapshotFile => self.plan.holds_version && self.cluster.release > 0,
            _ => self.plan.holds_version,
        };
        if !returns_to_its_release {
            self.cluster.release = RELEASES.len() - 1;
            if !self.plan.holds_version {
                self.cluster.wait_for_version();
            }
        }
        self.cluster.serves_v2 &= self.cluster.release <= LAST_WITH_V2;
        let etcd = self.cluster.etcd();
        let size = self.cluster.members.len();
        match way {
            Way::SnapshotFile => self.restore(&etcd),
            Way::InPlaceTogether => {
                self.step("all members are exported", |Self { cluster, .. }| {
                    cluster.stop_all();
                    cluster.members.iter_mut().for_each(|member| export(member, &etcd));
                    cluster.start_all();
                })
            }
            Way::InPlace => {
                for index in 0..size {
                    self.step("a member is exported", |Self { cluster, .. }| {
                        cluster.members[index].stop();
                        export(&mut cluster.members[index], &etcd);
                        cluster.start_all();
                    });
                }
            }
            Way::NewLearners | Way::NewVoters => {
                for _ in 0..size {
                    self.step(
                        "a new member of etcd replaces Quorate",
                        |Self { cluster, .. }| {
                            cluster.add_etcd(way == Way::NewLearners);
                            cluster.promote();
                            cluster.remove(0);
                        },
                    );
                }
            }
        }
    }
}

fn export(Member { server, .. }: &mut Member, etcd: &Program) {
    let exported = server.folder().join("exported");
    let output = crate::exported::export(&server.data_dir(), &exported, etcd.release().unwrap());
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    server.set_data_dir(&exported);
    server.set_program(etcd);
}

/// Returns all paths below a folder, with the size and the modification time of each file.
fn files(folder: &Path) -> BTreeMap<PathBuf, Option<(u64, SystemTime)>> {
    let mut all = BTreeMap::new();
    for entry in folder.read_dir().unwrap().map(Result::unwrap) {
        let metadata = entry.metadata().unwrap();
        if metadata.is_dir() {
            all.extend(files(&entry.path()));
        }
        all.insert(
            entry.path(),
            metadata.is_file().then(|| (metadata.len(), metadata.modified().unwrap())),
        );
    }
    all
}
