//! Runs a scenario with one of the two programs.

use crate::machine::{Machine, THIN_LINK_BYTES_PER_SECOND, go_program};
use crate::network::{Direction, Link, Network, State};
use crate::operator::Operator;
use crate::scenario::{Fault, Kind, Neighbour, Role, Scenario};
use crate::verdict::Report;
use futures_util::future::join_all;
use quorate_process::{Program, TIMEOUT, users};
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;
use testkit::certificates::Authority;
use tokio::task::{JoinSet, block_in_place};
use tokio::time::{Instant, sleep, timeout};

const PERIOD: Duration = Duration::from_millis(100);
const STATUS_TIMEOUT: Duration = Duration::from_millis(300);
const LEADER_WAIT_SECONDS: u64 = 6;
/// The default memory budget, and as much again for the log and the index.
const MEMORY_MIB_MAX: u64 = 1024;

struct Twin {
    scenario: Scenario,
    /// The voters, and a machine for a learner.
    machines: Vec<Machine>,
    network: Arc<Network>,
    token: String,
    leader: usize,
    /// `None` during the preparation, which has fast links and disks.
    began: Option<Instant>,
    started: Vec<Started>,
    /// The operator's actions.
    tasks: JoinSet<(Kind, tonic::Result<()>)>,
}

/// A fault whose role is resolved.
#[derive(Debug)]
struct Started {
    fault: Fault,
    members: Vec<usize>,
    /// The other end of a single link.
    partner: usize,
}

/// Runs the scenario, and leaves the members' logs in `folder`.
pub async fn run(scenario: Scenario, program: &Program, folder: &Path) -> Report {
    let authority = Authority::new("cluster");
    let machines = Vec::from_iter(
        (0..=scenario.voters)
            .map(|position| Machine::new(&scenario, position, program, &authority)),
    );
    let (network, mut relays) = (Arc::<Network>::default(), JoinSet::new());
    for (position, machine) in machines.iter().enumerate() {
        relays.spawn(Arc::clone(&network).serve(
            position,
            machine.relay,
            machine.server.peer_address(),
        ));
    }
    let (token, started, tasks) = <_>::default();
    let mut twin =
        Twin { scenario, machines, network, token, leader: 0, began: None, started, tasks };
    timeout(2 * TIMEOUT, twin.prepare()).await.expect("a cluster without faults starts");

    let mut clients = Command::new("nice");
    clients.arg(go_program("day")).env("GOMAXPROCS", "1").env("GOGC", "400");
    let mut clients = clients
        .arg(twin.client_settings(&authority))
        .stdout(Stdio::piped())
        .spawn()
        .expect("the long test builds it");
    let mut lines = BufReader::new(clients.stdout.take().expect("it is piped")).lines();
    let mut next_line =
        || block_in_place(|| lines.next()).and_then(Result::ok).expect("the clients run");
    assert_eq!(next_line(), "ready");
    let (events, actions) = twin.run_faults().await;
    let mut report = Report {
        events,
        actions,
        ..serde_json::from_str(&next_line()).expect("the report is JSON")
    };
    clients.wait().expect("it is a child");

    report.wrong.extend(twin.compare_hashes().await);
    for machine in &mut twin.machines {
        machine.manage(&[Kind::Kill]);
        let name = machine.server.name();
        std::fs::write(folder.join(format!("{name}.log")), &machine.log)
            .expect("the folder exists");
        if machine.server.program().is_quorate() {
            report.wrong.extend(machine.panic().map(str::to_owned));
            report.wrong.extend(
                (machine.peak_mib > MEMORY_MIB_MAX)
                    .then(|| format!("{name} has used {} MiB", machine.peak_mib)),
            );
        }
    }
    report
}

impl Twin {
    fn operator(&self, position: usize) -> Operator {
        Operator { channel: self.machines[position].server.channel(), token: self.token.clone() }
    }

    async fn prepare(&mut self) {
        let voters = self.scenario.voters;
        let named =
            |machine: &Machine| format!("{}={}", machine.server.name(), machine.server.peer_url());
        let founders = Vec::from_iter(self.machines[..voters].iter().map(named)).join(",");
        self.machines[..voters]
            .iter_mut()
            .for_each(|machine| machine.server.add_flag(&format!("--initial-cluster={founders}")));
        self.machines[voters].server.join(&founders);
        self.apply_faults();
        for position in 0..voters {
            block_in_place(|| self.machines[position].server.wait_ready());
            self.machines[position].id =
                self.operator(position).status().await.expect("it is ready").0.member_id;
        }
        // A move suspends the automatic choice of a leader, so only the leader's program is chosen.
        let wanted = if self.scenario.neighbour_leads { voters - 1 } else { 0 };
        while !self.find_leader().await
            || self.machines[self.leader].is_neighbour != self.machines[wanted].is_neighbour
        {
            if self.scenario.neighbours.is_some() {
                drop(self.operator(self.leader).move_leader(self.machines[wanted].id).await);
            }
        }
        let operator = self.operator(self.leader);
        operator
            .fill(self.scenario.transfer, THIN_LINK_BYTES_PER_SECOND - 1000)
            .await
            .expect("the store has space");
        // etcd rejects changes of the members in its first five seconds.
        if self.scenario.has_learner || self.scenario.has(&[Kind::AddMember, Kind::RemoveMember]) {
            sleep(Duration::from_secs(6)).await;
        }
        if self.scenario.has_learner {
            let learner = &mut self.machines[voters];
            (learner.id, learner.is_enabled) = (
                operator
                    .add_learner(learner.server.peer_url())
                    .await
                    .expect("the cluster is healthy"),
                true,
            );
            while self.operator(voters).status().await.is_err() {
                sleep(PERIOD).await;
                self.apply_faults();
            }
        }
        if self.scenario.is_secure {
            self.token = users::enable(&self.machines[self.leader].server).await;
            // A follower that has not applied this would tell a client that it needs no login.
            sleep(5 * PERIOD).await;
        }
    }

    fn client_settings(&self, authority: &Authority) -> String {
        let scenario = &self.scenario;
        serde_json::json!({
            "Endpoints": Vec::from_iter(self.machines[..scenario.voters].iter().map(|machine| &machine.endpoint)),
            "Authority": scenario.is_secure.then(|| authority.pem()),
            "Password": scenario.is_secure.then_some(users::ROOT_PASSWORD),
            "Token": self.token,
            "Load": format!("{:?}", scenario.load),
            "Deadlines": scenario.deadlines,
            "Faults": Vec::from_iter(scenario.faults.iter().map(|fault| [fault.time.start, fault.time.end])),
            "End": scenario.end(),
            "RequestsProgress": !matches!(scenario.neighbours, Some((Neighbour::OldEtcd, _))),
        })
        .to_string()
    }

    /// Returns false, and keeps the last leader, if no member leads.
    async fn find_leader(&mut self) -> bool {
        let terms = (0..self.scenario.voters).filter(|position| !self.is_removed(*position)).map(
            |position| {
                let operator = self.operator(position);
                async move {
                    let (header, leader) =
                        timeout(STATUS_TIMEOUT, operator.status()).await.ok()?.ok()?;
                    (header.member_id == leader).then_some((header.raft_term, position))
                }
            },
        );
        let newest = join_all(terms).await.into_iter().flatten().max();
        if self.is_removed(self.leader) {
            self.leader = (self.leader + 1) % self.scenario.voters;
        }
        newest.inspect(|(_, leader)| self.leader = *leader).is_some()
    }

    fn is_removed(&self, position: usize) -> bool {
        self.started.iter().any(|started| {
            started.fault.kind == Kind::RemoveMember && started.members == [position]
        })
    }

    fn now(&self) -> u64 {
        self.began.map_or(0, |began| began.elapsed().as_secs())
    }

    /// Returns what has happened, and the operator's actions that have succeeded.
    async fn run_faults(&mut self) -> (Vec<String>, Vec<String>) {
        self.began = Some(Instant::now());
        let (mut waiting, mut events, mut actions) = (
            self.scenario.faults.clone(),
            vec![format!("began at {}", chrono::Utc::now())],
            Vec::new(),
        );
        let mut delays = 0..LEADER_WAIT_SECONDS;
        while self.now() < self.scenario.end() {
            if let Some(due) = waiting.iter().position(|fault| fault.time.start <= self.now()) {
                let (has_leader, fault) = (self.find_leader().await, &mut waiting[due]);
                // A link between two followers, or a leader that stops anyway, would be another fault than in the other twin.
                let is_stopping = self
                    .active()
                    .any(|other| other.fault.kind == Kind::Stop && other.members == [self.leader]);
                let needs_leader =
                    fault.kind == Kind::CutOneLink || (fault.role == Role::Leader && is_stopping);
                if !has_leader && needs_leader && delays.next().is_some() {
                    fault.time = fault.time.start + 1..fault.time.end + 1;
                    continue;
                }
                let started = self.resolve(waiting.remove(due));
                events.push(format!(
                    "{:?} {:?} of {:?}, while {} leads",
                    started.fault.time, started.fault.kind, started.members, self.leader
                ));
                self.operate(&started);
                self.started.push(started);
            }
            match self.tasks.try_join_next().map(|ended| ended.expect("no action panics")) {
                Some((kind, Err(status))) => {
                    events.push(format!("{kind:?} has failed: {}", status.message()))
                }
                Some((kind, Ok(()))) => {
                    self.machines[self.scenario.voters].is_enabled |= kind == Kind::AddMember;
                    actions.push(format!("{kind:?}"));
                }
                None => {}
            }
            self.apply_faults();
            sleep(PERIOD).await;
        }
        (events, actions)
    }

    fn resolve(&self, fault: Fault) -> Started {
        let voters = self.scenario.voters;
        let mut order = Vec::from_iter(0..voters);
        let last_fault = |position: &usize| {
            self.started.iter().rposition(|started| started.members.contains(position))
        };
        order.sort_by_key(|position| {
            (self.is_removed(*position), *position == self.leader, last_fault(position))
        });
        let members = match (fault.role, self.started.last()) {
            (Role::Same, Some(previous)) => previous.members.clone(),
            (Role::Leader | Role::Same, _) => vec![self.leader],
            (Role::Follower, _) => order[..1].to_vec(),
            (Role::Minority, _) => order[..(voters / 2).max(1)].to_vec(),
            (Role::Majority, _) => order[..=voters / 2].to_vec(),
            (Role::Everyone, _) => order.clone(),
        };
        let partner = if members.contains(&self.leader) { order[0] } else { self.leader };
        Started { fault, members, partner }
    }

    fn operate(&mut self, started: &Started) {
        let (kind, operator, id) =
            (started.fault.kind, self.operator(self.leader), self.machines[started.members[0]].id);
        let learner = &self.machines[self.scenario.voters];
        let (learner, url) = (learner.id, learner.server.peer_url());
        self.tasks.spawn(async move {
            let result = match kind {
                Kind::Absence => {
                    // Both twins must get these entries, also if their first writes fail.
                    sleep(10 * PERIOD).await;
                    while operator.fill(250, 8).await.is_err() {
                        sleep(30 * PERIOD).await;
                    }
                    Ok(())
                }
                Kind::AddMember => operator.add_learner(url).await.map(drop),
                Kind::PromoteMember => operator.promote(learner).await,
                Kind::RemoveMember => operator.remove(id).await,
                Kind::MoveLeader => operator.move_leader(id).await,
                Kind::Compact => operator.compact().await,
                Kind::TakeSnapshot => operator.take_snapshot().await,
                _ => Ok(()),
            };
            (kind, result)
        });
    }

    fn active(&self) -> impl Iterator<Item = &Started> {
        self.started.iter().filter(|started| self.now() < started.fault.time.end)
    }

    fn apply_faults(&mut self) {
        let (mut state, count) = (State::default(), self.machines.len());
        for position in 0..count {
            let faults = self.active().filter(|started| started.members.contains(&position));
            let faults = Vec::from_iter(faults.map(|started| started.fault.kind));
            state.links.extend((0..count).map(|to| ((position, to), self.link((position, to)))));
            let machine = &mut self.machines[position];
            machine.set_disks(&faults, self.began.map_or(0, |_| self.scenario.sync_millis));
            machine.manage(&faults);
            state.processes.extend(machine.server.runs().then(|| (position, machine.server.pid())));
        }
        self.network.set(state);
    }

    fn link(&self, (from, to): Direction) -> Link {
        let mut link = Link::default();
        if self.began.is_some() {
            link.delay = Duration::from_millis(self.scenario.round_trip_millis / 2);
            link.bytes_per_second =
                (self.scenario.transfer > 0).then_some(THIN_LINK_BYTES_PER_SECOND);
        }
        for Started { fault, members, partner } in self.active() {
            let (sends, receives) = (members.contains(&from), members.contains(&to));
            match fault.kind {
                _ if !sends && !receives => {}
                Kind::Cut => link.is_cut = true,
                Kind::CutOutbound => link.is_cut |= sends,
                Kind::CutInbound => link.is_cut |= receives,
                Kind::CutOneLink => link.is_cut |= [from, to].contains(partner),
                Kind::SlowLinks => link.delay += Duration::from_millis(100),
                Kind::LostPackets => link.loses_packets = true,
                Kind::LargePackets => link.drops_large_packets = true,
                _ => {}
            }
        }
        link
    }

    /// Members that are removed or still behind have no hash. The clients have noticed those.
    async fn compare_hashes(&mut self) -> Option<String> {
        self.find_leader().await;
        let revision = self.operator(self.leader).status().await.ok()?.0.revision;
        let operators =
            Vec::from_iter((0..self.scenario.voters).map(|position| self.operator(position)));
        let hashes = join_all(
            operators.iter().map(|operator| timeout(50 * PERIOD, operator.hash(revision))),
        )
        .await;
        let hashes = Vec::from_iter(hashes.into_iter().flatten().flatten());
        let differs = hashes
            .iter()
            .any(|one| hashes.iter().any(|other| one.0 == other.0 && one.1 != other.1));
        differs.then(|| format!("different hashes at {revision}: {hashes:?}"))
    }
}
