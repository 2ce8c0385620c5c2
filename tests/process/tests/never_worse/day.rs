//! Runs a scenario once, and records its faults.

use crate::balancer;
use crate::machine::{KEPT_ENTRIES, Machine, go_program};
use crate::network::{Direction, Link, Network, State, THIN_LINK_BYTES_PER_SECOND};
use crate::operator::Operator;
use crate::report::{Event, Operation, Phase, Report};
use crate::scenario::{Fault, Kind, Role, Scenario};
use futures_util::future::join_all;
use quorate_process::{Program, TIMEOUT, free_address, users};
use std::io::{BufRead as _, BufReader};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;
use testkit::certificates::Authority;
use tokio::task::{JoinSet, block_in_place};
use tokio::time::{Instant, sleep, timeout};

const PERIOD: Duration = Duration::from_millis(100);
const STATUS_TIMEOUT: Duration = Duration::from_millis(300);
const LEADER_WAIT_SECONDS: u64 = 6;
/// The time after the end of the scenario in which its last calls can finish.
const OVERTIME_SECONDS: u64 = 6;
/// The default memory budget, and as much again for the log and the index.
const MEMORY_MIB_MAX: u64 = 1024;

struct Day {
    scenario: Scenario,
    /// The voters, and a machine for a learner.
    machines: Vec<Machine>,
    network: Arc<Network>,
    token: String,
    leader: usize,
    /// `None` during the preparation, which has fast links and disks.
    began: Option<Instant>,
    started: Vec<Started>,
    phases: Vec<Phase>,
    operations: JoinSet<Operation>,
    /// The relays, and the writes during an absence.
    background: JoinSet<()>,
}

/// A process that is killed when this value is dropped.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        drop((self.0.kill(), self.0.wait()));
    }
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
pub async fn run(scenario: Scenario, program: Program, folder: PathBuf) -> Report {
    let authority = Authority::new("cluster");
    let mut day = Day::new(scenario, &program, &authority);
    timeout(2 * TIMEOUT, day.prepare()).await.expect("a cluster without faults starts");
    let balancer = free_address();
    let _haproxy = day.start_balancer(balancer, &folder).await;

    let mut clients = Command::new("nice");
    clients.arg(go_program("day")).env("GOMAXPROCS", "1").env("GOGC", "400");
    clients.arg(day.client_settings(&authority, balancer)).stdout(Stdio::piped());
    let mut clients = Process(clients.spawn().expect("scripts/bad-days builds it"));
    let mut lines = BufReader::new(clients.0.stdout.take().expect("it is piped")).lines();
    let mut next_line =
        || block_in_place(|| lines.next()).and_then(Result::ok).expect("the clients run");
    assert_eq!(next_line(), "ready");
    let began = chrono::Utc::now();
    let (notes, operations) = day.run_faults().await;
    let text = next_line();
    let mut report = Report {
        notes,
        operations,
        phases: std::mem::take(&mut day.phases),
        ..block_in_place(|| serde_json::from_str(&text)).expect("the report is JSON")
    };

    report.wrong.extend(day.compare_hashes().await);
    // The kills below cause elections.
    let ended = chrono::Utc::now();
    for (member, machine) in day.machines.iter_mut().enumerate() {
        machine.manage(&[Fault::new(Kind::Kill, Role::Everyone, 0, 1)]);
        let events = machine
            .events
            .iter()
            .copied()
            .filter(|(time, _)| *time < ended && member < day.scenario.voters);
        report.events.extend(events.map(|(time, kind)| Event {
            time: (time - began).as_seconds_f64(),
            member,
            kind,
        }));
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

impl Day {
    fn new(scenario: Scenario, program: &Program, authority: &Authority) -> Self {
        let machines = Vec::from_iter(
            (0..=scenario.voters)
                .map(|position| Machine::new(&scenario, position, program, authority)),
        );
        let network = Arc::new(Network::new(scenario.transfer > 0));
        let relays = machines.iter().enumerate().map(|(position, machine)| {
            Arc::clone(&network).serve(position, machine.relay, machine.server.peer_address())
        });
        Self {
            background: relays.collect(),
            scenario,
            machines,
            network,
            token: String::new(),
            leader: 0,
            began: None,
            started: Vec::new(),
            phases: Vec::new(),
            operations: JoinSet::new(),
        }
    }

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
            || self.scenario.neighbour(self.leader) != self.scenario.neighbour(wanted)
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
        if self.scenario.has_learner {
            sleep(Duration::from_secs(6)).await;
        }
        if self.scenario.has_learner {
            let learner = &mut self.machines[voters];
            learner.id = operator
                .add_learner(learner.server.peer_url())
                .await
                .expect("the cluster is healthy");
            learner.is_enabled = true;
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

    async fn start_balancer(&self, address: SocketAddr, folder: &Path) -> Process {
        let file = folder.join("haproxy.cfg");
        let voters = &self.machines[..self.scenario.voters];
        std::fs::write(&file, balancer::configuration(&self.scenario, address, voters))
            .expect("the folder exists");
        let log = std::fs::File::create(folder.join("haproxy.log")).expect("the folder exists");
        let mut haproxy = Command::new("haproxy");
        haproxy.env("PATH", std::env::var("PATH").unwrap_or_default() + ":/usr/sbin");
        haproxy.args(["-db", "-f"]).arg(file).stderr(log);
        let mut haproxy = Process(haproxy.spawn().expect("scripts/prepare installs haproxy"));
        while tokio::net::TcpStream::connect(address).await.is_err() {
            assert!(matches!(haproxy.0.try_wait(), Ok(None)), "haproxy has exited: see {folder:?}");
            sleep(PERIOD).await;
        }
        haproxy
    }

    fn client_settings(&self, authority: &Authority, balancer: SocketAddr) -> String {
        let scenario = &self.scenario;
        let voters = &self.machines[..scenario.voters];
        let url = |address| format!("{}://{address}", scenario.scheme());
        serde_json::json!({
            "Endpoints": Vec::from_iter(voters.iter().map(|machine| url(machine.endpoint))),
            "IDs": Vec::from_iter(voters.iter().map(|machine| machine.id)),
            "Balancer": url(balancer),
            "Authority": scenario.is_secure.then(|| authority.pem()),
            "Password": scenario.is_secure.then_some(users::ROOT_PASSWORD),
            "Token": self.token,
            "Load": format!("{:?}", scenario.load),
            "ExtraCalls": scenario.extra_calls,
            "Timeouts": scenario.timeouts,
            "LeaseTTL": scenario.lease_ttl,
            "End": scenario.end(),
            "Overtime": OVERTIME_SECONDS,
            "HasOldEtcd": scenario.has_old_etcd(),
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

    /// Returns the notes of the report, and the operator's actions.
    async fn run_faults(&mut self) -> (Vec<String>, Vec<Operation>) {
        let began = *self.began.insert(Instant::now());
        let mut waiting = self.scenario.faults.clone();
        let mut notes = vec![format!("began at {}", chrono::Utc::now())];
        let mut operations = Vec::new();
        let mut delays = 0..LEADER_WAIT_SECONDS;
        while self.now() < self.scenario.end() {
            if let Some(due) = waiting.iter().position(|fault| fault.time.start <= self.now()) {
                let has_leader = self.find_leader().await;
                let fault = &mut waiting[due];
                // A link between two followers, or a leader that stops anyway, would be another fault than in the next run.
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
                notes.push(format!(
                    "{:?} {:?} of {:?}, while {} leads",
                    started.fault.time, started.fault.kind, started.members, self.leader
                ));
                self.operate(&started, began);
                self.started.push(started);
            }
            if let Some(ended) = self.operations.try_join_next() {
                let operation = ended.expect("no action panics");
                self.machines[self.scenario.voters].is_enabled |=
                    operation.kind == Kind::AddMember && operation.error.is_none();
                operations.push(operation);
            }
            self.apply_faults();
            self.record_phase(began.elapsed().as_secs_f64());
            sleep(PERIOD).await;
        }
        (notes, operations)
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

    fn operate(&mut self, started: &Started, began: Instant) {
        let kind = started.fault.kind;
        let target = started.members[0];
        let is_affected =
            |member: usize| started.members.contains(&member) || self.is_removed(member);
        let best = (0..self.scenario.voters).min_by_key(|member| {
            (self.faults_of(*member).len(), is_affected(*member), *member != self.leader)
        });
        let member = best.filter(|_| kind != Kind::MoveLeader).unwrap_or(self.leader);
        let operator = self.operator(member);
        if kind == Kind::Absence {
            self.background.spawn(async move {
                sleep(5 * PERIOD).await;
                // Single writes wait for a majority, so that no backlog builds up.
                while operator.fill(1, 8).await.is_err()
                    || operator.fill(KEPT_ENTRIES + 150, 8).await.is_err()
                {
                    sleep(30 * PERIOD).await;
                }
            });
            return;
        } else if !Kind::OF_OPERATORS.contains(&kind) {
            return;
        }
        let id = self.machines[target].id;
        let learner = self.machines[self.scenario.voters].id;
        let url = self.machines[self.scenario.voters].server.peer_url();
        self.operations.spawn(async move {
            let start = began.elapsed().as_secs_f64();
            let result = match kind {
                Kind::AddMember => operator.add_learner(url).await.map(drop),
                Kind::PromoteMember => operator.promote(learner).await,
                Kind::RemoveMember => operator.remove(id).await,
                Kind::MoveLeader => operator.move_leader(id).await,
                Kind::Compact => operator.compact().await,
                _ => operator.take_snapshot().await,
            };
            let error = result.err().map(|status| status.message().to_owned());
            Operation { kind, member, target, start, end: began.elapsed().as_secs_f64(), error }
        });
    }

    fn active(&self) -> impl Iterator<Item = &Started> {
        let now = self.now();
        self.started.iter().filter(move |started| now < started.fault.time.end)
    }

    fn faults_of(&self, member: usize) -> Vec<Fault> {
        let own = self.active().filter(|started| started.members.contains(&member));
        own.map(|started| started.fault.clone()).collect()
    }

    /// Starts a new phase if the faults have changed.
    fn record_phase(&mut self, start: f64) {
        let voters = 0..self.scenario.voters;
        let faults = Vec::from_iter(voters.clone().map(|member| {
            if self.is_removed(member) {
                return vec![Kind::RemoveMember];
            } else if !self.machines[member].is_up() {
                return vec![Kind::Stop];
            }
            let kinds = self.faults_of(member).into_iter().map(|fault| fault.kind);
            kinds.filter(|kind| !Kind::OF_OPERATORS.contains(kind)).collect()
        }));
        let directions = voters.clone().flat_map(|from| voters.clone().map(move |to| (from, to)));
        let broken_links = Vec::from_iter(directions.filter(|(from, to)| {
            let link = self.link((*from, *to));
            from != to && (link.is_cut || link.drops_large_packets)
        }));
        match self.phases.last_mut() {
            Some(last) if last.faults == faults && last.broken_links == broken_links => return,
            Some(last) => last.end = start,
            None => {}
        }
        let end = (self.scenario.end() + OVERTIME_SECONDS) as f64;
        self.phases.push(Phase { start, end, faults, broken_links });
    }

    fn apply_faults(&mut self) {
        let mut state = State::default();
        let count = self.machines.len();
        for position in 0..count {
            let faults = self.faults_of(position);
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
            link.is_thin = self.scenario.transfer > 0;
        }
        for Started { fault, members, partner } in self.active() {
            let sends = members.contains(&from);
            let receives = members.contains(&to);
            match fault.kind {
                _ if !sends && !receives => {}
                Kind::Cut => link.is_cut = true,
                Kind::CutOutbound => link.is_cut |= sends,
                Kind::CutInbound => link.is_cut |= receives,
                Kind::CutOneLink => link.is_cut |= [from, to].contains(partner),
                Kind::SlowLinks => link.delay += Duration::from_millis(fault.kind.delay_millis()),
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
