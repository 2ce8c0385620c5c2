//! The members of a cluster, and an operator's actions on them, with either program.
//!
//! Unlike [`process::Cluster`], it changes its size, and works with authentication. Every request is repeated until it
//! succeeds, because a busy machine causes elections.

use super::client::{Client, Payload, RUNTIME};
use super::member::Member;
use super::plan::{LAST_WITH_V2, Plan, RELEASES};
use super::v2;
use api::etcdserverpb as pb;
use history::backup;
use process::users::with_token;
use process::{Options, Program, Server};
use std::path::PathBuf;
use std::process::Command;
use tempfile::TempDir;
use testkit::{Rng, until};

pub(super) struct Deployment {
    /// The members, oldest first. Only the last one can be a learner.
    pub members: Vec<Member>,
    /// The position of etcd's release in [`RELEASES`].
    pub release: usize,
    pub snapshot_count: Option<usize>,
    pub has_auth: bool,
    /// Whether the members have `--enable-v2`.
    pub serves_v2: bool,
    /// The v2 keys that etcd returned last.
    pub v2_keys: v2::Keys,
    /// The flags that only Quorate receives.
    pub quorate_flags: Vec<&'static str>,
    /// The current step, for failure messages.
    pub step: String,
    pub rng: Rng,
    workers_seed: u64,
    names_used: usize,
    /// Contains the log of each member.
    folder: TempDir,
}

impl Deployment {
    pub(super) fn new(plan: &Plan) -> Self {
        Self {
            members: Vec::new(),
            release: plan.first_release,
            snapshot_count: plan.snapshot_count,
            has_auth: false,
            serves_v2: false,
            v2_keys: v2::Keys::new(),
            quorate_flags: Vec::from_iter(plan.holds_version.then_some("--hold-cluster-version")),
            step: "first start".to_owned(),
            rng: plan.rng.clone(),
            workers_seed: plan.rng.clone().next_u64(),
            names_used: 0,
            folder: TempDir::with_prefix("past-").unwrap(),
        }
    }

    pub(super) fn etcd(&self) -> Program {
        Program::etcd(RELEASES[self.release]).unwrap()
    }

    pub(super) fn voters(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.is_started && !member.is_learner)
    }

    /// Appends a member that has not started, and that the cluster does not know yet. Returns its position.
    pub(super) fn prepare(&mut self, program: &Program) -> usize {
        let name = format!("m{}", self.names_used);
        self.names_used += 1;
        let log_file = self.folder.path().join(format!("{name}.log"));
        let options = Options { name, ..Options::default() }.with_drawn_workers(self.workers_seed);
        let server = Server::prepare(program, options);
        let client = Client::new(&server);
        let flags = Vec::new();
        self.members.push(Member {
            server,
            client,
            id: 0,
            is_learner: false,
            is_started: false,
            flags,
            log_file,
        });
        let index = self.members.len() - 1;
        let all = format!("--initial-cluster={}", self.initial_cluster());
        self.members[index].flags = vec![all, "--initial-cluster-state=existing".to_owned()];
        index
    }

    fn initial_cluster(&self) -> String {
        let named =
            |Member { server, .. }: &Member| format!("{}={}", server.name(), server.peer_url());
        self.members.iter().map(named).collect::<Vec<_>>().join(",")
    }

    /// Starts a new cluster. If there is a previous one, the program's own tool restores its snapshot file.
    pub(super) fn create(&mut self, program: &Program, size: usize) {
        let file = (!self.members.is_empty()).then(|| self.save_snapshot());
        self.members.clear();
        self.v2_keys.clear();
        for _ in 0..size {
            self.prepare(program);
        }
        let all = self.initial_cluster();
        for member in &mut self.members {
            member.flags = vec![format!("--initial-cluster={all}")];
            let Some(file) = &file else { continue };
            let mut tool = backup::restore_command(program);
            if program.release() == Some("3.4") {
                tool = Command::new(program.path.with_file_name("etcdctl"));
                tool.args(["snapshot", "restore"]);
            }
            backup::restore(tool, file, &member.server, &all, &[]);
        }
        self.start_all();
        for member in &mut self.members {
            member.id = member.status().header.unwrap().member_id;
        }
    }

    fn save_snapshot(&self) -> PathBuf {
        self.catch_up();
        let Member { server, client, .. } = &self.members[0];
        let token = self.has_auth.then(|| until("root logs in", || client.log_in("root")));
        let request = with_token(&token.unwrap_or_default(), pb::SnapshotRequest {});
        let file = self.folder.path().join("backup.db");
        std::fs::copy(RUNTIME.block_on(backup::save(server, request)), &file).unwrap();
        file
    }

    /// Sets the flags with which `program` would start as this member.
    pub(super) fn configure(&mut self, index: usize, program: &Program) {
        let Member { server, flags, .. } = &mut self.members[index];
        // The strict check would delay each change of the members by five seconds.
        server.set_flags(&[
            "--unsafe-no-fsync",
            "--bcrypt-cost=4",
            "--strict-reconfig-check=false",
            "--pre-vote",
        ]);
        flags.iter().for_each(|flag| server.add_flag(flag));
        if let Some(count) = self.snapshot_count {
            server.add_flag(&format!("--snapshot-count={count}"));
            if program.is_quorate() || self.release > LAST_WITH_V2 {
                server.add_flag("--snapshot-catchup-entries=10");
            }
        }
        if self.serves_v2 {
            server.add_flag("--enable-v2=true");
        }
        if program.is_quorate() {
            self.quorate_flags.iter().for_each(|flag| server.add_flag(flag));
        }
    }

    /// Starts a member without waiting.
    pub(super) fn spawn(&mut self, index: usize) {
        self.configure(index, &self.members[index].server.program().clone());
        let member = &mut self.members[index];
        member.save_log();
        member.client = Client::new(&member.server);
        member.server.spawn();
        member.is_started = true;
    }

    /// Starts the stopped members, and waits until all are ready.
    pub(super) fn start_all(&mut self) {
        for index in 0..self.members.len() {
            if !self.members[index].is_started {
                self.spawn(index);
            }
        }
        for member in &self.members {
            until(&format!("{} is ready", member.label()), || {
                let is_ready = member.server.becomes_ready();
                self.members.iter().for_each(Member::assert_runs);
                is_ready
            });
        }
    }

    pub(super) fn stop_all(&mut self) {
        self.catch_up();
        // A leader that stops before its followers would wait for the transfer of its leadership.
        let leader = self.leader().id;
        self.members.iter_mut().filter(|member| member.id != leader).for_each(Member::stop);
        self.members.iter_mut().filter(|member| member.id == leader).for_each(Member::stop);
    }

    /// Restarts one member after the other with the current release and flags of etcd.
    pub(super) fn restart_etcd(&mut self) {
        let etcd = self.etcd();
        for index in 0..self.members.len() {
            self.members[index].stop();
            self.members[index].server.set_program(&etcd);
            self.start_all();
        }
    }

    pub(super) fn leader(&self) -> &Member {
        until("a member leads", || self.voters().find(|member| member.status().leader == member.id))
    }

    pub(super) fn transfer_leadership(&self, index: usize) {
        let target_id = self.members[index].id;
        until(&format!("{} leads", self.members[index].label()), || {
            let leader = self.leader();
            if leader.id == target_id {
                return Ok(());
            }
            leader.client.call("Maintenance/MoveLeader", &pb::MoveLeaderRequest { target_id })
        });
    }

    /// Sends a change to the leader. An error with the text `done` means that an earlier attempt has succeeded.
    pub(super) fn change(&self, method: &str, request: &impl Payload, done: &str) {
        until(method, || match self.leader().client.call(method, request) {
            Err(error) if error.message().contains(done) => Ok(()),
            result => result,
        });
    }

    /// Waits until the voters have applied all committed entries.
    pub(super) fn catch_up(&self) {
        let index = self.leader().status().raft_index;
        for member in self.voters() {
            let event = format!("{} catches up", member.label());
            until(&event, || member.status().raft_applied_index >= index);
        }
    }

    /// Adds entries that change nothing, until all earlier ones precede a snapshot. Needs a snapshot count.
    pub(super) fn pass_snapshot(&self) {
        let leader = self.leader();
        let delete = pb::DeleteRangeRequest { key: "absent".into(), ..Default::default() };
        for _ in 0..self.snapshot_count.map_or(0, |count| count + 15) {
            leader.call::<()>("KV/DeleteRange", &delete);
        }
    }

    /// Runs `member add`, and waits until all voters list the member. Returns its id.
    pub(super) fn add_url(&self, url: &str, is_learner: bool) -> u64 {
        let add = pb::MemberAddRequest { peer_urls: vec![url.to_owned()], is_learner };
        let id_at =
            |voter: &Member| Some(voter.list().iter().find(|new| new.peer_urls == [url])?.id);
        // The first request logs in, which is impossible once a second voter is added but does not run.
        self.voters().for_each(|voter| drop(voter.list()));
        self.change("Cluster/MemberAdd", &add, "exist");
        self.voters().map(|voter| until("the member is listed", || id_at(voter))).max().unwrap()
    }

    /// Adds a prepared member, without starting it.
    pub(super) fn add(&mut self, index: usize, is_learner: bool) {
        self.members[index].id = self.add_url(&self.members[index].server.peer_url(), is_learner);
        self.members[index].is_learner = is_learner;
    }

    /// Adds and starts a member of etcd.
    pub(super) fn add_etcd(&mut self, is_learner: bool) {
        let index = self.prepare(&self.etcd());
        self.add(index, is_learner);
        self.start_all();
        if self.has_auth && self.release <= LAST_WITH_V2 {
            // Compat: after its first snapshot, the member rejects all tokens until it restarts (etcd#13205).
            self.members[index].stop();
            self.start_all();
        }
    }

    /// Promotes the learner, if there is one.
    pub(super) fn promote(&mut self) {
        let Some(index) = self.members.iter().position(|member| member.is_learner) else { return };
        let id = self.members[index].id;
        until("the learner is promoted", || {
            self.members[index].assert_runs();
            let leader = self.leader();
            let result =
                leader.client.call("Cluster/MemberPromote", &pb::MemberPromoteRequest { id });
            let is_voter = leader.list().iter().any(|member| member.id == id && !member.is_learner);
            if is_voter { Ok(()) } else { result }
        });
        self.members[index].is_learner = false;
        self.catch_up();
    }

    pub(super) fn remove(&mut self, index: usize) {
        let id = self.members[index].id;
        if self.leader().id == id {
            self.transfer_leadership((index + 1) % self.members.len());
        }
        // The member runs until the end of this function, because the quorum may need it.
        let _removed = self.members.remove(index);
        until("the member is removed", || {
            match self.members[0]
                .client
                .call("Cluster/MemberRemove", &pb::MemberRemoveRequest { id })
            {
                Err(error) if error.code() == tonic::Code::NotFound => Ok(()),
                result => result,
            }
        });
        self.catch_up();
    }

    /// Waits until the versions of the cluster and of the databases are those of the current release of etcd.
    pub(super) fn wait_for_version(&self) {
        let wanted = format!("{}.0", self.etcd().release().unwrap());
        for member in &self.members {
            until(&format!("{} reports the version {wanted}", member.label()), || {
                member.assert_runs();
                let found = v2::request(member, "GET", "/version")?;
                let is_stored = found.get("storage").is_none_or(|storage| *storage == wanted);
                anyhow::ensure!(found["etcdcluster"] == wanted && is_stored, "{found}");
                Ok(())
            });
        }
    }

    /// Ends all members, and returns a folder with their logs and data.
    pub(super) fn keep(self) -> PathBuf {
        let folder = self.folder.keep();
        for Member { server, .. } in &self.members {
            let mut copy = Command::new("cp");
            // Ignore errors: the member may have no directory yet.
            drop(copy.arg("-R").arg(server.data_dir()).arg(folder.join(server.name())).output());
        }
        folder
    }
}
